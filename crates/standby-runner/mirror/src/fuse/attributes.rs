//! Converts between the disk's description of a file and that of FUSE.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::time::UNIX_EPOCH;

use fuser::{FileAttr, FileType, INodeNo, Mode, Owner};
use rustix::fs::{self, StatxTimestamp};

use super::nodes::number;
use crate::change::{Operation, Time};
use crate::tree::{Inode, status_at};

/// Inode number zero lets the kernel remember that a name does not exist.
pub(super) const ABSENT: FileAttr = FileAttr {
    ino: INodeNo(0),
    size: 0,
    blocks: 0,
    atime: UNIX_EPOCH,
    mtime: UNIX_EPOCH,
    ctime: UNIX_EPOCH,
    crtime: UNIX_EPOCH,
    kind: FileType::RegularFile,
    perm: 0,
    nlink: 0,
    uid: 0,
    gid: 0,
    rdev: 0,
    blksize: 0,
    flags: 0,
};

pub(super) fn attributes(inode: &Inode) -> io::Result<FileAttr> {
    attributes_at(&inode.handle, OsStr::new(""))
}

/// Those of an entry of a directory, or without a name those of the descriptor's own file.
pub(super) fn attributes_at(directory: &File, name: &OsStr) -> io::Result<FileAttr> {
    let found = status_at(directory, name)?;
    let kind = kind(fs::FileType::from_raw_mode(found.stx_mode.into()));
    let time = |time: StatxTimestamp| Time(time.tv_sec, time.tv_nsec.into()).into();

    // What was written through a mapping takes no block yet, and `tar --sparse` would not read a file that has none.
    let least_blocks = u64::from(kind == FileType::RegularFile && found.stx_size > 0);

    Ok(FileAttr {
        ino: number(found.stx_ino),
        size: found.stx_size,
        blocks: found.stx_blocks.max(least_blocks),
        atime: time(found.stx_atime),
        mtime: time(found.stx_mtime),
        ctime: time(found.stx_ctime),
        kind,
        perm: found.stx_mode & 0o7777,
        nlink: found.stx_nlink,
        uid: found.stx_uid,
        gid: found.stx_gid,
        rdev: fs::makedev(found.stx_rdev_major, found.stx_rdev_minor) as u32,
        blksize: found.stx_blksize,
        ..ABSENT
    })
}

pub(super) fn kind(on_disk: fs::FileType) -> FileType {
    use fs::FileType as Disk;
    match on_disk {
        Disk::Directory => FileType::Directory,
        Disk::Symlink => FileType::Symlink,
        Disk::Fifo => FileType::NamedPipe,
        Disk::Socket => FileType::Socket,
        Disk::CharacterDevice => FileType::CharDevice,
        Disk::BlockDevice => FileType::BlockDevice,
        Disk::RegularFile | Disk::Unknown => FileType::RegularFile,
    }
}

pub(super) fn creation(
    kind: FileType,
    mode: Mode,
    umask: Mode,
    owner: Owner,
    device: u32,
    target: &[u8],
) -> Operation<'_> {
    let kind = match kind {
        FileType::RegularFile => fs::FileType::RegularFile,
        FileType::Directory => fs::FileType::Directory,
        FileType::Symlink => fs::FileType::Symlink,
        FileType::NamedPipe => fs::FileType::Fifo,
        FileType::Socket => fs::FileType::Socket,
        FileType::CharDevice => fs::FileType::CharacterDevice,
        FileType::BlockDevice => fs::FileType::BlockDevice,
    };
    let mode = kind.as_raw_mode() | u32::from(mode.bits());
    let umask = umask.bits().into();

    Operation::Create { mode, umask, uid: owner.uid, gid: owner.gid, device: device.into(), target }
}
