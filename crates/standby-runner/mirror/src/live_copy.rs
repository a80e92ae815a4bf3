//! Copies a tree in two passes: most of it while its service still runs, and what has changed after that has stopped.
//!
//! A path says nothing about what was read there, since a directory above it may have been away for a moment. So the
//! first pass notes where each inode of the copy came from, and the second pass goes by those notes alone.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use twox_hash::XxHash3_128;

use crate::apply::Applier;
use crate::change::{Change, Edit, Operation};
use crate::copy::Copier;
use crate::dirty::Dirty;
use crate::path::RelativePath;
use crate::scan::Links;
use crate::tree::{Inode, InodeId, Tree, ctime, has_several_names, read_at};

/// A file can change again within one tick of its file system's clock, and keep its time.
const COARSEST_TICK: Duration = Duration::from_secs(2);

/// The types of tmpfs and ramfs, as `statfs` reports them.
const MEMORY_FILE_SYSTEMS: [u32; 2] = [0x0102_1994, 0x8584_58f6];

/// A copy that may be inconsistent, until it is [finished](Self::finish).
pub struct LiveCopy {
    from: Tree,
    to: Tree,
    /// By the inodes of the copy. The first pass removes none, so their numbers are not reused.
    origins: HashMap<InodeId, Origin>,
    /// No sync cleans a page in such a file system, so writes through a mapping leave no trace in a file's times.
    is_in_memory: bool,
}

/// What the first pass has made an inode of the copy from.
struct Origin {
    id: InodeId,
    /// `None` if it was too recent to go by. A new file that reuses the id has a later one.
    ctime: Option<SystemTime>,
    /// What was written to the copy, in order.
    chunks: Box<[Chunk]>,
}

struct Chunk {
    bytes: Range<u64>,
    checksum: u128,
}

/// What the second pass has to do.
#[derive(Default)]
struct Repairs {
    dirty: Dirty,
    /// For each original with several names, the one inode of the copy that all of them will lead to.
    kept_inodes: HashMap<InodeId, InodeId>,
    /// The names that lead there already.
    kept_names: Links,
}

impl LiveCopy {
    /// Copies into an empty directory. `on_data` hears how many bytes each change has.
    pub fn begin(from: Tree, to: Tree, on_data: &dyn Fn(u64)) -> io::Result<Self> {
        let is_in_memory = is_in_memory(&from)?;
        let settled = SystemTime::now() - COARSEST_TICK;

        // A write through a mapping changes the file's time only if the page was clean.
        from.sync()?;
        let origins = first_pass(&from, &to, settled, on_data)?;

        // So that this does not add to the time for which the service is stopped.
        to.sync()?;
        Ok(Self { from, to, origins, is_in_memory })
    }

    /// Makes the copy equal to the original, which nothing may change any more.
    pub fn finish(self) -> io::Result<()> {
        let mut repairs = Repairs::default();
        self.note_surplus(&mut repairs.dirty)?;

        // Not `Tree::walk`, which takes a listed name that cannot be opened for one that has just been removed.
        let mut pending = vec![RelativePath::root()];
        while let Some(path) = pending.pop() {
            let names = self.compare(&path, &mut repairs).map_err(|error| path.blame(error))?;
            pending.extend(names.iter().rev().map(|name| path.join(name)));
        }

        let mut applier = Applier::new(self.to);
        Copier::new(&self.from, &mut repairs.kept_names, &mut applier).copy(repairs.dirty)
    }

    /// Notes the paths that only the copy has.
    fn note_surplus(&self, dirty: &mut Dirty) -> io::Result<()> {
        let mut copied = self.to.walk(RelativePath::root());
        while let Some((path, _)) = copied.next()? {
            if self.from.find(&path)?.is_none() {
                dirty.replace(&path);
                copied.skip(&path);
            }
        }
        Ok(())
    }

    /// Notes how the copy differs at a path of the original. Returns the names in it, if it is a directory.
    fn compare(&self, path: &RelativePath, repairs: &mut Repairs) -> io::Result<Vec<OsString>> {
        let original = self.from.inode(path)?;
        let is_directory = original.kind().is_dir();

        match self.to.find(path)?.filter(|copy| copy.kind() == original.kind()) {
            None => repairs.dirty.replace(path),
            Some(copy) if is_directory => {
                self.compare_directory(path, &original, &copy, &mut repairs.dirty)?
            }
            Some(copy) => self.compare_file(path, &original, &copy, repairs)?,
        }

        if is_directory { original.names() } else { Ok(Vec::new()) }
    }

    /// Any directory can stand for any other, since each entry is compared by itself.
    fn compare_directory(
        &self,
        path: &RelativePath,
        original: &Inode,
        copy: &Inode,
        dirty: &mut Dirty,
    ) -> io::Result<()> {
        let known_ctime = self.origin_if_made_from(original, copy).and_then(|origin| origin.ctime);
        if known_ctime != Some(ctime(&original.metadata()?)) {
            dirty.edit(original.id, path, 0..0);
        }
        Ok(())
    }

