//! The kernel's table of mounts.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

const TABLE: &str = "/proc/self/mounts";

/// The name and the path of each mount that this process sees.
pub fn mounts() -> io::Result<Vec<(OsString, PathBuf)>> {
    let table = std::fs::read(TABLE)?;
    let rows = table.split(|byte| *byte == b'\n').filter_map(|row| {
        let mut fields = row.split(|byte| *byte == b' ').map(unescape);
        Some((fields.next()?, fields.next()?.into()))
    });
    Ok(rows.collect())
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn unescape(field: &[u8]) -> OsString {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut plain = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        plain.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        plain.extend(rest);
    }
    OsString::from_vec(plain)
}

/// Notices that a mount was removed or aborted. The service would live on, and write to the bare directory.
#[derive(Debug)]
pub struct MountWatch {
    row: (OsString, PathBuf),
    table: File,
    alive: Mutex<bool>,
}

impl MountWatch {
    pub(super) fn new(name: &str, path: &Path) -> io::Result<Self> {
        Ok(Self { row: (name.into(), path.into()), table: File::open(TABLE)?, alive: Mutex::new(true) })
    }

    /// Cheap enough to ask before each answer: the table is read only if it has changed.
    pub fn is_alive(&self) -> bool {
        let mut alive = self.alive.lock();
        if poll(&mut [PollFd::new(&self.table, PollFlags::PRI)], Some(&Timespec::default())) != Ok(0) {
            *alive &= self.is_listed();
        }
        *alive
    }

    pub(super) fn is_listed(&self) -> bool {
        mounts().map_or(true, |all| all.contains(&self.row))
    }

    pub(super) fn ended(&self) {
        *self.alive.lock() = false;
    }
}
