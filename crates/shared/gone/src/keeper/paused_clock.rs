//! Stands in for [`crate::clock`] in this module's tests: tokio's clock, which a test can pause.

use std::time::Duration;

use tokio::time::Instant;

thread_local! {
    static BOOT: Instant = Instant::now();
}

pub(super) fn now() -> Duration {
    BOOT.with(Instant::elapsed)
}

pub(super) struct Timer;

impl Timer {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self)
    }

    pub(super) async fn until(&self, at: Duration) {
        tokio::time::sleep(at.saturating_sub(now())).await;
    }
}
