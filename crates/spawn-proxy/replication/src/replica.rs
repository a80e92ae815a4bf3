//! The one record of an active node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::node::NodeId;

use crate::event::Observation;
use crate::finding::{Finding, OutOfSync};
use crate::probe::Probe;
use crate::record::Record;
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
    /// Pending writes that it gets again in spite of a denial, each with the beginning of that grace.
    pub(crate) denied_since: BTreeMap<u64, Duration>,
    /// The beginning of the one grace that all its doubts share.
    pub(crate) doubts_denied_since: Option<Duration>,
    /// Writes whose answers wait for a verdict.
    pub(crate) open: BTreeMap<u64, OpenCase>,
    /// For each path, the answers in a row in which it alone had a different body.
    pub(crate) strikes: BTreeMap<Box<str>, u8>,
    /// A path with too many of those. That may be lost data, or only a new version of the service.
    pub(crate) odd_path: Option<Box<str>>,
    pub(crate) newest_answered: u64,
    /// No later write has got another node's response while this one lacked it.
    pub(crate) newest_answered_elsewhere: u64,
    /// The last write at which it had a [spare attempt](Replica::note_spare_attempt).
    pub(crate) newest_spare_attempt: u64,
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

/// The failed attempts at one write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failure {
    pub(crate) since: Duration,
    /// The status of the last attempt; `None` if it had no response.
    pub(crate) status: Option<u16>,
    /// The number of attempts without a response.
    pub(crate) unanswered: u32,
}

impl Failure {
    pub(crate) fn new(now: Duration) -> Self {
        Self { since: now, status: None, unanswered: 0 }
    }

    pub(crate) fn may_have_changed_data(&self) -> bool {
        self.status.is_some_and(may_have_changed_data)
    }
}

/// Whether a service may have stored something before it failed with this status. With 503, it has not begun.
pub(crate) fn may_have_changed_data(status: u16) -> bool {
    status >= 500 && status != 503
}

/// A response that waits for its verdict.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenCase {
    pub(crate) since: Duration,
    /// The newest write that a client may have seen by then.
    pub(crate) floor: u64,
    /// Only an audit can decide it.
    pub(crate) is_disputed: bool,
}

impl OpenCase {
    pub(crate) fn new(now: Duration, floor: u64) -> Self {
        Self { since: now, floor, is_disputed: false }
    }
}

/// What audits need and have shown.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// `None` while it is away.
    pub(crate) returned: Option<Return>,
    /// The last write that it had when it last left.
    pub(crate) left_at: u64,
    /// It cannot have applied a later write before it last left. Zero if it has never left.
    pub(crate) newest_at_risk: u64,
    pub(crate) differences: Vec<NotedDifference>,
    /// The beginning of its last audit; zero if it has had none since it left.
    pub(crate) audited: Duration,
    /// The beginning of its last audit that found nothing against the other nodes.
    pub(crate) others_cleared: Duration,
}

/// The end of a node's last absence.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Return {
    pub(crate) time: Duration,
    /// The newest write that a client may have seen by then. The node is compared once it has that.
    pub(crate) floor: u64,
}

/// A probe in which a node differs, while the grace runs.
#[derive(Debug, Clone)]
pub(crate) struct NotedDifference {
    pub(crate) probe: Probe,
    pub(crate) since: Duration,
}

impl Replica {
    pub(crate) fn new(id: NodeId, observed: Observation, record: Record) -> Self {
        Self {
            id,
            observed,
            saved: record.clone(),
            record,
            published: None,
            writes: Writes::default(),
            checks: Checks::default(),
        }
    }

    pub(crate) fn is_out_of_sync(&self) -> bool {
        self.record.out_of_sync.is_some()
    }

    /// An attempt at this write has failed or has had no response. It may have used up an id that the other nodes have
    /// not, so a higher counter at this node proves nothing until the counters agree again.
    pub(crate) fn note_spare_attempt(&mut self, sequence: u64) {
        let first = self.record.first_failed.get_or_insert(sequence);
        *first = sequence.min(*first);
        self.writes.newest_spare_attempt = self.writes.newest_spare_attempt.max(sequence);
    }

    /// Whether a spare attempt at an earlier write may have set its counter ahead.
    pub(crate) fn may_have_counted_too_far(&self, sequence: u64) -> bool {
        self.record.first_failed.is_some_and(|first| first < sequence)
    }

    /// All nodes have given the row of this write the same id. That says nothing of what the node has done since.
    pub(crate) fn note_equal_counters(&mut self, sequence: u64) {
        if self.writes.newest_spare_attempt <= sequence {
            self.record.first_failed = None;
        }
        if self.writes.newest_answered <= sequence {
            self.record.clear_sign();
        }
    }

