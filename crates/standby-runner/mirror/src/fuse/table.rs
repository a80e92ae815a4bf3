//! The kernel's table of mounts.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// One mount, as a process sees it.
#[derive(Debug)]
pub struct MountInfo {
    /// Tells it from the other mounts.
    pub id: u32,
    /// The mount on which it lies.
    pub parent: u32,
    /// What `df` shows as the file system.
    pub name: OsString,
    /// The type of the file system, such as `ext4`.
    pub kind: String,
    /// Where it is mounted.
    pub path: PathBuf,
    /// Identifies the file system.
    pub device: String,
    /// The directory of the file system that it shows.
    pub root: PathBuf,
    /// Nothing can be written through it.
    pub is_read_only: bool,
    /// What is mounted on its original appears here too.
    pub receives_mounts: bool,
}

/// The mounts that a process sees. `process` is its id, or `self`.
pub fn mounts_of(process: &str) -> io::Result<Vec<MountInfo>> {
    let table = std::fs::read(format!("/proc/{process}/mountinfo"))?;
    Ok(table.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

/// The name and the path of each mount that this process sees.
pub fn mounts() -> io::Result<Vec<(OsString, PathBuf)>> {
    Ok(mounts_of("self")?.into_iter().map(|mount| (mount.name, mount.path)).collect())
}

/// See proc_pid_mountinfo(5).
pub(super) fn parse(row: &[u8]) -> Option<MountInfo> {
    let fields: Vec<&[u8]> = row.split(|byte| *byte == b' ').collect();
    let [id, parent, device, root, path, options, rest @ ..] = &fields[..] else { return None };
    let (tags, after_tags) = rest.split_at(rest.iter().position(|field| *field == b"-")?);

    let number = |field| str::from_utf8(field).ok()?.parse().ok();

    Some(MountInfo {
        id: number(id)?,
        parent: number(parent)?,
        name: unescape(after_tags.get(2)?),
        kind: String::from_utf8_lossy(after_tags.get(1)?).into_owned(),
        path: unescape(path).into(),
        device: String::from_utf8_lossy(device).into_owned(),
        root: unescape(root).into(),
        is_read_only: options.starts_with(b"ro"),
        receives_mounts: tags.iter().any(|tag| tag.starts_with(b"shared:") || tag.starts_with(b"master:")),
    })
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
