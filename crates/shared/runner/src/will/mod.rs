//! Releases the lease of a runner that was killed, so that a successor need not wait for the expiry.
//!
//! The runner keeps a **will** in memory, which names its lease. An **executor** carries it out, once it has proof
//! that the service is dead. That is the guard, or `close-fences` where systemd kills the guard too. If anything
//! fails, the lease runs out.

mod document;
mod executor;

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use gone::Handle;
use gone::lease::{HeldLease, State};
use managed_service::Proof;
use rustix::fs::MemfdFlags;
use supervise::Spec;
use tokio::sync::watch;

use document::Terms;
pub use executor::enter;

/// The URL of a store. It may have a password, so it is never shown.
#[derive(Clone)]
pub struct LockUrl(pub String);

impl std::fmt::Debug for LockUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LockUrl")
    }
}

/// The will of one contender. Dropping it revokes it.
#[derive(Debug)]
pub struct Will {
    /// Locked for as long as this process lives, by which an executor knows that it has died.
    file: File,
    /// The will's file, opened again without the lock.
    for_guards: Arc<OwnedFd>,
    /// Where `close-fences` finds it.
    path: Option<PathBuf>,
    content: Mutex<Content>,
}

#[derive(Debug, Default)]
struct Content {
    lease: HeldLease,
    suspensions: usize,
}

impl Will {
    /// Makes a will, and keeps it up to date in the background. `None` if the service's death could not be proved,
    /// or if the kernel frees the lease anyway.
    pub fn make(lock: &LockUrl, keeper: &Handle, proof: Option<Proof>) -> Option<Arc<Self>> {
        if !executor::is_available() || lock.0.starts_with("file:") {
            return None;
        }

        let will = Self::create(&Terms::new(lock, keeper, proof?)).inspect_err(|error| {
            tracing::warn!(%error, "cannot prepare an early release: if this runner is killed, a failover takes an expiry");
        });
        let will = Arc::new(will.ok()?);
        tokio::spawn(follow(Arc::downgrade(&will), keeper.watch()));
        Some(will)
    }

    fn create(terms: &Terms) -> io::Result<Self> {
        let named = executor::path_for(&terms.owner).and_then(|path| {
            let file =
                File::options().read(true).write(true).create_new(true).mode(0o600).open(&path).ok()?;
            Some((file, Some(path)))
        });
        let (file, path) = match named {
            Some(named) => named,
            None => (rustix::fs::memfd_create("will", MemfdFlags::CLOEXEC)?.into(), None),
        };
        file.try_lock()?;

        let for_guards = Arc::new(File::open(format!("/proc/self/fd/{}", file.as_raw_fd()))?.into());
        let will = Self { file, for_guards, path, content: Mutex::default() };
        document::write(&will.file, terms)?;
        Ok(will)
    }

    /// Makes the guard of this child the executor.
    pub fn entrust(&self, spec: Spec) -> Spec {
        spec.will(executor::ROLE, self.for_guards.clone())
    }

    /// Makes the will void until the result is dropped. That is for another command which runs under the lease,
    /// since the executor would have no proof of its end.
    pub fn suspend(self: &Arc<Self>) -> Suspension {
        self.update(|content| content.suspensions += 1);
        Suspension(self.clone())
    }

    fn update(&self, change: impl FnOnce(&mut Content)) {
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut content);

        let lease = if content.suspensions == 0 { content.lease } else { HeldLease::default() };
        // It overwrites bytes in memory, which cannot fail.
        let _ = document::write_lease(&self.file, lease);
    }
}

impl Drop for Will {
    fn drop(&mut self) {
        self.update(|content| content.lease = HeldLease::default());
        if let Some(path) = &self.path {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// See [`Will::suspend`].
#[derive(Debug)]
pub struct Suspension(Arc<Will>);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.update(|content| content.suspensions -= 1);
    }
}

async fn follow(will: Weak<Will>, mut states: watch::Receiver<State>) {
    states.mark_changed();
    while states.changed().await.is_ok()
        && let Some(will) = will.upgrade()
    {
        let lease = HeldLease::of(&states.borrow_and_update());
        will.update(|content| content.lease = lease);
    }
}
