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
    /// It serves nobody until one of its responses has been judged.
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
    /// If it is a newcomer, the first write that it was sent.
    pub newcomer_since: Option<u64>,
    /// The first write that it is in doubt about.
    pub doubt: Option<u64>,
}

impl Group {
    /// What is known of an active node; `None` if nodes are not judged.
    pub fn report(&self, id: &NodeId) -> Option<NodeReport> {
        let replica = &self.replicas[self.find(id).filter(|_| self.policy.takes_out)?];

        Some(NodeReport {
            status: status(replica),
            out_of_sync: replica.record.out_of_sync.clone(),
            newcomer_since: replica.is_newcomer().then(|| replica.record.holdings.first_write()),
            may_have_lost_data: replica.record.unchecked,
            doubt: replica.first_doubt(),
        })
    }
}

fn status(replica: &Replica) -> Status {
    if replica.is_out_of_sync() {
        Status::OutOfSync
    } else if replica.first_doubt().is_some() {
        Status::InDoubt
    } else if replica.record.probation {
        Status::Probation
    } else if replica.is_second_choice() {
        Status::Unchecked
    } else {
        Status::InSync
    }
}
