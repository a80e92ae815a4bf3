//! What earlier versions have stored. The samples are from real groups: machine 2 was killed, and then 1 and 0 were stopped.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use mirror::Time;
use serde_json::json;
use standby_backup::Follower;
use testkit::snapshot;

use crate::harness::Group;

mod from_last_release;

#[tokio::test]
async fn the_state_directories_and_the_record_of_0_3_0_open() {
    open_samples("tests/it/written-by-0.3.0").await;
}

#[tokio::test]
async fn the_state_directories_and_the_record_of_0_4_0_open() {
    open_samples("tests/it/written-by-0.4.0").await;
}

#[tokio::test]
async fn the_state_directories_and_the_record_of_0_6_0_open() {
    open_samples("tests/it/written-by-0.6.0").await;
}

/// The sample has three copies, and its follower was killed once. The note has another text at each of these times.
#[tokio::test]
async fn a_backup_of_0_6_0_is_sound_and_each_of_its_seconds_is_restored() {
    let group = group_with_backup_of_0_6_0();

    for is_adopted in [false, true] {
        if is_adopted {
            Follower::open(&group.dir.join("backup"), "notes").unwrap();
        }
        group.says("restore --from backup --verify", 0, "found no damage").await;

        for (note, second) in ["first", "second", "third", "fourth"].iter().zip((1_799_170_003..).step_by(5))
        {
            let target = format!("{note}-{is_adopted}");
            group.done(&format!("restore --from backup --at @{second} --into {target}")).await;

            let files = group.dir.join(target);
            assert_eq!(std::fs::read_to_string(files.join("note")).unwrap(), *note);
            assert_eq!(files.join("same").metadata().unwrap().nlink(), 2);
        }
    }
}

#[tokio::test]
async fn a_copy_to_which_0_6_0_has_not_given_checksums_yet_is_no_damage() {
    let group = group_with_backup_of_0_6_0();
    std::fs::remove_file(group.dir.join("backup/latest/checksums")).unwrap();

    group.says("restore --from backup --verify", 1, "before it has got its checksums").await;
    group.done("restore --from backup --list").await;
    group.says("restore --from backup --into before", 0, "has no checksums").await;

    Follower::open(&group.dir.join("backup"), "notes").unwrap();
    group.done("restore --from backup --list").await;
    group.says("restore --from backup --into after", 0, "has no checksums").await;
}

fn group_with_backup_of_0_6_0() -> Group {
    testkit::needs::root();
    let group = Group::new();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/backup-0.6.0.tar.gz");
    assert!(Command::new("tar").arg("-xf").arg(sample).current_dir(&*group.dir).status().unwrap().success());
    group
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
