//! A file that differs from the server's although nobody has written it.

use std::fs;
use std::path::PathBuf;

use mirror::Scope;
use standby_backup::Copy;

use crate::rig::{Rig, flip_a_bit, path};

fn tell_of_difference(rig: &Rig, copy: &Copy, name: &str) {
    let scope = Scope::of_trees([&path(name)]);
    rig.follower
        .dispute(copy, &path(name), |apply| mirror::copy_part(&rig.server(), scope, apply).map(drop))
        .unwrap();
}

fn only_dispute(rig: &Rig) -> PathBuf {
    let mut all: Vec<_> = rig.top.join("backup/disputed").read_dir().unwrap().collect();
    assert_eq!(all.len(), 1);
    all.remove(0).unwrap().path()
}

#[test]
fn rot_on_the_server_replaces_nothing_and_both_versions_are_kept() {
    let mut rig = Rig::with(&[("a", "good")]);
    flip_a_bit(&rig.top.join("server/a"), 0);

    for _ in 0..2 {
        let copy = rig.pass_a_day().unwrap();
        tell_of_difference(&rig, &copy, "a");
    }

    let dispute = only_dispute(&rig);
    let versions = ["of-backup/a", "of-server/a"].map(|name| fs::read_to_string(dispute.join(name)).unwrap());
    assert_eq!(versions, ["good", "food"]);
    assert_eq!(rig.read("a"), "good");
    assert!(rig.faults().contains("./a has differed from the server's"));

    fs::remove_dir_all(dispute).unwrap();
    assert_eq!(rig.faults(), "");
}

#[test]
fn a_file_that_the_server_has_lost_is_kept_aside_and_the_history_follows_the_server() {
    let mut rig = Rig::with(&[("a", "good"), ("b", "lost too")]);
    fs::remove_file(rig.top.join("server/b")).unwrap();
    fs::remove_file(rig.top.join("server/a")).unwrap();
    let copy = rig.pass_a_day().unwrap();

    tell_of_difference(&rig, &copy, "a");
    assert!(!rig.follower.is_on_course() && only_dispute(&rig).join("of-backup/b").exists());
    assert_eq!(fs::read_to_string(only_dispute(&rig).join("of-backup/a")).unwrap(), "good");
}

#[test]
fn a_catch_up_keeps_what_it_overwrites_unless_the_backup_is_at_fault() {
    let rig = Rig::with(&[("a", "good"), ("b", "rots here")]);
    flip_a_bit(&rig.copies()[0].files().join("b"), 0);

    let mut catch_up = rig.follower.catch_up(&Rig::origin()).unwrap();
    for name in ["a", "a", "b"] {
        catch_up.keep(&path(name)).unwrap();
    }

    assert_eq!(fs::read_to_string(only_dispute(&rig).join("of-backup/a")).unwrap(), "good");
    assert!(rig.faults().contains("./b is not as it was"));
}
