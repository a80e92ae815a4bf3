//! What earlier versions have stored. The samples are from real groups: machine 2 was killed, and then 1 and 0 were stopped.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use mirror::Time;
use serde_json::json;
use testkit::snapshot;

use crate::harness::Group;

#[tokio::test]
async fn the_state_directories_and_the_record_of_0_3_0_open() {
    open_samples("tests/it/written-by-0.3.0").await;
}

#[tokio::test]
async fn the_state_directories_and_the_record_of_0_4_0_open() {
    open_samples("tests/it/written-by-0.4.0").await;
}

async fn open_samples(directory: &str) {
    testkit::needs::root();
    let mut group = Group::new();
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    assert!(Command::new("cp").arg("-rT").arg(samples).arg(&*group.dir).status().unwrap().success());

    for machine in 0..3 {
        // Git keeps neither the times of the files, nor the inode to which the marks are bound.
        let touch = Command::new("touch")
            .args(["-d", "@1", ".", "old", "new"])
            .current_dir(group.data(machine))
            .status();
        assert!(touch.unwrap().success());
        let data = group.data(machine).metadata().unwrap();
        group.edit_marks(machine, |marks| {
            marks["directory"] = json!([data.ino(), data.created().ok().map(Time::from)])
        });
    }

    (0..3).for_each(|machine| _ = group.start(machine));
    group.status("Any one machine can be lost").await;
    assert_eq!(group.ask(2, "get old").await, "seeded");
    assert_eq!(group.ask(2, "get new").await, "written");
    assert_eq!(group.ask(2, "put newer 1").await, "ok");

    for machine in 0..3 {
        assert_eq!(snapshot(&group.data(machine)), snapshot(&group.data(0)));
        let was_refilled = group.runner(machine).log().concat().contains("is being refilled");
        assert_eq!(was_refilled, machine == 2, "the copies that were stopped keep their positions");
    }
}
