//! The source's side of a copy.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use tar::{Builder, EntryType, Header, HeaderMode};

use super::{Attributes, CHANGE, Change, extended_names};
use crate::directory::listing::{self, Listed};

/// The unit that is compared.
const BLOCK: usize = 64 << 10;
/// The unit that is read.
const BLOCKS_PER_READ: usize = 16;
/// A file that has changed within this time may change again without getting another time.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(2);
const LONGEST_EXTENDED_ATTRIBUTE: usize = 64 << 10;
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

type BlockHash = [u8; 16];

/// The inode, the size, and the time of the last change of any kind.
type Stamp = (u64, u64, i64, i64);

/// What the target has got of one path.
enum Sent {
    Directory,
    File {
        /// `None` unless any later change is certain to change it.
        stamp: Option<Stamp>,
        blocks: Vec<BlockHash>,
    },
}

/// One copy of a directory.
pub(crate) struct Sender {
    root: PathBuf,
    /// Where the files will be at the target.
    destination: PathBuf,
    sent: BTreeMap<PathBuf, Sent>,
}

impl Sender {
    pub(crate) fn new(root: PathBuf, destination: PathBuf) -> Self {
        Self { root, destination, sent: BTreeMap::new() }
    }

    /// Sends the files while they may change.
    pub(crate) fn first_pass(&mut self, out: impl Write) -> anyhow::Result<()> {
        archive(out, |tar| {
            let settled_before = self.make_times_reliable()?;
            self.send(tar, &listing::all(&self.root)?, Pass::First { settled_before })
        })
    }

    /// Sends the rest. `confirm` is called before and after, and must fail unless the files are as the service has left
    /// them.
    pub(crate) fn last_pass(
        &mut self,
        out: impl Write,
        confirm: impl Fn() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        archive(out, |tar| {
            confirm()?;
            self.send(tar, &listing::all(&self.root)?, Pass::Last)?;
            confirm()
        })
    }

    /// A write through a mapping changes a file's time only if its page was clean, so all are made clean. In memory they
    /// never are. Returns the second before which a file must have last changed for its stamp to count.
    fn make_times_reliable(&self) -> io::Result<i64> {
        let root = File::open(&self.root)?;
        if rustix::fs::fstatfs(&root)?.f_type == TMPFS_MAGIC {
            return Ok(i64::MIN);
        }

        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        rustix::fs::syncfs(&root)?;
        Ok(now.saturating_sub(CLOCK_TOLERANCE).as_secs().cast_signed())
    }

    fn send(&mut self, tar: &mut Builder<impl Write>, listing: &[Listed], pass: Pass) -> anyhow::Result<()> {
        let originals = originals_of_hard_links(listing);
        let is_sent_whole = |entry: &&Listed| !originals.contains_key(&*entry.path);

        let bytes = listing.iter().filter(is_sent_whole).map(|entry| entry.metadata.blocks() * 512).sum();
        append_signal(tar, Path::new("."), &Change::Begin { bytes })?;
        self.send_removals(tar, listing.iter().filter(is_sent_whole))?;

        let root = Listed { path: ".".into(), metadata: self.root.metadata()? };
        let mut buffer = Vec::with_capacity(BLOCK * BLOCKS_PER_READ);
        for entry in std::iter::once(&root).chain(listing) {
            let sent = match originals.get(&*entry.path) {
                Some(original) => send_link(tar, entry, original, &Change::HardLink, pass),
                None => self.send_entry(tar, entry, pass, &mut buffer),
            };

            let has_vanished = |error: &anyhow::Error| error.downcast_ref().is_some_and(listing::is_outdated);
            if pass == Pass::Last || !sent.as_ref().is_err_and(has_vanished) {
                sent.with_context(|| format!("cannot copy {}", self.root.join(&entry.path).display()))?;
            }
        }
        Ok(())
    }

