//! What the proxy has concluded about a node. It is stored in the log, as a note of that node.
//!
//! After a rollback, an earlier version reads these records. It ignores fields that it does not know, but takes a record
//! with an unknown variant for that of a node in sync. So add optional fields, and no variant to an enum that it knows.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::finding::{Finding, OutOfSync, Reason};
use crate::holdings::Holdings;
use crate::lineage::Lineage;

/// Later than any write.
pub(crate) const NOT_BACK: u64 = u64::MAX;

/// The part of a node's state that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub(crate) out_of_sync: Option<OutOfSync>,
    /// It was away, and serves nobody until it has been compared with another node.
    pub(crate) probation: bool,
    /// It serves, although nothing has shown that it kept its data.
    pub(crate) unchecked: bool,
    /// The first write that arrived after an audit had ended its last absence, or [`NOT_BACK`]. `None` if it has had no
    /// absence on record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) back_from: Option<u64>,
    /// Its answers to earlier writes are from before it was last out of sync, and count for nothing.
    pub(crate) since: u64,
    /// When it may have become a copy of some node, in milliseconds since the Unix epoch. That is all that release 0.5.0
    /// knows of the lineage, so it is still written for the sake of a rollback.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) joined_ms: u64,
    /// It gets writes first.
    pub(crate) primary: bool,
    /// The last write that it had when it was last known to have its data. Later ones prove nothing, since an
    /// empty node gets them too.
    pub(crate) left_at: Option<u64>,
    /// Whether there is a [sign](Self::sign). Earlier versions store no more than that.
    is_suspect: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    sign: Option<Sign>,
    /// The first write since the counters last agreed at which it had a spare attempt, which may have used up an id.
    pub(crate) first_failed: Option<u64>,
    /// The sequences of the probes that it may lack, because an operator has declared it in sync without them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) excused: Vec<u64>,
    #[serde(skip_serializing_if = "Holdings::is_everything")]
    pub(crate) holdings: Holdings,
    #[serde(skip_serializing_if = "Lineage::is_empty")]
    pub(crate) lineage: Lineage,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A sign that a node may have lost data, which is too weak to take it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Sign {
    /// It differed, and had a [reason to stay](crate::stay).
    StayedDespiteFinding,
    /// Its response stood, although another node gave the same row a higher id.
    LowerId,
    /// It gave a new resource the id of an earlier one.
    ReusedId,
    /// Another version has stored it.
    #[serde(other)]
    Unknown,
}

impl Sign {
    /// What the node did, as a clause.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::StayedDespiteFinding => "differed while no better node could serve",
            Self::LowerId => "gave a new row a lower id than another node did",
            Self::ReusedId => "gave out an id twice",
            Self::Unknown => "showed a sign of lost data",
        }
    }
}

impl Record {
    /// Reads a stored record. One that cannot be read may have said that the node differs, or that it has the only copy
    /// of a write. So that node is out of sync until a person decides.
    pub fn from_json(stored: &[u8]) -> Self {
        serde_json::from_slice(stored).unwrap_or_else(|_| {
            let finding = Finding { is_record_unreadable: true, ..Finding::new(Reason::Lost, None) };
            let mut out_of_sync = OutOfSync::new(finding, Duration::ZERO);
            out_of_sync.must_resend_from(1);
            Self { out_of_sync: Some(out_of_sync), ..Self::default() }
        })
    }

    pub(crate) fn is_unreadable(&self) -> bool {
        self.out_of_sync.as_ref().is_some_and(|out_of_sync| out_of_sync.finding.is_record_unreadable)
    }

    /// The first sign against the node that nothing has cleared. Probes no longer vouch for such a node, and healing does
    /// not copy it.
    pub(crate) fn sign(&self) -> Option<Sign> {
        self.is_suspect.then(|| self.sign.unwrap_or(Sign::Unknown))
    }

    pub(crate) fn note_sign(&mut self, sign: Sign) {
        if !self.is_suspect {
            self.is_suspect = true;
            self.sign = Some(sign);
        }
    }

    pub(crate) fn clear_sign(&mut self) {
        self.is_suspect = false;
        self.sign = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_the_newer_fields_opens_whole() {
        let stored = r#"{"out_of_sync":{"finding":{"reason":"status","sequence":18,"status":404,"other":["h:1",201]},"found_ms":5,"first_wrong":18,"retried_before":null},"probation":true,"unchecked":true,"since":3,"primary":true}"#;
        let again = serde_json::to_string(&serde_json::from_str::<Record>(stored).unwrap()).unwrap();
        let newer = r#","left_at":null,"is_suspect":false,"first_failed":null"#;
        assert_eq!(again.replace(newer, ""), stored);
    }

    #[test]
    fn a_record_of_release_0_5_opens_whole() {
        let stored = r#"{"out_of_sync":{"finding":{"reason":"ids","sequence":9,"status":201,"other":["h:1",201],"is_counter_lower":false},"found_ms":70,"first_wrong":9,"retried_before":null,"sole_write":9},"probation":false,"unchecked":true,"since":3,"joined_ms":50,"primary":false,"left_at":2,"is_suspect":true,"first_failed":8,"excused":[1],"holdings":{"appeared":{"first_write":2,"time_ms":50},"is_unproven":true,"has_served":true,"first_skipped":null}}"#;
        let record = Record::from_json(stored.as_bytes());

        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        assert_eq!(record.sign(), Some(Sign::Unknown));
    }

    #[test]
    fn a_record_that_cannot_be_read_is_that_of_a_node_out_of_sync() {
        let with_new_reason = r#"{"out_of_sync":{"finding":{"reason":"later"},"found_ms":5}}"#;
        for stored in ["", "{", "null", r#"{"probation":7}"#, with_new_reason] {
            let record = Record::from_json(stored.as_bytes());
            assert!(record.is_unreadable(), "{stored}");

            let stored_again = serde_json::to_vec(&record).unwrap();
            assert_eq!(Record::from_json(&stored_again), record);
        }
    }

    #[test]
    fn a_record_of_release_0_3_opens() {
        let stored = r#"{"out_of_sync":null,"probation":false,"unchecked":true,"since":3,"primary":false,"left_at":2,"has_blind_spot":true,"is_suspect":true,"first_failed":9}"#;
        let expected = Record {
            unchecked: true,
            since: 3,
            left_at: Some(2),
            is_suspect: true,
            first_failed: Some(9),
            ..Record::default()
        };
        assert_eq!(serde_json::from_str::<Record>(stored).unwrap(), expected);
    }
}
