//! Puts the reports of a write and the state of its nodes before [`replication::ack`].

use std::sync::Arc;

use common::node::NodeId;
use replication::Access;
use replication::ack::{Acks, Recipient, Reply, Stage};
use smallvec::SmallVec;
use update_log::{Report, Tracker};

use crate::config::{Ack, ReloadableConfig};
use crate::sequencer::Sequencer;
use crate::upstream::table::NodeTable;

/// Whose answers the client of one write waits for.
#[derive(Debug, Clone)]
pub(super) struct RequiredAcks {
    /// The nodes that were in maintenance, being copied or leaving; `None` if one answer is enough.
    excluded: Option<Vec<NodeId>>,
    /// The nodes when it was stored. What one answered does not become right when a clone takes its name.
    table: Arc<NodeTable>,
    needs_all: bool,
}

impl RequiredAcks {
    /// For a write that is stored now.
    pub(super) fn new(sequencer: &Sequencer, config: &ReloadableConfig) -> Self {
        let table = sequencer.shared.table.load_full();
        let excluded = matches!(config.writes.ack, Ack::Quorum | Ack::All).then(|| {
            let resting = table
                .entries()
                .iter()
                .filter(|entry| entry.node.maintenance || entry.node_state.last() != u64::MAX);
            let copied = sequencer.log.clones().into_iter().filter_map(|clone| clone.from);
            resting.map(|entry| entry.node.id.clone()).chain(copied).collect()
        });
        Self { table, excluded, needs_all: config.writes.ack == Ack::All }
    }

    pub(super) fn are_several(&self) -> bool {
        self.excluded.is_some()
    }

    /// Calls `decide` with the reports so far and the nodes as they are now.
    pub(super) fn weigh<T>(
        &self,
        sequencer: &Sequencer,
        tracker: &Tracker,
        reports: &[Report],
        decide: impl FnOnce(Acks<'_>) -> T,
    ) -> T {
        let table = sequencer.shared.table.load();
        let recipient = |node| {
            let replaced = self.table.get(node).filter(|entry| entry.node_state.role.is_out_of_sync());
            let state = replaced
                .or(table.get(node))
                .map(|entry| (entry.node_state.role.access(), entry.serves_reads()));
            let (access, is_up) = state.unwrap_or((Access::Trusted, true));
            Recipient {
                node,
                access,
                is_up,
                is_counted: self.excluded.as_ref().is_some_and(|all| !all.contains(node)),
            }
        };
        let nodes: SmallVec<_, 4> = tracker.nodes.iter().map(recipient).collect();
        let replies: SmallVec<_, 4> = reports.iter().map(reply).collect();
        decide(Acks { nodes: &nodes, replies: &replies, needs_all: self.needs_all })
    }
}

fn reply(report: &Report) -> Reply<'_> {
    let stage = match report {
        Report { rejected: true, .. } => Stage::Rejected,
        Report { begun: true, .. } => Stage::Streaming,
        Report { finished: true, .. } => Stage::Finished,
        _ => Stage::Failed(report.attempt),
    };
    let has_answer = report.answer.as_ref().is_some_and(|answer| !report.begun || !answer.is_taken());
    Reply { node: &report.node, status: report.status, stage, has_answer, is_for_client: report.caught_up }
}

/// Waits for a decision of the tracker, and has it made again whenever the nodes change.
pub(super) async fn decided<T>(
    sequencer: &Sequencer,
    tracker: &Tracker,
    decision: impl Future<Output = T>,
) -> T {
    let (mut changes, mut decision) = (sequencer.shared.signals.watch_nodes(), std::pin::pin!(decision));
    loop {
        tokio::select! {
            biased;
            decided = &mut decision => return decided,
            Ok(()) = changes.changed() => tracker.wake(),
        }
    }
}
