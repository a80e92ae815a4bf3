//! Acquires a lease in a directory: first the kernel's lock, and then the record.
//!
//! **The record is written only under the kernel's lock, and the lock is kept only if the lease is granted.** On every
//! other path, closing the file frees it again.

use std::fs::File;
use std::io;

use rustix::io::Errno;

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Record, Reply, Request};

use super::files::{LOCK_ATTEMPTS, LOCK_RETRY_PAUSE, LeaseFiles, file_error, try_lock};
use super::holder_socket::{AlreadyHeld, HolderSocket};
use super::read::held_view;
use super::{HeldLock, HeldLocks, apply_rules};

/// The lock file that a contender is about to lock.
struct OpenLockFile {
    file: File,
    /// Present if an earlier request of this contender has bound it.
    own_socket: Option<HolderSocket>,
}

impl LeaseFiles {
    pub(super) fn acquire(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        request: &Request,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        let OpenLockFile { file, own_socket } = self.reuse_or_open_lock_file(held, from)?;

        if !self.take_kernel_lock(&file, from)? {
            return self.refusal(from, now_us);
        }
        self.ensure_not_deleted(&file)?;

        let record = self.load_record_under(&file)?;
        let socket = match own_socket {
            Some(socket) => Ok(Some(socket)),
            None => HolderSocket::bind(&self.folder, &self.id),
        };
        let locked_request = request_under_kernel_lock(request, record.as_ref(), &socket);

        let mut kept = Kept { record, legacy: None };
        let before = kept.clone();
        let reply = apply_rules(&mut kept, from, &locked_request, now_us);
        if kept != before {
            self.save_record(&kept, &file)?;
        }

        if let Reply::Acquired { .. } = reply {
            // Only from now on does the record stop a contender that has locked a new file.
            self.ensure_not_deleted(&file)?;

            let lock = HeldLock { owner: from.owner.clone(), file, socket: socket.unwrap_or_default() };
            held.insert(self.id.clone(), lock);
        }
        Ok(reply)
    }

    /// The lock of a deleted file counts for nothing, because another process can lock a new one at the same path.
    fn ensure_not_deleted(&self, file: &File) -> Result<(), LockError> {
        if self.is_current_lock_file(file) {
            return Ok(());
        }

        let error = io::Error::other("the file was deleted or replaced while it was being locked");
        Err(file_error("locking", &self.lock, error))
    }

    /// The contender may hold the lock already, from a request whose response was lost. It must then go on with the
    /// same descriptor, because its own lock would block a new one.
    fn reuse_or_open_lock_file(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
    ) -> Result<OpenLockFile, LockError> {
        if let Some(lock) = held.remove(&self.id) {
            if lock.owner != from.owner {
                // Another contender in this process keeps its lock.
                held.insert(self.id.clone(), lock);
            } else if self.is_current_lock_file(&lock.file) {
                return Ok(OpenLockFile { file: lock.file, own_socket: lock.socket });
            }
        }

        Ok(OpenLockFile { file: self.open_lock_file()?, own_socket: None })
    }

    /// Tries to lock the file, and returns whether it has.
    ///
    /// A record with another expiry would end this contender for good, so it is not believed at once. Until a new
    /// holder has written its record, the record is that of the previous holder, which may have been killed.
    fn take_kernel_lock(&self, file: &File, from: &Contender) -> Result<bool, LockError> {
        let mut attempt = try_lock(file);

        for _ in 0..LOCK_ATTEMPTS {
            let should_retry = attempt == Err(Errno::WOULDBLOCK)
                && self.load_record()?.is_some_and(|record| has_conflicting_expiry(&record, from));
            if !should_retry {
                break;
            }
            std::thread::sleep(LOCK_RETRY_PAUSE);
            attempt = try_lock(file);
        }

        match attempt {
            Ok(()) => Ok(true),
            Err(Errno::WOULDBLOCK) => Ok(false),
            Err(error) => Err(file_error("locking", &self.lock, error.into())),
        }
    }

    /// The response to a contender that did not get the kernel's lock.
    fn refusal(&self, from: &Contender, now_us: u64) -> Result<Reply, LockError> {
        Ok(match self.load_record()? {
            Some(record) if has_conflicting_expiry(&record, from) => {
                Reply::OtherExpiry { recorded_ms: record.expiry_ms }
            }
            record => Reply::Busy(held_view(record, now_us)),
        })
    }
}

fn has_conflicting_expiry(record: &Record, from: &Contender) -> bool {
    !record.released && record.expiry_ms != from.expiry_ms
}

/// Adapts the request of a contender that has the kernel's lock. Nobody else holds the lease then, whatever the record
/// says, so the request counts as if the contender had waited the record out.
///
/// The exception is that the files may have been deleted under a holder, which still has its lock on the old file. If
/// there are signs of that, the request stays as it is, and the usual quarantine applies. If only the lock file was
/// deleted, the record shows that by itself: see [`LeaseFiles::load_record_under`].
fn request_under_kernel_lock(
    request: &Request,
    record: Option<&Record>,
    socket: &Result<Option<HolderSocket>, AlreadyHeld>,
) -> Request {
    let Request::Acquire { floor, fresh, .. } = *request else { return request.clone() };

    let may_have_unknown_holder = match record {
        None => {
            let has_seen_lease = floor > 0;
            let is_socket_bound_by_another = socket.is_err();
            (has_seen_lease || is_socket_bound_by_another) && !fresh
        }
        // An earlier request has found those signs, and has written a quarantine.
        Some(record) => !record.has_owner() && !record.released,
    };

    if may_have_unknown_holder {
        request.clone()
    } else {
        Request::Acquire { observed: record.map(Record::seen), floor, fresh: true }
    }
}
