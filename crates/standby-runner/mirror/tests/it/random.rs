//! Whatever a service does, the mount acts as a plain directory, and the standbys end up equal.

use std::thread;
use std::time::Duration;

use rustix::fs::{Gid, Uid};
use testkit::workload::{USER, Workload};
use testkit::{Rng, snapshot};

use crate::disk::Disk;
use crate::rig::{Primary, Standby, Step, repeating, rounds, shell};

/// The plain directory, the primary's copy and the standby's are all of one `kind` of file system.
fn acts_as_a_plain_directory(user: u32, kind: &str) {
    let mut rng = Rng::from_env();
    for _ in 0..rounds().div_ceil(4) {
        let disk = Disk::new(kind, "300M");
        let (before, seed) = (rng.number(), rng.number());
        let prepare = |dir: &_| {
            disk.mount_part(dir);
            Workload::new(dir, before).run(300);
            shell(dir, &format!("chgrp -hR {user} ."));
        };
        let primary = Primary::prepared(prepare);
        let plain = Standby::empty();
        prepare(&plain.dir);
        let standby = Standby::empty();
        disk.mount_part(&standby.dir);
        standby.refill(&primary, drop);

        let [mut ours, mut theirs] = [&*primary.at, &plain.dir].map(|dir| Workload::new(dir, seed));
        let work = move || {
            rustix::thread::set_thread_gid(Gid::from_raw(user)).unwrap();
            rustix::thread::set_thread_uid(Uid::from_raw(user)).unwrap();
            (0..2000).for_each(|step| assert_eq!(ours.step(), theirs.step(), "step {step}"));
        };
        standby.following(&primary, || thread::spawn(work).join().unwrap());

        standby.assert_mirrors(&primary);
        snapshot(&primary.at).without_times().assert_equals(&snapshot(&plain.dir).without_times());
    }
}

#[test]
fn root_gets_the_results_of_a_plain_directory() {
    acts_as_a_plain_directory(0, "ext4");
}

#[test]
fn a_user_gets_the_results_of_a_plain_directory() {
    acts_as_a_plain_directory(USER, "ext4");
}

#[test]
fn xfs_gives_the_results_of_a_plain_directory() {
    acts_as_a_plain_directory(USER, "xfs");
}

/// As root, because Btrfs lets a user's `fallocate` keep the set-id bits if it changes nothing. The mount clears them.
#[test]
fn btrfs_gives_the_results_of_a_plain_directory() {
    acts_as_a_plain_directory(0, "btrfs");
}

/// Leaves the standby stale, empty or damaged.
fn spoil(standby: &Standby, rng: &mut Rng) {
    standby.leave();
    match rng.within(0..4) {
        0 => {}
        1 => shell(&standby.dir, "find . -mindepth 1 -delete"),
        _ => Workload::new(&standby.dir, rng.number()).run(150),
    }
}

#[test]
fn standbys_equal_a_primary_with_several_writers() {
    let mut rng = Rng::from_env();
    for _ in 0..rounds().div_ceil(4) {
        let primary = &Primary::prepared(|dir| Workload::new(dir, rng.number()).run(800));
        let [steady, returning] = [primary; 2].map(Standby::of);
        let mut writers = [(); 3].map(|()| Workload::new(&primary.at, rng.number()));
        for _ in 0..4 {
            let work = || {
                spoil(&returning, &mut rng);
                returning.refill(primary, drop);
                returning.following(primary, || {
                    assert_eq!(steady.verify(primary, || thread::sleep(Duration::from_micros(300))), None);
                    assert_eq!(returning.verify(primary, || {}), None);
                });
            };
            steady.following(primary, || repeating(writers.iter_mut().map(|writer| || writer.run(1)), work));
            steady.assert_mirrors(primary);
            returning.assert_mirrors(primary);
        }
    }
}

/// Busy writers soon replace every path, which hides mistakes. Here few changes fall between the steps.
#[test]
fn changes_between_any_two_steps_of_a_refill_arrive() {
    let mut rng = Rng::from_env();
    for _ in 0..rounds().div_ceil(2) {
        let primary = &Primary::prepared(|dir| Workload::new(dir, rng.number()).run(500));
        let (standby, mut writer) = (Standby::of(primary), Workload::new(&primary.at, rng.number()));
        for _ in 0..6 {
            spoil(&standby, &mut rng);
            let (often, mut long_rounds) = (*rng.pick(&[3, 15, 50]), *rng.pick(&[0, 0, 0, 2]));
            standby.refill(primary, |step| {
                writer.run(if step == Step::Flush { often } else { rng.percent(often).into() });
                // Too much for a last round, and first in the order of paths.
                if step == Step::Flush && long_rounds > 0 {
                    long_rounds -= 1;
                    shell(&primary.at, "rm -f 0; head -c 8400000 /dev/zero >0");
                }
            });
            let _ = std::fs::remove_file(primary.at.join("0"));
            standby.assert_mirrors(primary);
            let between = || if rng.percent(80) { writer.run(1) } else { standby.catch_up(primary) };
            assert_eq!(standby.verify(primary, between), None);
        }
    }
}
