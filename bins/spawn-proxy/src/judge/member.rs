//! One active node, as the judge sees it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;

use super::standing::{Finding, Standing};
use crate::upstream::state::NodeState;
use crate::upstream::table::NodeEntry;

pub(super) struct Member {
    pub(super) entry: NodeEntry,
    pub(super) standing: Standing,
    /// The standing that the log has.
    pub(super) saved: Standing,
    /// The absences that the standing accounts for.
    pub(super) absences: u64,
    /// Pending writes that it may have applied already.
    pub(super) doubts: BTreeSet<u64>,
    /// Writes whose answers wait for a verdict.
    pub(super) open: BTreeMap<u64, OpenCase>,
    /// For each path, how often in a row it alone answered with another body.
    pub(super) strikes: HashMap<Box<str>, u8>,
    /// On probation it differed from a node that is unchecked itself. Reads decide which of the two is wrong.
    pub(super) contested: Option<Finding>,
    /// On probation: the floor when it came back. It is compared once it has that.
    pub(super) back_at: Option<u64>,
    /// The newest write that it has answered.
    pub(super) newest: u64,
    /// It is the source of a clone.
    pub(super) is_copied: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct OpenCase {
    pub(super) since: Instant,
    /// Whether the node is in doubt, and not just in the minority so far.
    pub(super) in_doubt: bool,
}

/// Whether a node is known to have the same data as the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum SyncState {
    /// Nothing says that it differs.
    InSync,
    /// It serves, but has not been compared since it was away.
    Unchecked,
    /// It was away, and serves nobody until it has been compared.
    Probation,
    /// It serves nobody until an answer of its own has been judged.
    InDoubt,
    /// It differs, and serves nobody.
    OutOfSync,
}

impl Member {
    pub(super) fn new(entry: NodeEntry, standing: Standing) -> Self {
        Self {
            absences: entry.live.role.absences(),
            entry,
            saved: standing.clone(),
            standing,
            doubts: BTreeSet::new(),
            open: BTreeMap::new(),
            strikes: HashMap::new(),
            contested: None,
            back_at: None,
            newest: 0,
            is_copied: false,
        }
    }

    pub(super) fn live(&self) -> &Arc<NodeState> {
        &self.entry.live
    }

    pub(super) fn is_out_of_sync(&self) -> bool {
        self.standing.out_of_sync.is_some()
    }

    /// Whether it is getting writes.
    pub(super) fn is_present(&self) -> bool {
        !self.entry.node.maintenance && self.live().is_healthy() && !self.live().is_parked()
    }

    /// Whether it had the same data as the others before the writes that are being judged.
    pub(super) fn is_admitted(&self) -> bool {
        !self.is_out_of_sync() && !self.standing.probation
    }

    /// Whether its answers will come, and count.
    pub(super) fn is_available(&self) -> bool {
        self.is_admitted() && self.is_present()
    }

    pub(super) fn has_vote(&self) -> bool {
        self.is_admitted() && self.doubts.is_empty() && !self.open.values().any(|case| case.in_doubt)
    }

    /// Whether its answers still decide anything about it.
    pub(super) fn is_on_trial(&self) -> bool {
        self.standing.out_of_sync.as_ref().is_none_or(|out| out.first_wrong.is_none())
    }

    pub(super) fn begin_probation(&mut self) {
        (self.standing.probation, self.back_at) = (true, None);
    }

    pub(super) fn sync_state(&self) -> SyncState {
        if self.is_out_of_sync() {
            SyncState::OutOfSync
        } else if !self.doubts.is_empty() || !self.open.is_empty() {
            SyncState::InDoubt
        } else if self.standing.probation {
            SyncState::Probation
        } else if self.standing.unchecked {
            SyncState::Unchecked
        } else {
            SyncState::InSync
        }
    }
}