    fn send_removals<'a>(
        &mut self,
        tar: &mut Builder<impl Write>,
        present: impl Iterator<Item = &'a Listed>,
    ) -> io::Result<()> {
        let present: HashMap<&Path, &Metadata> =
            present.map(|entry| (&*entry.path, &entry.metadata)).collect();
        let is_gone = |path: &PathBuf, sent: &mut Sent| match (present.get(&**path), sent) {
            (None, _) => path != Path::new("."),
            (Some(metadata), Sent::Directory) => !metadata.is_dir(),
            (Some(metadata), Sent::File { .. }) => !metadata.is_file(),
        };

        self.sent.extract_if(.., is_gone).try_for_each(|(path, _)| append_signal(tar, &path, &Change::Remove))
    }

    fn send_entry(
        &mut self,
        tar: &mut Builder<impl Write>,
        entry: &Listed,
        pass: Pass,
        buffer: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let Listed { path, metadata } = entry;

        if metadata.is_file() {
            self.send_file(tar, entry, pass, buffer)?;
        } else if metadata.is_dir() {
            append(tar, entry, &Change::Directory(self.attributes(entry)?), &[])?;
            self.sent.insert(path.clone(), Sent::Directory);
        } else if metadata.is_symlink() {
            let target = fs::read_link(self.root.join(path))?;
            ensure!(
                stays_within(&self.destination, path, &target),
                "it is a link to {}, which the copy would lack: keep all of the service's data in its directory, and \
                 make links relative",
                target.display()
            );
            send_link(tar, entry, &target, &Change::Symlink, pass)?;
        } else if metadata.file_type().is_fifo() && pass == Pass::Last {
            append(tar, entry, &Change::Fifo(self.attributes(entry)?), &[])?;
        }
        Ok(())
    }

    fn send_file(
        &mut self,
        tar: &mut Builder<impl Write>,
        entry: &Listed,
        pass: Pass,
        buffer: &mut Vec<u8>,
    ) -> io::Result<()> {
        let Listed { path, metadata } = entry;
        let stamp = (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec());
        let earlier = match self.sent.get_mut(path) {
            Some(Sent::File { stamp: sent, .. }) if *sent == Some(stamp) => return Ok(()),
            Some(Sent::File { blocks, .. }) => std::mem::take(blocks),
            _ => Vec::new(),
        };

        // A file that keeps growing must not keep the first pass from ending.
        let attributes = self.attributes(entry)?;
        let mut content = File::open(self.root.join(path))?.take(metadata.len());
        let mut blocks = Vec::new();
        let mut size = 0;

        loop {
            buffer.clear();
            (&mut content).take((BLOCK * BLOCKS_PER_READ) as u64).read_to_end(buffer)?;

            for run in changed_runs(buffer, &earlier, &mut blocks) {
                append(tar, entry, &Change::Blocks { offset: size + run.start as u64 }, &buffer[run])?;
            }
            size += buffer.len() as u64;

            // If a truncated file grew again, further hashes would not be those of whole blocks.
            if buffer.len() < BLOCK * BLOCKS_PER_READ {
                break;
            }
        }

        let is_settled = matches!(pass, Pass::First { settled_before } if metadata.ctime() < settled_before);
        self.sent.insert(path.clone(), Sent::File { stamp: is_settled.then_some(stamp), blocks });
        append(tar, entry, &Change::File { size, attributes }, &[])
    }

    fn attributes(&self, Listed { path, metadata }: &Listed) -> io::Result<Attributes> {
        let path = self.root.join(path);
        let mut extended = Vec::new();

        for name in extended_names(&path)? {
            let mut value = vec![0; LONGEST_EXTENDED_ATTRIBUTE];
            let length = rustix::fs::lgetxattr(&path, &name[..], &mut value[..])?;
            extended.push((name, value[..length].to_vec()));
        }
        Ok(Attributes { modified: (metadata.mtime(), metadata.mtime_nsec()), extended })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    First { settled_before: i64 },
    Last,
}

/// Makes an archive that ends with the outcome of `fill`, so that the target learns why it has failed.
fn archive<W: Write>(out: W, fill: impl FnOnce(&mut Builder<W>) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut tar = Builder::new(out);
    let filled = fill(&mut tar);

    let failure = filled.as_ref().err().map(|error| format!("{error:#}"));
    append_signal(&mut tar, Path::new("."), &Change::End { failure })?;
    tar.into_inner()?.flush()?;
    filled
}

