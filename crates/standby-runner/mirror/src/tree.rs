//! Access to a directory tree that can never leave it.

use std::borrow::Borrow;
use std::ffi::{OsStr, OsString};
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirEntryExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::ReentrantMutex;
use rustix::buffer::spare_capacity;
use rustix::fs::{
    self, AtFlags, FileType, Mode, OFlags, ResolveFlags, SeekFrom, Statx, StatxAttributes, StatxFlags,
};
use rustix::io::Errno;
use safe_path::Handle;
use standby::Room;

use crate::change::Time;
use crate::path::RelativePath;

/// The kernel's limits for a path, and for an extended attribute or a list of their names.
const LONGEST_PATH: usize = 4095;
const LONGEST_XATTR: usize = 1 << 16;
pub(crate) const SELINUX_LABEL: &[u8] = b"security.selinux";
/// A disk with less than this free, and less than 2 %, counts as full.
const RESERVE: u64 = 16 << 20;

/// Held while a mode is read or changed, so that nobody sees the rights that [`Inode::as_owner`] grants, and
/// it does not undo the service's `chmod`.
static MODES: ReentrantMutex<()> = ReentrantMutex::new(());

/// Whether an error means that the disk or the quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether an error of a read means that the data is damaged on the disk.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// Whether an error of [`resolve`] means that nothing is at the path.
pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
}

/// An open directory. No path given to it follows a symbolic link or enters another mount.
#[derive(Clone, Debug)]
pub struct Tree(Arc<File>);

impl Tree {
    /// Opens a directory. Root follows no link on the way that another user could have made.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::of(&Handle::directory(path)?)
    }

    /// The tree below a directory that is open already.
    pub fn of(directory: &Handle) -> io::Result<Self> {
        Ok(Self(Arc::new(directory.reader()?)))
    }

    /// Writes everything on its file system to disk.
    pub fn sync(&self) -> io::Result<()> {
        Ok(fs::syncfs(&self.0)?)
    }

    /// Whether its file system has space and inodes left.
    pub fn has_room(&self) -> bool {
        self.space()
            .is_ok_and(|disk| disk.f_bavail >= reserve(&disk) && (disk.f_files == 0 || disk.f_favail > 0))
    }

    /// How much can be added before its file system counts as full.
    pub fn room(&self) -> io::Result<Room> {
        let disk = self.space()?;
        let bytes = disk.f_bavail.saturating_sub(reserve(&disk)).saturating_mul(disk.f_frsize);
        // Btrfs has no fixed number of inodes, and reports none.
        let files = if disk.f_files == 0 { u64::MAX } else { disk.f_favail.saturating_sub(1) };
        Ok(Room { bytes, files })
    }

    /// Whether there is a directory at this path.
    pub fn is_directory(&self, path: &RelativePath) -> io::Result<bool> {
        Ok(self.find(path)?.is_some_and(|inode| inode.kind().is_dir()))
    }

    /// What is at this path, if anything. A symbolic link is not followed.
    pub fn metadata(&self, path: &RelativePath) -> io::Result<Option<Metadata>> {
        self.find(path)?.map(|inode| inode.metadata()).transpose()
    }

    /// The ctime of the directory itself, which no program can set.
    pub fn changed(&self) -> io::Result<SystemTime> {
        self.0.metadata().map(|found| ctime(&found))
    }

    /// Calls `visit` with the path and the target of each symbolic link that is found within the time limit.
    pub fn visit_links(&self, limit: Duration, mut visit: impl FnMut(&Path, &Path)) -> io::Result<()> {
        let began = Instant::now();
        let mut walk = self.walk(RelativePath::root());
        while let Some((path, inode)) = walk.next()?.filter(|_| began.elapsed() < limit) {
            if inode.kind().is_symlink() {
                visit(path.borrow(), Path::new(OsStr::from_bytes(&inode.target()?)));
            }
        }
        Ok(())
    }

    pub(crate) fn space(&self) -> io::Result<fs::StatVfs> {
        Ok(fs::fstatvfs(&self.0)?)
    }

    pub(crate) fn inode(&self, path: &RelativePath) -> io::Result<Inode> {
        Inode::at(self.0.as_fd(), path.as_bytes())
    }

    /// Like [`Tree::inode`], for a path that the service may just have removed.
    pub(crate) fn find(&self, path: &RelativePath) -> io::Result<Option<Inode>> {
        match self.inode(path) {
            Ok(inode) => Ok(Some(inode)),
            Err(error) if is_absent(&error) => Ok(None),
            Err(error) => Err(path.blame(error)),
        }
    }

    /// A path of the file with this inode number. It reads every directory, and can miss a file that is moved meanwhile.
    pub(crate) fn search(&self, is_it: impl Fn(u64) -> bool) -> io::Result<Option<RelativePath>> {
        let mut pending = vec![RelativePath::root()];
        while let Some(path) = pending.pop() {
            let Some(directory) = self.find(&path)?.filter(|inode| inode.kind().is_dir()) else { continue };
            for entry in directory.as_owner(|| std::fs::read_dir(directory.alias()))? {
                let entry = entry?;
                if is_it(entry.ino()) {
                    return Ok(Some(path.join(&entry.file_name())));
                }
                match entry.file_type() {
                    Ok(kind) if kind.is_dir() => pending.push(path.join(&entry.file_name())),
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(path.blame(error)),
                    _ => {}
                }
            }
        }
        Ok(None)
    }

    /// Visits `top` and everything below it, in the order of their paths.
    pub(crate) fn walk(&self, top: RelativePath) -> Walk {
        Walk { tree: self.clone(), pending: vec![top] }
    }
}

