//! Leases in a directory of one host: the kernel's file lock protects the lease, and a second file stores the token.
//!
//! `DIR/NAME.lock` is locked (`flock`) as long as any copy of the holder's descriptor is open.
//! `DIR/NAME.lease` is the record as JSON, written atomically: temporary file, sync, rename, sync of the
//! directory.
//!
//! Both files may be deleted while a job runs. The holder restores them at its next renewal. A runner that finds no
//! files, but has seen the lease before or finds the [`holder_socket`], waits one expiry, as with any store that lost
//! its record.

mod holder_socket;
mod record;
mod register;

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Record, Reply, Request, Scene, ViewOf, decide};
use crate::lease::{Failover, Timing, Unsafe};

use self::holder_socket::HolderSocket;
use self::register::RegisterFiles;
use super::register::{Reconnecting, Register};
use super::{Id, Listener, Lock, LockFuture, Session};

/// Interval at which a waiter tries the kernel's lock: well within the 100 ms of a hand-over.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// The store's run id. It is constant, because the kernel never loses a lock while its holder lives.
const RUN: &str = "file";

/// Attempts, and the pause between them, to lock a file that the holder has restored. Waiters may lock it for a moment.
const RESTORE_ATTEMPTS: (u32, Duration) = (20, Duration::from_millis(5));

/// The locks by id.
type HeldLocks = HashMap<Id, HeldLock>;

/// A lock that this process holds.
#[derive(Debug)]
struct HeldLock {
    /// The contender that holds it.
    owner: String,
    file: File,
    /// `None` if this host does not support it.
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

