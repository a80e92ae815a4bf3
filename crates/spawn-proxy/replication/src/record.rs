//! What the proxy has concluded about a node. It is stored in the log, as a note of that node.
//!
//! After a rollback, release 0.6.0 reads these records. It ignores fields that it does not know, and takes a record with
//! an unknown variant for that of a node out of sync.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::finding::{Finding, OutOfSync, Reason};
use crate::holdings::Holdings;
use crate::lineage::Lineage;
use crate::standing::{Change, Standing};

/// Later than any write.
pub(crate) const NOT_BACK: u64 = u64::MAX;

/// The part of a node's state that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredRecord", into = "StoredRecord")]
pub struct Record {
    standing: Standing,
    /// The first write that arrived after an audit had ended its last absence, or [`NOT_BACK`]. `None` if it has had no
    /// absence on record.
    pub(crate) back_from: Option<u64>,
    /// An operator has accepted what it has made of the earlier writes, so they are no longer judged.
    pub(crate) since: u64,
    /// Release 0.5.0 has stored that it may be a copy of some node, and its lineage does not say so yet.
    pub(crate) lacks_lineage: bool,
    /// It gets writes first.
    pub(crate) primary: bool,
    /// The last write that it had when it ceased to be in sync by an absence. Later ones prove nothing, since an empty
    /// node gets them too.
    pub(crate) left_at: Option<u64>,
    /// The sequences of the probes that it may lack, because an operator has declared it in sync without them.
    pub(crate) excused: Vec<u64>,
    /// A write has failed since all nodes last gave a row the same number, and may have used one up at only some of them.
    pub(crate) may_count_apart: bool,
    pub(crate) holdings: Holdings,
    pub(crate) lineage: Lineage,
}

impl Record {
    /// Reads a stored record. One that cannot be read may have said that the node differs, or that it has the only copy
    /// of a write. So that node is out of sync until a person decides.
    pub fn from_json(stored: &[u8]) -> Self {
        serde_json::from_slice(stored).unwrap_or_else(|_| {
            let finding = Finding { is_record_unreadable: true, ..Finding::new(Reason::Lost, None) };
            Self { standing: Standing::Out(OutOfSync::new(finding, Duration::ZERO)), ..Self::default() }
        })
    }

    pub(crate) fn standing(&self) -> &Standing {
        &self.standing
    }

    /// The only function that changes a node's standing.
    pub(crate) fn change_standing(&mut self, change: Change, now: Duration) {
        self.standing = std::mem::take(&mut self.standing).after(change, now);

        if self.standing == Standing::InSync {
            self.left_at = None;
        }
    }

    pub(crate) fn out_of_sync(&self) -> Option<&OutOfSync> {
        match &self.standing {
            Standing::Out(out_of_sync) => Some(out_of_sync),
            _ => None,
        }
    }

    pub(crate) fn is_unreadable(&self) -> bool {
        self.out_of_sync().is_some_and(|out_of_sync| out_of_sync.finding.is_record_unreadable)
    }
}

/// A record as all releases store it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredRecord {
    out_of_sync: Option<OutOfSync>,
    probation: bool,
    unchecked: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    back_from: Option<u64>,
    since: u64,
    /// Without a lineage, any other number than 0 says that the node may be a copy.
    #[serde(skip_serializing_if = "is_zero")]
    joined_ms: u64,
    primary: bool,
    left_at: Option<u64>,
    /// Releases up to 0.6.0 let a node serve in spite of a sign that it had lost data.
    #[serde(skip_serializing)]
    is_suspect: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    excused: Vec<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_count_apart: bool,
    #[serde(skip_serializing_if = "Holdings::is_everything")]
    holdings: Holdings,
    #[serde(skip_serializing_if = "Lineage::is_empty")]
    lineage: Lineage,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl From<StoredRecord> for Record {
    fn from(stored: StoredRecord) -> Self {
        // Without these two, no probe vouches for a suspect node, and healing does not copy it.
        let was_away = stored.probation || stored.unchecked;
        let left_at = stored.left_at.filter(|_| was_away && !stored.is_suspect);
        let back_from = if stored.is_suspect { Some(NOT_BACK) } else { stored.back_from };

        let standing = match stored.out_of_sync {
            Some(out_of_sync) => Standing::Out(out_of_sync),
            None if stored.probation => Standing::Returning,
            None if stored.unchecked || stored.is_suspect => Standing::Unchecked,
            None => Standing::InSync,
        };

        let StoredRecord { since, joined_ms, primary, excused, may_count_apart, holdings, lineage, .. } =
            stored;
        Self {
            standing,
            back_from,
            since,
            lacks_lineage: joined_ms > 0 && lineage.is_empty(),
            primary,
            left_at,
            excused,
            may_count_apart,
            holdings,
            lineage,
        }
    }
}

impl From<Record> for StoredRecord {
    fn from(record: Record) -> Self {
        let out_of_sync = record.out_of_sync().cloned();
        let was_away_before_finding = out_of_sync.is_some() && record.left_at.is_some();
        let probation = record.standing == Standing::Returning || was_away_before_finding;
        let unchecked = record.standing == Standing::Unchecked;

        Self {
            out_of_sync,
            probation,
            unchecked,
            back_from: record.back_from,
            since: record.since,
            joined_ms: record.lacks_lineage.into(),
            primary: record.primary,
            left_at: record.left_at,
            is_suspect: false,
            excused: record.excused,
            may_count_apart: record.may_count_apart,
            holdings: record.holdings,
            lineage: record.lineage,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_without_the_newer_fields_opens_whole() {
        let stored = r#"{"out_of_sync":{"finding":{"reason":"status","sequence":18,"status":404,"other":["h:1",201]},"found_ms":5,"first_wrong":18,"retried_before":null},"probation":false,"unchecked":false,"since":3,"primary":true}"#;
        let again = serde_json::to_string(&Record::from_json(stored.as_bytes())).unwrap();

        assert_eq!(again.replace(r#","left_at":null"#, ""), stored);
    }

    #[test]
    fn a_record_of_release_0_5_keeps_what_forbids_an_overwrite() {
        let stored = r#"{"out_of_sync":{"finding":{"reason":"ids","sequence":9,"status":201,"other":["h:1",201],"is_counter_lower":false},"found_ms":70,"first_wrong":9,"retried_before":null,"sole_write":9},"probation":false,"unchecked":true,"since":3,"joined_ms":50,"primary":false,"left_at":2,"is_suspect":false,"first_failed":8,"excused":[1],"holdings":{"appeared":{"first_write":2,"time_ms":50},"is_unproven":true,"has_served":true,"first_skipped":null}}"#;
        let record = Record::from_json(stored.as_bytes());

        assert_eq!(record.out_of_sync().unwrap().sole_write, Some(9));
        assert!(record.holdings.may_have_sole_writes());
        assert_eq!((record.since, record.lacks_lineage, record.left_at), (3, true, Some(2)));
        assert_eq!(Record::from_json(&serde_json::to_vec(&record).unwrap()), record);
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
    fn a_suspect_node_of_an_earlier_release_is_unchecked() {
        let stored = r#"{"out_of_sync":null,"probation":false,"unchecked":false,"since":3,"primary":false,"left_at":2,"has_blind_spot":true,"is_suspect":true,"first_failed":9}"#;
        let expected = Record {
            standing: Standing::Unchecked,
            since: 3,
            back_from: Some(NOT_BACK),
            ..Record::default()
        };

        assert_eq!(Record::from_json(stored.as_bytes()), expected);
    }
}
