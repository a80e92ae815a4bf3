//! Decides which machine has the newest version of a file that differs.
//!
//! The primary's is not always the one: after a failover, the version that the owner has edited is on a standby.

use serde::{Deserialize, Serialize};

use super::Member;
use crate::machine::fingerprints::Fingerprint;

/// One machine's version of a file. Its times are in milliseconds since 1970.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FileState {
    /// What it has.
    pub(super) content: Fingerprint,
    /// A checksum of what `content` leaves out of a large file. Versions up to 0.6 do not send it.
    #[serde(default)]
    pub(super) remainder: Option<u64>,
    /// The mode and the owners of a regular file.
    pub(super) access: Option<String>,
    /// When its content was written, which a copy or a package may have kept from elsewhere.
    pub(super) written: Option<i64>,
    /// When it came to be as it is on this machine, or was removed. `None` if that was before the machine joined.
    pub(super) changed: Option<i64>,
}

impl FileState {
    /// As far as both machines tell.
    pub(super) fn has_content_of(&self, other: &Self) -> bool {
        let remainders = self.remainder.zip(other.remainder);
        self.content == other.content && remainders.is_none_or(|(own, others)| own == others)
    }
}

impl From<Fingerprint> for FileState {
    fn from(content: Fingerprint) -> Self {
        Self { content, remainder: None, access: None, written: None, changed: None }
    }
}

/// What one machine has at a path.
#[derive(Clone, Copy)]
pub(super) struct Version<'a> {
    pub(super) machine: &'a Member,
    pub(super) state: &'a FileState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Newest {
    Primary,
    Standby,
    /// Only a person can tell.
    Unclear,
}

/// A version that differs from the primary's, and which of the two all machines should have. `None` if all are equal.
pub(super) fn judge<'a>(primary: Version<'a>, standbys: &[Version<'a>]) -> Option<(Version<'a>, Newest)> {
    let mut differing = standbys.iter().copied().filter(|standby| standby.differs_from(primary));

    let rivals = differing.clone().filter(|standby| standby.may_be_newer_than(primary));
    if let Some(rival) = rivals.max_by_key(|rival| rival.dates_from()) {
        let wins = rival.was_made_as_primary() && rival.dates_from() >= primary.dates_from();
        return Some((rival, if wins { Newest::Standby } else { Newest::Unclear }));
    }

    // A file that the primary has never had was not removed by anybody.
    let never_had_it = primary.is_absent() && primary.state.changed.is_none();
    Some((differing.next()?, if never_had_it { Newest::Unclear } else { Newest::Primary }))
}

impl Version<'_> {
    pub(super) fn is_absent(self) -> bool {
        self.state.content == Fingerprint::Absent
    }

    fn differs_from(self, other: Self) -> bool {
        let access = self.state.access.as_ref().zip(other.state.access.as_ref());
        !self.state.has_content_of(other.state) || access.is_some_and(|(own, others)| own != others)
    }

    /// Nobody has changed what a machine had before it joined, and a file that it has lost as a standby is only missing.
    fn may_be_newer_than(self, primary: Self) -> bool {
        let is_change = self.state.changed.is_some() && (!self.is_absent() || self.was_made_as_primary());

        // Another mode renews the primary's file too, but is no answer to an edit.
        let is_later_edit = self.was_made_as_primary() && self.state.written > primary.state.written;
        is_change && (self.dates_from() >= primary.dates_from() || is_later_edit && !primary.is_absent())
    }

    /// What the owner puts on a primary is new, even if it is an old file. Elsewhere a package may have brought an old
    /// one just now, so the time counts at which that was written.
    fn dates_from(self) -> Option<i64> {
        let FileState { written, changed, .. } = *self.state;
        if self.was_made_as_primary() { changed } else { written.or(changed) }
    }

    /// Only the machine's last term is known.
    fn was_made_as_primary(self) -> bool {
        let second = self.state.changed.and_then(|time| u64::try_from(time / 1000).ok());
        second.zip(self.machine.last_term.as_ref()).is_some_and(|(second, term)| term.contains(&second))
    }
}
