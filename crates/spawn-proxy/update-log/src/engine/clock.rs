//! The time that the log stamps its frames with.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Log time: starts at the wall clock, then advances monotonically.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogClock {
    base_ms: u64,
    start: Instant,
}

impl LogClock {
    /// Starts no earlier than `newest_ms`, the newest timestamp in the log.
    pub(crate) fn new(newest_ms: u64) -> Self {
        let wall = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
        Self { base_ms: wall.max(newest_ms), start: Instant::now() }
    }

    /// Milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.base_ms + self.start.elapsed().as_millis() as u64
    }
}
