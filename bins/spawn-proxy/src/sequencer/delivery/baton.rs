//! With a log in Redis, lets only one node at a time work on a write that must not be applied twice.
//!
//! The machine of the leader often has a node too. When it is lost, each other node that was working is in doubt, and
//! may lack an acknowledged write. So one of any two must be idle, or none could serve afterwards.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::attempt::Attempt;

/// The number of nodes that take turns: one may be lost, one in doubt, and the third serves.
const NODES: usize = 3;
/// A slower write no longer holds up the other nodes.
const LONGEST_TURN: Duration = Duration::from_secs(5);
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl Attempt {
    /// Lets the next node go. It is sent nothing before Redis has all that is recorded by now.
    pub(super) fn pass_baton(&self) {
        self.baton.take();
    }

    /// Waits for the node's turn, if it has to take one.
    pub(super) async fn take_baton(&self) {
        if self.takes_turns() {
            self.baton.set(Some(self.sequencer.baton.clone().lock_owned().await));
        }
    }

    pub(super) fn takes_turns(&self) -> bool {
        let may_be_doubled = self.sequencer.term.is_some()
            && self.config.writes.ordering_rules.is_one_order()
            && !self.is_repeatable();
        may_be_doubled && self.is_among_best_nodes()
    }

    fn is_among_best_nodes(&self) -> bool {
        let table = self.shared().table.load();
        let by_priority = table.by_priority().iter().map(|at| &table.entries()[*at]);

        let mut best = by_priority.filter(|entry| entry.serves_clients()).take(NODES);
        best.any(|entry| Arc::ptr_eq(&entry.node_state, &self.node_state))
    }

    /// Runs beside the attempt, so that a node that is slow or gone does not stop the others.
    pub(super) async fn limit_turn(&self) -> Infallible {
        if let Some(held) = self.baton.take() {
            self.baton.set(Some(held));

            let began = Instant::now();
            while self.node_state.is_usable() && began.elapsed() < LONGEST_TURN {
                sleep(LOOK_EVERY).await;
                self.node_state.ask_for_check();
            }
            self.pass_baton();
        }
        std::future::pending().await
    }
}
