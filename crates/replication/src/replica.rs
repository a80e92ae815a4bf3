//! The one record of an active node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::node::NodeId;

use crate::event::Observation;
use crate::finding::Record;
use crate::probe::Probe;
use crate::role::Assignment;

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) id: NodeId,
    pub(crate) observed: Observation,
    /// The part that outlasts a restart.
    pub(crate) record: Record,
    /// The last effects, so that only changes are stored and published.
    pub(crate) saved: Record,
    pub(crate) published: Option<Assignment>,
    pub(crate) writes: Writes,
    pub(crate) checks: Checks,
}

/// What its answers to writes have shown.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// Pending writes that it may have applied already.
    pub(crate) doubts: BTreeSet<u64>,
    /// Pending writes that it has failed.
    pub(crate) failures: BTreeMap<u64, Failure>,
    /// Writes whose answers wait for a verdict.
    pub(crate) open: BTreeMap<u64, OpenCase>,
    /// For each path, the answers in a row in which it alone had a different body.
    pub(crate) strikes: BTreeMap<Box<str>, u8>,
    /// A path with too many of those. That may be lost data, or only a new version of the service.
    pub(crate) odd_path: Option<Box<str>>,
    pub(crate) newest_answered: u64,
    /// The last write that it answered with the id of an earlier resource.
    pub(crate) reused_id: u64,
    /// It refuses a write that another node has answered.
    pub(crate) is_failing: bool,
}

impl Writes {
    pub(crate) fn forget_strikes(&mut self) {
        self.strikes.clear();
        self.odd_path = None;
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Failure {
    pub(crate) since: Duration,
    /// That of the last attempt; 0 if it had no answer.
    pub(crate) status: u16,
    pub(crate) unanswered: u32,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenCase {
    pub(crate) since: Duration,
    /// Only an audit can decide it.
    pub(crate) is_disputed: bool,
}

/// What audits need and have shown.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The time and the floor of its last return; `None` while it is away.
    pub(crate) returned: Option<(Duration, u64)>,
    /// The last write that it had when it last left.
    pub(crate) left_at: u64,
    /// The probes in which it differs, and since when.
    pub(crate) differences: Vec<(Probe, Duration)>,
    /// The beginning of its last audit.
    pub(crate) audited: Duration,
    /// The beginning of its last audit that found nothing against the other nodes.
    pub(crate) others_cleared: Duration,
}

impl Replica {
    pub(crate) fn is_out_of_sync(&self) -> bool {
        self.record.out_of_sync.is_some()
    }

    pub(crate) fn is_present(&self) -> bool {
        self.observed.is_up && !self.observed.in_maintenance
    }

    /// Whether it will be sent this write soon.
    pub(crate) fn gets(&self, sequence: u64) -> bool {
        self.is_present() && sequence <= self.observed.last
    }

    /// Whether it had the same data as the others before the writes that are being judged.
    pub(crate) fn is_admitted(&self) -> bool {
        !self.is_out_of_sync() && !self.record.probation
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.is_admitted() && !self.record.unchecked
    }

    /// Whether other nodes are a better choice for clients, although it may serve them.
    pub(crate) fn is_second_choice(&self) -> bool {
        self.record.unchecked || self.writes.odd_path.is_some()
    }

    /// Whether nothing speaks against its data, so that healing may copy it.
    pub(crate) fn may_be_source(&self) -> bool {
        self.is_admitted() && !self.is_second_choice() && !self.record.is_suspect
    }

    pub(crate) fn is_available(&self) -> bool {
        self.is_admitted() && self.is_present()
    }

    /// Whether it is available, and no write of its own is in question.
    pub(crate) fn is_clear(&self) -> bool {
        self.is_available() && self.first_doubt().is_none()
    }

    /// Whether others may be measured against its answer to this write.
    pub(crate) fn has_vote(&self, sequence: u64) -> bool {
        self.is_admitted() && self.first_doubt().is_none_or(|first| first >= sequence)
    }

    /// Whether it had the right data when it got this write, as far as is known.
    pub(crate) fn was_right_at(&self, sequence: u64) -> bool {
        let out = self.record.out_of_sync.as_ref();
        sequence >= self.record.since && out.is_none_or(|out| Some(sequence) < out.finding.sequence)
    }

    /// Whether its answers still decide anything about it.
    pub(crate) fn is_judged(&self) -> bool {
        self.record.out_of_sync.as_ref().is_none_or(|out| out.first_wrong.is_none())
    }

    /// Whether it has been here ever since the probe's target was known to exist, so that it cannot have got the
    /// target back from a backup.
    pub(crate) fn is_witness(&self, probe: &Probe) -> bool {
        self.checks.returned.is_some_and(|(at, _)| at <= probe.confirmed)
    }

    pub(crate) fn first_doubt(&self) -> Option<u64> {
        self.writes.doubts.first().into_iter().chain(self.writes.open.keys().next()).min().copied()
    }

    /// The last write that it got before it may have come to differ.
    pub(crate) fn last_write_before_difference(&self) -> u64 {
        let left_at = self.record.left_at.filter(|_| self.record.probation || self.record.unchecked);
        let differs_at = self.record.out_of_sync.as_ref().and_then(|out| out.finding.sequence);
        left_at.or(differs_at.map(|sequence| sequence - 1)).unwrap_or(u64::MAX)
    }
}
