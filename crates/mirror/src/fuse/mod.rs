//! The mount on which the service works.

mod cache;
mod calls;
mod nodes;
mod passthrough;
mod table;

use std::io;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use rustix::io::Errno;
use rustix::mount::UnmountFlags;

use crate::source::Source;
use passthrough::Passthrough;
pub use table::{MountWatch, mounts};

/// Calls that can be served at once. A sync occupies one until the disk is done.
const THREADS: usize = 8;

/// A mounted [`Source`]. Dropping it closes the source, and unmounts.
pub struct Mount {
    source: Arc<Source>,
    path: PathBuf,
    watch: Arc<MountWatch>,
    _session: BackgroundSession,
}

impl Mount {
    /// Mounts at `path`, which is absolute and has no symbolic links. `name` is what [`mounts`] and `df` show.
    pub fn new(source: Arc<Source>, path: &Path, name: &str) -> io::Result<Self> {
        let watch = Arc::new(MountWatch::new(name, path)?);
        let mount = |acl| {
            let mut config = Config::default();
            config.mount_options = vec![
                MountOption::FSName(name.to_owned()),
                MountOption::DefaultPermissions,
                MountOption::NoAtime,
            ];
            (config.acl, config.n_threads) = (acl, Some(THREADS));
            let passthrough = Passthrough::new(source.clone(), watch.clone())?;
            let cache = passthrough.cache.clone();
            fuser::spawn_mount(passthrough, path, &config)
                .inspect(|session| _ = cache.0.set(session.notifier()))
        };
        // Without privileges, only the own user may be let in.
        let session = mount(SessionACL::All).or_else(|_| mount(SessionACL::Owner))?;
        Ok(Self { source, path: path.to_owned(), watch, _session: session })
    }

    /// Tells whether it is still there.
    pub fn watch(&self) -> Arc<MountWatch> {
        self.watch.clone()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.source.close();
        // By force, or a shell that stands in the directory would delay the failover. Without privileges this
        // fails, and the session unmounts.
        if self.watch.is_listed() {
            let _ = rustix::mount::unmount(&self.path, UnmountFlags::FORCE | UnmountFlags::DETACH);
        }
    }
}

/// Removes a mount whose process has died, and returns whether there was one.
pub fn remove_stale_mount(path: &Path) -> io::Result<bool> {
    // Unlike `stat`, this is never answered from the kernel's cache.
    if !matches!(rustix::fs::statfs(path), Err(Errno::NOTCONN)) {
        return Ok(false);
    }
    if let Err(error) = rustix::mount::unmount(path, UnmountFlags::DETACH) {
        let helper = Command::new("fusermount3").args(["-u", "-z", "--"]).arg(path).output();
        helper.ok().filter(|done| done.status.success()).ok_or(error)?;
    }
    Ok(true)
}
