//! Says why a backup has not found its primary, and what to do.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::known;
use crate::peer::{OtherSecret, is_due_to};
use crate::protocol::OTHER_GROUP;

#[derive(Default)]
pub(super) struct FailedSearch {
    /// One for each machine that was asked.
    reasons: BTreeSet<String>,
    has_met_other_group: bool,
    has_met_other_secret: bool,
}

impl FailedSearch {
    pub(super) fn add_standby(&mut self, address: &str) {
        self.reasons.insert(format!("{address} is not the primary"));
    }

    pub(super) fn add_other_group(&mut self, address: &str) {
        self.reasons.insert(format!("{address}: {OTHER_GROUP}"));
        self.has_met_other_group = true;
    }

    pub(super) fn add_error(&mut self, address: &str, error: &io::Error) {
        self.reasons.insert(format!("{address}: {error}"));
        self.has_met_other_secret |= is_due_to::<OtherSecret>(error);
    }

    /// `directory` is that of the backup.
    pub(super) fn explain(self, directory: &Path) -> String {
        let way_out = if self.has_met_other_group {
            format!(
                ": to follow that group from now on, run `join --backup` again, or delete {} and start this again",
                directory.join(known::FILE_NAME).display()
            )
        } else if self.has_met_other_secret {
            ": if the group was set up anew or recovered, run `join --backup` again".to_owned()
        } else {
            String::new()
        };
        format!("cannot find the primary ({}){way_out}", Vec::from_iter(self.reasons).join("; "))
    }
}
