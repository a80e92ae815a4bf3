//! The times of files. The primary's kernel chooses them, and the other copies are told.

use std::io;

use rustix::fs::{self, AtFlags, Timespec};

use crate::change::Time;
use crate::tree::Inode;

/// Where the mtime comes from that a change gives to what it modifies.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stamp {
    /// It stays as it is.
    Kept,
    Given(Time),
    /// The kernel's clock, from which the ctime comes too. With any other, the mtime could be later than the ctime.
    Kernel,
}

impl Stamp {
    pub(crate) fn of_change(time: Option<Time>) -> Self {
        time.map_or(Self::Kept, Self::Given)
    }

    pub(crate) fn time(self) -> Option<Time> {
        if let Self::Given(time) = self { Some(time) } else { None }
    }

    /// The mtime that an inode must have after a call. Ask before the call.
    pub(crate) fn wanted(self, inode: &Inode) -> io::Result<Option<Time>> {
        match self {
            Self::Kept => inode.mtime().map(Some),
            Self::Given(time) => Ok(Some(time)),
            Self::Kernel => Ok(None),
        }
    }

    /// Sets the `wanted` time. Without one, it adopts the kernel's for the rest of the change.
    pub(crate) fn settle(&mut self, inode: &Inode, wanted: Option<Time>) -> io::Result<()> {
        if wanted.is_some() {
            return set_times(inode, None, wanted);
        }
        *self = Self::Given(inode.mtime()?);
        Ok(())
    }
}

/// `None` leaves a time as it is.
pub(crate) fn set_times(inode: &Inode, atime: Option<Time>, mtime: Option<Time>) -> io::Result<()> {
    let [last_access, last_modification] = [atime, mtime].map(|time| {
        let Time(tv_sec, tv_nsec) = time.unwrap_or(Time(0, fs::UTIME_OMIT));
        Timespec { tv_sec, tv_nsec }
    });
    let times = fs::Timestamps { last_access, last_modification };
    Ok(fs::utimensat(&inode.handle, "", &times, AtFlags::EMPTY_PATH)?)
}