/// In blocks.
fn reserve(disk: &fs::StatVfs) -> u64 {
    (RESERVE / disk.f_frsize.max(1)).min(disk.f_blocks / 50)
}

pub(crate) fn has_several_names(found: &Metadata) -> bool {
    !found.is_dir() && found.nlink() > 1
}

pub(crate) fn ctime(found: &Metadata) -> SystemTime {
    Time(found.ctime(), found.ctime_nsec()).into()
}

/// `/proc/self/fd`, which is kept open because finding it costs more than opening a file.
fn own_descriptors() -> io::Result<&'static OwnedFd> {
    static DIRECTORY: OnceLock<OwnedFd> = OnceLock::new();
    if let Some(directory) = DIRECTORY.get() {
        return Ok(directory);
    }

    let directory = fs::open("/proc/self/fd", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    Ok(DIRECTORY.get_or_init(|| directory))
}

/// Opens a path below a directory with `O_PATH`, through no link and no other mount.
pub(crate) fn resolve(from: BorrowedFd<'_>, path: &[u8]) -> io::Result<File> {
    if path.len() > LONGEST_PATH {
        let slash = path[..LONGEST_PATH].iter().rposition(|byte| *byte == b'/').ok_or(Errno::NAMETOOLONG)?;
        return resolve(resolve(from, &path[..slash])?.as_fd(), &path[slash + 1..]);
    }
    let path = if path.is_empty() { b"." } else { path };
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let within = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_XDEV;
    Ok(fs::openat2(from, path, flags, Mode::empty(), within)?.into())
}

/// Describes an entry of a directory without opening it, or without a name the descriptor's own file. Like [`resolve`],
/// it follows no link and enters no other mount.
pub(crate) fn status_at(directory: &File, name: &OsStr) -> io::Result<Statx> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW | AtFlags::NO_AUTOMOUNT;
    let _settled = MODES.lock();
    let found = fs::statx(directory, name, flags, StatxFlags::BASIC_STATS)?;

    if !name.is_empty() && found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
        return Err(Errno::XDEV.into());
    }
    Ok(found)
}

/// See [`Tree::walk`]. What vanishes meanwhile is left out.
#[derive(Debug)]
pub(crate) struct Walk {
    tree: Tree,
    pending: Vec<RelativePath>,
}

impl Walk {
    pub(crate) fn next(&mut self) -> io::Result<Option<(RelativePath, Inode)>> {
        while let Some(path) = self.pending.pop() {
            let Some(inode) = self.tree.find(&path)? else { continue };
            if inode.kind().is_dir() {
                let names = inode.names().map_err(|error| path.blame(error))?;
                self.pending.extend(names.into_iter().rev().map(|name| path.join(&name)));
            }
            return Ok(Some((path, inode)));
        }
        Ok(None)
    }

    /// Leaves out the content of the directory that was visited last.
    pub(crate) fn skip(&mut self, directory: &RelativePath) {
        while self.pending.pop_if(|path| path.is_within(directory)).is_some() {}
    }
}

/// Identifies an inode on this machine. Numbers are reused, so the type is part of it: what is meant for a
/// file never reaches a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct InodeId {
    device: u64,
    pub(crate) number: u64,
    kind: u32,
}

impl InodeId {
    pub(crate) fn of(found: &Metadata) -> Self {
        Self { device: found.dev(), number: found.ino(), kind: found.mode() & !0o7777 }
    }

    pub(crate) fn is_directory(self) -> bool {
        FileType::from_raw_mode(self.kind).is_dir()
    }
}

/// A file of any type, which stays the same one whatever happens to its names.
#[derive(Debug)]
pub(crate) struct Inode {
    pub(crate) id: InodeId,
    /// Opened with `O_PATH`.
    pub(crate) handle: File,
    opened: OnceLock<File>,
}

