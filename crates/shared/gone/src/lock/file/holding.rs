//! Renews and releases a lease in a directory.
//!
//! **The lease depends on the kernel's lock, and not on the record.** So a renewal normally writes nothing, and a full
//! disk neither ends a lease nor prevents its release.

use std::fs::File;

use rustix::fs::{FlockOperation, flock};

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Reply, Request};

use super::files::{LOCK_ATTEMPTS, LOCK_RETRY_PAUSE, LeaseFiles, file_error, try_lock};
use super::read::held_view;
use super::{HeldLock, HeldLocks, apply_rules};

impl LeaseFiles {
    /// Checks that the contender still has the lock, and restores files that were deleted.
    pub(super) fn renew(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        let own_lock =
            held.get_mut(&self.id).filter(|lock| lock.owner == from.owner && is_still_locked(&lock.file));
        let Some(lock) = own_lock else { return self.lost(now_us) };

        if self.is_current_lock_file(&lock.file) {
            self.restore_record_if_missing(&lock.file, from, token, now_us);
        } else if !self.restore_lock_file(lock, from, token, now_us)? {
            return self.lost(now_us);
        }

        Ok(Reply::Renewed { end_us: now_us + from.expiry_ms * 1000 })
    }

    fn restore_record_if_missing(&self, lock: &File, from: &Contender, token: u64, now_us: u64) {
        if !self.record.exists()
            && let Err(error) = self.restore_record(lock, from, token, now_us)
        {
            tracing::warn!(%error, "cannot restore the lease record; the lease is still held");
        }
    }

    /// Creates and locks the file again after it was deleted while the lease is held. Returns false if another runner
    /// holds the lease now, or has held it since.
    fn restore_lock_file(
        &self,
        lock: &mut HeldLock,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<bool, LockError> {
        self.make_folder()?;
        let file = self.open_lock_file()?;
        if !lock_despite_waiters(&file) || !self.is_current_lock_file(&file) {
            return Ok(false);
        }

        let restored = self.restore_record(&file, from, token, now_us);
        if matches!(restored, Ok(false)) {
            return Ok(false);
        }

        // Also after an error: the record may name this file already, and then its lock alone keeps others out.
        lock.file = file;
        restored?;

        tracing::warn!(id = %self.id, file = %self.lock.display(),
            "restored the lock file, which was deleted while the lease was held: exclude it from \
             clean-up jobs");
        Ok(true)
    }

    /// Writes the record of a held lease again. Returns false, and writes nothing, if the record belongs to a newer
    /// lease.
    fn restore_record(
        &self,
        lock: &File,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<bool, LockError> {
        let mut kept = Kept { record: self.load_record()?, legacy: None };

        // The kernel's lock has no end, so this renewal is never too late.
        let renewal = Request::Renew { token, end_us: u64::MAX };
        let is_renewed = matches!(apply_rules(&mut kept, from, &renewal, now_us), Reply::Renewed { .. });

        if is_renewed {
            self.save_record(&kept, lock)?;
        }
        Ok(is_renewed)
    }

    pub(super) fn release(
        &self,
        held: &mut HeldLocks,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<Reply, LockError> {
        let Some(lock) = held.get(&self.id).filter(|lock| lock.owner == from.owner) else {
            return self.lost(now_us);
        };
        if !is_still_locked(&lock.file) {
            held.remove(&self.id);
            return self.lost(now_us);
        }

        // The record comes first. Once the lock is free, the record is the next holder's to write.
        self.record_release(&lock.file, from, token, now_us)?;

        // Closing the file would not be enough, because the guard has a copy of the descriptor.
        if let Some(lock) = held.remove(&self.id) {
            flock(&lock.file, FlockOperation::Unlock)
                .map_err(|error| file_error("unlocking", &self.lock, error.into()))?;
        }
        Ok(Reply::Released)
    }

    /// Marks the record as released. That is only for information, so a failure to write it is not an error.
    fn record_release(
        &self,
        lock: &File,
        from: &Contender,
        token: u64,
        now_us: u64,
    ) -> Result<(), LockError> {
        let mut kept = Kept { record: self.load_record()?, legacy: None };
        let reply = apply_rules(&mut kept, from, &Request::Release { token }, now_us);

        if reply == Reply::Released
            && let Err(error) = self.save_record(&kept, lock)
        {
            tracing::warn!(%error, "cannot update the lease record; releasing the lease anyway");
        }
        Ok(())
    }

    /// The response to a contender that does not hold the lease.
    fn lost(&self, now_us: u64) -> Result<Reply, LockError> {
        Ok(Reply::Lost(held_view(self.load_record()?, now_us)))
    }
}

/// Whether this process has the lock, or can take it again. A guard unlocks it when it had to kill the child.
fn is_still_locked(file: &File) -> bool {
    try_lock(file).is_ok()
}

/// Tries several times to lock the file, because each waiting runner locks it for a moment when it asks for the lease.
fn lock_despite_waiters(file: &File) -> bool {
    for _ in 0..LOCK_ATTEMPTS {
        if try_lock(file).is_ok() {
            return true;
        }
        std::thread::sleep(LOCK_RETRY_PAUSE);
    }
    false
}
