//! Leases in a directory of one host.
//!
//! | file | what |
//! | --- | --- |
//! | `DIR/NAME.lock` | locked (`flock`) as long as any copy of the holder's descriptor is open |
//! | `DIR/NAME.lease` | the record as JSON, which keeps the token and names the holder |
//!
//! **The runner with the kernel's lock holds the lease.** It passes a copy of the descriptor to its guard, which
//! exits after the child. So the kernel frees the lock only when the child is dead, and nobody has to wait for an
//! expiry.
//!
//! Both files may be deleted while a job runs, and another runner can then lock a new file of the same name. The holder
//! restores them at its next renewal. A runner that finds no files, but has seen the lease before or finds the
//! [`holder_socket`], waits one expiry, as with any store that lost its record. So does one that finds a lease whose
//! holder had locked another file. A guard that is already running does not share the restored lock.
//!
//! If the runner is stopped with SIGSTOP, its guard frees the lock at the deadline. If the child had already ended,
//! there is no guard, and the lease stays held until the runner continues.

mod acquire;
mod files;
mod holder_socket;
mod holding;
mod read;
mod record;
mod register;

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Reply, Request, Scene, decide};
use crate::lease::{Failover, Timing, Unsafe};

use self::files::{LeaseFiles, file_error};
use self::holder_socket::HolderSocket;
use self::register::RegisterFiles;
use super::register::{Reconnecting, Register};
use super::{Id, Listener, Lock, LockFuture, Session};

/// Interval at which a waiter tries the kernel's lock: well within the 100 ms of a hand-over.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// The store's run id. It is constant, because the kernel never loses a lock while its holder lives.
const RUN: &str = "file";

/// The locks that this process holds, by id.
type HeldLocks = HashMap<Id, HeldLock>;

/// A lock that this process holds. Dropping it closes this process's copy of the descriptor.
#[derive(Debug)]
struct HeldLock {
    /// The contender that holds it. One process can have several for the same id.
    owner: String,
    file: File,
    /// `None` if this host does not support it, or if another process had bound it.
    socket: Option<HolderSocket>,
}

/// Leases in a directory, for one host.
#[derive(Debug)]
pub struct FileLock {
    folder: PathBuf,
    /// Shared by all sessions, so that a lease outlives the session that acquired it.
    held: Arc<Mutex<HeldLocks>>,
}

impl FileLock {
    /// Leases in this directory, which the first contender creates.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self { folder: folder.into(), held: Arc::default() }
    }

    fn lease_files(&self, id: &Id) -> LeaseFiles {
        self.files(id, "lock", "lease")
    }

    fn register_files(&self, id: &Id) -> RegisterFiles {
        RegisterFiles(self.files(id, "register.lock", "register.json"))
    }

    fn files(&self, id: &Id, lock_extension: &str, record_extension: &str) -> LeaseFiles {
        let name = id.encoded();
        LeaseFiles {
            lock: self.folder.join(format!("{name}.{lock_extension}")),
            record: self.folder.join(format!("{name}.{record_extension}")),
            folder: self.folder.clone(),
            id: id.clone(),
            held: self.held.clone(),
        }
    }
}

impl Lock for FileLock {
    fn address(&self) -> String {
        format!("file:{}", self.folder.display())
    }

    fn failover(&self, _: &Timing) -> Failover {
        Failover::by_kernel("file")
    }

    fn problems(&self, _: &Timing) -> Vec<Unsafe> {
        Vec::new()
    }

    fn look_every(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    fn open<'a>(
        &'a self,
        id: &'a Id,
        from: &'a Contender,
        _: Duration,
        _: Listener,
    ) -> LockFuture<'a, Box<dyn Session>> {
        Box::pin(async move {
            let files = self.lease_files(id);

            // A reader must not create the directory: it may run as a different user than the runners.
            let is_reader = from.owner.is_empty();
            if !is_reader {
                files.make_folder()?;
            }

            Ok(Box::new(FileSession { files, contender: from.clone() }) as Box<dyn Session>)
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let files = self.register_files(id);
        Some(Reconnecting::boxed(self.address(), timeout, move || std::future::ready(Ok(files.clone()))))
    }

    fn ids(&self, _: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        let folder = self.folder.clone();
        Some(Box::pin(threads::blocking(move || {
            ids_in(&folder).map_err(|error| file_error("listing", &folder, error))
        })))
    }

    fn descriptor(&self, id: &Id) -> Option<OwnedFd> {
        lock_table(&self.held).get(id)?.file.try_clone().ok().map(OwnedFd::from)
    }
}

fn ids_in(folder: &Path) -> io::Result<Vec<Id>> {
    let mut ids = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = entry?.file_name();
        ids.extend(name.to_str().and_then(|name| Id::decode(name.strip_suffix(".lease")?)));
    }
    Ok(ids)
}

struct FileSession {
    files: LeaseFiles,
    contender: Contender,
}

impl Session for FileSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        let files = self.files.clone();
        let contender = self.contender.clone();
        let request = request.clone();

        // A disk can be slow, and must not block the task that watches the deadline.
        Box::pin(threads::blocking(move || files.carry_out(&contender, &request)))
    }
}

impl LeaseFiles {
    fn carry_out(&self, from: &Contender, request: &Request) -> Result<Reply, LockError> {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_us = u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX);

        // The table stays locked for the whole request. One that has timed out still runs on its thread, and must not
        // interleave with the next.
        let mut held = lock_table(&self.held);
        match request {
            Request::Acquire { .. } => self.acquire(&mut held, from, request, now_us),
            Request::Renew { token, .. } => self.renew(&mut held, from, *token, now_us),
            Request::Release { token } => self.release(&mut held, from, *token, now_us),
            Request::Read => self.read(&held, from, now_us),
        }
    }
}

/// Applies the rules that all stores share. A directory has nobody to announce a release to.
fn apply_rules(kept: &mut Kept, from: &Contender, request: &Request, now_us: u64) -> Reply {
    let (reply, _announces_release) = decide(kept, &scene(now_us), from, request);
    reply
}

fn scene(now_us: u64) -> Scene<'static> {
    Scene { now_us, run: RUN }
}

fn lock_table(held: &Mutex<HeldLocks>) -> MutexGuard<'_, HeldLocks> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}
