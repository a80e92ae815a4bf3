//! One node's response to a write, and how it compares with another's.

use common::delivery::Evidence;

use crate::finding::Reason;
use crate::fingerprint::Fingerprint;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Vote {
    /// `None` for a dead letter.
    pub(crate) status: Option<u16>,
    pub(crate) evidence: Evidence,
    /// The node applied the write once, and had differed in nothing before.
    pub(crate) is_reliable: bool,
    /// It is an earlier response, to which no verdict has objected.
    pub(crate) has_stood: bool,
    /// Since this response, an audit has found no loss at the other nodes.
    pub(crate) is_audited: bool,
    pub(crate) is_out_of_sync: bool,
    /// The node has handed out the id of an earlier resource, with this response or since.
    pub(crate) reuses_id: bool,
    /// Its counter may be higher than that of a node that has lost nothing.
    pub(crate) may_be_ahead: bool,
    /// The node has yet to finish a write that clients have seen, on which it may yet turn out to be wrong.
    pub(crate) is_provisional: bool,
}

/// Whether equal nodes give equal ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ids {
    Compared,
    /// The service generates them.
    Ignored,
}

/// What a status says about a write. All errors are of one class, since none of them has acknowledged anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Informational,
    Success,
    Redirect,
    Error,
    DeadLetter,
}

impl Vote {
    /// A response that is only compared with, and takes no part in a ruling.
    pub(crate) fn of_answer(status: u16, evidence: Evidence) -> Self {
        let status = Some(status);
        Self {
            status,
            evidence,
            is_reliable: false,
            has_stood: false,
            is_audited: false,
            is_out_of_sync: true,
            reuses_id: false,
            may_be_ahead: false,
            is_provisional: false,
        }
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        Fingerprint(self.evidence.fingerprint)
    }

    fn class(&self) -> Class {
        match self.status {
            Some(..200) => Class::Informational,
            Some(200..300) => Class::Success,
            Some(300..400) => Class::Redirect,
            Some(400..) => Class::Error,
            None => Class::DeadLetter,
        }
    }

    pub(crate) fn is_dead_letter(&self) -> bool {
        self.status.is_none()
    }

    pub(super) fn is_accepted(&self) -> bool {
        matches!(self.status, Some(..400))
    }

    pub(super) fn is_server_error(&self) -> bool {
        matches!(self.status, Some(500..))
    }

    /// Whether the node may have had the write before.
    pub(super) fn is_repeat(&self) -> bool {
        self.evidence.in_doubt || self.evidence.resent
    }

    pub(super) fn is_harmless_repeat(&self) -> bool {
        self.is_repeat() && self.fingerprint().is_idempotent()
    }

    /// Whether it may have deleted the target itself, in an earlier attempt.
    fn found_it_deleted(&self) -> bool {
        self.is_harmless_repeat() && self.fingerprint().is_delete() && matches!(self.status, Some(404 | 410))
    }

    pub(super) fn may_have_applied(&self) -> bool {
        self.is_accepted() || self.found_it_deleted()
    }

    pub(crate) fn has_counter(&self) -> bool {
        self.status == Some(201) && self.fingerprint().has_counters()
    }

    /// Whether both have created something, and this node has given it a lower number.
    pub(crate) fn counts_less_than(&self, other: &Self) -> bool {
        let are_successes = self.class() == Class::Success && other.class() == Class::Success;
        are_successes && self.fingerprint().counts_less_than(other.fingerprint())
    }

    /// Whether the node may not have stored the write that another has accepted. With 2xx it has, if under another id.
    /// A redirect to a different place may be the refusal of a form.
    pub(crate) fn refuses(&self, accepted: &Self) -> bool {
        self.class() != Class::Success && !self.agrees_with(accepted, Ids::Compared)
    }

    pub(super) fn agrees_with(&self, other: &Self, ids: Ids) -> bool {
        self.difference(other, ids).is_none()
    }

    /// Why two final responses show different states.
    pub(super) fn difference(&self, other: &Self, ids: Ids) -> Option<Reason> {
        if self.has_other_result_than(other) {
            return Some(Reason::Status);
        }
        if ids == Ids::Ignored || !self.has_other_ids_than(other) {
            return None;
        }

        // What `updates.compare-body` selects is hashed with the ids.
        Some(if self.fingerprint().is_strict() { Reason::Body } else { Reason::Ids })
    }

    fn has_other_result_than(&self, other: &Self) -> bool {
        if !self.found_it_deleted() && !other.found_it_deleted() {
            return self.class() != other.class();
        }

        // A repeated DELETE that finds nothing fits a success, and another 4xx. It does not fit a node that has failed,
        // since its first attempt may have deleted what that one still has.
        let have_both_applied = self.may_have_applied() && other.may_have_applied();
        let has_failure = self.is_server_error() || other.is_server_error();
        !have_both_applied && (has_failure || self.class() != other.class())
    }

    /// A repeat may respond differently, such as with "replaced" for "created", and a broken response has only a part.
    fn has_other_ids_than(&self, other: &Self) -> bool {
        let is_comparable = |vote: &Self| !vote.is_harmless_repeat() && !vote.evidence.broken;
        let are_comparable = self.is_accepted() && is_comparable(self) && is_comparable(other);

        are_comparable && self.fingerprint().same_ids(other.fingerprint()) == Some(false)
    }
}
