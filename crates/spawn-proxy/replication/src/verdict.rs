//! Compares one node's response to a write with the reference, which is the response that the client got.

use common::delivery::{DeliveryState, Evidence, Progress};

use crate::finding::Reason;
use crate::fingerprint::Fingerprint;

/// How a node has ended a write.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Response {
    /// `None` for a dead letter.
    pub(crate) status: Option<u16>,
    pub(crate) evidence: Evidence,
}

/// What a status says about a write. All errors are of one class, since none of them has acknowledged anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Success,
    Redirect,
    Error,
}

/// What shows that a node which may have had a write before has it only once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proof {
    /// Nothing. A response such as `ok` is the same after one attempt as after two (invariant 4). So is one with a number
    /// that the write has not drawn, such as a price.
    None,
    /// The response has the number of a new resource, and a second copy would have got the next one.
    NewNumber,
    /// The service has recognized the repeat by its `Idempotency-Key`.
    KnownKey,
}

impl Response {
    pub(crate) fn of(progress: Progress) -> Self {
        let is_delivered = progress.state == DeliveryState::Delivered;
        Self { status: is_delivered.then_some(progress.status), evidence: progress.evidence }
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        Fingerprint::from_bits(self.evidence.fingerprint)
    }

    fn class(&self) -> Class {
        match self.status {
            Some(..300) => Class::Success,
            Some(300..400) => Class::Redirect,
            Some(400..) | None => Class::Error,
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.class() != Class::Error
    }

    /// Whether it leaves open what the write has done. A client expects neither that it is stored, nor that it is not.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.status, None | Some(500..))
    }

    /// Whether the proxy has crashed during the attempt, which has been given up since.
    fn is_unknown(&self) -> bool {
        self.status.is_none() && self.evidence.broken
    }

    fn is_harmless_repeat(&self) -> bool {
        (self.evidence.in_doubt || self.evidence.resent) && self.fingerprint().is_idempotent()
    }

    /// Whether the node may have deleted the target itself, in an earlier attempt.
    pub(crate) fn found_it_deleted(&self) -> bool {
        self.is_harmless_repeat() && self.fingerprint().is_delete() && matches!(self.status, Some(404 | 410))
    }

    pub(crate) fn may_have_applied(&self) -> bool {
        self.is_accepted() || self.found_it_deleted()
    }

    pub(crate) fn has_counter(&self) -> bool {
        self.status == Some(201) && self.fingerprint().has_counters()
    }

    /// Whether two errors, which agree, may have left different things behind.
    pub(crate) fn may_have_failed_otherwise_than(&self, other: &Self) -> bool {
        let are_errors = !self.is_accepted() && !other.is_accepted();
        are_errors && (self.has_failed() || self.status != other.status)
    }

    /// Why this response shows that its node has other data than that of the reference.
    pub(crate) fn difference(&self, reference: &Self) -> Option<Reason> {
        if self.is_unknown() || reference.is_unknown() && !self.may_have_applied() {
            return Some(Reason::Unproven);
        }
        if self.status.is_none() {
            return reference.may_have_applied().then_some(Reason::DeadLetter);
        }
        if reference.status.is_none() {
            return self.may_have_applied().then_some(Reason::Rejected);
        }
        if self.fingerprint() == Fingerprint::OF_CACHE_PURGE && !self.has_failed() && !reference.has_failed()
        {
            return None;
        }
        if self.has_other_result_than(reference) {
            return Some(Reason::Status);
        }
        if self.is_accepted() && self.fingerprint().has_other_unread_body_than(reference.fingerprint()) {
            return Some(Reason::Unlearnt);
        }

        // What `updates.compare-body` selects is hashed with the ids.
        let reason = if self.fingerprint().is_strict() { Reason::Body } else { Reason::Ids };
        self.has_other_ids_than(reference).then_some(reason)
    }

    /// Like [`Self::difference`], for the response to a repeat of a write that does harm twice.
    pub(crate) fn difference_of_repeat(&self, reference: &Self, proof: Proof) -> Option<Reason> {
        let own = self.fingerprint();
        let other = reference.fingerprint();

        match self.difference(reference) {
            // What `updates.compare-body` selects tells a refusal, and not a second copy.
            Some(Reason::Body) => return Some(Reason::Body),
            Some(_) => return Some(Reason::Repeated),
            None if self.is_accepted() && own.contradicts(other) => return Some(Reason::Repeated),
            None => {}
        }

        let is_proven = match proof {
            Proof::None => false,
            Proof::NewNumber => self.is_accepted() && own.same_ids(other) == Some(true),
            Proof::KnownKey => true,
        };
        (!is_proven).then_some(Reason::Unproven)
    }

