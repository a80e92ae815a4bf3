//! Which files of changes a backup should have. Without this record, one that was deleted would look like one that has
//! expired, or that was never written.

use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::archive::Archive;
use crate::copy::Copy;
use crate::{disk, log};

/// It lies outside the directory of the changes, so that it outlasts whatever empties that.
const FILE_NAME: &str = "kept-changes.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeptChanges {
    /// The files with lower numbers have expired.
    pub(crate) first: u64,
    /// The follower has written at least up to this one.
    pub(crate) last: u64,
}

impl Archive {
    /// Versions up to 0.6 keep no such record, and another tool may have copied only `latest` and `changes`.
    pub(crate) fn recorded_changes(&self) -> Option<KeptChanges> {
        serde_json::from_slice(&fs::read(self.directory.join(FILE_NAME)).ok()?).ok()
    }

    /// Without a record, the files that exist are all that is known.
    pub(crate) fn kept_changes(&self) -> io::Result<KeptChanges> {
        if let Some(recorded) = self.recorded_changes() {
            return Ok(recorded);
        }

        let numbers = log::numbers(&self.changes())?;
        let first = numbers.first().copied().unwrap_or_default();
        Ok(KeptChanges { first, last: numbers.last().copied().unwrap_or_default() })
    }

    pub(crate) fn record_changes(&self, kept: KeptChanges) -> io::Result<()> {
        if self.recorded_changes() == Some(kept) {
            return Ok(());
        }
        disk::write_durably(&self.directory.join(FILE_NAME), &serde_json::to_vec(&kept)?)
    }

    /// Whether the changes after this copy are gone because they were old.
    pub(crate) fn have_changes_expired(&self, copy: &Copy, is_newest: bool) -> io::Result<bool> {
        Ok(!is_newest && copy.point.next_change.file < self.kept_changes()?.first)
    }
}
