//! Corrects the kernel's caches in the three cases in which it does not keep them right by itself.

use std::ops::Range;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use fuser::{INodeNo, Notifier};

use super::caller::Caller;

const LONGEST_WAIT: Duration = Duration::from_millis(500);
/// A file is written back in parts of at least this size.
const LEAST_PART: u64 = 8 << 20;
const MOST_PARTS: u64 = 256;

#[derive(Default)]
pub(super) struct Cache(pub(super) OnceLock<Notifier>);

impl Cache {
    /// Call it before a change is answered. The kernel drops the inode's attributes then, but would still
    /// cache the old ones from a `stat` that is under way. It guards against that only in `write` and `setattr`.
    pub(super) fn outdate(&self, node: INodeNo) {
        if let Some(kernel) = self.0.get() {
            // A negative offset leaves the pages alone, so this waits for no other call.
            let _ = kernel.inval_inode(node, -1, 0);
        }
    }

    /// Evicts the bytes of a failed write, or the service would read what no copy has.
    ///
    /// `reply` answers the write. Until then, the kernel may keep a last, partial page locked.
    pub(super) fn retract(&self, node: INodeNo, refused: Range<u64>, size: u64, reply: impl FnOnce()) {
        let last_page = refused.end - refused.end % rustix::param::page_size() as u64;
        self.evict(node, refused.start..last_page);
        reply();
        // Beyond the end of the file, a partial page is never valid.
        if last_page < size {
            self.evict(node, last_page..refused.end);
        }
    }

    /// Has the kernel write back what the service has changed through a mapping of the file. FUSE has no other way to
    /// ask for that than to evict all pages. It waits for calls, so no thread of the mount may do it.
    pub(super) fn write_back(&self, node: INodeNo, size: u64, caller: Caller) {
        let Some(kernel) = self.0.get() else { return };

        // It goes page by page, and the caller cannot die meanwhile.
        let part = LEAST_PART.max(size.div_ceil(MOST_PARTS));
        let mut offset = 0;
        while offset < size && (offset == 0 || !caller.is_killed()) {
            let length = part.min(size - offset);
            let _ = kernel.inval_inode(node, offset.cast_signed(), length.cast_signed());
            offset += length;
        }
    }

    pub(super) fn evict(&self, node: INodeNo, range: Range<u64>) {
        let Some(kernel) = self.0.get().filter(|_| !range.is_empty()).cloned() else { return };
        let (offset, length) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
        // On another thread, because it waits for calls on these pages, which this one may have to answer.
        let (tell, done) = mpsc::channel();
        let _ =
            std::thread::Builder::new().spawn(move || tell.send(kernel.inval_inode(node, offset, length)));
        let _ = done.recv_timeout(LONGEST_WAIT);
    }
}
