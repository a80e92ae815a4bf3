//! The one record of an active node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use common::node::NodeId;

use crate::event::Observation;
use crate::finding::{Finding, Reason};
use crate::probe::{Probe, ProbeKind};
use crate::record::Record;
use crate::role::Assignment;
use crate::standing::Standing;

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
    /// One of those is decided. It may then lack what a client was told, or have it twice after a repeat.
    pub(crate) doubts_decided_write: bool,
    /// Pending writes that it has failed.
    pub(crate) failures: BTreeMap<u64, Failure>,
    /// Pending writes that it gets again in spite of a denial, each with the beginning of that grace.
    pub(crate) denied_since: BTreeMap<u64, Duration>,
    /// Writes on which it contradicts a reference that no other node confirms, each with the time of its response.
    pub(crate) disputes: BTreeMap<u64, Duration>,
    /// For each path, the answers in a row in which it alone had a different body.
    pub(crate) strikes: BTreeMap<Box<str>, u8>,
    /// A path with too many of those. That may be lost data, or only a new version of the service.
    pub(crate) odd_path: Option<Box<str>>,
    pub(crate) newest_answered: u64,
    /// No later write has got another node's response while this one lacked it.
    pub(crate) newest_answered_elsewhere: u64,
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

    /// Whether it can be the client's response if no other node does better. The other refusals ask for a later attempt.
    pub(crate) fn may_stand(&self) -> bool {
        self.may_have_changed_data() || self.status.is_some_and(is_denial)
    }
}

/// Whether a response with this status may as well come from a web server whose application is being deployed.
pub fn is_denial(status: u16) -> bool {
    matches!(status, 401 | 403 | 404 | 405)
}

/// Whether a service may have stored something before it responded with this status. With 503, it has not begun.
pub(crate) fn may_have_changed_data(status: u16) -> bool {
    matches!(status, ..400 | 500..) && status != 503
}

/// What audits need and have shown.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// `None` while it is away.
    pub(crate) returned: Option<Return>,
    /// The last write that it had when it last left.
    pub(crate) left_at: u64,
    pub(crate) differences: Vec<NotedDifference>,
    /// Its last audit could neither admit it, nor show that another node is right.
    pub(crate) is_unvouched: bool,
    /// The beginning of its last audit; zero if it has had none since it left.
    pub(crate) audited: Duration,
    /// The beginning of its last audit that found nothing against the other nodes.
    pub(crate) others_cleared: Duration,
}

impl Checks {
    /// The node takes part in no audit until it has finished this write.
    pub(crate) fn ask_after(&mut self, sequence: u64) {
        if let Some(returned) = &mut self.returned {
            returned.newest = returned.newest.max(sequence);
        }
    }
}

/// The end of a node's last absence.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Return {
    pub(crate) time: Duration,
    /// The newest write by then. The node is compared once it has that.
    pub(crate) newest: u64,
}

/// A probe in which a node differs, while the grace runs.
#[derive(Debug, Clone)]
pub(crate) struct NotedDifference {
    pub(crate) probe: Probe,
    pub(crate) since: Duration,
    /// The node that has the resource got it later.
    pub(crate) may_have_expired: bool,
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
        self.record.out_of_sync().is_some()
    }

    /// Whether it can be sent requests.
    pub(crate) fn is_present(&self) -> bool {
        self.observed.is_up && !self.observed.in_maintenance
    }

    /// A wrapper knows whether the node has kept its data, but not whether that equals the others'.
    pub(crate) fn is_asked_for(&self, probe: &Probe) -> bool {
        !self.observed.is_wrapped || probe.kind == ProbeKind::State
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
        matches!(self.record.standing(), Standing::InSync | Standing::Unchecked)
    }

    pub(crate) fn is_returning(&self) -> bool {
        *self.record.standing() == Standing::Returning
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        *self.record.standing() == Standing::Unchecked
    }

    /// Whether it is admitted, and has not been away since it was last known to have its data.
    pub(crate) fn is_checked(&self) -> bool {
        *self.record.standing() == Standing::InSync
    }

    /// Whether other nodes are a better choice for clients, although it may serve them.
    pub(crate) fn is_second_choice(&self) -> bool {
        self.is_unchecked() || self.writes.odd_path.is_some()
    }

    /// Whether it is known to have kept its data, so that healing may copy it.
    pub(crate) fn may_be_source(&self) -> bool {
        self.is_checked() && self.writes.odd_path.is_none()
    }

    /// Whether healing may copy it over the node with this finding. Where reads need a login, probes are often of no
    /// use, and sooner or later every node is unchecked. Such a node will do if it has stayed since before the finding.
    pub(crate) fn may_be_source_against(&self, finding: &Finding) -> bool {
        let is_known = self.is_checked() || self.is_unchecked() && self.has_stayed_since(finding);
        is_known && self.writes.odd_path.is_none()
    }

    /// Whether it was in service when the write of this finding arrived, and has not been away since.
    pub(crate) fn has_stayed_since(&self, finding: &Finding) -> bool {
        match self.record.back_from {
            Some(from) => finding.sequence.is_some_and(|sequence| from <= sequence),
            None => !self.is_unchecked(),
        }
    }

    pub(crate) fn is_newcomer(&self) -> bool {
        self.record.holdings.is_newcomer()
    }

    pub(crate) fn is_out_for(&self, reason: Reason) -> bool {
        self.record.out_of_sync().is_some_and(|out_of_sync| out_of_sync.finding.reason == reason)
    }

    pub(crate) fn is_available(&self) -> bool {
        self.is_admitted() && self.is_present()
    }

    /// Whether it is available, and none of its writes is in question.
    pub(crate) fn is_clear(&self) -> bool {
        self.is_available() && self.first_doubt().is_none()
    }

    /// Whether the node has been present without a break since the probe's target was known to exist. Such a
    /// node cannot have got the target back from a backup.
    pub(crate) fn has_been_present_since(&self, probe: &Probe) -> bool {
        self.checks.returned.is_some_and(|returned| returned.time <= probe.confirmed)
    }

    /// The first write that it may have applied without a response, or whose verdict it waits for.
    pub(crate) fn first_doubt(&self) -> Option<u64> {
        self.writes.doubts.first().into_iter().chain(self.writes.disputes.keys().next()).min().copied()
    }

    /// The last write that it got before it may have come to differ.
    pub(crate) fn last_write_before_difference(&self) -> u64 {
        let differs_at = self.record.out_of_sync().and_then(|out| out.finding.sequence);
        self.record.left_at.or(differs_at.map(|sequence| sequence - 1)).unwrap_or(u64::MAX)
    }
}
