//! Knows whether a program is in the middle of writing the services file.
//!
//! A file that is half written is often valid, so its content cannot tell. The kernel can: inotify reports each
//! write, and the close that ends it.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

/// Follows the writes to one path.
#[derive(Debug)]
pub(super) struct Writers {
    inotify: OwnedFd,
    watched: Watched,
    is_writing: bool,
}

/// Both watches are needed. The directory's covers a file that is created in place of ours, and the file's covers a
/// writer that reaches it by another name, as the host of a bind mount does.
#[derive(Debug, Default)]
struct Watched {
    directory: Option<i32>,
    name: OsString,
    file: Option<i32>,
}

impl Writers {
    /// # Errors
    /// The user's inotify instances are used up.
    pub(super) fn new() -> io::Result<Self> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        Ok(Self { inotify, watched: Watched::default(), is_writing: false })
    }

    /// Whether a program has written to the file at `path`, and has not closed it since. Must be called regularly,
    /// because links on the path can change, and the kernel's queue of events is bounded.
    ///
    /// # Errors
    /// The user's inotify watches are used up.
    pub(super) fn is_writing(
        &mut self,
        path: &Path,
        open: impl FnOnce() -> Option<File>,
    ) -> io::Result<bool> {
        let current = self.watch(path)?;
        let previous = std::mem::replace(&mut self.watched, current);
        self.unwatch(&previous);

        if (previous.directory, &previous.name) != (self.watched.directory, &self.watched.name) {
            self.is_writing = open().is_some_and(|file| is_open_for_writing(&file));
        }
        self.read_events();
        Ok(self.is_writing)
    }

    fn watch(&self, path: &Path) -> io::Result<Watched> {
        let add_watch = |path: &Path, events| match inotify::add_watch(&self.inotify, path, events) {
            Err(error @ Errno::NOSPC) => Err(error),
            // What is missing or unreadable has no writers that concern us.
            watch => Ok(watch.ok()),
        };
        let writes = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE;
        let replacements = WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::EXCL_UNLINK;
        let target = path.canonicalize().or_else(|_| std::path::absolute(path))?;

        Ok(Watched {
            directory: add_watch(target.parent().unwrap_or(&target), writes | replacements)?,
            name: target.file_name().unwrap_or_default().to_owned(),
            file: add_watch(path, writes)?,
        })
    }

    fn unwatch(&self, previous: &Watched) {
        let current = [self.watched.directory, self.watched.file];
        let obsolete =
            [previous.directory, previous.file].into_iter().filter(|watch| !current.contains(watch));

        for watch in obsolete.flatten() {
            // The kernel has removed it already if its file is gone.
            let _ = inotify::remove_watch(&self.inotify, watch);
        }
    }

    fn read_events(&mut self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.inotify, &mut buffer);

        while let Ok(event) = events.next() {
            // After an overflow, the close may be among the lost events, and waiting for it would never end.
            if self.watched.is_about_file(&event) || event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                self.is_writing = event.events().contains(ReadFlags::MODIFY);
            }
        }
    }
}

impl Watched {
    fn is_about_file(&self, event: &inotify::Event<'_>) -> bool {
        match event.file_name() {
            Some(name) => Some(event.wd()) == self.directory && name.to_bytes() == self.name.as_bytes(),
            None => Some(event.wd()) == self.file,
        }
    }
}

/// Finds a writer that began before we watched: the kernel refuses a read lease on a file that is open for writing.
/// It only tells the file's owner and root.
fn is_open_for_writing(file: &File) -> bool {
    /// These refuse a lease in the same way whenever their server has not delegated the file: NFS, CIFS and SMB2.
    const NETWORK_FILE_SYSTEMS: [u32; 3] = [0x6969, 0xff53_4d42, 0xfe53_4d42];
    const F_SETSIG: libc::c_int = 10;

    if rustix::fs::fstatfs(file).is_ok_and(|found| NETWORK_FILE_SYSTEMS.contains(&(found.f_type as u32))) {
        return false;
    }

    let control = |command: libc::c_int, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take an integer.
        let result = unsafe { libc::fcntl(file.as_raw_fd(), command, argument) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    // A writer that arrives while we hold the lease causes a signal. SIGURG is ignored, whereas SIGIO would end us.
    let lease = control(F_SETSIG, libc::SIGURG)
        .and_then(|()| control(libc::F_SETLEASE, libc::F_RDLCK))
        .and_then(|()| control(libc::F_SETLEASE, libc::F_UNLCK));
    lease.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::io::Write as _;

    use testkit::TempDir;

    use super::*;

    fn is_writing(writers: &mut Writers, path: &Path) -> bool {
        writers.is_writing(path, || File::open(path).ok()).unwrap()
    }

    fn begin_to_write(path: &Path) -> File {
        let mut file = File::create(path).unwrap();
        file.write_all(b"the first half").unwrap();
        file
    }

    #[test]
    fn writer_is_known_until_it_closes_the_file() {
        let (dir, elsewhere) = (TempDir::new(), TempDir::new());
        let (path, other_name) = (dir.write("f", "whole"), elsewhere.join("f"));
        fs::hard_link(&path, &other_name).unwrap();
        let mut writers = Writers::new().unwrap();
        assert!(!is_writing(&mut writers, &path));

        let ways: [(&str, &dyn Fn() -> File); 3] = [
            ("in place", &|| begin_to_write(&path)),
            ("by another name", &|| begin_to_write(&other_name)),
            ("after removing it", &|| fs::remove_file(&path).map(|()| begin_to_write(&path)).unwrap()),
        ];
        for (way, begin) in ways {
            let writer = begin();
            assert!(is_writing(&mut writers, &path), "{way}");
            drop(writer);
            assert!(!is_writing(&mut writers, &path), "{way}");
        }
    }

    #[test]
    fn writer_that_began_before_us_is_known() {
        let dir = TempDir::new();
        let path = dir.join("f");
        let writer = begin_to_write(&path);

        let mut writers = Writers::new().unwrap();
        assert!(is_writing(&mut writers, &path));
        drop(writer);
        assert!(!is_writing(&mut writers, &path));
    }

    #[test]
    fn writer_of_a_file_that_was_missing_is_known() {
        let dir = TempDir::new();
        let path = dir.join("f");
        let mut writers = Writers::new().unwrap();
        assert!(!is_writing(&mut writers, &path));

        let _writer = begin_to_write(&path);
        assert!(is_writing(&mut writers, &path));
    }

    #[test]
    fn writers_of_other_files_do_not_count() {
        let dir = TempDir::new();
        let path = dir.write("f", "whole");
        let mut writers = Writers::new().unwrap();
        assert!(!is_writing(&mut writers, &path));

        let _of_neighbour = begin_to_write(&dir.join("log"));
        assert!(!is_writing(&mut writers, &path));

        let mut of_replaced_file = begin_to_write(&path);
        fs::rename(dir.write("next", "whole"), &path).unwrap();
        of_replaced_file.write_all(b"more").unwrap();
        assert!(!is_writing(&mut writers, &path));
    }
}
