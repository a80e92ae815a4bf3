//! The mount on which the service works.

mod attributes;
mod cache;
mod caller;
mod callers;
mod calls;
mod foreign;
mod held_files;
mod listing;
mod logs;
mod mapped;
mod nodes;
mod passthrough;
mod pending;
mod rebuilt;
mod replies;
mod stale;
mod table;
mod top;
mod unsynced;
mod watch;

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use mmap_watch::Announcements;
use rustix::mount::UnmountFlags;
use safe_path::{Entry, Handle};

use crate::source::Source;
pub use callers::FirstCall;
use calls::Calls;
pub use foreign::is_covered;
pub use mapped::MappedFiles;
use passthrough::Passthrough;
use pending::OnCall;
pub use pending::{CallKind, PendingCall};
pub use stale::{abort_mount, abort_mount_at, remove_stale_mount};
pub use table::{MountInfo, mounts, mounts_of};
pub use watch::MountWatch;

/// Calls that can be served at once. A sync occupies one until the local disk is done.
const THREADS: usize = 8;

/// A mounted [`Source`]. Dropping it closes the source, and unmounts.
pub struct Mount {
    source: Arc<Source>,
    path: PathBuf,
    session: Session,
}

struct Session {
    passthrough: Arc<Passthrough>,
    _threads: BackgroundSession,
}

impl Mount {
    /// Mounts at `path`, which is absolute and has no symbolic links. `name` is what [`mounts`] and `df` show.
    /// `on_call` decides when each change and each sync returns, and must not block.
    pub fn new(
        source: Arc<Source>,
        path: &Path,
        name: &str,
        on_call: impl Fn(PendingCall) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        // A link may have taken the place of a directory since the path was resolved.
        Handle::directory(path)?;

        let on_call: OnCall = Arc::new(on_call);
        let start = |users| Session::start(&source, path, name, users, on_call.clone());
        // Without privileges, only the own user may be let in.
        let start = || start(SessionACL::All).or_else(|_| start(SessionACL::Owner));

        let mut session = start()?;
        if session.passthrough.top_name.replace_root(path).is_err() {
            // A security policy may allow FUSE and no other mounts. The root works too, only more slowly.
            drop(session);
            session = start()?;
        }

        // A command can have a mount namespace of its own. What it mounts in here must show in ours, which is watched.
        // Without the right to do this, a runner gives it none.
        let _ = rustix::mount::mount_change(path, rustix::mount::MountPropagationFlags::SHARED);

        let mount = Self { source, path: path.to_owned(), session };
        mount.mapped_files().start(path, mount.session.passthrough.clone())?;
        Ok(mount)
    }

    /// Tells of each thread that uses the mount from now on, until that is gone. Call it once.
    pub fn first_calls(&self) -> Receiver<FirstCall> {
        self.session.passthrough.callers.listen()
    }

    /// Shows one of its directories at another path too, unless it does so already. `at` is absolute, and has no
    /// symbolic links. That takes the right to mount.
    pub fn show(&self, directory: &Path, at: &Path) -> io::Result<()> {
        let watch = &self.session.passthrough.watch;
        if watch.has(at) {
            return Ok(());
        }

        let source = Handle::directory(&self.path)?.below(directory)?;
        let place = Handle::directory(at)?;
        watch.add(at, || Ok(rustix::mount::mount_bind(source.alias(), place.alias())?))
    }

    /// Undoes [`Self::show`]. It fails while a process uses the directory there, so no write can follow.
    pub fn hide(&self, at: &Path) -> io::Result<()> {
        let watch = &self.session.passthrough.watch;
        if !watch.has(at) {
            return Ok(());
        }
        watch.remove(at, || unmount(at, UnmountFlags::empty()))
    }

    /// Tells whether it is still there.
    pub fn watch(&self) -> Arc<MountWatch> {
        self.session.passthrough.watch.clone()
    }

    /// Fetches what was written through mappings.
    pub fn mapped_files(&self) -> Arc<MappedFiles> {
        self.session.passthrough.mapped.clone()
    }

    /// A descriptor for [`abort_mount`].
    ///
    /// Another process must make that call if this one is killed. A thread that corrects the kernel's cache may be
    /// waiting for a call that nobody will answer, and then neither this process nor the service can end.
    pub fn open_top(&self) -> io::Result<OwnedFd> {
        stale::open_top(&self.path)
    }
}

impl Session {
    fn start(
        source: &Arc<Source>,
        path: &Path,
        name: &str,
        users: SessionACL,
        on_call: OnCall,
    ) -> io::Result<Self> {
        let mut config = Config::default();
        config.mount_options =
            vec![MountOption::FSName(name.to_owned()), MountOption::DefaultPermissions, MountOption::NoAtime];
        config.acl = users;
        config.n_threads = Some(THREADS);

        let mapped = MappedFiles::new(Announcements::start());
        let passthrough = Arc::new(Passthrough::new(source.clone(), MountWatch::new(name, path)?, mapped)?);
        let threads = fuser::spawn_mount(Calls { passthrough: passthrough.clone(), on_call }, path, &config)?;
        passthrough.cache.0.get_or_init(|| threads.notifier());
        Ok(Self { passthrough, _threads: threads })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.source.close();
        self.mapped_files().end();

        let watch = self.watch();
        for path in watch.listed_paths().iter().rev() {
            // By force, or a shell that stands in the directory would delay the failover. Without privileges this
            // fails, and the session unmounts. Whatever was mounted over it goes first.
            while unmount(path, UnmountFlags::FORCE | UnmountFlags::DETACH).is_ok()
                && watch.listed_paths().contains(path)
            {}
        }
    }
}

fn unmount(path: &Path, flags: UnmountFlags) -> io::Result<()> {
    Ok(rustix::mount::unmount(Entry::at(path)?.alias(), flags | UnmountFlags::NOFOLLOW)?)
}