    /// The id's lock file and record, with these extensions.
    fn files(&self, id: &Id, lock: &str, record: &str) -> LeaseFiles {
        let name = id.encoded();
        LeaseFiles {
            lock: self.folder.join(format!("{name}.{lock}")),
            record: self.folder.join(format!("{name}.{record}")),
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
            let files = self.files(id, "lock", "lease");
            // A reader must not create the directory: it may run as a different user than the runners.
            if !from.owner.is_empty() {
                files.make_folder()?;
            }
            Ok(Box::new(FileSession { files, from: from.clone() }) as Box<dyn Session>)
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let files = RegisterFiles(self.files(id, "register.lock", "register.json"));
        Some(Reconnecting::boxed(self.address(), timeout, move || std::future::ready(Ok(files.clone()))))
    }

    fn ids(&self, _: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        let folder = self.folder.clone();
        Some(Box::pin(threads::blocking(move || {
            ids_in(&folder).map_err(|error| file_error("listing", &folder, error))
        })))
    }

    fn descriptor(&self, id: &Id) -> Option<OwnedFd> {
        lock(&self.held).get(id)?.file.try_clone().ok().map(OwnedFd::from)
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

/// The files of one id.
#[derive(Clone)]
struct LeaseFiles {
    lock: PathBuf,
    record: PathBuf,
    folder: PathBuf,
    id: Id,
    held: Arc<Mutex<HeldLocks>>,
}

struct FileSession {
    files: LeaseFiles,
    from: Contender,
}

impl Session for FileSession {
    fn ask<'a>(&'a mut self, request: &'a Request) -> LockFuture<'a, Reply> {
        let (files, from, request) = (self.files.clone(), self.from.clone(), request.clone());
        // A disk can be slow, and must not block the task that watches the deadline.
        Box::pin(threads::blocking(move || files.ask(&from, &request)))
    }
}

impl LeaseFiles {
    fn ask(&self, from: &Contender, request: &Request) -> Result<Reply, LockError> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        let mut held = lock(&self.held);
        match request {
            Request::Acquire { .. } => self.acquire(&mut held, from, request, now_us),
            Request::Renew { token, .. } => self.renew(&mut held, from, *token, now_us),
            Request::Release { .. } => self.release(&mut held, from, request, now_us),
            Request::Read => self.show(&held, from, now_us),
        }
    }

    fn acquire(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        request: &Request,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        // This contender may already hold the lock, from a request whose answer was lost.
        let (file, socket) = match held.remove(&self.id) {
            Some(own) if own.owner == from.owner && self.is_current_file(&own.file) => (own.file, own.socket),
            other => {
                // Another contender in this process keeps its lock.
                held.extend(other.filter(|own| own.owner != from.owner).map(|own| (self.id.clone(), own)));
                (self.open_lock()?, None)
            }
        };
        let differs = |record: &&Record| !record.released && record.expiry_ms != from.expiry_ms;
        let mut locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
        // Until a new holder has written its record, the record is that of the previous holder, which may have been killed.
        let (tries, pause) = RESTORE_ATTEMPTS;
        for _ in 0..tries {
            if locked != Err(Errno::WOULDBLOCK) || self.load()?.as_ref().filter(differs).is_none() {
                break;
            }
            std::thread::sleep(pause);
            locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
        }
        if let Err(error) = locked {
            if error != Errno::WOULDBLOCK {
                return Err(file_error("locking", &self.lock, error.into()));
            }
            let record = self.load()?;
            if let Some(record) = record.as_ref().filter(differs) {
                return Ok(Reply::OtherExpiry { recorded_ms: record.expiry_ms });
            }
            return Ok(Reply::Busy(self.busy(record, now_us)));
        }
        if !self.is_current_file(&file) {
            // The file was deleted while it was being locked, so another process can lock a new one.
            return Err(file_error(
                "locking",
                &self.lock,
                io::Error::other("the file was deleted or replaced while it was being locked"),
            ));
        }
        let record = self.load()?;
        let socket =
            socket.map_or_else(|| HolderSocket::bind(&self.folder, &self.id), |socket| Ok(Some(socket)));
        let request = self.with_kernel_lock(request, record.as_ref(), socket.is_err());
        let mut kept = Kept { record, legacy: None };
        let before = kept.clone();
        let (reply, _) = decide(&mut kept, &scene(now_us), from, &request);
        if kept != before {
            self.save(&kept)?;
        }
        if let Reply::Acquired { .. } = reply {
            let own = HeldLock { owner: from.owner.clone(), file, socket: socket.unwrap_or_default() };
            held.insert(self.id.clone(), own);
        }
        Ok(reply)
    }

    /// Adapts the request of a contender that has the kernel's lock. Nobody else holds the lease then, whatever the
    /// record says. The exception: the files may have been deleted while another runner holds the lease. Then there is
    /// no record, or one in quarantine.
    fn with_kernel_lock(
        &self,
        request: &Request,
        record: Option<&Record>,
        has_holder_socket: bool,
    ) -> Request {
        let Request::Acquire { floor, fresh, .. } = request else { return request.clone() };
        let is_uncertain = match record {
            None => (*floor > 0 || has_holder_socket) && !fresh,
            Some(record) => record.owner.is_empty() && !record.released,
        };
        if is_uncertain {
            return request.clone();
        }
        Request::Acquire { observed: record.map(Record::seen), floor: *floor, fresh: true }
    }

    fn renew(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        let renewed = Reply::Renewed { end_us: now_us + from.expiry_ms * 1000 };
        match held.get_mut(&self.id) {
            Some(own) if own.owner == from.owner && lock_still_held(&own.file) => {
                if self.is_current_file(&own.file) {
                    // The lease does not depend on the record, so a full disk must not end it.
                    if !self.record.exists()
                        && let Err(error) = self.restore_record(from, token, now_us)
                    {
                        tracing::warn!(%error, "cannot restore the lease record; the lease is still held");
                    }
                    return Ok(renewed);
                }
                if let Some(file) = self.restore_lock_file(from, token, now_us)? {
                    own.file = file;
                    return Ok(renewed);
                }
            }
            _ => {}
        }
        Ok(Reply::Lost(self.busy(self.load()?, now_us)))
    }

    /// Creates and locks the file again after it was deleted while the lease is held. `None` if another runner holds it
    /// now.
    fn restore_lock_file(
        &self,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<Option<File>, LockError> {
        self.make_folder()?;
        let file = self.open_lock()?;
        let (tries, pause) = RESTORE_ATTEMPTS;
        let locked = (0..tries).any(|_| {
            let locked = flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok();
            if !locked {
                std::thread::sleep(pause);
            }
            locked
        });
        if !locked || !self.is_current_file(&file) {
            return Ok(None);
        }
        if !self.restore_record(from, token, now_us)? {
            return Ok(None);
        }
        tracing::warn!(id = %self.id, file = %self.lock.display(),
            "restored the lock file, which was deleted while the lease was held: exclude it from \
             clean-up jobs");
        Ok(Some(file))
    }

    /// Rewrites the record of a held lease; `false` if the record belongs to a newer lease.
    fn restore_record(&self, from: &Contender, token: u64, now_us: u64) -> Result<bool, LockError> {
        let mut kept = Kept { record: self.load()?, legacy: None };
        let request = Request::Renew { token, end_us: u64::MAX };
        let (reply, _) = decide(&mut kept, &scene(now_us), from, &request);
        if !matches!(reply, Reply::Renewed { .. }) {
            return Ok(false);
        }
        self.save(&kept)?;
        Ok(true)
    }

    fn release(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        request: &Request,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        let own = held.get(&self.id).filter(|own| own.owner == from.owner);
        let still_held = own.map(|own| lock_still_held(&own.file));
        if still_held == Some(false) {
            held.remove(&self.id);
        }
        if still_held != Some(true) {
            return Ok(Reply::Lost(self.busy(self.load()?, now_us)));
        }
        let mut kept = Kept { record: self.load()?, legacy: None };
        if decide(&mut kept, &scene(now_us), from, request).0 == Reply::Released {
            // The record is only informative here. A full disk must not prevent the release.
            if let Err(error) = self.save(&kept) {
                tracing::warn!(%error, "cannot update the lease record; releasing the lease anyway");
            }
        }
        let Some(own) = held.remove(&self.id) else { return Ok(Reply::Released) };
        // Unlocks every copy of the descriptor, including the guard's.
        flock(&own.file, FlockOperation::Unlock)
            .map_err(|error| file_error("unlocking", &self.lock, error.into()))?;
        Ok(Reply::Released)
    }

    fn show(&self, held: &HeldLocks, from: &Contender, now_us: u64) -> Result<Reply, LockError> {
        let record = self.load()?;
        let taken = held.contains_key(&self.id)
            || match File::open(&self.lock) {
                // A shared lock, so that two readers do not block each other. A contender that is blocked by it retries.
                Ok(file) => flock(&file, FlockOperation::NonBlockingLockShared).is_err(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                Err(error) => return Err(file_error("opening", &self.lock, error)),
            };
        if taken {
            return Ok(Reply::Shown(self.busy(record, now_us)));
        }
        let record = record.map(|record| Record { released: true, ..record });
        let mut kept = Kept { record, legacy: None };
        Ok(decide(&mut kept, &scene(now_us), from, &Request::Read).0)
    }

    /// The view of a lease that is held, with an unknown end.
    fn busy(&self, record: Option<Record>, now_us: u64) -> crate::lease::rules::View {
        // The kernel keeps the lock until its holder is gone.
        let end_us = |record: &Record| record.end_us.max(now_us + record.expiry_ms * 1000);
        let record = record.map(|record| Record { end_us: end_us(&record), released: false, ..record });
        Kept { record, legacy: None }.view(&scene(now_us), ViewOf::Record)
    }

    fn make_folder(&self) -> Result<(), LockError> {
        // With write access to the directory, others could take or release leases.
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.folder);
        made.map_err(|error| file_error("creating the directory", &self.folder, error))
    }

    fn open_lock(&self) -> Result<File, LockError> {
        OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&self.lock)
            .map_err(|error| file_error("opening", &self.lock, error))
    }

    /// Whether the path still leads to this file.
    fn is_current_file(&self, file: &File) -> bool {
        let Ok(ours) = file.metadata() else { return false };
        fs::metadata(&self.lock).is_ok_and(|named| (named.dev(), named.ino()) == (ours.dev(), ours.ino()))
    }
}

/// Whether this process holds the lock, or can lock it again. A guard unlocks it when it had to kill the child.
fn lock_still_held(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive).is_ok()
}

fn scene(now_us: u64) -> Scene<'static> {
    Scene { now_us, run: RUN }
}

fn lock(held: &Mutex<HeldLocks>) -> MutexGuard<'_, HeldLocks> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

fn file_error(doing: &'static str, path: &Path, source: io::Error) -> LockError {
    LockError::File { doing, path: path.display().to_string(), source }
}
