//! Helpers for the lock tests.

pub(crate) mod clock;
pub(crate) mod contenders;
pub(crate) mod message;
pub(crate) mod servers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use gone::lock::{Listener, News};
use redis::FromRedisValue;

/// How long a request may take.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for conditions that must become true.
pub(crate) const LIMIT: Duration = Duration::from_secs(20);

/// Counts the notifications of a session: changes and breaks.
pub(crate) fn listener() -> (Listener, Arc<AtomicUsize>, Arc<AtomicUsize>) {
    let (changes, breaks) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (counted_changes, counted_breaks) = (changes.clone(), breaks.clone());
    let listener = Arc::new(move |notification| {
        let counter = if notification == News::Changed { &counted_changes } else { &counted_breaks };
        counter.fetch_add(1, Ordering::SeqCst);
    });
    (listener, changes, breaks)
}

/// A plain connection to Redis, to inspect and change its state directly.
pub(crate) struct Raw(redis::aio::MultiplexedConnection);

impl Raw {
    pub(crate) async fn connect(url: &str) -> Self {
        let client = redis::Client::open(url).expect("the test's own address");
        // The client's default timeout is half a second, which a slow disk exceeds.
        let settings = redis::AsyncConnectionConfig::new();
        let settings = settings.set_connection_timeout(Some(LIMIT)).set_response_timeout(Some(LIMIT));
        let connection = client.get_multiplexed_async_connection_with_config(&settings).await;
        Self(connection.expect("the test's own server answers"))
    }

    pub(crate) async fn ask<T: FromRedisValue>(&mut self, words: &[&str]) -> T {
        let mut command = redis::cmd(words[0]);
        command.arg(&words[1..]);
        command.query_async(&mut self.0).await.unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    pub(crate) async fn now_us(&mut self) -> u64 {
        let (seconds, micros): (u64, u64) = self.ask(&["TIME"]).await;
        seconds * 1_000_000 + micros
    }

    pub(crate) async fn run_id(&mut self) -> String {
        let info: String = self.ask(&["INFO", "server"]).await;
        info.lines().find_map(|line| line.strip_prefix("run_id:")).expect("INFO names the run").to_owned()
    }
}
