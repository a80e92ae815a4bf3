//! The FUSE protocol: unpacks each call for the [`Passthrough`], and packs its answer.
//!
//! Only directories have handles. Once `open` has been declined, the kernel opens and closes files by itself, so
//! reading what is cached never reaches this process. It also has its own way for each call that is missing
//! here, except `O_TMPFILE`, which it refuses.
//!
//! `lseek` is missing on purpose. The disk does not know of pages that were written through a mapping, and would call
//! them holes. The kernel says that all is data, which is always right.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, Mode, OpenAccMode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags, XattrFlags,
};
use rustix::fs;

use super::attributes::{ABSENT, creation, kind};
use super::caller::Caller;
use super::listing::{self, Entry};
use super::mapped::Files;
use super::nodes::{Name, number};
use super::passthrough::{AttributeChange, Passthrough};
use super::pending::{CallKind, OnCall, PendingCall};
use super::replies::{CACHED, Reply, xattr};
use crate::apply::Failure;
use crate::change::{Attributes, Edit, Operation, Time};

const LARGEST_WRITE: u32 = 512 << 10;

#[derive(Clone)]
pub(super) struct Calls {
    pub(super) passthrough: Arc<Passthrough>,
    pub(super) on_call: OnCall,
}

impl Calls {
    fn sync(&self, request: &Request, node: INodeNo, data_only: bool, reply: ReplyEmpty) {
        match self.passthrough.sync(node, data_only) {
            Ok(last_change) => (self.on_call)(PendingCall {
                kind: CallKind::Sync,
                last_change,
                caller: Caller::of(request),
                succeed: Box::new(|| reply.ok()),
            }),
            Err(error) => reply.error(error.into()),
        }
    }

    /// Answers a call that changes something. If it has succeeded, the answer may have to wait.
    fn changed<T: Send + Sync + 'static>(&self, caller: Caller, result: io::Result<T>, reply: impl Reply<T>) {
        if result.is_err() {
            return reply.send(result);
        }

        self.passthrough.callers.note(caller.thread, true);
        (self.on_call)(PendingCall {
            kind: CallKind::Change,
            last_change: self.passthrough.source.journal.head().number,
            caller,
            succeed: Box::new(|| reply.send(result)),
        });
    }

    fn add(&self, request: &Request, name: Name<'_>, create: Operation<'_>, reply: ReplyEntry) {
        self.changed(Caller::of(request), self.passthrough.add(name, create), reply);
    }

    fn list(
        &self,
        request: &Request,
        node: INodeNo,
        handle: FileHandle,
        offset: u64,
        take: impl FnMut(&File, &Entry) -> bool,
    ) -> io::Result<()> {
        self.passthrough.callers.note(request.pid(), false);
        let open = || self.passthrough.inode(node)?.open(false);
        self.passthrough.listings.read(handle, offset, open, take)
    }

    /// Pages that were changed through a mapping arrive late, and would overwrite the mtime. So they are fetched first.
    fn set_mtime(&self, node: INodeNo, change: AttributeChange, caller: Caller, reply: ReplyAttr) {
        let size = match self.passthrough.attributes(node) {
            Ok(FileAttr { kind: FileType::RegularFile, size: size @ 1.., .. }) => size,
            _ => return self.changed(caller, self.passthrough.set_attributes(node, change), reply),
        };

        // There is one such thread for each waiting caller. If none can be started, the dropped reply says EIO.
        let calls = self.clone();
        let _ = std::thread::Builder::new().spawn(move || {
            calls.passthrough.cache.write_back(node, size, caller);
            calls.changed(caller, calls.passthrough.set_attributes(node, change), reply);
        });
    }

    /// No caller waits for pages of a mapping, and so none learns of a failure. The kernel takes any count for success.
    fn write_pages(&self, node: INodeNo, offset: u64, data: &[u8], reply: ReplyWrite) {
        let Err(failure) = self.passthrough.try_edit(node, Edit::Write { offset, data }) else {
            return reply.send(Ok(data.len()));
        };

        let is_needed = !matches!(self.passthrough.path_of_needed(node), Ok(None));
        if is_needed {
            self.passthrough.mapped.set_lost_pages(true);
        }
        reply.send(Err(failure.cause()));
        if is_needed {
            self.passthrough.cache.evict(node, offset..offset + data.len() as u64);
        }
    }
}

