//! `backup --follow` and `restore`: what an operator sees of them.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use testkit::{eventually, snapshot};

use crate::follower::Follower;
use crate::harness::{Group, SOON};

async fn followed(flags: &[&str]) -> (Group, Follower) {
    testkit::needs::root();
    let group = Group::new().up().await;
    let follower = Follower::of(&group, flags);
    follower.until_current().await;
    (group, follower)
}

fn value_in(files: &testkit::Snapshot) -> &str {
    &files.0[Path::new("./a")]
}

#[tokio::test]
async fn a_deleted_note_comes_back_and_the_group_starts_anew_from_it() {
    let (mut group, follower) = followed(&[]).await;
    group.ask(0, "put a precious").await;
    let before = follower.until_current().await;
    fs::remove_file(group.mount(0).join("a")).unwrap();
    follower.until_current().await;

    let (code, listed) = follower.call(&[]).await;
    assert!(code == 0 && listed.contains("in the zone UTC") && listed.contains("each second"), "{listed}");
    let (code, said) = follower.call(&["--at", "2001-02-03 04:05", "--into", "early"]).await;
    assert!(code == 1 && said.contains("the backup begins later; the first after it is"), "{said}");
    let (code, said) = follower.call(&["--into", "disk"]).await;
    assert!(code == 1 && said.contains("nothing is overwritten"), "{said}");

    (0..3).for_each(|machine| group.lose(machine));
    group.id = "restored";
    let backup = follower.path("").display().to_string();
    group.says(&format!("init --state-dir state0 --from {backup}/latest"), 1, "name the backup itself").await;
    group.done(&format!("init --state-dir state0 --min-copies 1 --from {backup} --at @{before}")).await;
    group.start(0);
    group.status(r#""role":"primary""#).await;
    assert_eq!(group.ask(0, "get a").await, "precious");
}

#[tokio::test]
async fn status_and_the_metric_show_the_backup_until_it_is_removed() {
    let (mut group, mut follower) = followed(&[]).await;
    let said = group.says("status", 0, "BACKUP").await;
    let name = said.split_whitespace().find(|word| word.ends_with("/disk/backup")).unwrap().to_owned();

    let api = group.runner(0).listening("api").await;
    let metrics = testkit::http::get(api, "/metrics").await.text();
    assert!(
        metrics.contains(&format!("standby_runner_backup_age_seconds{{backup=\"{name}\"}}")),
        "{metrics}"
    );

    // The next primary knows it from the record.
    follower.process.kill9();
    group.done("switchover").await;
    group.status("it does not report").await;

    group.says(&format!("remove {name}"), 0, "Removed the backup").await;
    group.status(r#""backups":[]"#).await;
}

#[tokio::test]
async fn a_full_disk_stops_the_backup_and_not_the_service_and_nothing_is_deleted() {
    let (group, follower) = followed(&[]).await;
    group.ask(0, "put a 1").await;
    let before = follower.until_current().await;
    let files = follower.restore(before).await.unwrap();

    follower.fill_disk();
    group.ask(0, "put a 22").await;
    group.status("its disk is full").await;
    assert_eq!(group.ask(0, "put a 333").await, "ok");
    follower.restore(before).await.unwrap().assert_equals(&files);

    follower.make_room();
    let after = follower.until_current().await;
    follower.restore(after).await.unwrap().assert_equals(&snapshot(&group.data(0)));
}

#[tokio::test]
async fn damage_is_named_and_never_skipped_and_the_backup_goes_on_with_a_new_copy() {
    let (group, mut follower) = followed(&[]).await;
    group.ask(0, "put a 1").await;
    let good = follower.until_current().await;
    let file = follower.entries("changes").pop().unwrap();
    let sound_length = file.metadata().unwrap().len() as usize;

    fs::write(group.mount(0).join("noise"), testkit::Rng::new(1).bytes(50_000)).unwrap();
    let bad = follower.until_current().await;
    group.ask(0, "put a 22").await;
    follower.until_current().await;
    follower.process.kill9();

    let mut bytes = fs::read(&file).unwrap();
    bytes[sound_length + 25_000] ^= 1;
    fs::write(&file, bytes).unwrap();

    let said = follower.restore(bad).await.unwrap_err();
    assert!(said.contains("is damaged at byte") && said.contains("the last good time"), "{said}");
    assert!(value_in(&follower.restore(good).await.unwrap()).contains("size=1 "));

    follower.process.restart();
    let after = follower.until_current().await;
    follower.restore(after).await.unwrap().assert_equals(&snapshot(&group.data(0)));
    follower.restore(good).await.unwrap();
}

/// Changes a byte in the newest copy as a bad disk would. Returns a second that is made from that copy.
async fn rot(follower: &Follower) -> u64 {
    follower.until_current().await;
    eventually("the checksums", SOON, async || follower.path("latest/checksums").exists().then_some(()))
        .await;
    let second = follower.until_current().await;

    let rotten = fs::File::options().write(true).open(follower.path("latest/files/archive")).unwrap();
    let modified = rotten.metadata().unwrap().modified().unwrap();
    rotten.write_all_at(b"X", 0).unwrap();
    rotten.set_modified(modified).unwrap();
    second
}

async fn with_archive() -> (Group, Follower) {
    testkit::needs::root();
    let group = Group::new();
    group.dir.write("seed/archive", "as it was");
    let group = group.up().await;
    let follower = Follower::of(&group, &["--copy-every", "5s"]);
    (group, follower)
}

#[tokio::test]
async fn a_copy_that_has_rotted_is_not_restored_and_does_not_spoil_later_ones() {
    let (group, mut follower) = with_archive().await;
    let first = rot(&follower).await;
    assert!(follower.restore(first).await.unwrap_err().contains("archive is not as it was"));

    follower.process.logs("the backup goes on with a new copy").await;
    for second in first..=follower.until_current().await {
        if let Ok(restored) = follower.restore(second).await {
            restored.assert_equals(&snapshot(&group.data(0)));
        }
    }
}

#[tokio::test]
async fn the_primary_finds_damage_that_the_checksums_vouch_for() {
    let (group, mut follower) = with_archive().await;
    follower.until_current().await;
    rot(&follower).await;

    // They are made again, from the damaged file.
    follower.process.kill9();
    follower.entries("copies").iter().for_each(|copy| drop(fs::remove_file(copy.join("checksums"))));
    follower.process.restart();

    follower.process.logs("differs from the primary's").await;
    assert!(follower.entries("copies").iter().any(|copy| copy.join("damaged").exists()));
    let after = follower.until_current().await;
    follower.restore(after).await.unwrap().assert_equals(&snapshot(&group.data(0)));
}

#[tokio::test]
async fn a_backup_whose_changes_are_deleted_does_not_pass_for_current() {
    let (group, mut follower) = followed(&[]).await;
    follower.entries("changes").iter().for_each(|file| fs::remove_file(file).unwrap());
    group.ask(0, "put a 1").await;

    follower.process.logs("is missing").await;
    let after = follower.until_current().await;
    follower.restore(after).await.unwrap().assert_equals(&snapshot(&group.data(0)));
}

#[tokio::test]
async fn old_changes_expire_but_not_while_the_backup_is_being_read() {
    let (group, follower) =
        followed(&["--copy-every", "2s", "--keep-changes", "4s", "--keep-days", "0"]).await;
    let lock = fs::File::open(follower.path("lock")).unwrap();
    lock.lock_shared().unwrap();
    let latest = fs::read_link(follower.path("latest")).unwrap();
    let oldest = follower.entries("copies");

    group.ask(0, "put a 1").await;
    let early = follower.until_current().await;
    eventually("many copies", SOON, async || {
        (follower.entries("copies").len() > oldest.len() + 5).then_some(())
    })
    .await;
    assert_eq!(fs::read_link(follower.path("latest")).unwrap(), latest);
    follower.restore(early).await.unwrap();

    drop(lock);
    eventually("the early second to expire", SOON, async || follower.restore(early).await.err()).await;
    assert_eq!(fs::read_to_string(follower.path("latest/files/a")).unwrap(), "1");
}

#[tokio::test]
async fn another_group_of_that_name_is_refused() {
    let (mut group, mut follower) = followed(&[]).await;
    group.ask(0, "put a 1").await;
    let last = follower.until_current().await;

    (0..3).for_each(|machine| group.lose(machine));
    fs::remove_dir_all(group.dir.join("lock")).unwrap();
    let _new = group.up().await;

    follower.process.logs("another group of that name").await;
    assert!(value_in(&follower.restore(last).await.unwrap()).contains("size=1 "));
}

/// The archive is what the guide's recipe keeps of a backup in format 1: `latest` as a directory, and `changes`.
#[tokio::test]
async fn a_backup_of_the_first_format_is_restored() {
    testkit::needs::root();
    let group = Group::new();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/backup-1.tar");
    assert!(Command::new("tar").arg("-xf").arg(sample).current_dir(&*group.dir).status().unwrap().success());

    let restore = async |flags: &str, note: &str| {
        let program = testkit::Program::new(crate::harness::RUNNER).folder(&*group.dir);
        let words = format!("restore --from backup --into {note} {flags}");
        let (code, said) = crate::harness::ending(&mut program.args(words.split_whitespace()).start()).await;
        assert_eq!(code, 0, "{said}");
        assert_eq!(fs::read_to_string(group.dir.join(note).join("note")).unwrap(), note);
    };
    restore("--at @1798790663", "first").await;
    restore("", "second").await;
}
