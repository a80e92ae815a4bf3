//! Reference-counted body files: deleted with their last reader unless the log keeps them.
//!
//! So a trim does not take a body from a delivery that is still sending it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disk::Disk;

/// Removes a body's file when its last reader is gone, unless the log keeps it.
pub(crate) struct BodyFileGuard {
    disk: Arc<dyn Disk>,
    name: String,
    keep: AtomicBool,
}

impl BodyFileGuard {
    /// Guards a file that the log keeps.
    pub(crate) fn kept(disk: Arc<dyn Disk>, name: String) -> Arc<Self> {
        Arc::new(Self { disk, name, keep: AtomicBool::new(true) })
    }

    /// Guards a file that is deleted with its last reader.
    pub(crate) fn temporary(disk: Arc<dyn Disk>, name: String) -> Arc<Self> {
        Arc::new(Self { disk, name, keep: AtomicBool::new(false) })
    }

    /// Sets whether the file stays after its last reader is gone.
    pub(crate) fn keep(&self, keep: bool) {
        self.keep.store(keep, Ordering::Relaxed);
    }

    /// The file's name, including its folder.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for BodyFileGuard {
    fn drop(&mut self) {
        if !*self.keep.get_mut() {
            // Leftover files are removed when the log is opened.
            let _ = self.disk.remove(&self.name);
        }
    }
}

impl fmt::Debug for BodyFileGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
