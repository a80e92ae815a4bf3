//! What the event loop keeps for the child that runs, or is about to.

use std::pin::Pin;

use gone::message::Turn;
use runner::health::HealthMonitor;
use supervise::{Child, Error};
use tokio::time::Instant;

use super::messages::MessageDelivery;

pub(super) type Spawning = Pin<Box<dyn Future<Output = Result<Child, Error>> + Send>>;

/// State that belongs to the current child.
#[derive(Default)]
pub(super) struct CurrentChild {
    pub(super) spawning: Option<Spawning>,
    pub(super) child: Option<Child>,
    pub(super) delivery: Option<MessageDelivery>,
    /// Refuses messages for a child that reads none.
    pub(super) refusing: Option<Turn>,
    pub(super) health: Option<HealthMonitor>,
    pub(super) token: u64,
    /// When the child has run for `--at-most`.
    pub(super) run_until: Option<Instant>,
    pub(super) pause_until: Option<Instant>,
    pub(super) wait_until: Option<Instant>,
    /// The lease is kept until a scheduled run is due.
    pub(super) awaits_run: bool,
    /// The state machine has been told to quit.
    pub(super) quit: bool,
    /// The lease handle gives no more orders.
    pub(super) over: bool,
}

impl CurrentChild {
    pub(super) fn close_delivery(&self) {
        if let Some(delivery) = &self.delivery {
            delivery.close();
        }
    }

    pub(super) fn command_guard(&self, what: &str, order: impl FnOnce(&Child) -> Result<(), Error>) {
        let Some(child) = &self.child else { return };
        match order(child) {
            // If the guard is gone, the child's exit event follows.
            Ok(()) | Err(Error::Gone) => {}
            Err(error) => {
                tracing::error!(%error, "cannot send {what} to the guard; its deadline still applies")
            }
        }
    }

    pub(super) fn forward(&self, number: i32) {
        tracing::debug!(
            number,
            child = self.child.as_ref().map(Child::pid),
            "forwarding a signal to the command"
        );
        self.command_guard("a signal", |child| child.signal(number));
    }

    /// Contending has ended and no child should run. Kills one that does, and waits for it.
    pub(super) async fn kill_remaining_child(&mut self) {
        self.close_delivery();
        if let Some(child) = self.child.take() {
            let _ = child.kill();
            child.wait().await;
        }
    }
}