/// For each further name of a file, its first one.
fn originals_of_hard_links(listing: &[Listed]) -> HashMap<&Path, &Path> {
    let mut first_names = HashMap::new();
    let linked = listing.iter().filter(|entry| entry.metadata.is_file() && entry.metadata.nlink() > 1);

    let pairs =
        linked.map(|entry| (&*entry.path, *first_names.entry(entry.metadata.ino()).or_insert(&*entry.path)));
    pairs.filter(|(name, first)| name != first).collect()
}

/// Adds the hashes of the next blocks of a file to `hashes`, and returns the parts of `data` that the target lacks.
fn changed_runs(
    data: &[u8],
    earlier: &[BlockHash],
    hashes: &mut Vec<BlockHash>,
) -> Vec<std::ops::Range<usize>> {
    static ZEROS: [u8; BLOCK] = [0; BLOCK];
    let mut runs: Vec<std::ops::Range<usize>> = Vec::new();

    for (start, block) in (0..).step_by(BLOCK).zip(data.chunks(BLOCK)) {
        let mut hash = BlockHash::default();
        blake3::Hasher::new().update(block).finalize_xof().fill(&mut hash);

        // What the target has never been sent is a hole there.
        let is_there =
            earlier.get(hashes.len()).map_or_else(|| *block == ZEROS[..block.len()], |sent| *sent == hash);
        hashes.push(hash);

        match runs.last_mut() {
            _ if is_there => {}
            Some(run) if run.end == start => run.end += block.len(),
            _ => runs.push(start..start + block.len()),
        }
    }
    runs
}

/// Whether a link at `path` below `root` leads to something below `root`, as far as its text tells.
fn stays_within(root: &Path, path: &Path, target: &Path) -> bool {
    let (mut depth, rest) = match target.strip_prefix(root) {
        Ok(rest) => (0, rest),
        Err(_) => (path.components().count() - 1, target),
    };

    for component in rest.components() {
        match component {
            Component::Normal(_) => depth += 1,
            Component::CurDir => {}
            Component::ParentDir if depth > 0 => depth -= 1,
            _ => return false,
        }
    }
    true
}

/// Links cost little, and what they lead to may not be there yet. So they wait for the last pass.
fn send_link(
    tar: &mut Builder<impl Write>,
    entry: &Listed,
    target: &Path,
    change: &Change,
    pass: Pass,
) -> anyhow::Result<()> {
    if pass == Pass::Last {
        let mut header = header_of(entry, 0);
        header.set_entry_type(if entry.metadata.is_symlink() { EntryType::Symlink } else { EntryType::Link });

        set_name(tar, &mut header.as_old_mut().linkname, EntryType::GNULongLink, target)?;
        append_entry(tar, header, &entry.path, change, &[])?;
    }
    Ok(())
}

fn append(tar: &mut Builder<impl Write>, entry: &Listed, change: &Change, content: &[u8]) -> io::Result<()> {
    append_entry(tar, header_of(entry, content.len()), &entry.path, change, content)
}

/// An entry that stands for no file.
fn append_signal(tar: &mut Builder<impl Write>, path: &Path, change: &Change) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_size(0);

    append_entry(tar, header, path, change, &[])
}

fn append_entry(
    tar: &mut Builder<impl Write>,
    mut header: Header,
    path: &Path,
    change: &Change,
    content: &[u8],
) -> io::Result<()> {
    tar.append_pax_extensions([(CHANGE, &serde_json::to_vec(change)?[..])])?;
    set_name(tar, &mut header.as_old_mut().name, EntryType::GNULongName, path)?;

    header.set_cksum();
    tar.append(&header, content)
}

/// Puts a name in a field of the next header, or before that header if it is too long. The library's own way changes the
/// text of links, and fails on some long names that are not UTF-8.
fn set_name(tar: &mut Builder<impl Write>, field: &mut [u8], kind: EntryType, name: &Path) -> io::Result<()> {
    let name = name.as_os_str().as_bytes();
    if name.len() < field.len() {
        field[..name.len()].copy_from_slice(name);
        return Ok(());
    }

    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(name.len() as u64);
    header.set_cksum();
    tar.append(&header, name)
}

fn header_of(entry: &Listed, size: usize) -> Header {
    let mut header = Header::new_gnu();
    header.set_metadata_in_mode(&entry.metadata, HeaderMode::Complete);
    header.set_size(size as u64);
    header
}
