//! The files with writes that the service has not synced.
//!
//! If the disk fails to store a write, the kernel notes that in the inode, for the next `fsync` to report. But it may
//! drop an inode that nobody has open, and the note with it. So such files stay open here.

use std::collections::HashMap;
use std::sync::Arc;

use fuser::INodeNo;

use crate::tree::Inode;

const MOST_OPEN: usize = 128;

/// Orders the events of this module.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(u64);

#[derive(Default)]
pub(super) struct Unsynced {
    now: Moment,
    /// With the moment of the last write.
    open: HashMap<INodeNo, (Arc<Inode>, Moment)>,
    /// Those that had to make room for others, and when. Only a sync of the whole disk can report their errors.
    closed: HashMap<INodeNo, Moment>,
}

impl Unsynced {
    pub(super) fn written(&mut self, node: INodeNo, inode: Arc<Inode>) {
        self.now.0 += 1;
        self.open.insert(node, (inode, self.now));

        if self.open.len() > MOST_OPEN
            && let Some((&idlest, _)) = self.open.iter().min_by_key(|(_, (_, written))| *written)
        {
            self.open.remove(&idlest);
            self.closed.insert(idlest, self.now);
        }
    }

    /// Call it once the sync has the file open itself. If the whole disk has to be synced, this returns the moment
    /// to pass to [`Self::disk_synced`].
    pub(super) fn sync_begins(&mut self, node: INodeNo) -> Option<Moment> {
        self.open.remove(&node);
        self.closed.contains_key(&node).then_some(self.now)
    }

    pub(super) fn disk_synced(&mut self, began: Moment) {
        self.closed.retain(|_, closed| *closed > began);
    }

    /// The service no longer has the file open, so a plain directory could lose its error too.
    pub(super) fn forget(&mut self, node: INodeNo) -> Option<Arc<Inode>> {
        self.closed.remove(&node);
        self.open.remove(&node).map(|(inode, _)| inode)
    }
}
