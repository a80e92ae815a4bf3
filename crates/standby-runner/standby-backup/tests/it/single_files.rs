//! Files outside the mirrored directories, such as keys and programs.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::{getegid, geteuid};
use standby_backup::{Description, Image, Kind, Request, SingleFile, Wanted, sha256_of};

use crate::rig::{Rig, flip_a_bit};

fn description(key: &str) -> Description {
    let entry = |path: &str, mode, kind| SingleFile {
        path: path.into(),
        mode,
        uid: geteuid().as_raw(),
        gid: getegid().as_raw(),
        kind,
    };
    let sha256 = sha256_of(key.as_bytes(), |_| Ok(())).unwrap();
    let single_files =
        vec![entry("/etc", 0o750, Kind::Directory), entry("/etc/key", 0o640, Kind::File { sha256 })];
    Description { single_files, ..Description::default() }
}

/// Returns whether the key was fetched.
fn set_key(rig: &mut Rig, key: &str) -> bool {
    let is_fetched = Cell::new(false);
    let described = rig.follower.describe(description(key), |_, file| {
        is_fetched.set(true);
        file.write_all(key.as_bytes())
    });
    described.unwrap();
    rig.pass(1000);
    is_fetched.get()
}

fn key_at(rig: &Rig, wanted: Wanted) -> anyhow::Result<String> {
    let archive = rig.archive();
    let state = archive.timeline()?.find(&wanted, &standby_backup::Clock::of_this_machine())?;
    let request = Request { description: archive.description(&state)?.unwrap(), ..Request::default() };

    let (files, _) = rig.restore(wanted, &request)?;
    assert_eq!(
        ["etc", "etc/key"].map(|name| files.join(name).metadata().unwrap().mode() & 0o777),
        [0o750, 0o640]
    );
    Ok(fs::read_to_string(files.join("etc/key"))?)
}

fn count_stored(rig: &Rig) -> usize {
    rig.top.join("backup/changes/single-files").read_dir().unwrap().count()
}

#[test]
fn each_version_is_stored_once_comes_with_its_second_and_goes_with_its_last_day() {
    let mut rig = Rig::with(&[]);
    assert!(set_key(&mut rig, "first") && !set_key(&mut rig, "first"));
    let early = rig.pass(1000);
    set_key(&mut rig, "second");

    assert_eq!(key_at(&rig, Wanted::At(early)).unwrap(), "first");
    assert_eq!(key_at(&rig, Wanted::Newest).unwrap(), "second");

    let copies = [rig.pass_a_day().unwrap(), rig.pass_a_day().unwrap()];
    let plain = copies[1].files().with_file_name("single-files/etc/key");
    assert_eq!(
        (fs::read_to_string(&plain).unwrap().as_str(), plain.metadata().unwrap().nlink()),
        ("second", 3)
    );
    assert_eq!(count_stored(&rig), 2);

    fs::remove_dir_all(rig.copies()[0].files().parent().unwrap()).unwrap();
    rig.expire_changes();
    assert_eq!((count_stored(&rig), key_at(&rig, Wanted::Newest).unwrap().as_str()), (1, "second"));
}

#[test]
fn a_damaged_one_is_never_restored_and_is_fetched_again() {
    let mut rig = Rig::with(&[]);
    set_key(&mut rig, "good");
    let plain = rig.pass_a_day().unwrap().files().with_file_name("single-files/etc/key");
    flip_a_bit(&plain, 0);

    assert!(rig.faults_after_verifying().contains("it is not as it was") && rig.follower.needs_content());
    assert!(key_at(&rig, Wanted::Newest).unwrap_err().to_string().contains("/etc/key is damaged"));

    assert!(set_key(&mut rig, "good"));
    assert_eq!(
        (rig.faults_after_verifying().as_str(), fs::read_to_string(plain).unwrap().as_str()),
        ("", "good")
    );
}

#[test]
fn the_primary_cannot_store_other_content_or_name_another_place() {
    let rig = Rig::with(&[]);
    let describe = |description| rig.follower.describe(description, |_, file| file.write_all(b"other"));

    assert!(describe(description("key")).unwrap_err().to_string().contains("/etc/key: it has just changed"));
    let image = Image { name: "web".to_owned(), fingerprint: "/../../../lock".to_owned() };
    assert!(describe(Description { images: vec![image], ..Description::default() }).is_err());
    assert_eq!(count_stored(&rig), 0);
}
