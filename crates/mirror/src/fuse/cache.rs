//! Takes the bytes of a failed write out of the kernel's page cache.
//!
//! Some kernels leave them there, and the service would read what no copy has.

use std::ops::Range;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use fuser::{INodeNo, Notifier};

const LONGEST_WAIT: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Cache(pub(super) OnceLock<Notifier>);

impl Cache {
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

    fn evict(&self, node: INodeNo, range: Range<u64>) {
        let Some(kernel) = self.0.get().filter(|_| !range.is_empty()).cloned() else { return };
        let (offset, length) = (range.start.cast_signed(), (range.end - range.start).cast_signed());
        // On another thread, because it waits for calls on these pages, which this one may have to answer.
        let (tell, done) = mpsc::channel();
        let _ =
            std::thread::Builder::new().spawn(move || tell.send(kernel.inval_inode(node, offset, length)));
        let _ = done.recv_timeout(LONGEST_WAIT);
    }
}
