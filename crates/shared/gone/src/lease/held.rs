//! Lets another process on the same host release the lease of a runner that has died.
//!
//! **It may do so only after the child is dead, and only until the lease's deadline.** The caller has to prove the
//! first, and [`HeldLease::release`] checks the second.

use std::time::Duration;

use super::events::State;
use super::rules::Request;

/// What it takes to release a lease after its runner has died. The child must be dead too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldLease {
    /// Its fencing token.
    pub token: u64,
    /// Its deadline, on the clock of the runner's host. Zero if no lease is held.
    pub deadline: Duration,
}

impl HeldLease {
    /// The lease of a contender in this state.
    pub fn of(state: &State) -> Self {
        match *state {
            State::Held { token, deadline, .. } | State::Stopping { token, deadline } => {
                Self { token, deadline }
            }
            _ => Self::default(),
        }
    }

    /// The request that releases it; `None` from the deadline on. By then another runner may hold a lease which the
    /// store has lost, and releasing this older one would let a third runner start beside it.
    pub fn release(&self, now: Duration) -> Option<Request> {
        (now < self.deadline).then_some(Request::Release { token: self.token })
    }
}