impl Filesystem for Calls {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // It turns a direct write that has only partly fitted on the disk into EIO, and reorders its parts.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);

        // No write-back cache: it would hide changes from the gate.
        let mut wanted = InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_POSIX_ACL
            | InitFlags::FUSE_DONT_MASK
            | InitFlags::FUSE_HANDLE_KILLPRIV_V2;
        wanted.set(InitFlags::FUSE_DO_READDIRPLUS, listing::can_carry_attributes(config.kernel_abi()));

        let granted = config.add_capabilities(wanted & config.capabilities()).is_ok();
        if granted && config.set_max_write(LARGEST_WRITE).is_ok() {
            Ok(())
        } else {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn destroy(&self) {
        self.passthrough.watch.ended();
        self.passthrough.mapped.end();
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.passthrough.callers.note(request.pid(), false);
        if self.passthrough.top_name.is((parent, name)) {
            return match self.passthrough.attributes(parent) {
                Ok(top) => reply.entry_with_ttls(&CACHED, &Duration::ZERO, &top, Generation(0)),
                Err(error) => reply.error(error.into()),
            };
        }

        let found = self.passthrough.find(&mut self.passthrough.nodes.lock(), (parent, name));
        match found {
            Err(error) if error.kind() == io::ErrorKind::NotFound => reply.send(Ok(ABSENT)),
            found => reply.send(found),
        }
    }

    fn forget(&self, _: &Request, node: INodeNo, lookups: u64) {
        self.passthrough.forget(node, lookups);
    }

    fn getattr(&self, request: &Request, node: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.passthrough.callers.note(request.pid(), false);
        reply.send(self.passthrough.attributes(node));
    }

    fn setattr(
        &self,
        request: &Request,
        node: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        clear_set_id: bool,
        reply: ReplyAttr,
    ) {
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        let mode = mode.map(|mode| mode.bits().into());
        let [atime, mtime] = [atime, mtime].map(|time| match time? {
            TimeOrNow::SpecificTime(time) => Some(time.into()),
            TimeOrNow::Now => Some(Time::NOW),
        });
        // A new size brings the present time along.
        let mtime = mtime.filter(|time| size.is_none() || *time != Time::NOW);
        let change = AttributeChange { size, new: Attributes { mode, uid, gid, atime, mtime }, clear_set_id };

        // While the size changes, the kernel holds back all pages, so they cannot be waited for.
        if size.is_none() && mtime.is_some_and(|time| time != Time::NOW) {
            self.set_mtime(node, change, Caller::of(request), reply);
        } else {
            self.changed(Caller::of(request), self.passthrough.set_attributes(node, change), reply);
        }
    }

    fn readlink(&self, _: &Request, node: INodeNo, reply: ReplyData) {
        reply.send(self.passthrough.inode(node).and_then(|inode| inode.target()));
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        device: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.add(request, (parent, name), creation(kind, mode, umask, owner, device, b""), reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        self.add(request, (parent, name), creation(FileType::Directory, mode, umask, owner, 0, b""), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let mode = Mode::S_IRWXU | Mode::S_IRWXG | Mode::S_IRWXO;
        let link = creation(FileType::Symlink, mode, Mode::empty(), owner, 0, target.as_os_str().as_bytes());
        self.add(request, (parent, name), link, reply);
    }

    fn link(&self, request: &Request, node: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.changed(Caller::of(request), self.passthrough.add_link(node, (parent, name)), reply);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.changed(Caller::of(request), self.passthrough.remove((parent, name)), reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.changed(Caller::of(request), self.passthrough.remove((parent, name)), reply);
    }

    fn rename(
        &self,
        request: &Request,
        from: INodeNo,
        old: &OsStr,
        to: INodeNo,
        new: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let flags = fs::RenameFlags::from_bits_retain(flags.bits());
        self.changed(Caller::of(request), self.passthrough.relocate((from, old), (to, new), flags), reply);
    }

    fn open(&self, _: &Request, node: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let mapped = &self.passthrough.mapped;
        if mapped.unannounced_because().is_none() {
            return reply.error(Errno::ENOSYS);
        }

        if flags.acc_mode() == OpenAccMode::O_RDWR {
            mapped.may_get_mapped(node);
        }
        reply.opened(FileHandle(0), FopenFlags::FOPEN_KEEP_CACHE);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(self.passthrough.listings.new_handle(), FopenFlags::empty());
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.passthrough.listings.close(handle);
        reply.ok();
    }

    fn read(
        &self,
        request: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.passthrough.callers.note(request.pid(), false);
        reply.send(self.passthrough.content(node, offset, size as usize));
    }

    fn write(
        &self,
        request: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        flags: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        if flags.contains(WriteFlags::FUSE_WRITE_CACHE) {
            return self.write_pages(node, offset, data, reply);
        }
        if flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID)
            && let Err(error) = self.passthrough.clear_set_id(node)
        {
            return reply.error(error.into());
        }
        match self.passthrough.try_edit(node, Edit::Write { offset, data }) {
            Ok(()) => self.changed(Caller::of(request), Ok(data.len()), reply),
            Err(failure) => {
                let size = self.passthrough.attributes(node).map_or(0, |found| found.size);
                self.passthrough.cache.retract(node, offset..offset + data.len() as u64, size, || {
                    match failure {
                        Failure::Short(written @ 1.., _) => reply.written(written as u32),
                        failure => reply.error(failure.cause().into()),
                    }
                });
            }
        }
    }

    fn fallocate(
        &self,
        request: &Request,
        node: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = mode.bits().cast_unsigned();
        // A standby's file system may lack the other modes.
        if mode & !(fs::FallocateFlags::KEEP_SIZE | fs::FallocateFlags::PUNCH_HOLE).bits() != 0 {
            return reply.error(Errno::EOPNOTSUPP);
        }
        self.changed(
            Caller::of(request),
            self.passthrough.edit(node, Edit::Allocate { offset, length, mode }),
            reply,
        );
    }

    fn fsync(&self, request: &Request, node: INodeNo, _: FileHandle, data_only: bool, reply: ReplyEmpty) {
        self.sync(request, node, data_only, reply);
    }

    fn fsyncdir(&self, request: &Request, node: INodeNo, _: FileHandle, data_only: bool, reply: ReplyEmpty) {
        self.sync(request, node, data_only, reply);
    }

    fn readdir(
        &self,
        request: &Request,
        node: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let fits = |_: &File, entry: &Entry| {
            let is_full =
                reply.add(number(entry.inode_number), entry.next_offset, kind(entry.kind), &entry.name);
            !is_full
        };

        match self.list(request, node, handle, offset, fits) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error.into()),
        }
    }

    fn readdirplus(
        &self,
        request: &Request,
        node: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        let fits = |directory: &File, entry: &Entry| {
            listing::add_with_attributes(&self.passthrough.nodes, node, directory, entry, &mut reply)
        };

        match self.list(request, node, handle, offset, fits) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error.into()),
        }
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        match self.passthrough.source.tree.space() {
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
        request: &Request,
        node: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let caller = Caller::of(request);
        let result =
            self.passthrough.set_xattr(node, name.as_bytes(), value, flags.bits().cast_unsigned(), caller);
        self.changed(caller, result, reply);
    }

    fn removexattr(&self, request: &Request, node: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.changed(
            Caller::of(request),
            self.passthrough.edit(node, Edit::RemoveXattr { name: name.as_bytes() }),
            reply,
        );
    }

    // The kernel also calls this by itself, to clear file capabilities at a write. Declining it would save those
    // calls, but the capabilities would stay.
    fn getxattr(&self, _: &Request, node: INodeNo, name: &OsStr, room: u32, reply: ReplyXattr) {
        xattr(reply, room, self.passthrough.xattr(node, name.as_bytes()));
    }

    fn listxattr(&self, request: &Request, node: INodeNo, room: u32, reply: ReplyXattr) {
        // A disk shows the trusted ones only to root.
        let is_visible = |name: &Vec<u8>| request.uid() == Some(0) || !name.starts_with(b"trusted.");
        let list = |all: Vec<(Vec<u8>, Vec<u8>)>| {
            let names = all.into_iter().map(|(name, _)| name).filter(is_visible);
            names.flat_map(|name| name.into_iter().chain([0])).collect()
        };

        xattr(reply, room, self.passthrough.inode(node).and_then(|inode| inode.xattrs()).map(list));
    }
}
