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

    follower.leave_room(4_000_000);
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

    overwrite_first_byte(&follower.path("latest/files/archive"));
    second
}

fn overwrite_first_byte(path: &Path) {
    let file = fs::File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    file.write_all_at(b"X", 0).unwrap();
    file.set_modified(modified).unwrap();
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
async fn a_copy_that_has_rotted_is_never_restored_and_is_repaired_from_the_server() {
    let (group, mut follower) = with_archive().await;
    let first = rot(&follower).await;
    match follower.restore(first).await {
        Ok(repaired) => repaired.assert_equals(&snapshot(&group.data(0))),
        Err(said) => assert!(said.contains("archive is not as it was"), "{said}"),
    }

    follower.process.logs("repaired a damaged copy").await;
    eventually("all days to be sound", SOON, async || {
        (follower.call(&["--verify"]).await.0 == 0).then_some(())
    })
    .await;
    follower.restore(first).await.unwrap().assert_equals(&snapshot(&group.data(0)));
}

#[tokio::test]
async fn damage_that_cannot_be_repaired_reaches_status_the_metric_and_the_list() {
    let (mut group, follower) = followed(&[]).await;
    eventually("the checksums", SOON, async || follower.path("latest/checksums").exists().then_some(()))
        .await;
    let copy = follower.entries("copies").remove(0);
    fs::write(copy.join("files/stray"), "").unwrap();

    let (code, said) = follower.call(&["--verify"]).await;
    assert!(code == 1 && said.contains("./stray was added"), "{said}");
    group.status("./stray was added").await;
    group.says("status", 1, "has a fault: the copy").await;

    let api = group.runner(0).listening("api").await;
    assert!(testkit::http::get(api, "/metrics").await.text().contains("/disk/backup\"} 1\n"));
    let (code, listed) = follower.call(&["--list"]).await;
    assert!(code == 1 && listed.contains("FILES") && listed.contains("  damaged\n"), "{listed}");

    fs::remove_file(copy.join("files/stray")).unwrap();
    // The damage has made the follower begin a new copy, which it may have finished just now.
    let (code, said) = eventually("all copies to have checksums", SOON, async || {
        Some(follower.call(&["--verify"]).await).filter(|(_, said)| !said.contains("has got its checksums"))
    })
    .await;
    assert_eq!(code, 0, "{said}");
    group.status(r#""faults":[]"#).await;
}

#[tokio::test]
async fn a_file_that_rots_on_the_server_replaces_nothing_and_status_fails() {
    let (group, follower) = with_archive().await;
    let good = follower.restore(follower.until_current().await).await.unwrap();
    overwrite_first_byte(&group.data(0).join("archive"));

    group.status("./archive has differed from the server's").await;
    let dispute = follower.entries("disputed").remove(0);
    let version = |side: &str| fs::read_to_string(dispute.join(side).join("archive")).ok();
    let of_server = eventually("the server's version", SOON, async || {
        version("of-server").filter(|text| text.starts_with('X'))
    });
    assert_eq!([of_server.await, version("of-backup").unwrap()], ["Xs it was", "as it was"]);
    follower.restore(follower.until_current().await).await.unwrap().assert_equals(&good);
}

#[tokio::test]
async fn a_missing_disk_is_not_taken_for_an_empty_backup() {
    let (group, follower) = followed(&[]).await;
    let said = group.says("status", 0, "BACKUP").await;
    let name = said.split_whitespace().find(|word| word.ends_with("/disk/backup")).unwrap().to_owned();

    follower.unmount_disk();
    group.status("mount its disk").await;
    group.says("status", 1, "its history is not in").await;
    assert!(!follower.path("").exists());

    eventually("a new backup", SOON, async || {
        if !follower.path("").exists() {
            group.done(&format!("remove {name}")).await;
        }
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
        follower.path("latest").exists().then_some(())
    })
    .await;
}

#[tokio::test]
async fn without_room_for_a_copy_status_fails_and_the_backup_still_catches_up() {
    testkit::needs::root();
    let group = Group::new();
    group.dir.write("seed/table", testkit::Rng::new(1).bytes(40 << 20));
    let group = group.up().await;
    let mut follower = Follower::of(&group, &["--copy-every", "5s"]);
    follower.until_current().await;

    follower.leave_room(30 << 20);
    overwrite_first_byte(&group.mount(0).join("table"));
    group.status("its daily copy fails").await;

    follower.process.kill9();
    fs::write(group.mount(0).join("burst"), vec![1; 12 << 20]).unwrap();
    fs::remove_file(group.mount(0).join("burst")).unwrap();
    follower.process.restart();
    let second = follower.until_current().await;
    follower.restore(second).await.unwrap().assert_equals(&snapshot(&group.data(0)));

    follower.make_room();
    group.status(r#""faults":[]"#).await;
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
    // A restore takes that lock too, so one after the other would keep the follower from tidying.
    eventually("the follower to tidy", SOON, async || {
        (fs::read_link(follower.path("latest")).unwrap() != latest).then_some(())
    })
    .await;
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
