//! Damage on the backup's own disk is found, named, repaired where that is possible, and never restored.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use standby_backup::{Request, Retention, Wanted};
use testkit::Rng;

use crate::rig::{KEEP_ALL, Rig, flip_a_bit};

/// `a` never changes, so all days share it. `b` changes each day.
fn three_days() -> Rig {
    let mut rig = Rig::with(&[("a", "a photo"), ("b", "day 0")]);
    for day in 1..3 {
        rig.write("b", format!("day {day}").as_bytes());
        rig.pass_a_day().unwrap();
    }
    rig.write("b", b"today");
    rig.pass(1000);
    rig
}

#[test]
fn a_file_that_all_days_share_is_named_in_each_and_comes_back_from_the_server() {
    let mut rig = three_days();
    flip_a_bit(&rig.copies()[0].files().join("a"), 3);

    assert!(rig.pass_a_day().is_none(), "a new copy has inherited the damage");
    assert!(rig.follower.repair().unwrap());
    assert_eq!(rig.faults().matches("./a is not as it was").count(), 3);

    rig.repair();
    assert_eq!((rig.faults_after_verifying().as_str(), rig.count_lost_seconds()), ("", 0));
}

#[test]
fn a_restore_goes_around_a_damaged_copy_and_the_follower_makes_that_again() {
    for name in ["files/b", "checksums"] {
        let mut rig = three_days();
        let damaged = rig.copies()[2].files().with_file_name(name);
        flip_a_bit(&damaged, if name == "checksums" { 100 } else { 3 });

        let (_, restored) = rig.restore(Wanted::Newest, &Request::default()).unwrap();
        assert!(restored.remarks[0].contains("an earlier one was used"), "{restored:?}");
        assert!(rig.faults().contains("is damaged"), "{name}");

        rig.repair();
        assert_eq!(rig.copies().len(), 3, "it has needed the server");
        assert_eq!((rig.faults_after_verifying().as_str(), rig.count_lost_seconds()), ("", 0));
    }
}

