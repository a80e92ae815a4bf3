//! Backups that share files with an earlier one.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use mirror::{Applier, Change, Checksums, RelativePath, Scan, Scope, SharedCopy, Target, Tree};
use testkit::workload::Workload;
use testkit::{Rng, TempDir, snapshot};

use crate::rig::{Primary, rounds, shell};

struct Backup {
    tree: Tree,
    applier: Applier,
    shared: SharedCopy,
    sent: u64,
}

impl Target for Backup {
    fn scan(&mut self, _: &Scope) -> io::Result<Checksums> {
        Ok(Box::new(Scan::new(&self.tree, None)))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        let change = Change::decode(&change)?;
        self.sent += change.data_length();
        self.shared.apply(&change, &mut self.applier)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn compared(&mut self, _: u64) {}

    fn ask_third_copy(&mut self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        Vec::new()
    }

    fn keep_aside(&mut self, _: &RelativePath, _: Vec<u64>) -> io::Result<Result<(), String>> {
        Ok(Ok(()))
    }
}

/// Returns the new backup, and the bytes of content that were sent for it.
fn back_up(primary: &Primary, earlier: &Path) -> (TempDir, u64) {
    back_up_after(primary, earlier, || {})
}

/// `meanwhile` runs when the links are made.
fn back_up_after(primary: &Primary, earlier: &Path, meanwhile: impl FnOnce()) -> (TempDir, u64) {
    let dir = TempDir::new();
    let tree = Tree::open(&dir).unwrap();
    let shared = SharedCopy::begin(&Tree::open(earlier).unwrap(), tree.clone()).unwrap();
    meanwhile();

    let mut backup = Backup { applier: Applier::new(tree.clone()), tree, shared, sent: 0 };
    mirror::refill(&primary.source, &mut backup).unwrap();
    (dir, backup.sent)
}

#[test]
fn unchanged_files_are_shared_and_of_the_others_only_differences_are_sent() {
    let primary = &Primary::new();
    shell(&primary.at, "mkdir d; seq 300000 | tee d/same edited >private");
    let (monday, _) = back_up(primary, &TempDir::new());

    shell(&primary.at, "echo x | dd of=edited bs=1 seek=700000 conv=notrunc; chmod 600 private");
    let (tuesday, sent) = back_up(primary, &monday);

    let names = ["d/same", "edited", "private"].map(|name| tuesday.join(name).metadata().unwrap().nlink());
    assert_eq!((names, sent), ([2, 1, 1], 64 << 10));
}

#[test]
fn an_older_backup_stays_as_it_is_when_the_earlier_one_is_deleted_meanwhile() {
    let primary = &Primary::new();
    shell(&primary.at, "echo old >file");
    let (monday, _) = back_up(primary, &TempDir::new());
    let (tuesday, _) = back_up(primary, &monday);

    shell(&primary.at, "echo new >file");
    let (wednesday, _) = back_up_after(primary, &tuesday, || shell(&tuesday, "rm file"));
    shell(&monday, "grep old file");
    shell(&wednesday, "grep new file");
}

#[test]
fn no_change_reaches_the_earlier_backup() {
    let mut rng = Rng::from_env();
    let primary = &Primary::prepared(|dir| Workload::new(dir, rng.number()).run(500));
    let mut writer = Workload::new(&primary.at, rng.number());
    let mut earlier = TempDir::new();

    for _ in 0..5 * rounds() {
        // Giving a file one more name changes nothing that a restore would copy.
        let restored = |backup: &Path| {
            let copy = TempDir::new();
            mirror::copy_tree(&Tree::open(backup).unwrap(), &Tree::open(&copy).unwrap()).unwrap();
            snapshot(&copy)
        };
        let before = restored(&earlier);

        writer.run(*rng.pick(&[3, 30]));
        let (new, _) = back_up(primary, &earlier);
        before.assert_equals(&restored(&earlier));
        snapshot(&primary.data).assert_equals(&restored(&new));
        earlier = new;
    }
}

/// A hollow copy is compared, and a whole one gets the same changes.
struct HollowBackup {
    hollow: Backup,
    whole: Applier,
}

impl Target for HollowBackup {
    fn scan(&mut self, scope: &Scope) -> io::Result<Checksums> {
        Ok(Box::new(self.hollow.shared.scan(scope.clone())))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        self.whole.apply(&Change::decode(&change)?)?;
        self.hollow.send(change)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn compared(&mut self, _: u64) {}

    fn ask_third_copy(&mut self, _: &RelativePath, _: Vec<u64>) -> Vec<Option<u128>> {
        Vec::new()
    }

    fn keep_aside(&mut self, _: &RelativePath, _: Vec<u64>) -> io::Result<Result<(), String>> {
        Ok(Ok(()))
    }
}

#[test]
fn a_hollow_copy_takes_no_room_and_gets_all_the_changes_that_a_whole_one_needs() {
    let primary = &Primary::new();
    shell(&primary.at, "seq 300000 >table");
    let mut workload = Workload::new(&primary.at, Rng::from_env().number());
    workload.run(100);
    let (earlier, _) = back_up(primary, &TempDir::new());
    let before = snapshot(&earlier);

    let [hollow, whole] = [TempDir::new(), TempDir::new()];
    let [earlier_tree, tree, whole_tree] = [&earlier, &hollow, &whole].map(|dir| Tree::open(dir).unwrap());
    mirror::copy_tree(&earlier_tree, &whole_tree).unwrap();
    let shared = SharedCopy::begin(&earlier_tree, tree.clone()).unwrap().hollow();
    let mut backup = HollowBackup {
        hollow: Backup { applier: Applier::new(tree.clone()), tree, shared, sent: 0 },
        whole: Applier::new(whole_tree),
    };

    // Zeros are what a hollow file seems to have already.
    for source in ["urandom", "zero"].repeat(rounds() as usize) {
        workload.run(50);
        shell(&primary.at, &format!("dd if=/dev/{source} of=table bs=64K count=3 conv=notrunc"));
        mirror::refill(&primary.source, &mut backup).unwrap();
        snapshot(&whole).assert_equals(&snapshot(&primary.data));
    }
    assert!(hollow.join("table").metadata().unwrap().blocks() < 64);
    snapshot(&earlier).assert_equals(&before);
}
