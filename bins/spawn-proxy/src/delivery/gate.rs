//! Holds back writes that are due by their order, because of what other nodes have or have not done.

use std::sync::atomic::Ordering::SeqCst;

use common::queue::Sequence;
use update_log::Write;

use crate::config::{Mode, ReloadableConfig};
use crate::judge::{Judge, Turn};
use crate::upstream::state::NodeState;

/// Decides for one node, at one moment.
pub(super) struct Gate<'a> {
    judge: &'a Judge,
    config: &'a ReloadableConfig,
    live: &'a NodeState,
    /// The node's unfinished writes whose answers gave clients new values.
    producers: Vec<Sequence>,
}

impl<'a> Gate<'a> {
    /// The gate of a node with these unfinished writes, in order.
    pub(super) fn new(
        judge: &'a Judge,
        config: &'a ReloadableConfig,
        live: &'a NodeState,
        unfinished: impl Iterator<Item = Sequence>,
    ) -> Self {
        let mut producers = Vec::new();
        if config.mode == Mode::Primary && !config.writes.ordering_rules.is_one_order() {
            let answered = unfinished.take_while(|sequence| sequence.0 <= judge.newest_finished());
            producers.extend(answered.filter(|sequence| judge.log.reference(*sequence).is_some()));
        }
        Self { judge, config, live, producers }
    }

    /// Whether the write may be sent now. If not, [`Judge::turns`] says when to ask again.
    pub(super) fn lets_pass(&self, write: &Write) -> bool {
        // It may contain a value that the node has yet to learn, whatever the ordering says.
        let mut earlier = self.producers.iter().take_while(|producer| **producer < write.sequence);
        write.sequence.0 <= self.live.role.last_allowed.load(SeqCst)
            && earlier.all(|producer| write.unanswered.contains(*producer))
            && (self.config.mode == Mode::Broadcast
                || self.judge.turn(self.config, self.live, write.sequence) != Turn::Waits)
    }
}
