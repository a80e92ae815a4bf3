//! Limits how many records of a client are registered or renewed at once.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of concurrent registrations, updates and removals. etcd batches them into one disk write.
const CHANGES: usize = 32;
/// Maximum number of concurrent renewals, each with up to two requests in flight.
const RENEWALS: usize = 16;

/// An agent may hold a thousand records, which all re-register after an outage. If they started together,
/// most would time out midway and start over. So each operation waits for a slot, and its timeout starts only
/// then. Renewals have separate slots, so no record expires while others register.
#[derive(Clone, Debug)]
pub(crate) struct Throttle {
    changes: Arc<Semaphore>,
    renewals: Arc<Semaphore>,
}

impl Throttle {
    pub(crate) fn new() -> Self {
        Self { changes: Arc::new(Semaphore::new(CHANGES)), renewals: Arc::new(Semaphore::new(RENEWALS)) }
    }

    /// Waits for a slot, which is released on drop; `None` on timeout.
    pub(crate) async fn slot(&self, renews: bool, within: Duration) -> Option<OwnedSemaphorePermit> {
        let slots = if renews { &self.renewals } else { &self.changes };
        tokio::time::timeout(within, slots.clone().acquire_owned()).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use supervise::Boottime;
    use testkit::eventually;
    use tokio::sync::Mutex;

    use super::*;
    use crate::backend::{BackendFuture, Listed, Presence, Renewal, StoredRecord};
    use crate::error::Error;
    use crate::lease_holder::{Lease, LeaseHolder};
    use crate::outage::Outages;
    use crate::registration_state::State;
    use crate::service::Service;

    const RECORDS: usize = 200;

    /// A record in a store that answers one request at a time.
    struct Slow(Arc<Mutex<()>>);

    impl Presence for Slow {
        fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
            Box::pin(async {
                for _ in 0..4 {
                    let _answering = self.0.lock().await;
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                Ok(StoredRecord { created: 1, until: Boottime::NEVER })
            })
        }

        fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
            Box::pin(async { Ok(Renewal::Kept(Boottime::NEVER)) })
        }

        fn renew_every(&self) -> Duration {
            Duration::from_secs(600)
        }

        fn alarm(&mut self) -> BackendFuture<'_, ()> {
            Box::pin(std::future::pending())
        }

        fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
            Box::pin(async { Ok(()) })
        }
    }

    impl Listed for Slow {
        fn set(&mut self, _: &Service) {}

        fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
            Box::pin(async { Ok(()) })
        }
    }

    #[tokio::test]
    async fn records_that_enter_a_slow_store_together_all_get_there() {
        let (store, throttle) = (Arc::default(), Throttle::new());
        let enter = |_| {
            let record = Lease::Record(Box::new(Slow(Arc::clone(&store))));
            // Four times as long as one batch of slots needs, but less than all records need together.
            let timeout = Duration::from_millis(2500);
            LeaseHolder::start(record, String::new(), timeout, Outages::new(), throttle.clone())
        };
        let records: Vec<LeaseHolder> = (0..RECORDS).map(enter).collect();
        eventually("all records to be there", Duration::from_secs(60), async || {
            let is_there = |record: &LeaseHolder| matches!(record.now().state, State::Present { .. });
            records.iter().all(is_there).then_some(())
        })
        .await;
    }
}