#[test]
fn a_damaged_note_of_a_copy_hides_no_state() {
    let rig = three_days();
    let point = rig.copies()[2].files().with_file_name("point.json");
    fs::write(&point, fs::read_to_string(&point).unwrap().replace(r#""file":1"#, r#""file":9"#)).unwrap();

    assert!(rig.faults().contains("point.json is not as it was"));
    assert_eq!((rig.read("b").as_str(), rig.count_lost_seconds()), ("today", 0));
}

#[test]
fn damage_without_a_good_version_stays_named_and_gets_no_fresh_checksum() {
    let mut rig = Rig::with(&[("b", "only then")]);
    let copy = rig.copies().remove(0);
    flip_a_bit(&copy.files().join("b"), 3);
    assert!(rig.faults_after_verifying().contains("./b is not as it was"));

    fs::remove_file(copy.files().with_file_name("checksums")).unwrap();
    rig.write("b", b"something else");
    assert!(rig.pass_a_day().is_none() && !copy.has_checksums());

    rig.repair();
    assert!(rig.faults_after_verifying().contains("./b is not as it was"));
    assert_eq!(rig.read("b"), "something else");

    fs::remove_dir_all(copy.files().parent().unwrap()).unwrap();
    assert_eq!(rig.faults(), "");
}

#[test]
fn damaged_changes_are_found_although_their_marks_can_be_read() {
    let mut rig = Rig::with(&[("b", "")]);
    rig.write("b", &Rng::new(1).bytes(9000));
    rig.pass(1000);
    rig.catch_up();
    rig.pass_a_day().unwrap();

    flip_a_bit(&rig.top.join("backup/changes/000000001.zst"), 5000);
    assert!(rig.faults_after_verifying().contains("is damaged at byte"));
}

#[test]
fn lost_checksums_are_damage_and_are_never_made_from_the_files_again() {
    let mut rig = Rig::with(&[("a", "a photo")]);
    let copy = rig.copies().remove(0);
    flip_a_bit(&copy.files().join("a"), 3);
    fs::remove_file(copy.files().with_file_name("checksums")).unwrap();

    let refusal = rig.restore(Wanted::Newest, &Request::default()).unwrap_err();
    assert!(refusal.to_string().contains("its checksums are missing"), "{refusal}");
    let (_, restored) =
        rig.restore(Wanted::Newest, &Request { is_partial: true, ..Request::default() }).unwrap();
    assert!(restored.remarks[0].contains("has no checksums"), "{restored:?}");

    fs::remove_dir_all(rig.top.join("backup/damage")).unwrap();
    rig = rig.restarted_after(|_| {});
    assert!(rig.faults().contains("its checksums are missing") && !copy.has_checksums());

    rig.repair();
    assert_eq!(rig.read("a"), "a photo");
}

#[test]
fn a_first_copy_gets_its_checksums_after_a_restart_too() {
    let mut rig = Rig::with(&[("a", "a photo")]).restarted_after(|backup| {
        fs::remove_dir_all(backup).unwrap();
    });
    rig.refill();

    let rig = rig.restarted_after(|_| {});
    assert!(rig.copies()[0].has_checksums());
    assert_eq!(rig.faults_after_verifying(), "");
}

/// Each restart begins a file, so there are two for the first day, and two for the second.
fn four_files_of_changes() -> Rig {
    let mut rig = Rig::with(&[("b", "")]);
    for number in 1..=4 {
        rig = if number > 1 { rig.restarted_after(|_| {}) } else { rig };
        rig.write("b", &[number]);
        rig.pass(1000);
        if number == 3 {
            rig.follower.make_copy(&Retention { copy_every: Duration::from_secs(1), ..KEEP_ALL }).unwrap();
        }
        rig.follower.tidy(&KEEP_ALL).unwrap();
    }
    rig
}

#[test]
fn deleted_changes_are_damage_whichever_they_are_until_they_would_have_expired() {
    for numbers in [&[1][..], &[1, 2], &[2], &[4], &[1, 2, 3, 4]] {
        for is_stopped in [false, true] {
            let delete = |backup: &Path| {
                for number in numbers {
                    fs::remove_file(backup.join(format!("changes/{number:09}.zst"))).unwrap();
                }
            };

            let mut rig = four_files_of_changes();
            if is_stopped {
                rig = rig.restarted_after(delete);
            } else {
                delete(&rig.top.join("backup"));
                rig.follower.tidy(&KEEP_ALL).unwrap();
            }
            rig.repair();
            assert!(rig.faults().contains(".zst is missing"), "{numbers:?} {is_stopped}");
            assert!(rig.faults_after_verifying().contains(".zst is missing"), "{numbers:?} {is_stopped}");

            rig = rig.restarted_after(|_| {});
            rig.expire_changes();
            assert_eq!(rig.faults_after_verifying(), "", "{numbers:?} {is_stopped}");
        }
    }
}

#[test]
fn changes_that_have_expired_before_the_record_was_kept_are_no_damage() {
    let mut rig = four_files_of_changes();
    rig.expire_changes();
    assert!(!rig.top.join("backup/changes/000000001.zst").exists());

    let rig = rig.restarted_after(|backup| fs::remove_file(backup.join("kept-changes.json")).unwrap());
    assert_eq!(rig.faults_after_verifying(), "");
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = directory.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The rule of the backup: without a fault, each second can be restored. And with one, none is restored wrongly.
#[test]
fn no_damage_costs_a_second_in_silence() {
    for seed in testkit::seeds(12) {
        let rng = &mut Rng::new(seed);
        let mut rig = Rig::with(&[("a", "at first")]);

        for _ in 0..4 {
            rig.work(rng);
            rig.pass_a_day();
            rig.repair();

            let mut files = files_below(&rig.top.join("backup/copies"));
            files.retain(|file| file.metadata().unwrap().len() > 0);
            let victim = rng.pick(&files);
            match rng.within(0..4) {
                0 => fs::remove_file(victim).unwrap(),
                _ => flip_a_bit(victim, rng.within(0..victim.metadata().unwrap().len())),
            }

            if rng.percent(70) {
                rig.faults_after_verifying();
                rig.follower.tidy(&KEEP_ALL).unwrap();
                rig.repair();
            }
        }

        let faults = rig.faults_after_verifying();
        assert!(rig.count_lost_seconds() == 0 || !faults.is_empty(), "SEED={seed}");
    }
}
