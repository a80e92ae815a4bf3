//! Whom the writers wait for.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use standby::Urgency;

use crate::rig::{Primary, Standby, Step, repeating};

#[test]
fn a_copy_that_is_not_needed_falls_behind() {
    let primary = &Primary::new();
    let spare = primary.journal.reader(primary.journal.head());
    spare.set_needed(false);
    let backup = Standby::empty();
    backup.refill_as(Urgency::Backup, primary, drop);

    // If it waited for either, this would take half a second for each write after the first 3 MiB.
    let file = File::create(primary.at.join("f")).unwrap();
    file.write_all_at(&vec![1; 3 << 20], 0).unwrap();
    let began = Instant::now();
    (0..100).for_each(|_| file.write_all_at(&[1; 4096], 0).unwrap());
    assert!(began.elapsed() < Duration::from_secs(25));
}

#[test]
fn a_spare_copy_that_is_nearly_there_gets_to_the_end_under_a_busy_writer() {
    let primary = &Primary::new();
    let file = File::create(primary.at.join("f")).unwrap();
    let standby = Standby::empty();
    let mut n = 0;
    let mut write = || {
        n += 1;
        file.write_all_at(&vec![n as u8 | 1; 1 << 18], (n % 47) << 18).unwrap();
    };
    (0..47).for_each(|_| write());

    let began = Instant::now();
    let network = |step| {
        assert!(began.elapsed() < testkit::scaled(Duration::from_secs(120)));
        if let Step::Send(bytes) = step {
            std::thread::sleep(Duration::from_nanos(20 * bytes as u64));
        }
    };
    standby.following(primary, || repeating([write], || standby.refill_as(Urgency::Spare, primary, network)));
    standby.assert_mirrors(primary);
}
