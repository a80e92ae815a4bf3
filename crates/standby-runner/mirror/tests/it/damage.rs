//! A refill that meets a difference which no change explains.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use bytes::Bytes;
use mirror::{
    Applier, Change, Checksums, Damage, Region, RelativePath, Scan, Scope, Target, Tree, block_values,
};
use standby::Vote;
use testkit::TempDir;

use crate::disk::Disk;
use crate::rig::{Primary, Standby, shell};

struct Suspect {
    tree: Tree,
    third_copy: Option<Tree>,
    /// `None` if it can keep nothing.
    aside: Option<TempDir>,
}

impl Suspect {
    fn new(standby: &Standby, third_copy: Option<&Standby>) -> Self {
        let open = |standby: &Standby| Tree::open(&standby.dir).unwrap();
        Self { tree: open(standby), third_copy: third_copy.map(open), aside: Some(TempDir::new()) }
    }

    fn kept(&self) -> Vec<Vec<u8>> {
        let files = self.aside.as_ref().unwrap().read_dir().unwrap();
        files.map(|file| fs::read(file.unwrap().path()).unwrap()).collect()
    }
}

impl Target for Suspect {
    fn scan(&mut self, _: &Scope) -> io::Result<Checksums> {
        Ok(Box::new(Scan::new(&self.tree, None)))
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        Applier::new(self.tree.clone()).apply(&Change::decode(&change)?)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn compared(&mut self, _: u64) {}

    fn ask_third_copy(&mut self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>> {
        self.third_copy.as_ref().map(|third_copy| block_values(third_copy, path, &blocks)).unwrap_or_default()
    }

    fn keep_aside(&mut self, path: &RelativePath, blocks: Vec<u64>) -> io::Result<Result<(), String>> {
        let Some(aside) = &self.aside else { return Ok(Err("it does not fit".into())) };
        mirror::keep_aside(&self.tree, path, &blocks, aside).map(|_| Ok(()))
    }
}

fn with_two_standbys() -> (Primary, [Standby; 2]) {
    let primary = Primary::new();
    shell(&primary.at, "seq 50000 >f; touch -d @1 f");
    let standbys = [Standby::of(&primary), Standby::of(&primary)];
    (primary, standbys)
}

fn rot(dir: &Path) {
    shell(dir, "echo x | dd of=f bs=1 seek=70000 conv=notrunc; touch -d @1 f");
}

fn content(dir: &Path) -> Vec<u8> {
    fs::read(dir.join("f")).unwrap()
}

#[test]
fn a_primary_that_is_outvoted_changes_nothing_even_in_a_file_that_is_behind() {
    let (primary, [standby, third_copy]) = &with_two_standbys();
    let good = content(&standby.dir);
    rot(&primary.data);
    shell(&primary.at, "echo more >>f");
    third_copy.catch_up(primary);

    assert!(mirror::refill(&primary.source, &mut Suspect::new(standby, Some(third_copy))).is_err());
    assert_eq!(primary.source.damage(), Some(&Damage::Outvoted(RelativePath::new(b"f").unwrap(), Some(1))));
    assert_eq!(content(&standby.dir), good);
}

#[test]
fn an_outvoted_version_is_kept_and_one_that_is_only_behind_is_not() {
    let (primary, [standby, third_copy]) = &with_two_standbys();
    let target = &mut Suspect::new(standby, Some(third_copy));
    shell(&primary.at, "echo y | dd of=f conv=notrunc");
    third_copy.catch_up(primary);
    mirror::refill(&primary.source, target).unwrap();
    assert!(target.kept().is_empty());

    shell(&primary.at, "touch -d @1 f");
    rot(&standby.dir);
    let outvoted = content(&standby.dir);
    mirror::refill(&primary.source, target).unwrap();
    assert_eq!(target.kept(), [outvoted]);
    assert_eq!(content(&standby.dir), content(&primary.data));
}

#[test]
fn without_a_third_copy_a_version_is_overwritten_only_once_it_is_kept() {
    let (primary, [standby, _]) = &with_two_standbys();
    let good = content(&standby.dir);
    rot(&primary.data);

    let unable = &mut Suspect { aside: None, ..Suspect::new(standby, None) };
    assert!(mirror::refill(&primary.source, unable).unwrap_err().to_string().contains("no third copy"));
    assert_eq!(content(&standby.dir), good);

    let target = &mut Suspect::new(standby, None);
    mirror::refill(&primary.source, target).unwrap();
    assert_eq!(target.kept(), [good]);
}

#[test]
fn of_a_large_file_only_the_blocks_are_kept_and_the_number_of_files_is_bounded() {
    let [data, aside] = [TempDir::new(), TempDir::new()];
    shell(&data, "mkdir d; seq 50000 >d/f; truncate -s 2G d/f");
    let tree = Tree::open(&data).unwrap();
    let keep = || mirror::keep_aside(&tree, &RelativePath::new(b"d/f").unwrap(), &[1], &aside);

    let kept = keep().unwrap().unwrap();
    let name = kept.file_name().unwrap().to_str().unwrap();
    assert!(name.starts_with("d%f.") && name.ends_with(".blocks"), "{name}");
    assert_eq!(kept.metadata().unwrap().len(), 128 << 10);
    assert_eq!(keep().unwrap().unwrap(), kept);

    shell(&aside, "touch {1..999}");
    assert!(keep().is_err());
}

#[test]
fn a_rescue_lists_the_ranges_of_a_large_file_and_replaces_only_an_unfinished_one() {
    let [data, rescued] = [TempDir::new(), TempDir::new()];
    shell(&data, "yes | head -c 1M >f; truncate -s 2G f");
    shell(&rescued, "mkdir -p 1 unfinished/files/f");

    let scope = Scope::from_iter([Region::Bytes(RelativePath::new(b"f").unwrap(), 70_000..70_001)]);
    mirror::rescue(&Tree::open(&data).unwrap(), &scope, &rescued).unwrap();

    let listed = fs::read_to_string(rescued.join("2/partial.txt")).unwrap();
    assert_eq!(listed, "./f has only the bytes [65536..131072]\n");
    shell(
        &rescued,
        "cmp -n 64K 2/files/f /dev/zero; yes | cmp -i 64K -n 64K 2/files/f; test ! -e unfinished",
    );
}

/// The verdict after a script has run on the primary's disk and on that of each standby.
fn verdict_after(scripts: [&str; 3]) -> (Vote, String) {
    let primary = Primary::new();
    shell(&primary.at, "echo good | tee a b; truncate -s 70M a; touch -d @1 . *");
    let standbys = [Standby::of(&primary), Standby::of(&primary)];
    for (dir, script) in [&*primary.data, &standbys[0].dir, &standbys[1].dir].into_iter().zip(scripts) {
        shell(dir, &format!("{script}; touch -d @1 . *"));
    }

    let findings = standbys.map(|standby| standby.mismatches(&primary, || {}));
    let verdict = mirror::judge(&findings).unwrap();
    (verdict.vote, verdict.mismatch.to_string())
}

#[test]
fn each_place_has_its_own_vote() {
    assert_eq!(verdict_after(["echo 1<>b", "echo 1<>a", ":"]), (Vote::AgainstPrimary, "./b".into()));
    assert_eq!(verdict_after([":", "echo 1<>a", "echo 1<>b"]), (Vote::ForPrimary, "./a".into()));
}

#[test]
fn a_standby_does_not_vote_where_it_was_not_compared() {
    assert_eq!(verdict_after(["echo 1<>b", ":", "rm b"]), (Vote::Undecided, "./b".into()));
    assert_eq!(verdict_after(["echo 1<>b", ":", "yes | head -c 70M >a"]), (Vote::ForPrimary, "./a".into()));
}

/// Btrfs answers a read with EIO where the data does not match its checksum.
fn btrfs() -> Disk {
    Disk::new("btrfs", "120M")
}

impl Disk {
    /// Spoils the place at which the file `f` has this line.
    fn spoil(&self, mounted: &Path, line: &str) {
        shell(mounted, "sync -f .");
        let found =
            Command::new("grep").args(["-abxF", line, "image"]).current_dir(&*self.dir).output().unwrap();
        let image = fs::File::options().write(true).open(self.dir.join("image")).unwrap();
        for place in String::from_utf8(found.stdout).unwrap().lines() {
            image.write_all_at(b"x", place.split(':').next().unwrap().parse().unwrap()).unwrap();
        }
        shell(mounted, "dd if=f iflag=nocache count=0; ! cat f >/dev/null");
    }
}

#[test]
fn a_standby_is_repaired_where_it_cannot_read() {
    let disk = btrfs();
    let primary = &Primary::new();
    shell(&primary.at, "seq -f 'line %g' 30000 >f");
    let standby = Standby::empty();
    disk.mount(&standby.dir);
    standby.refill(primary, drop);

    // The last line is in a part of a page.
    for line in ["line 10000", "line 30000"] {
        disk.spoil(&standby.dir, line);
        assert_eq!(standby.verify(primary, || {}).as_deref(), Some("./f"));
        standby.refill(primary, drop);
        standby.assert_mirrors(primary);
    }
    assert_eq!(primary.source.damage(), None);
}

#[test]
fn a_block_that_the_primary_cannot_read_is_noticed_and_left_on_the_standby() {
    let disk = btrfs();
    let primary = &Primary::prepared(|data| disk.mount(data));
    shell(&primary.at, "seq -f 'line %g' 30000 >f; dd if=f iflag=nocache count=0");
    let standby = Standby::of(primary);
    let good = content(&standby.dir);
    disk.spoil(&primary.data, "line 10000");

    assert!(fs::read(primary.at.join("f")).is_err());
    assert_eq!(primary.source.damage(), Some(&Damage::Unreadable(RelativePath::new(b"f").unwrap())));
    standby.refill(primary, drop);
    assert_eq!(content(&standby.dir), good);
}
