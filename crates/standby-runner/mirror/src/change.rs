//! A change to the directory, as every copy applies it.
//!
//! The encoding follows the order of variants and fields, so these types are part of the wire format.

#![expect(missing_docs, reason = "the fields are the arguments of the system calls that the variants name")]

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::path::RelativePath;

/// One change. It names its file by the path that the file has at this point of the history, so a copy needs
/// no table of ids.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change<'a> {
    pub path: RelativePath,
    /// The new mtime of what it modifies. `None` keeps the mtime, as a refill needs it.
    pub time: Option<Time>,
    #[serde(borrow)]
    pub operation: Operation<'a>,
}

/// What happens at the path.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// `mknod`, `mkdir` or `symlink`, by the type in `mode`.
    Create {
        mode: u32,
        umask: u32,
        uid: u32,
        gid: u32,
        device: u64,
        #[serde(with = "serde_bytes")]
        target: &'a [u8],
    },
    /// `link`.
    Link { existing: RelativePath },
    /// `renameat2`.
    Rename { to: RelativePath, flags: u32 },
    /// `unlink` or `rmdir`.
    Remove,
    /// `rm -rf`.
    Purge,
    /// `fsync` or `fdatasync`.
    Sync { data_only: bool },
    /// Alters the inode, under all its names.
    Edit(#[serde(borrow)] Edit<'a>),
}

/// A change to one inode.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Edit<'a> {
    /// `pwrite`.
    Write {
        offset: u64,
        #[serde(with = "serde_bytes")]
        data: &'a [u8],
    },
    /// `ftruncate`.
    Resize(u64),
    /// `fallocate`.
    Allocate { offset: u64, length: u64, mode: u32 },
    /// `chown`, `chmod` and `utimensat`.
    Set(Attributes),
    /// `setxattr`.
    SetXattr { name: &'a [u8], value: &'a [u8], flags: u32 },
    /// `removexattr`.
    RemoveXattr { name: &'a [u8] },
    /// `removexattr` for each.
    ClearXattrs,
}

/// New attributes; `None` leaves one as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attributes {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub atime: Option<Time>,
    pub mtime: Option<Time>,
}

/// Seconds and nanoseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Time(pub i64, pub i64);

impl Time {
    /// Asks the primary's kernel for its time. A change that is sent never has it.
    pub(crate) const NOW: Self = Self(0, rustix::fs::UTIME_NOW);
}

impl<'a> Change<'a> {
    /// A change that leaves the mtime of what it modifies as it is.
    pub fn keeping_time(path: &RelativePath, operation: Operation<'a>) -> Self {
        Self { path: path.clone(), time: None, operation }
    }

    /// Whether it only orders the writes to a disk, and leaves the files as they are.
    pub fn alters_nothing(&self) -> bool {
        self.is_barrier() || matches!(self.operation, Operation::Sync { .. })
    }

    /// How many bytes of a file it writes.
    pub fn data_length(&self) -> u64 {
        match self.operation {
            Operation::Edit(Edit::Write { data, .. }) => data.len() as u64,
            _ => 0,
        }
    }

    /// A change that alters nothing. Like any other, it waits for the syncs that have returned before it.
    pub(crate) fn barrier() -> Self {
        Self {
            path: RelativePath::root(),
            time: None,
            operation: Operation::Edit(Edit::Set(Attributes::default())),
        }
    }

    pub(crate) fn is_barrier(&self) -> bool {
        matches!(self.operation, Operation::Edit(Edit::Set(new)) if new == Attributes::default())
    }

    /// The bytes for the journal and the wire.
    pub fn encode(&self) -> Bytes {
        encode(self)
    }

    /// Adds the numbers of the syncs that had not returned when it was made. Version 0.3 ignores them.
    pub(crate) fn encode_during(&self, syncs: &[u64]) -> Bytes {
        if syncs.is_empty() { encode(self) } else { encode(&(self, syncs)) }
    }

    /// Reads what [`Change::encode`] wrote.
    pub fn decode(bytes: &'a [u8]) -> io::Result<Self> {
        Self::decode_with_syncs(bytes).map(|(change, _)| change)
    }

    /// Also returns the numbers of the syncs that it [need not wait for](crate::Syncs::finish_all_but).
    pub fn decode_with_syncs(bytes: &'a [u8]) -> io::Result<(Self, Vec<u64>)> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let (change, rest) = postcard::take_from_bytes(bytes).map_err(invalid)?;
        let syncs = if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest).map_err(invalid)? };
        Ok((change, syncs))
    }
}

fn encode(value: &impl Serialize) -> Bytes {
    // Of the exact size, since the ring counts only what is used.
    let size = postcard::serialized_size(value);
    let mut bytes = Vec::with_capacity(size.unwrap_or_default());
    postcard::to_extend(value, &mut bytes).expect("a vector takes any bytes");
    bytes.into()
}

const NANOS: i128 = 1_000_000_000;

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        let nanos = match time.duration_since(UNIX_EPOCH) {
            Ok(after) => after.as_nanos() as i128,
            Err(before) => -(before.duration().as_nanos() as i128),
        };
        Self(nanos.div_euclid(NANOS) as i64, nanos.rem_euclid(NANOS) as i64)
    }
}

impl From<Time> for SystemTime {
    fn from(Time(seconds, nanos): Time) -> Self {
        let whole = Duration::from_secs(seconds.unsigned_abs());
        let second = if seconds < 0 { UNIX_EPOCH - whole } else { UNIX_EPOCH + whole };
        second + Duration::from_nanos(nanos.unsigned_abs())
    }
}
