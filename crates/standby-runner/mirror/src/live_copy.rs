//! Copies a tree in two passes: most of it while its service still runs, and what has changed after that has stopped.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};

use twox_hash::XxHash3_128;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::copy::Copier;
use crate::dirty::Dirty;
use crate::path::RelativePath;
use crate::scan::Links;
use crate::tree::{Inode, InodeId, Tree, ctime, read_at};

/// A file can change again within one tick of its file system's clock, and keep its time.
const COARSEST_TICK: Duration = Duration::from_secs(2);

/// The first pass remembers the checksum of each write of at least this size.
const LEAST_REMEMBERED: usize = 128 << 10;

/// A copy that may be inconsistent, until it is [finished](Self::finish).
pub struct LiveCopy {
    from: Tree,
    to: Tree,
    /// What each path led to before the first pass. The time is `None` if it was too recent to go by.
    before: BTreeMap<RelativePath, (InodeId, Option<SystemTime>)>,
    /// What the first pass has written to the large files, in order.
    written: HashMap<RelativePath, Vec<Chunk>>,
}

struct Chunk {
    bytes: Range<u64>,
    checksum: u128,
}

impl LiveCopy {
    /// Copies into an empty directory. `on_data` hears how many bytes each change has.
    pub fn begin(from: Tree, to: Tree, on_data: &dyn Fn(u64)) -> io::Result<Self> {
        let settled = SystemTime::now() - COARSEST_TICK;
        let mut before = BTreeMap::new();
        let mut walk = from.walk(RelativePath::root());
        while let Some((path, inode)) = walk.next()? {
            let changed = ctime(&inode.metadata()?);
            before.insert(path, (inode.id, (changed < settled).then_some(changed)));
        }

        // A write through a mapping changes the file's time only if the page was clean.
        from.sync()?;
        let mut copy = Self { from, to, before, written: HashMap::new() };
        let mut all = Dirty::default();
        all.replace(&RelativePath::root());
        copy.copy(all, on_data)?;

        // So that this does not add to the time for which the service is stopped.
        copy.to.sync()?;
        Ok(copy)
    }

    /// Makes the copy equal to the original, which nothing may change any more.
    pub fn finish(mut self) -> io::Result<()> {
        let mut dirty = Dirty::default();

        let mut copied = self.to.walk(RelativePath::root());
        while let Some((path, _)) = copied.next()? {
            if self.from.find(&path)?.is_none() {
                dirty.replace(&path);
                copied.skip(&path);
            }
        }

        let mut original = self.from.walk(RelativePath::root());
        while let Some((path, inode)) = original.next()? {
            let (known, known_time) = self.before.get(&path).copied().unzip();
            let is_copied = self.to.find(&path)?.is_some_and(|copy| copy.kind() == inode.kind());
            let is_same_file = known == Some(inode.id) && is_copied;
            let is_unchanged = known_time.flatten() == Some(ctime(&inode.metadata()?));

            match (is_same_file, is_unchanged) {
                (true, true) => {}
                (true, false) if inode.kind().is_dir() => drop(dirty.edit(inode.id, &path, 0..0)),
                (true, false) if self.can_patch(&path, &inode)? => {
                    self.note_differences(&path, &inode, &mut dirty)?
                }
                _ => dirty.replace(&path),
            }
        }
        self.copy(dirty, &|_| {})
    }

    /// A file with several names is copied again, since its names may have changed too.
    fn can_patch(&self, path: &RelativePath, original: &Inode) -> io::Result<bool> {
        let has_one_name = |inode: &Inode| inode.metadata().map(|found| found.nlink() == 1);
        Ok(original.kind().is_file() && has_one_name(original)? && has_one_name(&self.to.inode(path)?)?)
    }

    /// A database changes a few pages of a large file. Reading that is much faster than writing it again.
    fn note_differences(&self, path: &RelativePath, original: &Inode, dirty: &mut Dirty) -> io::Result<()> {
        let file = original.open(false)?;
        let mut checked_until = 0;

        for Chunk { bytes, checksum } in self.written.get(path).into_iter().flatten() {
            let present = read_at(&file, bytes.start, (bytes.end - bytes.start) as usize)?;
            if XxHash3_128::oneshot(&present) == *checksum {
                dirty.edit(original.id, path, checked_until..bytes.start);
                checked_until = bytes.end;
            }
        }
        dirty.edit(original.id, path, checked_until..u64::MAX);
        Ok(())
    }

    fn copy(&mut self, dirty: Dirty, on_data: &dyn Fn(u64)) -> io::Result<()> {
        let mut applier = Applier::new(self.to.clone());
        let send = &mut |change: &Change<'_>| {
            if let Operation::Edit(Edit::Write { offset, data }) = change.operation
                && data.len() >= LEAST_REMEMBERED
            {
                let chunk =
                    Chunk { bytes: offset..offset + data.len() as u64, checksum: XxHash3_128::oneshot(data) };
                self.written.entry(change.path.clone()).or_default().push(chunk);
            }

            on_data(change.data_length());
            applier.apply(change)
        };
        Copier::new(&self.from, &mut Links::new(), send).copy(dirty)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use testkit::{TempDir, snapshot};

    use super::*;

    #[test]
    fn the_second_pass_copies_all_that_has_changed_and_nothing_else() {
        let (from, to) = (TempDir::new(), TempDir::new());
        let run = |line: &str| {
            assert!(Command::new("sh").args(["-ec", line]).current_dir(&*from).status().unwrap().success())
        };
        run(
            "mkdir a b gone turns; echo 1 >a/f; echo 2 >b/f; echo 3 >gone/f; echo 4 >same; echo 5 >edited; ln edited link",
        );
        std::thread::sleep(COARSEST_TICK + Duration::from_millis(100));

        let copy = LiveCopy::begin(Tree::open(&from).unwrap(), Tree::open(&to).unwrap(), &|_| {}).unwrap();
        let copied_at = || ctime(&to.join("same").metadata().unwrap());
        let first_pass = copied_at();
        run(
            "mv a c; mv b a; mv c b; rm -r gone turns; echo >turns; cp -p edited t; echo 6 >edited; touch -r t edited; chmod 750 .",
        );
        copy.finish().unwrap();

        assert_eq!(snapshot(&to), snapshot(&from));
        assert_eq!(copied_at(), first_pass);
    }

    #[test]
    fn a_changed_file_is_patched_in_place() {
        let (from, to) = (TempDir::new(), TempDir::new());
        let run = |line: &str| {
            assert!(Command::new("sh").args(["-ec", line]).current_dir(&*from).status().unwrap().success())
        };
        run("for name in edited longer shorter hollow; do head -c 1M /dev/urandom >$name; done");

        let copy = LiveCopy::begin(Tree::open(&from).unwrap(), Tree::open(&to).unwrap(), &|_| {}).unwrap();
        let first_pass = std::fs::File::open(to.join("edited")).unwrap();
        run(
            "echo x | dd of=edited bs=1K seek=600 conv=notrunc status=none; echo x >>longer; truncate -s 5000 shorter",
        );
        run("truncate -s 0 hollow; truncate -s 2M hollow");
        copy.finish().unwrap();

        assert_eq!(snapshot(&to), snapshot(&from));
        assert_eq!(first_pass.metadata().unwrap().nlink(), 1);
    }
}
