//! Limits concurrent queries to one agent. An agent allows 200 connections per address
//! (`http_max_conns_per_client`), shared by all programs on the host, and each blocking query holds one. When
//! many lists are watched, their queries take turns.

use std::sync::Arc;
use std::time::Duration;

use consul_client::Query;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum number of concurrent blocking queries. At 100, other programs on the host are sometimes refused.
const WAITING: usize = 64;
/// Maximum number of concurrent non-blocking queries by watches. After an outage, every watch sends one.
const AT_ONCE: usize = 32;
/// Every list is queried at least once in this period.
const ROUND: Duration = Duration::from_secs(5);

pub(super) struct QueryLimits {
    waiting: Semaphore,
    at_once: Semaphore,
    /// Each series of queries holds a clone, so the reference count gives their number.
    series: Arc<()>,
}

/// One series of queries, counted until it is dropped.
pub(super) struct QuerySeries(Arc<()>);

impl QueryLimits {
    pub(super) fn new() -> Self {
        Self { waiting: Semaphore::new(WAITING), at_once: Semaphore::new(AT_ONCE), series: Arc::default() }
    }

    pub(super) fn join(&self) -> QuerySeries {
        QuerySeries(self.series.clone())
    }

    /// Waits for a permit for a blocking (`waits`) or non-blocking query. Hold it until the response arrives.
    pub(super) async fn acquire(&self, waits: bool) -> Option<SemaphorePermit<'_>> {
        let permits = if waits { &self.waiting } else { &self.at_once };
        // The semaphores are never closed, so this is never `None`.
        permits.acquire().await.ok()
    }
}

impl QuerySeries {
    /// Shortens the wait of a query, so that all series get a permit in time.
    pub(super) fn limit_wait(&self, mut query: Query) -> Query {
        let others = Arc::strong_count(&self.0) - 1;
        if let Some((_, wait)) = &mut query.wait {
            *wait = longest_wait(others, *wait);
        }
        query
    }
}

/// How long one query may block, given the number of series.
fn longest_wait(series: usize, wait: Duration) -> Duration {
    match series.div_ceil(WAITING) {
        0 | 1 => wait,
        rounds => wait.min(ROUND / u32::try_from(rounds).unwrap_or(u32::MAX)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_is_queried_in_one_round() {
        let wait = Duration::from_secs(10);
        assert_eq!((longest_wait(1, wait), longest_wait(WAITING, wait)), (wait, wait));
        assert_eq!(longest_wait(WAITING + 1, wait), ROUND / 2);
        assert_eq!(longest_wait(10 * WAITING, wait), ROUND / 10);
        assert_eq!(longest_wait(10 * WAITING, Duration::from_millis(1)), Duration::from_millis(1));
    }
}
