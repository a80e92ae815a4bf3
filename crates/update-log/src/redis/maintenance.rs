//! Maintenance between batches: refreshes cached state and removes expired data.

use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;

use super::driver::{Driver, MAINTENANCE_INTERVAL, VIEW_INTERVAL};
use super::{read, view};

/// For this long after Redis ran out of memory, writes that every node has are not retained.
const MEMORY_SHORTAGE: Duration = Duration::from_secs(5);

impl Driver {
    pub(super) fn maintenance_due(&self) -> bool {
        (self.stale_view && self.last_view.elapsed() >= VIEW_INTERVAL)
            || self.last_maintenance.elapsed() >= MAINTENANCE_INTERVAL
            || !self.inner.core().view_waiters.is_empty()
    }

    pub(super) async fn run_maintenance(
        &mut self,
        connection: &mut MultiplexedConnection,
    ) -> Result<(), String> {
        let waiting = std::mem::take(&mut self.inner.core().view_waiters);
        let stale = self.stale_view && self.last_view.elapsed() >= VIEW_INTERVAL
            || self.last_view.elapsed() >= 5 * VIEW_INTERVAL;
        if stale || !waiting.is_empty() {
            self.refresh_view(connection).await?;
        }
        drop(waiting);
        if self.last_maintenance.elapsed() >= MAINTENANCE_INTERVAL {
            self.short = self.short.filter(|since| since.elapsed() < MEMORY_SHORTAGE);
            let options = &self.inner.options;
            let (retain, bytes) = match self.short {
                None => (options.retain, options.retain_bytes),
                Some(_) => (Duration::ZERO, 0),
            };
            let mut call = self.inner.scripts.tend.prepare_invoke();
            call.key(options.key("meta")).arg(&self.inner.instance).arg(retain.as_millis() as u64).arg(bytes);
            let more: String = call.invoke_async(connection).await.map_err(|error| error.to_string())?;
            if more != "1" {
                self.last_maintenance = Instant::now();
            }
        }
        Ok(())
    }

    /// Reads the state that all processes see.
    async fn refresh_view(&mut self, connection: &mut MultiplexedConnection) -> Result<(), String> {
        self.stale_view = false;
        self.last_view = Instant::now();
        view::refresh_view(&self.inner, connection).await
    }

    /// Catches up on notifications that were missed while there was no connection.
    pub(super) async fn resync(&mut self, connection: &mut MultiplexedConnection) -> Result<(), String> {
        self.refresh_view(connection).await?;
        {
            let mut core = self.inner.core();
            core.claims_to_reload =
                Some(core.claimed_nodes.keys().map(|node| (node.clone(), Vec::new())).collect());
        }
        self.read_claims(connection).await?;
        let inner = self.inner.clone();
        self.inner.handle.spawn(async move { read::catch_up(&inner).await });
        Ok(())
    }

    /// Reloads the claimed nodes that other processes have changed.
    pub(super) async fn read_claims(&mut self, connection: &mut MultiplexedConnection) -> Result<(), String> {
        let changed = self.inner.core().claims_to_reload.as_mut().map(std::mem::take).unwrap_or_default();
        for (node, waiting) in changed {
            if self.inner.core().claimed_nodes.contains_key(&node) {
                read::reload(&self.inner, connection, &node, !waiting.is_empty()).await?;
            }
            // Dropping the senders wakes the callers that wait for this.
        }
        Ok(())
    }
}
