//! What the proxy has concluded about a node. It is stored in the log, as a note of that node.
//!
//! After a rollback, an earlier version reads these records. It ignores fields that it does not know, but takes a record
//! with an unknown variant for that of a node in sync. So add optional fields, and no variant to an enum that it knows.

use serde::{Deserialize, Serialize};

use crate::finding::OutOfSync;
use crate::holdings::Holdings;
use crate::lineage::Lineage;

/// The part of a node's state that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub(crate) out_of_sync: Option<OutOfSync>,
    /// It was away, and serves nobody until it has been compared with another node.
    pub(crate) probation: bool,
    /// It serves, although nothing has shown that it kept its data.
    pub(crate) unchecked: bool,
    /// The first write that arrived after it came back into service unchecked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) serves_unchecked_from: Option<u64>,
    /// Its answers to earlier writes are from before it was last out of sync, and count for nothing.
    pub(crate) since: u64,
    /// Up to 0.5.0, the time at which it may have become a copy of some node. A start turns that into its lineage.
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
