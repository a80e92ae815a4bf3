//! The FUSE protocol: unpacks each call for the [`Passthrough`], and packs its answer.
//!
//! There are no file handles. Once `open` has been declined, the kernel opens and closes files by itself, so
//! reading what is cached never reaches this process. It also has its own way for each call that is missing
//! here, except `O_TMPFILE`, which it refuses.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, Filesystem, Generation, INodeNo, InitFlags, KernelConfig,
    LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry,
    ReplyLseek, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use rustix::fs::{self, FallocateFlags, FileType, RawDir, SeekFrom};

use super::passthrough::{ABSENT, Passthrough, kind};
use crate::apply::Failure;
use crate::change::{Attributes, Edit, Operation};

/// Nothing else writes to the directory, so what the kernel has cached stays right.
const CACHED: Duration = Duration::from_secs(24 * 3600);
const LARGEST_WRITE: u32 = 512 << 10;
const SEEK_DATA: i32 = 3;

impl Filesystem for Passthrough {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // No write-back cache: it would hide changes from the gate.
        let wanted = InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_POSIX_ACL
            | InitFlags::FUSE_DONT_MASK
            | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        let granted = config.add_capabilities(wanted & config.capabilities()).is_ok();
        if granted && config.set_max_write(LARGEST_WRITE).is_ok() {
            Ok(())
        } else {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn destroy(&self) {
        self.watch.ended();
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.find(&mut self.nodes.lock(), (parent, name));
        match found {
            Err(error) if error.kind() == io::ErrorKind::NotFound => entry(reply, Ok(ABSENT)),
            found => entry(reply, found),
        }
    }

    fn forget(&self, _: &Request, node: INodeNo, lookups: u64) {
        let _closed_without_the_lock = self.nodes.lock().forget(node, lookups);
    }

    fn getattr(&self, _: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        attributes(reply, self.attributes(node));
    }

    fn setattr(
        &self,
        _: &Request,
        node: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        clear_set_id: bool,
        reply: ReplyAttr,
    ) {
        let now = SystemTime::now();
        let [atime, mtime] = [atime, mtime].map(|time| match time? {
            TimeOrNow::SpecificTime(time) => Some(time.into()),
            TimeOrNow::Now => Some(now.into()),
        });
        let new =
            Some(Attributes { mode, uid, gid, atime, mtime }).filter(|new| *new != Attributes::default());
        let set = || {
            // For `fallocate` and `chown(-1, -1)`, the kernel asks for it by a call that sets nothing.
            if clear_set_id || size.is_none() && new.is_none() {
                self.clear_set_id(node)?;
            }
            size.map(Edit::Resize)
                .into_iter()
                .chain(new.map(Edit::Set))
                .try_for_each(|edit| self.edit(node, edit))?;
            self.attributes(node)
        };
        attributes(reply, set());
    }

    fn readlink(&self, _: &Request, node: INodeNo, reply: ReplyData) {
        data(reply, self.inode(node).and_then(|inode| inode.target()));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        device: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        entry(reply, self.add((parent, name), creation(mode, umask, owner, device, b"")));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let mode = FileType::Directory.as_raw_mode() | mode;
        entry(reply, self.add((parent, name), creation(mode, umask, owner, 0, b"")));
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let mode = FileType::Symlink.as_raw_mode() | 0o777;
        entry(reply, self.add((parent, name), creation(mode, 0, owner, 0, target.as_os_str().as_bytes())));
    }

    fn link(&self, _: &Request, node: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        entry(reply, self.add_link(node, (parent, name)));
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(reply, self.remove((parent, name)));
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(reply, self.remove((parent, name)));
    }

    fn rename(
        &self,
        _: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        done(reply, self.relocate((from, old), (to, new), fs::RenameFlags::from_bits_retain(flags.bits())));
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    fn read(
        &self,
        _: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        data(reply, self.content(node, offset, size as usize));
    }

    fn write(
        &self,
        _: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        flags: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        if flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID)
            && let Err(error) = self.clear_set_id(node)
        {
            return reply.error(error.into());
        }
        match self.try_edit(node, Edit::Write { offset, data }) {
            Ok(()) => reply.written(data.len() as u32),
            // When the kernel writes back a mapping, it takes any count for success.
            Err(failure) if flags.contains(WriteFlags::FUSE_WRITE_CACHE) => {
                reply.error(failure.cause().into())
            }
            Err(failure) => {
                let size = self.attributes(node).map_or(0, |found| found.size);
                self.cache.retract(node, offset..offset + data.len() as u64, size, || match failure {
                    Failure::Short(written @ 1.., _) => reply.written(written as u32),
                    failure => reply.error(failure.cause().into()),
                });
            }
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let mode = mode.cast_unsigned();
        // A standby's file system may lack the other modes.
        if mode & !(FallocateFlags::KEEP_SIZE | FallocateFlags::PUNCH_HOLE).bits() != 0 {
            return reply.error(Errno::EOPNOTSUPP);
        }
        done(reply, self.edit(node, Edit::Allocate { offset, length, mode }));
    }

    fn lseek(&self, _: &Request, node: INodeNo, _: FileHandle, offset: i64, whence: i32, reply: ReplyLseek) {
        let to = if whence == SEEK_DATA { SeekFrom::Data } else { SeekFrom::Hole };
        match self.inode(node).and_then(|inode| Ok(fs::seek(inode.file()?, to(offset.cast_unsigned()))?)) {
            Ok(offset) => reply.offset(offset.cast_signed()),
            Err(error) => reply.error(error.into()),
        }
    }

    fn fsync(&self, _: &Request, node: INodeNo, _: FileHandle, data_only: bool, reply: ReplyEmpty) {
        done(reply, self.sync(node, data_only));
    }

    fn fsyncdir(&self, _: &Request, node: INodeNo, _: FileHandle, data_only: bool, reply: ReplyEmpty) {
        done(reply, self.sync(node, data_only));
    }

    fn readdir(&self, _: &Request, node: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let mut list = || {
            // The offsets are the disk's own, which stay valid while entries come and go.
            let directory = self.inode(node)?.open(false)?;
            fs::seek(&directory, SeekFrom::Start(offset))?;
            let mut buffer = Vec::with_capacity(reply.remaining_capacity());
            let mut entries = RawDir::new(directory, buffer.spare_capacity_mut());
            while let Some(entry) = entries.next().transpose()? {
                let (number, name) = (self.nodes.lock().number(entry.ino()), entry.file_name().to_bytes());
                if reply.add(
                    number,
                    entry.next_entry_cookie(),
                    kind(entry.file_type()),
                    OsStr::from_bytes(name),
                ) {
                    break;
                }
            }
            io::Result::Ok(())
        };
        match list() {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error.into()),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        match self.source.tree.space() {
            Ok(disk) => {
                let [block, name, unit] =
                    [disk.f_bsize, disk.f_namemax, disk.f_frsize].map(|size| size as u32);
                reply.statfs(
                    disk.f_blocks,
                    disk.f_bfree,
                    disk.f_bavail,
                    disk.f_files,
                    disk.f_ffree,
                    block,
                    name,
                    unit,
                );
            }
            Err(error) => reply.error(error.into()),
        }
    }

    fn setxattr(
        &self,
        _: &Request,
        node: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        done(
            reply,
            self.edit(node, Edit::SetXattr { name: name.as_bytes(), value, flags: flags.cast_unsigned() }),
        );
    }

    fn removexattr(&self, _: &Request, node: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        done(reply, self.edit(node, Edit::RemoveXattr { name: name.as_bytes() }));
    }

    fn getxattr(&self, _: &Request, node: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        xattr(reply, room, self.inode(node).and_then(|inode| inode.xattr(name.as_bytes())));
    }

    fn listxattr(&self, _: &Request, node: INodeNo, room: u32, reply: ReplyXattr) {
        let all = self.inode(node).and_then(|inode| inode.xattrs());
        xattr(
            reply,
            room,
            all.map(|all| all.into_iter().flat_map(|(name, _)| name.into_iter().chain([0])).collect()),
        );
    }
}

fn creation(mode: u32, umask: u32, owner: Owner, device: u32, target: &[u8]) -> Operation<'_> {
    Operation::Create { mode, umask, uid: owner.uid, gid: owner.gid, device: device.into(), target }
}

fn done(reply: ReplyEmpty, result: io::Result<()>) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

fn entry(reply: ReplyEntry, result: io::Result<FileAttr>) {
    match result {
        Ok(found) => reply.entry(&CACHED, &found, Generation(0)),
        Err(error) => reply.error(error.into()),
    }
}

fn attributes(reply: ReplyAttr, result: io::Result<FileAttr>) {
    match result {
        Ok(found) => reply.attr(&CACHED, &found),
        Err(error) => reply.error(error.into()),
    }
}

fn data(reply: ReplyData, result: io::Result<Vec<u8>>) {
    match result {
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}

fn xattr(reply: ReplyXattr, room: u32, result: io::Result<Vec<u8>>) {
    match result {
        Ok(bytes) if room == 0 => reply.size(bytes.len() as u32),
        Ok(bytes) if bytes.len() > room as usize => reply.error(Errno::ERANGE),
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error.into()),
    }
}
