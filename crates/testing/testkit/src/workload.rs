//! Random file operations on so few names that they meet.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    self as raw, AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, RenameFlags, XattrFlags,
};

use crate::seed::Rng;

const NAMES: [&[u8]; 5] = [b"a", b"a.b", b"c", b"d \n", b"\xff\xfe"];
const XATTRS: [&str; 4] = ["user.a", "user.b", "system.posix_acl_access", "system.posix_acl_default"];
const MODES: [u32; 9] = [0o777, 0o777, 0o755, 0o700, 0o644, 0o444, 0o2777, 0o4777, 0o1777];
/// The owner that some files get.
pub const USER: u32 = 4321;

/// Works in one directory. It keeps a few files open until it is dropped.
#[derive(Debug)]
pub struct Workload {
    top: PathBuf,
    rng: Rng,
    open: Vec<File>,
    noise: Vec<u8>,
    /// The share of its hard links that it really makes, in percent.
    links: u64,
}

impl Workload {
    /// The same seed gives the same calls in equal directories.
    pub fn new(top: &Path, seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        Self { top: top.into(), noise: rng.bytes(1001).repeat(200), rng, open: Vec::new(), links: 100 }
    }

    /// Makes only this share of its hard links.
    pub fn with_links(self, percent: u64) -> Self {
        Self { links: percent, ..self }
    }

    /// Makes so many calls, of which many fail.
    pub fn run(&mut self, steps: u64) {
        (0..steps).for_each(|_| drop(self.step()));
    }

    /// Makes one call, and describes it and its result.
    pub fn step(&mut self) -> String {
        let (kind, one, other) = (self.rng.within(0..40), self.path(), self.path());
        let result = match kind {
            0..28 => self.by_name(kind, &self.top.join(&one), &other).map(|()| String::new()),
            _ => self.by_descriptor(kind),
        };
        let said = format!("{kind} {one:?} {other:?}: {result:?}");
        let errno = result.err().and_then(|error| rustix::io::Errno::from_io_error(&error));
        use rustix::io::Errno as E;
        assert!(!matches!(errno, Some(E::IO | E::STALE | E::NOTCONN)), "{said}");
        said
    }

    fn path(&mut self) -> PathBuf {
        let mut path = PathBuf::new();
        loop {
            path.push(OsStr::from_bytes(self.rng.pick::<&[u8]>(&NAMES)));
            if !self.rng.percent(80) || !self.top.join(&path).is_dir() {
                return path;
            }
        }
    }

    fn by_name(&mut self, kind: u64, path: &Path, other: &Path) -> io::Result<()> {
        let rng = &mut self.rng;
        let (mode, xattr) = (Mode::from_raw_mode(*rng.pick(&MODES)), *rng.pick(&XATTRS));
        match kind {
            0..5 => {
                let more = *rng.pick(&[OFlags::empty(), OFlags::APPEND, OFlags::TRUNC, OFlags::EXCL]);
                let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | more;
                let file = File::from(raw::open(path, flags, mode)?);
                if file.metadata()?.is_file() {
                    self.open.insert(0, file);
                    self.open.truncate(6);
                }
            }
            5..7 => raw::mkdir(path, mode)?,
            7..11 => {
                let flags = RenameFlags::from_bits_retain(rng.within(0..3) as u32);
                raw::renameat_with(CWD, path, CWD, self.top.join(other), flags)?;
            }
            11..16 if !rng.percent(self.links) => {}
            11..16 => fs::hard_link(path, self.top.join(other))?,
            16 if rng.percent(50) => symlink(other, path)?,
            16 => raw::mknodat(CWD, path, *rng.pick(&[FileType::Fifo, FileType::Socket]), mode, 0)?,
            17..21 => fs::remove_file(path)?,
            21 => fs::remove_dir(path)?,
            22 => raw::chmod(path, mode)?,
            23 => lchown(path, *rng.pick(&[None, Some(0), Some(USER)]), *rng.pick(&[None, Some(USER)]))?,
            24 => {
                let [tv_sec, tv_nsec] = [(); 2].map(|()| rng.within(0..1_000_000_000) as i64);
                let time = raw::Timespec { tv_sec: tv_sec - 300_000_000, tv_nsec };
                let times = raw::Timestamps { last_access: time, last_modification: time };
                raw::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?;
            }
            25 => raw::lremovexattr(path, xattr)?,
            _ if xattr.starts_with("user") => {
                let flags = XattrFlags::from_bits_retain(rng.within(0..3) as u32);
                raw::lsetxattr(path, xattr, &self.noise[..*rng.pick(&[0, 3, 8, 300])], flags)?;
            }
            _ => {
                // The version, then the owner, one user, the group, the mask and the others.
                let entries = [1, 2, 4, 16, 32].map(|tag| [tag | *rng.pick(&[5, 7, 7]) << 16, USER]);
                let acl: Vec<u8> =
                    [2].into_iter().chain(entries.concat()).flat_map(u32::to_le_bytes).collect();
                raw::lsetxattr(path, xattr, &acl, XattrFlags::empty())?;
            }
        }
        Ok(())
    }

    fn by_descriptor(&mut self, kind: u64) -> io::Result<String> {
        let rng = &mut self.rng;
        let file = self.open.get(rng.within(0..6) as usize).ok_or(io::ErrorKind::NotFound)?;
        let [offset, length] = [(); 2].map(|()| rng.within(0..190_000) >> *rng.pick(&[0, 4, 10]));
        let mut read = DefaultHasher::new();
        match kind {
            28..34 => {
                file.write_all_at(&self.noise[rng.within(0..999) as usize..][..length as usize], offset)?
            }
            34 => file.set_len(offset)?,
            35..37 => {
                raw::fallocate(file, FallocateFlags::from_bits_retain(*rng.pick(&[0, 1, 3])), offset, length)?
            }
            37 if rng.percent(5) => file.sync_all()?,
            37 => raw::fchmod(file, Mode::from_raw_mode(*rng.pick(&MODES)))?,
            _ => {
                let mut data = vec![0; length as usize];
                let length = file.read_at(&mut data, offset)?;
                read.write(&data[..length]);
            }
        }
        let found = file.metadata()?;
        Ok(format!("{:o} {} {} {:x}", found.mode(), found.len(), found.nlink(), read.finish()))
    }
}
