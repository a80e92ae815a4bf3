//! What a store keeps for one id, and how that is shown to contenders. [`rules`](super::rules) says how it changes.
//!
//! The store's clock is used here to show whether a holder is probably alive. **It never makes a lease appear free:**
//! only a release does that.

use std::time::Duration;

use super::protocol::{Seen, Standing, View};

/// The lease record of one id. It has no TTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The token of the last lease; every new lease has a greater one.
    pub token: u64,
    /// The holder, by a name that is unique to one process. Empty: no holder, the lease is in quarantine.
    pub owner: String,
    /// The owner's address for messages.
    pub address: String,
    /// The expiry that the lease was acquired with, in milliseconds.
    pub expiry_ms: u64,
    /// When the lease is likely to end, by the store's clock, in microseconds since 1970.
    pub end_us: u64,
    /// When the record was last written, by the store's clock, but strictly increasing. Together with the
    /// token, it identifies the record's state.
    pub written_us: u64,
    /// Whether the owner released the lease.
    pub released: bool,
    /// The run id of the server process that wrote the record.
    pub run: String,
}

/// The key for which legacy (go-one) nodes contend: a value with a TTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyKey {
    /// The address of the node that set it.
    pub value: String,
    /// When it expires, by the store's clock.
    pub end_us: u64,
}

/// Everything stored for one id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// `None` for a new id, or after a data loss.
    pub record: Option<Record>,
    /// The key of legacy nodes; only contenders with `compat` use it.
    pub legacy: Option<LegacyKey>,
}

/// The store's time and run id while it handles a request.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// Its clock, in microseconds since 1970.
    pub now_us: u64,
    /// Identifies the server process: it changes with each restart, and differs on each replica.
    pub run: &'a str,
}

/// Which of the two stored things a [`View`] describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewOf {
    Record,
    /// A legacy node holds the lease, whatever the record says.
    LegacyKey,
}

impl Record {
    /// Identifies this state.
    pub fn seen(&self) -> Seen {
        Seen(format!("{}/{}/{}", self.run, self.token, self.written_us))
    }

    /// Whether the server process that handles the request wrote this record. A record from before a restart, or from
    /// another replica, may lack later writes.
    pub(super) fn is_from_this_server(&self, scene: &Scene<'_>) -> bool {
        self.run == scene.run
    }

    pub(crate) fn has_owner(&self) -> bool {
        !self.owner.is_empty()
    }

    /// Whether the record has an owner that has renewed it in time, by the store's clock.
    pub(super) fn has_live_owner(&self, scene: &Scene<'_>) -> bool {
        self.has_owner() && scene.now_us < self.end_us
    }

    /// Whether this is the unreleased lease of `owner` with this token.
    pub(super) fn is_lease_of(&self, owner: &str, token: u64) -> bool {
        self.token == token && self.owner == owner && !self.released
    }

    fn standing(&self, scene: &Scene<'_>) -> Standing {
        // Not even a release counts in a record from another server, because a later lease may have been lost.
        if !self.is_from_this_server(scene) {
            Standing::Quarantine
        } else if self.released {
            Standing::Free
        } else if self.has_live_owner(scene) {
            Standing::Held
        } else {
            Standing::Quarantine
        }
    }

    /// The time until the lease ends by the store's clock. Once that has passed, it is the whole expiry, which is how
    /// long a contender that has just arrived must wait.
    fn remaining(&self, scene: &Scene<'_>) -> Duration {
        match scene.time_until(self.end_us) {
            Duration::ZERO => Duration::from_millis(self.expiry_ms),
            remaining => remaining,
        }
    }
}

impl Scene<'_> {
    fn time_until(&self, end_us: u64) -> Duration {
        Duration::from_micros(end_us.saturating_sub(self.now_us))
    }
}

impl Kept {
    /// The view for a response.
    pub(crate) fn view(&self, scene: &Scene<'_>, subject: ViewOf) -> View {
        let record = self.record.as_ref();
        let legacy_key = self.legacy.as_ref().filter(|_| subject == ViewOf::LegacyKey);

        let standing = match subject {
            ViewOf::LegacyKey => Standing::Foreign,
            ViewOf::Record => record.map_or(Standing::Unknown, |record| record.standing(scene)),
        };
        let remaining = match (legacy_key, record) {
            (Some(key), _) => scene.time_until(key.end_us),
            (None, Some(record)) if standing != Standing::Free => record.remaining(scene),
            _ => Duration::ZERO,
        };
        let address = legacy_key.map(|key| &key.value).or(record.map(|record| &record.address));

        View {
            standing,
            token: self.last_token(),
            owner: record.map(|record| record.owner.clone()).unwrap_or_default(),
            address: address.cloned().unwrap_or_default(),
            expiry: Duration::from_millis(record.map_or(0, |record| record.expiry_ms)),
            remaining,
            seen: record.map_or_else(|| Seen(String::new()), Record::seen),
        }
    }

    /// The token in the record, or zero if there is no record.
    pub(super) fn last_token(&self) -> u64 {
        self.record.as_ref().map_or(0, |record| record.token)
    }
}
