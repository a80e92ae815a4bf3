//! Tracks and logs outages of the store, for all registrations and watches of a client.

use std::sync::Arc;
use std::time::Duration;

use common::LogThrottle;
use supervise::Boottime;
use tokio::sync::watch;

use crate::error::Error;

/// The state of outages, shared by all registrations and watches of a client. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Outages(Arc<watch::Sender<Outage>>);

/// The store's availability, as of the last request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// Why the store is unreachable; `None` while it is reachable.
    pub why: Option<String>,
    /// Number of outages so far.
    pub count: u64,
    /// Outages can follow each other quickly, since some requests may fail while others succeed.
    throttle: LogThrottle,
}

impl Outages {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::default()))
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Outage> {
        self.0.subscribe()
    }

    /// Records a failed request. A refusal is not an outage.
    pub(crate) fn failed(&self, error: &Error) {
        if !matches!(error, Error::Silent { .. } | Error::Disconnected { .. } | Error::NoServers { .. }) {
            return;
        }
        let now = Duration::from_nanos(Boottime::now().as_nanos());
        self.0.send_if_modified(|outage| {
            let begins = outage.why.is_none();
            outage.why = Some(error.to_string());
            outage.count += u64::from(begins);
            if begins && outage.throttle.admit(now).is_some() {
                tracing::warn!(%error, "cannot reach the store, retrying");
            }
            begins
        });
    }

    /// The store answered a request, which ends an outage.
    pub(crate) fn answered(&self) {
        self.0.send_if_modified(|outage| outage.why.take().is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_counts_once_and_a_refusal_is_none() {
        let (outages, backend) = (Outages::new(), "b".to_owned());
        let outage = || outages.watch().borrow().clone();
        outages.failed(&Error::Refused { backend: backend.clone(), what: "no".to_owned() });
        assert_eq!(outage(), Outage::default());
        for _ in 0..2 {
            outages.failed(&Error::Silent { backend: backend.clone(), within: Duration::from_secs(10) });
        }
        assert_eq!((outage().why.as_deref(), outage().count), (Some("b: no response within 10s"), 1));
        outages.answered();
        outages.failed(&Error::Disconnected { backend, what: "cut".to_owned() });
        assert_eq!((outage().why.as_deref(), outage().count), (Some("b: cut"), 2));
    }
}
