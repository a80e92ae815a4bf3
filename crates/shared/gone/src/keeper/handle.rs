//! The caller's side of a running contender: it shows the lease's state, and delivers the orders for the child.
//!
//! The keeper cannot see the child, so the caller has two duties. **It must kill the child by the deadline of the last
//! [`Order::Arm`], and call [`Handle::child_dead`] only when the child and all its descendants are dead.**

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use crate::lease::rules::Contender;
use crate::lease::{Input, State};
use crate::lock::{Id, Lock};

use super::clock;
use super::orders::{Order, OrderReceiver};

/// A running contender. When dropped, it stops contending and releases the lease: the child must be dead by then.
#[derive(Debug)]
pub struct Handle {
    pub(super) lock: Arc<dyn Lock>,
    pub(super) id: Id,
    pub(super) contender: Contender,
    pub(super) states: watch::Receiver<State>,
    pub(super) outages: watch::Receiver<Option<String>>,
    /// Unbounded, because no input may be lost, and each lease has only two or three. A send fails only when
    /// contending has ended, and then there is nothing left to do.
    pub(super) inputs: mpsc::UnboundedSender<Input>,
    pub(super) orders: OrderReceiver,
}

impl Handle {
    /// The state of the lease. Each renewal updates [`State::Held`] with a later deadline.
    pub fn watch(&self) -> watch::Receiver<State> {
        self.states.clone()
    }

    /// This contender's name in the record. It is random, so only those who can read the store know it.
    pub fn owner(&self) -> &str {
        &self.contender.owner
    }

    /// The id for which it contends.
    pub fn id(&self) -> &Id {
        &self.id
    }

    /// How the store knows this contender, for [`release_for`](super::release_for).
    pub fn contender(&self) -> &Contender {
        &self.contender
    }

    /// Why the store cannot be reached; `None` while it is reachable. During an outage, the lease is held
    /// until its deadline.
    pub fn outages(&self) -> watch::Receiver<Option<String>> {
        self.outages.clone()
    }

    /// The token and the deadline, if the lease is held at this moment. Check it before each acknowledgement.
    pub fn held(&self) -> Option<(u64, Duration)> {
        // The published state may be old, for example after a suspend, so the clock has the last word.
        match *self.states.borrow() {
            State::Held { token, stop_at, deadline } if clock::now() < stop_at => Some((token, deadline)),
            _ => None,
        }
    }

    /// The next order for the child; `None` when contending has ended. After a start, call [`Handle::child_dead`] when
    /// the child and its descendants are dead.
    ///
    /// A later [`Order::Arm`] replaces an undelivered one. Cancel-safe.
    pub async fn order(&mut self) -> Option<Order> {
        self.orders.next().await
    }

    /// Releases the lease as soon as the child is dead, and contends again after `pause`. For a child that
    /// exited or is unhealthy.
    pub fn give_up(&self, pause: Duration) {
        let _ = self.inputs.send(Input::GiveUp { pause });
    }

    /// Stops contending: first the child is stopped, then the lease released.
    pub fn stop(&self) {
        let _ = self.inputs.send(Input::Stop);
    }

    /// Returns a way to call [`Handle::stop`] from another task.
    pub fn stopper(&self) -> Stopper {
        Stopper(self.inputs.clone())
    }

    /// Reports that the child and its descendants are dead.
    pub fn child_dead(&self) {
        let _ = self.inputs.send(Input::ChildDead);
    }

    /// The descriptor to pass to the guard if the lease is a kernel lock; see [`Lock::descriptor`].
    pub fn descriptor(&self) -> Option<std::os::fd::OwnedFd> {
        self.lock.descriptor(&self.id)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop();
        // Nothing else can report this later.
        self.child_dead();
    }
}

/// Stops contending, while the handle is in use elsewhere.
#[derive(Clone, Debug)]
pub struct Stopper(mpsc::UnboundedSender<Input>);

impl Stopper {
    /// Same as [`Handle::stop`].
    pub fn stop(&self) {
        let _ = self.0.send(Input::Stop);
    }
}
