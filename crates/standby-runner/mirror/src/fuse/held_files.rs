//! Keeps files of the mount open, on a thread that has a table of descriptors of its own.
//!
//! Closing such a file waits for the mount, and no signal ends that. The kernel ends it only once `/dev/fuse` is closed,
//! which happens after the whole table is. So a killed process that had both in one table could never end.
//!
//! No descriptor may pass between that thread and the others, because its number would mean another file there.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::mpsc;
use std::thread;

use fuser::INodeNo;
use mmap_watch::has_writer;
use rustix::io::Errno;

use super::stale::open_top;
use crate::identity::with_uid;
use crate::path::RelativePath;
use crate::tree::{is_absent, resolve};

type Order = Box<dyn FnOnce(&mut Table) + Send>;

/// The result of opening a file by its path.
pub(super) enum Opening {
    Held,
    /// It is no regular file, or this process may not read it.
    Skipped,
    /// The path leads to another file by now, or to none.
    Moved,
}

/// Dropping it ends the thread, which closes the files.
pub(super) struct HeldFiles {
    orders: mpsc::SyncSender<Order>,
}

impl HeldFiles {
    /// `top` is the path of the mount, and `device` its number.
    pub(super) fn start(top: PathBuf, device: u64) -> io::Result<Self> {
        let (orders, received) = mpsc::sync_channel::<Order>(1);
        thread::Builder::new().name("held-files".into()).spawn(move || {
            leave_shared_descriptors();

            let mut table = Table { top, device, files: BTreeMap::new() };
            for order in received {
                order(&mut table);
            }
        })?;
        Ok(Self { orders })
    }

    pub(super) fn open(&self, node: INodeNo, path: RelativePath) -> io::Result<Opening> {
        self.ask(move |table| table.open(node, &path))
    }

    /// Closes the files that are not `needed`, and those that cannot get further pages. That writes back their last
    /// ones. Returns those that stay open.
    pub(super) fn keep_only(&self, needed: BTreeSet<INodeNo>) -> io::Result<BTreeSet<INodeNo>> {
        self.ask(move |table| {
            table.files.retain(|node, file| needed.contains(node) && may_be_mapped(file));
            Ok(table.files.keys().copied().collect())
        })
    }

    /// Returns when the mount has got the changed pages of all files.
    pub(super) fn write_back(&self) -> io::Result<()> {
        self.ask(|table| table.files.values().try_for_each(|file| file.try_clone().map(drop)))
    }

    fn ask<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Table) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (tell, answer) = mpsc::sync_channel(1);
        let order: Order = Box::new(move |table| drop(tell.send(work(table))));

        self.orders.send(order).map_err(|_| Errno::NOTCONN)?;
        answer.recv().map_err(|_| Errno::NOTCONN)?
    }
}

/// Only the thread uses it.
struct Table {
    top: PathBuf,
    device: u64,
    /// Each file as the service sees it.
    files: BTreeMap<INodeNo, File>,
}

impl Table {
    fn open(&mut self, node: INodeNo, path: &RelativePath) -> io::Result<Opening> {
        let handle = match resolve(open_top(&self.top)?.as_fd(), path.as_bytes()) {
            Err(error) if is_absent(&error) => return Ok(Opening::Moved),
            resolved => resolved?,
        };

        let found = handle.metadata()?;
        if (found.dev(), found.ino()) != (self.device, node.0) {
            return Ok(Opening::Moved);
        }
        if !found.is_file() {
            return Ok(Opening::Skipped);
        }

        // `/proc/self` has the table of the main thread.
        let file = match File::open(format!("/proc/thread-self/fd/{}", handle.as_raw_fd())) {
            // Without privileges, a file that its owner may not read. It must not hold all responses back.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Ok(Opening::Skipped),
            opened => opened?,
        };
        self.files.insert(node, file);
        Ok(Opening::Held)
    }
}

fn may_be_mapped(file: &File) -> bool {
    let Ok(found) = file.metadata() else { return true };
    with_uid(found.uid(), || has_writer(file))
}

/// Gives this thread a table that has only the standard streams. A kernel before 5.9 refuses, and then
/// [`abort_mount`](super::abort_mount) has to free a killed process.
#[expect(unsafe_code, reason = "neither std nor rustix has close_range")]
fn leave_shared_descriptors() {
    // SAFETY: the other threads keep their descriptors, and this one uses only those that it opens afterwards.
    unsafe { libc::close_range(3, u32::MAX, libc::CLOSE_RANGE_UNSHARE.cast_signed()) };
}
