//! What one read of a store with compare-and-set returns, and how that is shown to contenders.

use std::time::Duration;

use crate::lease::rules::{Request, Seen, Standing, View};

use super::record::LeaseRecord;

/// Everything stored for one id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredState {
    pub(crate) record: Option<LeaseRecord>,
    /// The record's version, for compare-and-set; zero when there is none.
    pub(crate) version: u64,
    /// The TTL session of the holder, while it lives.
    pub(crate) ttl_session: Option<String>,
    /// The store's index at this read, from which a watch can begin.
    pub(crate) index: u64,
    /// The server's clock in milliseconds, a lower bound for tokens; zero when unknown.
    pub(crate) clock_ms: u64,
}

impl StoredState {
    /// Whether the record has a holder, and the holder's TTL session is alive.
    pub(super) fn has_live_holder(&self) -> bool {
        let has_holder =
            self.record.as_ref().is_some_and(|record| !record.owner.is_empty() && !record.released);
        has_holder && self.ttl_session.is_some()
    }

    /// The view for a response.
    pub(crate) fn view(&self) -> View {
        let Some(record) = &self.record else { return view_without_record() };

        let standing = if record.released {
            Standing::Free
        } else if self.has_live_holder() {
            Standing::Held
        } else {
            // The record has no owner, or the holder's TTL session has ended. A child may still be running.
            Standing::Quarantine
        };
        let expiry = Duration::from_millis(record.expiry_ms);

        View {
            standing,
            token: record.token,
            owner: record.owner.clone(),
            address: record.address.clone(),
            expiry,
            // The record does not say when it was written.
            remaining: if record.released { Duration::ZERO } else { expiry },
            seen: record.seen(),
        }
    }

    /// The same request from a contender that has observed this state for a whole expiry.
    pub(crate) fn as_if_observed(&self, request: &Request) -> Request {
        match (request, &self.record) {
            (Request::Acquire { floor, fresh, .. }, Some(record)) => {
                Request::Acquire { observed: Some(record.seen()), floor: *floor, fresh: *fresh }
            }
            _ => request.clone(),
        }
    }
}

fn view_without_record() -> View {
    View {
        standing: Standing::Unknown,
        token: 0,
        owner: String::new(),
        address: String::new(),
        expiry: Duration::ZERO,
        remaining: Duration::ZERO,
        seen: Seen(String::new()),
    }
}