    /// Whether it can be sent requests.
    pub(crate) fn is_present(&self) -> bool {
        self.observed.is_up && !self.observed.in_maintenance
    }

    pub(crate) fn takes_writes(&self) -> bool {
        !self.observed.is_draining && !self.observed.is_copied
    }

    /// Whether it will be sent this write soon.
    pub(crate) fn gets(&self, sequence: u64) -> bool {
        self.is_present() && sequence <= self.observed.last
    }

    /// Whether it had the same data as the others before the writes that are being judged.
    pub(crate) fn is_admitted(&self) -> bool {
        !self.is_out_of_sync() && !self.record.probation
    }

    /// Whether it is admitted, and has not been away since it was last known to have its data.
    pub(crate) fn is_checked(&self) -> bool {
        self.is_admitted() && !self.record.unchecked
    }

    /// Whether other nodes are a better choice for clients, although it may serve them.
    pub(crate) fn is_second_choice(&self) -> bool {
        self.record.unchecked || self.writes.odd_path.is_some()
    }

    /// Whether it is known to have kept its data, so that healing may copy it.
    pub(crate) fn may_be_source(&self) -> bool {
        self.is_unquestioned() && !self.record.unchecked
    }

    /// Whether healing may copy it over the node with this finding. Where reads need a login, probes are often of no
    /// use, and sooner or later every node is unchecked. Such a node will do if it has stayed since before the finding.
    pub(crate) fn may_be_source_against(&self, finding: &Finding) -> bool {
        self.may_be_source() || self.is_unquestioned() && self.has_stayed_since(finding)
    }

    /// Whether it was in service when the write of this finding arrived, and has not been away since.
    pub(crate) fn has_stayed_since(&self, finding: &Finding) -> bool {
        match self.record.back_from {
            Some(from) => finding.sequence.is_some_and(|sequence| from <= sequence),
            None => !self.record.unchecked,
        }
    }

    fn is_unquestioned(&self) -> bool {
        self.is_admitted()
            && !self.is_newcomer()
            && self.record.sign().is_none()
            && self.writes.odd_path.is_none()
    }

    pub(crate) fn is_newcomer(&self) -> bool {
        self.record.holdings.is_newcomer()
    }

    pub(crate) fn is_available(&self) -> bool {
        self.is_admitted() && self.is_present()
    }

    /// Whether it is available, and none of its writes is in question.
    pub(crate) fn is_clear(&self) -> bool {
        self.is_available() && self.first_doubt().is_none()
    }

    /// Whether others may be measured against its answer to this write.
    pub(crate) fn has_vote(&self, sequence: u64) -> bool {
        self.is_admitted() && !self.has_doubt_before(sequence)
    }

    /// Whether it had the right data when it got this write, as far as is known.
    pub(crate) fn was_right_at(&self, sequence: u64) -> bool {
        // A finding without a write is from an audit, and does not say since when the node differs.
        let is_before_finding = |out: &OutOfSync| out.finding.sequence.is_some_and(|first| sequence < first);
        sequence >= self.record.since && self.record.out_of_sync.as_ref().is_none_or(is_before_finding)
    }

    /// Whether its responses still decide anything about it. They do for a node that a retry may yet repair.
    pub(crate) fn is_judged(&self) -> bool {
        self.record.out_of_sync.as_ref().is_none_or(|out| out.first_wrong.is_none())
    }

    /// Whether the node has been present without a break since the probe's target was known to exist. Such a
    /// node cannot have got the target back from a backup.
    pub(crate) fn has_been_present_since(&self, probe: &Probe) -> bool {
        self.checks.returned.is_some_and(|returned| returned.time <= probe.confirmed)
    }

    /// The first write that it may have applied without a response, or whose verdict it waits for.
    pub(crate) fn first_doubt(&self) -> Option<u64> {
        self.writes.doubts.first().into_iter().chain(self.writes.open.keys().next()).min().copied()
    }

    pub(crate) fn has_doubt_before(&self, sequence: u64) -> bool {
        self.first_doubt().is_some_and(|first| first < sequence)
    }

    /// Its oldest open case, if that waits for an audit.
    pub(crate) fn dispute(&self) -> Option<&OpenCase> {
        self.writes.open.values().next().filter(|case| case.is_disputed)
    }

    /// The last write that it got before it may have come to differ.
    pub(crate) fn last_write_before_difference(&self) -> u64 {
        let left_at = self.record.left_at.filter(|_| self.record.probation || self.record.unchecked);
        let differs_at = self.record.out_of_sync.as_ref().and_then(|out| out.finding.sequence);
        left_at.or(differs_at.map(|sequence| sequence - 1)).unwrap_or(u64::MAX)
    }
}
