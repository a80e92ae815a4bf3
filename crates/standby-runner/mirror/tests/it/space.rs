//! Copies that run out of space.

use std::fs::{self, File};
use std::io::ErrorKind::StorageFull;
use std::os::unix::fs::FileExt;

use mirror::{Applied, Applier, Change, Edit, Operation, RelativePath, Time, Tree};
use standby::Room;
use testkit::snapshot;

use crate::rig::{Primary, Standby, shell, tmpfs};

#[test]
fn a_write_that_does_not_fit_leaves_no_trace_and_can_be_repeated() {
    testkit::needs::root();
    let standby = Standby::empty();
    tmpfs(&standby.dir, c"size=256k");
    shell(&standby.dir, "echo old >f; head -c 128K /dev/zero >filler");
    let mut applier = Applier::new(Tree::open(&standby.dir).unwrap());
    let data = vec![1; 200 << 10];
    let write_at = |offset| Change {
        path: RelativePath::new(b"f").unwrap(),
        time: Some(Time(1, 0)),
        operation: Operation::Edit(Edit::Write { offset, data: &data }),
    };

    let before = snapshot(&standby.dir);
    assert!(matches!(applier.apply_if_room(&write_at(4)), Ok(Applied::NoRoom(_))));
    before.assert_equals(&snapshot(&standby.dir));

    // This one has overwritten bytes by the time that it fails.
    assert!(applier.apply_if_room(&write_at(0)).is_err());

    fs::remove_file(standby.dir.join("filler")).unwrap();
    assert!(matches!(applier.apply_if_room(&write_at(4)), Ok(Applied::Done)));
}

#[test]
fn a_full_standby_that_is_needed_stops_growth_and_nothing_else() {
    let primary = &Primary::new();
    shell(&primary.at, "seq 10000 | tee table >old");
    let table = File::options().write(true).open(primary.at.join("table")).unwrap();
    let standby = primary.journal.reader(primary.journal.head());
    primary.journal.set_min_copies(2);
    standby.measured(Room::default(), standby.begin_measurement());

    assert!(primary.journal.are_standbys_full());
    assert_eq!(table.write_at(b"x", 1 << 20).unwrap_err().kind(), StorageFull);
    assert_eq!(File::create(primary.at.join("new")).unwrap_err().kind(), StorageFull);
    table.write_all_at(b"in place", 100).unwrap();
    fs::remove_file(primary.at.join("old")).unwrap();

    standby.set_needed(false);
    table.write_all_at(b"x", 1 << 20).unwrap();
}

#[test]
fn the_journal_tells_whether_the_files_have_shrunk() {
    let primary = &Primary::new();
    shell(&primary.at, "head -c 1M /dev/zero | tee a >b");
    let before = primary.journal.head();
    shell(&primary.at, "head -c 1500K /dev/zero >c; rm a");
    assert!(!primary.journal.has_shrunk_after(before));
    shell(&primary.at, "truncate -s 0 b");
    assert!(primary.journal.has_shrunk_after(before));
}
