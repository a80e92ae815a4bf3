//! Carries the state machine's orders for the child from the renewer's task to the [`Handle`](super::Handle).
//!
//! Only the latest orders matter, so they overwrite each other, and nothing queues up behind a slow receiver.
//! **New deadlines are always delivered before a start,** so that no child runs without them.

use std::time::Duration;

use tokio::sync::watch;

/// Orders for the child: the process or in-process task that the lease protects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// SIGTERM at `stop_at` and SIGKILL at `kill_at` (CLOCK_BOOTTIME), until the next such order. A time in
    /// the past means immediately.
    Arm {
        /// When to send SIGTERM.
        stop_at: Duration,
        /// When to send SIGKILL.
        kill_at: Duration,
    },
    /// Start the child; the guard was armed just before.
    Start {
        /// The fencing token.
        token: u64,
    },
}

/// The times of an [`Order::Arm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Deadlines {
    pub(super) stop_at: Duration,
    pub(super) kill_at: Duration,
}

/// The sum of all orders so far.
#[derive(Clone, Copy, Debug, Default)]
struct DesiredChild {
    start_count: u64,
    /// The fencing token of the last start.
    token: u64,
    deadlines: Option<Deadlines>,
}

pub(super) fn channel() -> (OrderSender, OrderReceiver) {
    let (sender, receiver) = watch::channel(DesiredChild::default());
    (OrderSender(sender), OrderReceiver { desired: receiver, delivered: DesiredChild::default() })
}

pub(super) struct OrderSender(watch::Sender<DesiredChild>);

impl OrderSender {
    pub(super) fn arm(&self, deadlines: Deadlines) {
        self.0.send_modify(|desired| desired.deadlines = Some(deadlines));
    }

    pub(super) fn start(&self, token: u64) {
        self.0.send_modify(|desired| {
            desired.start_count += 1;
            desired.token = token;
        });
    }
}

#[derive(Debug)]
pub(super) struct OrderReceiver {
    desired: watch::Receiver<DesiredChild>,
    delivered: DesiredChild,
}

impl OrderReceiver {
    /// The next order; `None` when the sender is gone and all its orders are delivered.
    ///
    /// Cancel-safe, because there is no await point between marking an order as delivered and returning it.
    pub(super) async fn next(&mut self) -> Option<Order> {
        loop {
            let desired = *self.desired.borrow_and_update();

            if let Some(Deadlines { stop_at, kill_at }) = desired.deadlines
                && desired.deadlines != self.delivered.deadlines
            {
                self.delivered.deadlines = desired.deadlines;
                return Some(Order::Arm { stop_at, kill_at });
            }
            if desired.start_count != self.delivered.start_count {
                self.delivered.start_count = desired.start_count;
                return Some(Order::Start { token: desired.token });
            }

            self.desired.changed().await.ok()?;
        }
    }
}