    /// For every type but directories.
    fn compare_file(
        &self,
        path: &RelativePath,
        original: &Inode,
        copy: &Inode,
        repairs: &mut Repairs,
    ) -> io::Result<()> {
        if let Some(kept) = repairs.kept_inodes.get(&original.id) {
            if *kept == copy.id {
                repairs.keep_link(path, original, copy);
            } else {
                repairs.dirty.replace(path);
            }
            return Ok(());
        }

        let found = original.metadata()?;
        let origin = self.origin_if_made_from(original, copy);
        let has_changed = origin.and_then(|origin| origin.ctime) != Some(ctime(&found));

        // No edit corrects the target of a symbolic link, or the number of a device.
        let Some(origin) = origin.filter(|_| found.is_file() || !has_changed) else {
            repairs.dirty.replace(path);
            return Ok(());
        };

        if has_several_names(&found) {
            repairs.keep_link(path, original, copy);
        }
        if has_changed {
            repairs.dirty.edit(original.id, path, 0..0);
        }
        if found.is_file() && (has_changed || self.is_in_memory) {
            for bytes in ranges_to_copy(original, &origin.chunks)? {
                repairs.dirty.edit(original.id, path, bytes);
            }
        }
        Ok(())
    }

    fn origin_if_made_from(&self, original: &Inode, copy: &Inode) -> Option<&Origin> {
        self.origins.get(&copy.id).filter(|origin| origin.id == original.id)
    }
}

impl Repairs {
    fn keep_link(&mut self, path: &RelativePath, original: &Inode, copy: &Inode) {
        self.kept_inodes.insert(original.id, copy.id);
        self.kept_names.entry(original.id).or_default().push(path.clone());
    }
}

impl Chunk {
    fn written_by(change: &Change<'_>) -> Option<Self> {
        let Operation::Edit(Edit::Write { offset, data }) = change.operation else { return None };
        Some(Self { bytes: offset..offset + data.len() as u64, checksum: XxHash3_128::oneshot(data) })
    }
}

fn is_in_memory(tree: &Tree) -> io::Result<bool> {
    let top = tree.inode(&RelativePath::root())?;
    let file_system = rustix::fs::fstatfs(&top.handle)?;
    Ok(MEMORY_FILE_SYSTEMS.contains(&(file_system.f_type as u32)))
}

/// Copies whatever each path leads to when its turn comes. Only times before `settled` are noted.
fn first_pass(
    from: &Tree,
    to: &Tree,
    settled: SystemTime,
    on_data: &dyn Fn(u64),
) -> io::Result<HashMap<InodeId, Origin>> {
    let mut origins = HashMap::new();
    let mut links = Links::new();
    let mut applier = Applier::new(to.clone());

    let mut walk = from.walk(RelativePath::root());
    while let Some((path, original)) = walk.next()? {
        let blame = |error| path.blame(error);
        let changed = ctime(&original.metadata().map_err(blame)?);

        let mut chunks = Vec::new();
        let send = &mut |change: &Change<'_>| {
            chunks.extend(Chunk::written_by(change));
            on_data(change.data_length());
            applier.apply(change)
        };
        Copier::new(from, &mut links, send).create(&path, &original).map_err(blame)?;

        // A further name leads to what was read under the first, so the first note stays.
        let copy = applier.inode(&path).map_err(blame)?;
        let origin =
            Origin { id: original.id, ctime: (changed < settled).then_some(changed), chunks: chunks.into() };
        origins.entry(copy.id).or_insert(origin);
    }
    Ok(origins)
}

/// All of a file but the chunks that the copy has already. A database changes a few pages of a large file, and reading
/// that is much faster than writing it again.
fn ranges_to_copy(original: &Inode, copied: &[Chunk]) -> io::Result<Vec<Range<u64>>> {
    let file = original.open(false)?;
    let mut ranges = Vec::new();
    let mut checked_until = 0;

    for Chunk { bytes, checksum } in copied {
        let present = read_at(&file, bytes.start, (bytes.end - bytes.start) as usize)?;
        if XxHash3_128::oneshot(&present) == *checksum {
            ranges.push(checked_until..bytes.start);
            checked_until = bytes.end;
        }
    }

    ranges.push(checked_until..file.metadata()?.len());
    ranges.retain(|range| !range.is_empty());
    Ok(ranges)
}

#[cfg(test)]
mod histories;

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::unix::fs::MetadataExt;
    use std::process::{Command, Stdio};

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

    #[test]
    fn a_file_that_gets_another_name_is_not_copied_again() {
        let from = TempDir::new();
        let to = TempDir::new();
        let file = from.write("old", "content");

        let copy = LiveCopy::begin(Tree::open(&from).unwrap(), Tree::open(&to).unwrap(), &|_| {}).unwrap();
        let first_pass = std::fs::File::open(to.join("old")).unwrap();
        std::fs::hard_link(file, from.join("new")).unwrap();
        copy.finish().unwrap();

        assert_eq!(snapshot(&to), snapshot(&from));
        assert_eq!(first_pass.metadata().unwrap().nlink(), 2);
    }

    #[test]
    fn a_write_to_a_mapped_page_that_was_dirty_already_is_copied() {
        const SERVICE: &str = "import mmap, os; pages = mmap.mmap(os.open('mapped', os.O_RDWR), 0); \
                               pages[0] = 1; os.write(1, b'.'); os.read(0, 1); pages[0] = 2";

        for place in [std::env::temp_dir(), "/dev/shm".into()] {
            let from = tempfile::tempdir_in(place).unwrap();
            let from = from.path();
            let to = TempDir::new();
            std::fs::write(from.join("mapped"), "content").unwrap();

            let mut python = Command::new("python3");
            python.args(["-c", SERVICE]).current_dir(from).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut service = python.spawn().unwrap();
            service.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
            std::thread::sleep(COARSEST_TICK + Duration::from_millis(100));

            let copy = LiveCopy::begin(Tree::open(from).unwrap(), Tree::open(&to).unwrap(), &|_| {}).unwrap();
            // This closes its input, so that it writes again.
            assert!(service.wait().unwrap().success());
            copy.finish().unwrap();

            assert_eq!(snapshot(&to), snapshot(from));
        }
    }
}
