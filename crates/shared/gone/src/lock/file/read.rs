//! Shows a lease in a directory, without creating or writing any file.
//!
//! **The kernel's lock says whether the lease is held, and the record only says by whom.** The record alone would
//! mislead: a killed holder never marks it as released, and a live one does not move its end.

use std::fs::File;
use std::io;

use rustix::fs::{FlockOperation, flock};

use crate::error::LockError;
use crate::lease::rules::{Contender, Kept, Record, Reply, Request, View, ViewOf};

use super::files::{LeaseFiles, file_error};
use super::{HeldLocks, apply_rules, scene};

impl LeaseFiles {
    pub(super) fn read(&self, held: &HeldLocks, from: &Contender, now_us: u64) -> Result<Reply, LockError> {
        let record = self.load_record()?;

        if held.contains_key(&self.id) || self.is_locked()? {
            return Ok(Reply::Shown(held_view(record, now_us)));
        }

        let released = record.map(|record| Record { released: true, ..record });
        let mut kept = Kept { record: released, legacy: None };
        Ok(apply_rules(&mut kept, from, &Request::Read, now_us))
    }

    /// Probes the lock with a shared one, so that two readers do not take each other for a holder. A contender that is
    /// blocked by the probe tries again.
    fn is_locked(&self) -> Result<bool, LockError> {
        match File::open(&self.lock) {
            Ok(file) => Ok(flock(&file, FlockOperation::NonBlockingLockShared).is_err()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(file_error("opening", &self.lock, error)),
        }
    }
}

/// The view of a lease whose lock is taken. Such a lease lasts as long as its holder, so it is shown with at least a
/// whole expiry left.
pub(super) fn held_view(record: Option<Record>, now_us: u64) -> View {
    let as_held = |record: Record| {
        let end_us = record.end_us.max(now_us + record.expiry_ms * 1000);
        Record { end_us, released: false, ..record }
    };

    Kept { record: record.map(as_held), legacy: None }.view(&scene(now_us), ViewOf::Record)
}
