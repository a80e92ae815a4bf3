//! `send`: sends messages to the child, wherever it runs.

mod input;
mod mixed_fleet;
mod outcomes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::settings::key;
use daemon::{Failure, Start};
use gone::lock::Id;
use gone::message::{InLock, Outbox, OutboxOptions, Receipt, SendError, SendOptions};
use tokio::sync::mpsc;

use crate::config::{Call, Config};
use input::{Lines, MessageSource};
use mixed_fleet::MixedFleetSender;
use outcomes::LineOutcomes;

/// Maximum size of unacknowledged messages.
const WINDOW_BYTES: usize = 8 << 20;

/// Sends the messages, and waits until all are acknowledged.
///
/// # Errors
/// Why a message was not acknowledged, in one sentence; for lines, which ones.
pub fn run(start: &Start<Call>, config: &Config) -> anyhow::Result<()> {
    let values = start.loaded.values();
    let Some(id) = &config.id else { return Err(Failure::usage("--id is required").into()) };
    let source = input::source(start.arguments.get("data"), values.switch(key!("each-line")))?;
    let runtime = threads::runtime(1)?;
    let sent = runtime.block_on(async {
        let sender = MessageSender::open(config, id, values.switch(key!("wait")))?;
        match source {
            MessageSource::Message(message) => Ok(sender.one(message).await?),
            MessageSource::AllOfStdin => {
                let message = input::all_of_stdin(config.max_message)?;
                Ok(sender.one(message).await?)
            }
            MessageSource::EachLine => sender.lines(input::lines(config.max_message)).await,
        }
    });
    runtime.shutdown_background();
    sent
}

/// Sends to the holder of the lease.
struct MessageSender {
    transport: Transport,
    id: Id,
    timeout: Duration,
    wait: bool,
}

enum Transport {
    Direct(Outbox),
    /// Holders may be legacy nodes.
    MixedFleet(Box<MixedFleetSender>),
}

impl MessageSender {
    fn open(config: &Config, id: &Id, wait: bool) -> anyhow::Result<Self> {
        let outbox = outbox(config)?;
        let (lock, timeout) = (config.lock.clone(), config.timeout);
        let transport = match config.compat {
            true => Transport::MixedFleet(Box::new(MixedFleetSender::new(
                outbox,
                lock,
                id.clone(),
                config.max_message,
            ))),
            false => Transport::Direct(outbox),
        };
        Ok(Self { transport, id: id.clone(), timeout, wait })
    }

    async fn one(self, message: Bytes) -> anyhow::Result<()> {
        let Self { transport, id, timeout, wait } = self;
        match transport {
            Transport::Direct(outbox) => {
                // With `wait`, a slow child does not count against the timeout either.
                let options = SendOptions { timeout: Some(timeout), only_absence: wait, wait };
                let receipt = outbox.enqueue(id.as_str(), message, options).await?;
                wait_for_ack(&id, timeout, receipt).await?;
            }
            Transport::MixedFleet(mut mixed) => mixed.send(message, timeout, wait).await?,
        }
        Ok(())
    }

    async fn lines(self, mut lines: Lines) -> anyhow::Result<()> {
        let Self { transport, id, timeout, wait } = self;
        let mut outcomes = LineOutcomes::default();
        match transport {
            Transport::Direct(outbox) => stream(outbox, lines, &id, timeout, wait, &mut outcomes).await,
            Transport::MixedFleet(mut mixed) => {
                while let (false, Some(line)) = (outcomes.has_failed(), lines.recv().await) {
                    let sent = async { mixed.send(line?, timeout, wait).await };
                    outcomes.add(sent.await);
                }
            }
        }
        outcomes.finish()
    }
}

/// Sends lines concurrently until one fails, then waits for those that were sent.
async fn stream(
    outbox: Outbox,
    mut lines: Lines,
    id: &Id,
    timeout: Duration,
    wait: bool,
    outcomes: &mut LineOutcomes,
) {
    // A slow child slows its senders down, but does not make them fail.
    let options = SendOptions { timeout: Some(timeout), only_absence: true, wait };
    let outbox = Arc::new(outbox);
    // Bounded by the window of the outbox.
    let (give, mut receipts) = mpsc::unbounded_channel::<anyhow::Result<Receipt>>();
    let (sender, to) = (outbox.clone(), id.clone());
    let sending = tokio::spawn(async move {
        while let Some(line) = lines.recv().await {
            let receipt = match line {
                Ok(line) => sender.enqueue(to.as_str(), line, options).await.map_err(Into::into),
                Err(error) => Err(error),
            };
            if give.send(receipt).is_err() {
                return;
            }
        }
    });
    while let Some(receipt) = receipts.recv().await {
        outcomes.add(match receipt {
            Ok(receipt) => wait_for_ack(id, timeout, receipt).await.map_err(Into::into),
            Err(error) => Err(error),
        });
        if outcomes.has_failed() {
            // Lines that the task has not enqueued yet are never sent.
            sending.abort();
        }
    }
}

/// Waits until the message is acknowledged or has failed. Logs a warning every `every`.
async fn wait_for_ack(id: &Id, every: Duration, mut receipt: Receipt) -> Result<(), SendError> {
    loop {
        match tokio::time::timeout(every, receipt.settled()).await {
            Ok(outcome) => return outcome.map(drop),
            Err(_) => tracing::warn!("{id} has acknowledged nothing for {every:?}, still waiting"),
        }
    }
}

fn outbox(config: &Config) -> anyhow::Result<Outbox> {
    let mut options = OutboxOptions::new(config.encryption());
    options.max_message = config.max_message;
    options.window_bytes = WINDOW_BYTES.max(config.max_message);
    Ok(Outbox::new(options, InLock { lock: config.lock.clone(), compat: config.compat })?)
}