    fn has_other_result_than(&self, other: &Self) -> bool {
        if !self.found_it_deleted() && !other.found_it_deleted() {
            return self.class() != other.class();
        }

        // A repeated DELETE that finds nothing fits a success, and another 4xx. It does not fit a node that has failed,
        // since its first attempt may have deleted what that one still has.
        let have_both_applied = self.may_have_applied() && other.may_have_applied();
        !have_both_applied && (self.has_failed() || other.has_failed())
    }

    /// A repeat may respond differently, such as with "replaced" for "created".
    fn has_other_ids_than(&self, other: &Self) -> bool {
        let are_comparable = self.is_accepted() && !self.is_harmless_repeat() && !other.is_harmless_repeat();
        are_comparable && self.fingerprint().same_ids(other.fingerprint()) == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ComparedFields;

    const DEAD_LETTER: u16 = 0;

    fn response(method: &str, status: u16, body: &str) -> Response {
        let fingerprint = Fingerprint::of(None, Some(body.as_bytes()), &ComparedFields::default())
            .of_write(method != "POST", method == "DELETE");
        let evidence = Evidence { fingerprint: fingerprint.bits(), ..Evidence::default() };
        Response { status: Some(status).filter(|status| *status != DEAD_LETTER), evidence }
    }

    fn repeat(method: &str, status: u16, body: &str) -> Response {
        let mut response = response(method, status, body);
        response.evidence.in_doubt = true;
        response
    }

    #[test]
    fn responses_differ_by_their_class_and_their_ids() {
        let reference = response("POST", 201, r#"{"id":8,"version":"one"}"#);
        let difference = |status, body| response("POST", status, body).difference(&reference);

        assert_eq!(difference(200, r#"{"id":8,"version":"two"}"#), None);
        assert_eq!(difference(201, r#"{"id":9,"version":"one"}"#), Some(Reason::Ids));
        assert_eq!(difference(302, ""), Some(Reason::Status));
        assert_eq!(difference(409, ""), Some(Reason::Status));
        assert_eq!(difference(DEAD_LETTER, ""), Some(Reason::DeadLetter));
    }

    #[test]
    fn all_errors_agree_and_none_agrees_with_a_success() {
        for reference in [403, 500, DEAD_LETTER].map(|status| response("POST", status, "")) {
            for status in [404, 502, DEAD_LETTER] {
                assert_eq!(response("POST", status, "").difference(&reference), None);
            }
            assert!(response("POST", 200, "").difference(&reference).is_some());
        }
    }

    #[test]
    fn only_a_new_number_or_a_known_key_proves_a_single_copy() {
        let judge = |own, theirs, proof| {
            repeat("POST", 201, own).difference_of_repeat(&response("POST", 201, theirs), proof)
        };

        assert_eq!(judge(r#"{"id":8}"#, r#"{"id":8}"#, Proof::NewNumber), None);
        assert_eq!(judge(r#"{"id":9}"#, r#"{"id":8}"#, Proof::NewNumber), Some(Reason::Repeated));
        assert_eq!(judge("ok", "ok", Proof::KnownKey), None);
        assert_eq!(judge(r#"{"sum":9}"#, r#"{"sum":8}"#, Proof::KnownKey), Some(Reason::Repeated));
        assert_eq!(judge(r#"{"price":50}"#, r#"{"price":50}"#, Proof::None), Some(Reason::Unproven));
    }

    #[test]
    fn a_repeated_delete_may_find_nothing_unless_the_reference_has_failed() {
        let difference = |own: Response, status| own.difference(&response("DELETE", status, ""));

        assert_eq!(difference(repeat("DELETE", 404, ""), 204), None);
        assert_eq!(difference(repeat("DELETE", 404, ""), 403), None);
        assert_eq!(difference(repeat("DELETE", 404, ""), 500), Some(Reason::Status));
        assert_eq!(difference(response("DELETE", 404, ""), 204), Some(Reason::Status));
    }
}