impl Inode {
    /// See [`resolve`].
    pub(crate) fn at(directory: BorrowedFd<'_>, path: &[u8]) -> io::Result<Self> {
        let handle = resolve(directory, path)?;
        Ok(Self { id: InodeId::of(&handle.metadata()?), handle, opened: OnceLock::new() })
    }

    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.id.kind)
    }

    pub(crate) fn metadata(&self) -> io::Result<Metadata> {
        let _settled = MODES.lock();
        self.handle.metadata()
    }

    pub(crate) fn mtime(&self) -> io::Result<Time> {
        self.metadata().map(|found| Time(found.mtime(), found.mtime_nsec()))
    }

    /// A name for calls that take no `O_PATH` descriptor. It leads to a symbolic link itself, not beyond.
    pub(crate) fn alias(&self) -> String {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd())
    }

    /// A descriptor to read, write and sync with.
    pub(crate) fn file(&self) -> io::Result<&File> {
        if let Some(file) = self.opened.get() {
            return Ok(file);
        }
        let file = self.open(self.kind().is_file())?;
        Ok(self.opened.get_or_init(|| file))
    }

    /// A new descriptor. Devices and pipes are never opened: they lead out of the directory.
    pub(crate) fn open(&self, write: bool) -> io::Result<File> {
        if !self.kind().is_file() && !self.kind().is_dir() {
            return Err(Errno::INVAL.into());
        }

        let descriptors = own_descriptors()?;
        let name = self.handle.as_raw_fd().to_string();
        let access = if write { OFlags::RDWR } else { OFlags::RDONLY };
        self.as_owner(|| fs::openat(descriptors, &name, access | OFlags::CLOEXEC, Mode::empty()))
            .map(File::from)
    }

    pub(crate) fn set_mode(&self, mode: u32) -> io::Result<()> {
        let _alone = MODES.lock();
        if !self.kind().is_symlink() {
            fs::chmod(self.alias(), Mode::from_raw_mode(mode))?;
        }
        Ok(())
    }

    /// Runs `call`, if need be with the owner's rights granted for that moment. Without privileges, this is
    /// the only way to fill a file that was created read-only, as Git does it.
    pub(crate) fn as_owner<T, E: Into<io::Error>>(
        &self,
        mut call: impl FnMut() -> Result<T, E>,
    ) -> io::Result<T> {
        match call().map_err(Into::into) {
            Err(denied) if Errno::from_io_error(&denied) == Some(Errno::ACCESS) => {
                let _alone = MODES.lock();
                let mode = self.metadata()?.mode();
                self.set_mode(mode | 0o700).map_err(|_| denied)?;
                let result = call().map_err(Into::into);
                self.set_mode(mode)?;
                result
            }
            result => result,
        }
    }

    /// The names in a directory, sorted.
    pub(crate) fn names(&self) -> io::Result<Vec<OsString>> {
        let entries = self.as_owner(|| std::fs::read_dir(self.alias()))?;
        let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    /// Where a symbolic link points; empty for other files.
    pub(crate) fn target(&self) -> io::Result<Vec<u8>> {
        if !self.kind().is_symlink() {
            return Ok(Vec::new());
        }
        Ok(fs::readlinkat(&self.handle, OsStr::new(""), Vec::new())?.into_bytes())
    }

    pub(crate) fn xattr(&self, name: &[u8]) -> io::Result<Vec<u8>> {
        let read = |room| {
            let mut value = Vec::with_capacity(room);
            fs::getxattr(self.alias(), name, spare_capacity(&mut value)).map(|_| value)
        };
        // An ACL contains the mode.
        let _settled = MODES.lock();
        self.as_owner(|| with_enough_room(read))
    }

    /// The extended attributes, sorted by name. SELinux labels belong to the machine and are left out.
    pub(crate) fn xattrs(&self) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let list = |room| {
            let mut names = Vec::with_capacity(room);
            fs::listxattr(self.alias(), spare_capacity(&mut names)).map(|_| names)
        };
        let names = match with_enough_room(list) {
            Err(Errno::NOTSUP) => Vec::new(),
            names => names?,
        };

        let mut all = Vec::new();
        for name in names.split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | SELINUX_LABEL)) {
            match self.xattr(name) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NODATA) => {}
                value => all.push((name.to_vec(), value?)),
            }
        }
        all.sort_unstable();
        Ok(all)
    }
}

/// Reads an extended attribute, or their names. A small buffer comes first, because the kernel allocates one as large.
fn with_enough_room(read: impl Fn(usize) -> Result<Vec<u8>, Errno>) -> Result<Vec<u8>, Errno> {
    match read(256) {
        Err(Errno::RANGE) => read(LONGEST_XATTR).map(|value| value.to_vec()),
        result => result,
    }
}

/// The first part of `within` that is not a hole.
pub fn next_data(file: &File, within: Range<u64>) -> io::Result<Option<Range<u64>>> {
    if within.is_empty() {
        return Ok(None);
    }
    let start = fs::seek(file, SeekFrom::Data(within.start));
    match start.and_then(|start| Ok(start..fs::seek(file, SeekFrom::Hole(start))?.min(within.end))) {
        Ok(data) => Ok((data.start < within.end).then_some(data)),
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Reads `length` bytes, or up to the end of the file.
pub(crate) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut data = Vec::with_capacity(length);
    while data.len() < length {
        let at = offset + data.len() as u64;
        if rustix::io::pread(file, spare_capacity(&mut data), at)? == 0 {
            break;
        }
    }
    data.truncate(length);
    Ok(data)
}
