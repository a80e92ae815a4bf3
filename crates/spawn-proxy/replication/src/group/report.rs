//! What operators are shown of a node.

use common::node::NodeId;
use serde::Serialize;

use super::Group;
use crate::finding::OutOfSync;
use crate::replica::Replica;

/// Whether a node is known to have the same data as the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// Nothing says that it differs.
    InSync,
    /// It serves, but nothing has shown that it kept its data while it was away, or its bodies differ.
    Unchecked,
    /// It was away, and serves nobody until it has been compared.
    Probation,
    /// It may or may not have applied a write, or one of its responses waits for a verdict.
    InDoubt,
    /// It differs, and serves nobody.
    OutOfSync,
}

/// What operators are shown of a node.
#[derive(Debug, Clone)]
pub struct NodeReport {
    /// Whether it is known to have the same data as the others.
    pub status: Status,
    /// Why it is out of sync.
    pub out_of_sync: Option<OutOfSync>,
    /// Nothing has shown that it kept its data while it was away. Otherwise it is unchecked only for its bodies.
    pub may_have_lost_data: bool,
    /// It is on probation, and an audit has found nothing that vouches for it.
    pub is_unvouched: bool,
    /// The first write that it is in doubt about.
    pub doubt: Option<u64>,
}

impl Group {
    /// What is known of an active node; `None` if nodes are not judged.
    pub fn report(&self, id: &NodeId) -> Option<NodeReport> {
        let replica = &self.replicas[self.find(id).filter(|_| self.policy.takes_out)?];

        Some(NodeReport {
            status: status(replica),
            out_of_sync: replica.record.out_of_sync().cloned(),
            is_unvouched: replica.checks.is_unvouched,
            may_have_lost_data: replica.is_unchecked(),
            doubt: replica.first_doubt(),
        })
    }
}

fn status(replica: &Replica) -> Status {
    if replica.is_out_of_sync() {
        Status::OutOfSync
    } else if replica.first_doubt().is_some() {
        Status::InDoubt
    } else if replica.is_returning() {
        Status::Probation
    } else if replica.is_second_choice() {
        Status::Unchecked
    } else {
        Status::InSync
    }
}
