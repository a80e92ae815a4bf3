//! Puts an ordinary directory at the top of the mount.
//!
//! The kernel makes the root of a FUSE mount before it knows that the mount has ACLs, and so never caches the root's.
//! It would ask for them in every path that another user than the owner opens. So the root is used only once, to look
//! up the top directory under another name, and that is then mounted in its place.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use fuser::INodeNo;
use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, UnmountFlags, move_mount, open_tree, unmount};

use super::nodes::Name;

const NAME: &str = ".top";

/// The other name, which exists only for that one lookup.
#[derive(Default)]
pub(super) struct TopName {
    exists: AtomicBool,
}

impl TopName {
    pub(super) fn is(&self, name: Name<'_>) -> bool {
        name == (INodeNo::ROOT, OsStr::new(NAME)) && self.exists.load(Ordering::SeqCst)
    }

    /// Without the right to make bind mounts, the root stays. After an error, nothing is mounted.
    pub(super) fn replace_root(&self, path: &Path) -> io::Result<()> {
        self.exists.store(true, Ordering::SeqCst);
        let top = open_tree(
            CWD,
            path.join(NAME),
            OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC,
        );
        self.exists.store(false, Ordering::SeqCst);
        let Ok(top) = top else { return Ok(()) };

        unmount(path, UnmountFlags::DETACH)?;
        Ok(move_mount(top, "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
    }
}
