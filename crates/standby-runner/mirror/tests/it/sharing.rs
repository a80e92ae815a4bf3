//! Backups that share files with an earlier one.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use bytes::Bytes;
use mirror::{
    Applier, Change, Checksums, Edit, Operation, RelativePath, Scan, Scope, SharedCopy, Target, Tree,
};
use testkit::workload::Workload;
use testkit::{Rng, TempDir, snapshot};

use crate::disk::Disk;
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
fn a_change_to_one_hard_link_leaves_the_other_linked_files_shared() {
    let primary = &Primary::new();
    shell(&primary.at, "mkdir d; seq 300000 >d/film; echo hello >d/subtitles; cp -al d library");
    let (monday, _) = back_up(primary, &TempDir::new());

    shell(&primary.at, "touch -d @1 library/subtitles");
    let (tuesday, _) = back_up(primary, &monday);

    let names = ["d/film", "d/subtitles"].map(|name| tuesday.join(name).metadata().unwrap().nlink());
    assert_eq!(names, [4, 2]);
}

#[test]
fn a_shared_file_is_copied_under_all_names_that_renames_and_links_have_given_it() {
    let [earlier, new] = [TempDir::new(), TempDir::new()];
    shell(&earlier, "mkdir d e; echo old | tee d/a e/x >single; ln d/a d/b; ln d/a gone; ln e/x y");
    let tree = Tree::open(&new).unwrap();
    let mut shared = SharedCopy::begin(&Tree::open(&earlier).unwrap(), tree.clone()).unwrap();

    let path = |text: &str| RelativePath::new(text.as_bytes()).unwrap();
    let write = Operation::Edit(Edit::Write { offset: 0, data: b"new" });
    let mut applier = Applier::new(tree);
    for (name, operation) in [
        ("d", Operation::Rename { to: path("e"), flags: 2 }),
        ("y", Operation::Rename { to: path("gone"), flags: 0 }),
        ("second", Operation::Link { existing: path("single") }),
        ("e/a", write.clone()),
        ("second", write),
    ] {
        shared.apply(&Change::keeping_time(&path(name), operation), &mut applier).unwrap();
    }

    shell(
        &new,
        "[ e/a -ef e/b -a single -ef second -a gone -ef d/x ]; grep new e/b; grep new single; grep old gone",
    );
    shell(&new, &format!("[ gone -ef {}/y ]", earlier.display()));
    shell(&earlier, "grep old d/b; grep old single");
}

struct Mounted(TempDir);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&*self.0, rustix::mount::UnmountFlags::DETACH);
    }
}

/// Gives a file as many names as its file system allows, except for a few.
fn use_up_names(file: &Path, directory: &Path, left: usize) {
    std::fs::create_dir(directory).unwrap();
    let name = |number: usize| directory.join(number.to_string());
    assert!((0..70_000).any(|number| std::fs::hard_link(file, name(number)).is_err()));
    (0..left).for_each(|number| std::fs::remove_file(name(number)).unwrap());
}

#[test]
fn a_file_that_can_get_no_more_names_is_copied_and_stays_one_file() {
    let disk = Disk::new("ext4", "64M");
    let mounted = Mounted(TempDir::new());
    let top: &Path = &mounted.0;
    disk.mount(top);

    shell(top, "mkdir monday; cd monday; echo dear all >a; ln a b; ln a c");
    use_up_names(&top.join("monday/a"), &top.join("other-days"), 3);
    let monday = Tree::open(&top.join("monday")).unwrap();
    let empty = |name: &str| {
        std::fs::create_dir(top.join(name)).unwrap();
        Tree::open(&top.join(name)).unwrap()
    };
    let [a, b, c] = [b"a", b"b", b"c"].map(|name| RelativePath::new(name).unwrap());

    // The names suffice for this copy, but not for the one that the service adds.
    let tuesday = empty("tuesday");
    let mut shared = SharedCopy::begin(&monday, tuesday.clone()).unwrap();
    let added = RelativePath::new(b"added").unwrap();
    let link = Change::keeping_time(&added, Operation::Link { existing: a.clone() });
    shared.apply(&link, &mut Applier::new(tuesday)).unwrap();
    shell(top, "[ tuesday/added -ef tuesday/c ]; ln monday/a one-more");

    SharedCopy::begin(&monday, empty("wednesday")).unwrap();
    mirror::link_part(&monday, Scope::everything(), &empty("disputed")).unwrap();
    mirror::take_over(&monday, &empty("repaired"), &[a, b, c]).unwrap();
    for copy in ["tuesday", "wednesday", "disputed", "repaired"] {
        shell(&top.join(copy), "[ a -ef b -a a -ef c -a ! a -ef ../monday/a ]; grep 'dear all' c");
    }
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

    // The files that are still shared have a further name until then.
    drop((backup, hollow));
    snapshot(&earlier).assert_equals(&before);
}
