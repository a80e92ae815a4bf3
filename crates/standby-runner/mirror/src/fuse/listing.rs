//! The listings of directories that the service has begun.
//!
//! Each reads the disk's directory through a descriptor of its own, and so behaves as on the disk. The kernel's cache
//! of listings is not used, because it misses files when two listings overlap.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicU64, Ordering};

use fuser::{FileHandle, Generation, INodeNo, ReplyDirectoryPlus, Version};
use parking_lot::Mutex;
use rustix::fs::{self, FileType, RawDir, SeekFrom};

use super::attributes::{attributes_at, kind};
use super::nodes::{Nodes, number};
use super::replies::CACHED;

/// Beyond this, the oldest listing is closed. It goes on from its offset with a new descriptor.
const MOST_OPEN: usize = 128;
const READ_AT_ONCE: usize = 32 << 10;

#[derive(Default)]
pub(super) struct Listings {
    last_handle: AtomicU64,
    open: Mutex<BTreeMap<u64, Listing>>,
}

struct Listing {
    directory: File,
    /// The offset of the first of `entries`.
    offset: u64,
    /// Read from the disk, and not known to have reached the service.
    entries: VecDeque<Entry>,
}

pub(super) struct Entry {
    pub(super) name: OsString,
    pub(super) inode_number: u64,
    pub(super) kind: FileType,
    /// The disk's own offset of the next entry, which stays valid while entries come and go.
    pub(super) next_offset: u64,
}

impl Listings {
    /// Nothing is opened before the first read, since many handles are only for a sync.
    pub(super) fn new_handle(&self) -> FileHandle {
        FileHandle(self.last_handle.fetch_add(1, Ordering::Relaxed))
    }

    /// Offers the next entries to `take`, with their directory, until that returns false. At the end of the directory there are none.
    pub(super) fn read(
        &self,
        handle: FileHandle,
        offset: u64,
        open: impl FnOnce() -> io::Result<File>,
        mut take: impl FnMut(&File, &Entry) -> bool,
    ) -> io::Result<()> {
        let known = self.open.lock().remove(&handle.0);
        let mut listing = match known {
            Some(listing) => listing,
            None => Listing { directory: open()?, offset: 0, entries: VecDeque::new() },
        };

        listing.move_to(offset)?;
        if listing.entries.is_empty() {
            listing.read_more()?;
        }
        listing.entries.iter().all(|entry| take(&listing.directory, entry));

        let mut open = self.open.lock();
        if open.len() == MOST_OPEN {
            open.pop_first();
        }
        open.insert(handle.0, listing);
        Ok(())
    }

    pub(super) fn close(&self, handle: FileHandle) {
        self.open.lock().remove(&handle.0);
    }
}

impl Listing {
    /// Seeks only if the service has done so. At each seek, Btrfs adds the files that are new since the last one, so
    /// the listing of a busy directory would never end.
    fn move_to(&mut self, offset: u64) -> io::Result<()> {
        let is_rewind = offset == 0;
        let last_passed = self.entries.iter().position(|entry| entry.next_offset == offset);

        match last_passed {
            Some(last) if !is_rewind => drop(self.entries.drain(..=last)),
            None if !is_rewind && offset == self.offset => {}
            _ => {
                fs::seek(&self.directory, SeekFrom::Start(offset))?;
                self.entries.clear();
            }
        }
        self.offset = offset;
        Ok(())
    }

    fn read_more(&mut self) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(READ_AT_ONCE);
        let mut batch = RawDir::new(&self.directory, buffer.spare_capacity_mut());
        while let Some(entry) = batch.next().transpose()? {
            self.entries.push_back(Entry {
                name: OsStr::from_bytes(entry.file_name().to_bytes()).to_owned(),
                inode_number: entry.ino(),
                kind: entry.file_type(),
                next_offset: entry.next_entry_cookie(),
            });
            if batch.is_buffer_empty() {
                break;
            }
        }
        Ok(())
    }
}

/// Whether a kernel with this protocol may get the attributes of files with their names, which spares it a call for each.
///
/// A file can be written and evicted while its attributes are on their way. Linux notices that since 6.13, and 6.14 is the
/// first to tell by its protocol. An earlier one would keep the old size, and append in the wrong place.
pub(super) fn can_carry_attributes(protocol: Version) -> bool {
    protocol >= Version(7, 42)
}

/// Adds an entry of the directory `parent` to a reply. Returns whether it fits.
///
/// A file that the kernel knows gets no attributes, because with them the kernel would drop its cached ACLs.
pub(super) fn add_with_attributes(
    nodes: &Mutex<Nodes>,
    parent: INodeNo,
    directory: &File,
    entry: &Entry,
    reply: &mut ReplyDirectoryPlus,
) -> bool {
    let Entry { name, next_offset, .. } = entry;
    let node = number(entry.inode_number);
    let is_wanted = name != "." && name != ".." && !nodes.lock().is_known(node);

    // The entry may have gone since it was read. The service then learns of that, or of any error, by its own lookup.
    let Some(Ok(found)) = is_wanted.then(|| attributes_at(directory, name)) else {
        return !reply.add_without_attr(node, *next_offset, kind(entry.kind), name);
    };

    // The name still leads to that inode, because the kernel allows no change to a directory during this call.
    let is_full = reply.add(*next_offset, name, &CACHED, &found, Generation(0));
    if !is_full {
        nodes.lock().looked_up(found.ino, (parent, name));
    }
    !is_full
}
