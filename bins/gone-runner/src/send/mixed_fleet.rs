//! Sends to a mixed fleet: the holder can be a gone-runner or a legacy (go-one) node, and can change with each message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gone::keeper;
use gone::lease::rules::{Standing, View};
use gone::lock::{Id, Lock};
use gone::message::compat::OriginalHolder;
use gone::message::{Outbox, SendOptions};
use tokio::time::Instant;

/// Timeout for looking up the holder.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause between two attempts with `--wait`.
const PAUSE: Duration = Duration::from_millis(100);

/// Sends to both kinds of holders.
pub(super) struct MixedFleetSender {
    outbox: Outbox,
    lock: Arc<dyn Lock>,
    id: Id,
    max_message: usize,
    legacy_holder: Option<(String, OriginalHolder)>,
}

impl MixedFleetSender {
    pub(super) fn new(outbox: Outbox, lock: Arc<dyn Lock>, id: Id, max_message: usize) -> Self {
        Self { outbox, lock, id, max_message, legacy_holder: None }
    }

    /// Sends one message. With `wait`, it retries after every failure until the timeout, so a holder may get a message
    /// twice.
    pub(super) async fn send(&mut self, message: Bytes, timeout: Duration, wait: bool) -> anyhow::Result<()> {
        let until = Instant::now() + timeout;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            let attempt = match tokio::time::timeout(left, self.attempt(&message, left)).await {
                Ok(attempt) => attempt,
                Err(_) => anyhow::bail!("{} did not accept the message within {timeout:?}", self.id),
            };
            match attempt {
                Ok(()) => return Ok(()),
                Err(error) if !wait || Instant::now() + PAUSE >= until => return Err(error),
                Err(error) => tracing::debug!(%error, "cannot send the message, retrying"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn attempt(&mut self, message: &Bytes, left: Duration) -> anyhow::Result<()> {
        let View { standing, address, .. } =
            keeper::look(self.lock.as_ref(), &self.id, true, LOOKUP_TIMEOUT).await?;
        match standing {
            Standing::Foreign => self.send_to_legacy_holder(&address, message, left).await,
            Standing::Held => {
                let options = SendOptions { timeout: Some(left), only_absence: false, wait: false };
                self.outbox.send_data(self.id.as_str(), message.clone(), options).await?;
                Ok(())
            }
            _ => anyhow::bail!("nobody holds {} now: start a runner for it, or send with --wait", self.id),
        }
    }

    async fn send_to_legacy_holder(
        &mut self,
        address: &str,
        message: &Bytes,
        left: Duration,
    ) -> anyhow::Result<()> {
        let mut holder = match self.legacy_holder.take().filter(|(known, _)| known == address) {
            Some((_, holder)) => holder,
            None => OriginalHolder::connect(address, self.max_message).await?,
        };
        holder.send(self.id.as_str(), message, left).await?;
        // Reuse the connection only after a success, so that a failed one is replaced.
        self.legacy_holder = Some((address.to_owned(), holder));
        Ok(())
    }
}
