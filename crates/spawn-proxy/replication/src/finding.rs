//! What the proxy has concluded about a node. It is stored in the log, as a note of that node.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::holdings::Holdings;

/// The part of a node's state that outlasts a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub(crate) out_of_sync: Option<OutOfSync>,
    /// It was away, and serves nobody until it has been compared with another node.
    pub(crate) probation: bool,
    /// It serves, although nothing has shown that it kept its data.
    pub(crate) unchecked: bool,
    /// Its answers to earlier writes are from before it was last out of sync, and count for nothing.
    pub(crate) since: u64,
    /// When it last joined the running group or was declared in sync, in milliseconds since the Unix epoch. It may be a
    /// copy of another node from then, so it is no second opinion on earlier findings.
    pub(crate) joined_ms: u64,
    /// It gets writes first.
    pub(crate) primary: bool,
    /// The last write that it had when it was last known to have its data. Later ones prove nothing, since an
    /// empty node gets them too.
    pub(crate) left_at: Option<u64>,
    /// There was a sign that it has lost data, though too weak for a verdict. Probes no longer vouch for it, and
    /// healing does not copy it.
    pub(crate) is_suspect: bool,
    /// The first write that has failed since counters last agreed. It may have used up an id on some nodes.
    pub(crate) first_failed: Option<u64>,
    /// The sequences of the probes that it may lack, because an operator has declared it in sync without them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) excused: Vec<u64>,
    #[serde(skip_serializing_if = "Holdings::is_everything")]
    pub(crate) holdings: Holdings,
}

/// The state of a node that differs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutOfSync {
    /// How it differs.
    pub finding: Finding,
    /// When it was found, in milliseconds since the Unix epoch.
    pub found_ms: u64,
    /// The first write that a sync must resend to repair it; `None` if it only lacks dead letters, or a sync is
    /// resending that write.
    pub(crate) first_wrong: Option<u64>,
    /// An operator has sent writes again: it is on probation once it has those before this sequence.
    pub(crate) retried_before: Option<u64>,
    /// A write that it has acknowledged, and that the nodes in sync have refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sole_write: Option<u64>,
}

impl OutOfSync {
    pub(crate) fn new(finding: Finding, now: Duration) -> Self {
        Self {
            finding,
            found_ms: now.as_millis() as u64,
            first_wrong: None,
            retried_before: None,
            sole_write: None,
        }
    }

    /// Notes what a sync has to resend because of one more finding.
    pub(crate) fn add(&mut self, finding: &Finding) {
        // A dead letter can be retried by itself. An audit does not say since when a node differs.
        if finding.reason != Reason::DeadLetter {
            self.must_resend_from(finding.sequence.unwrap_or(1));
        }
    }

    pub(crate) fn must_resend_from(&mut self, sequence: u64) {
        self.first_wrong = Some(self.first_wrong.map_or(sequence, |first| first.min(sequence)));
    }
}

/// How a node was found to differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of difference.
    pub reason: Reason,
    /// The write that showed it; `None` if a read did.
    pub sequence: Option<u64>,
    /// The status of the node's answer.
    pub status: Option<u16>,
    /// The node that it was compared with, and the status of that one's answer.
    pub other: Option<(String, u16)>,
    /// The ids in both answers are counters, and this one is lower or higher.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) is_counter_lower: Option<bool>,
}

/// The kinds of difference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// Another class of status.
    Status,
    /// Another `Location` or id.
    Ids,
    /// A different body, in a part that counts at once, or in a verified read.
    Body,
    /// It never accepted a write that another node did.
    DeadLetter,
    /// It got a write twice, and its answer shows that.
    Repeated,
    /// It got a write twice, and its answer shows nothing.
    Unproven,
    /// Its answer broke off.
    BrokeOff,
    /// It may have applied a write that the others never will.
    Rejected,
    /// It lacks a resource that the others have.
    Data,
    /// Its `health-check.state-url` differs.
    State,
    /// Its table of ids is full.
    TableFull,
    /// Redis has lost a write that it lacks, or the record of how it differs.
    Lost,
    /// Writes went to other nodes while it had no queue, or a clone to it did not finish.
    Missed,
}

impl Finding {
    pub(crate) fn new(reason: Reason, sequence: Option<u64>) -> Self {
        Self { reason, sequence, status: None, other: None, is_counter_lower: None }
    }

    /// What happened, as a sentence.
    pub fn message(&self) -> String {
        let write = self.sequence.unwrap_or_default();
        let status = self.status.unwrap_or_default();
        let (other, theirs) = self.other.as_ref().map_or(("", 0), |(node, status)| (node, *status));

        match self.reason {
            Reason::Status => {
                format!("It responded to write {write} with {status}, and {other} with {theirs}")
            }
            Reason::Ids if self.is_counter_lower == Some(true) => {
                format!(
                    "Its response to write {write} has a lower id than that of {other}, so it seems to lack \
                     data"
                )
            }
            Reason::Ids => {
                format!("Its response to write {write} has a different id or Location than that of {other}")
            }
            Reason::Body if self.sequence.is_none() => {
                "It alone responds to a verified read with a different body".to_owned()
            }
            Reason::Body => {
                format!("Its response to write {write} has a different body than that of {other}")
            }
            Reason::DeadLetter => format!("Write {write} is a dead letter here, and {other} accepted it"),
            Reason::Repeated if status == theirs => {
                format!(
                    "It may have applied write {write} twice: its response has a different id or different \
                     content than that of {other}"
                )
            }
            Reason::Repeated => format!(
                "It may have applied write {write} twice: its response ({status}) differs from that of \
                 {other} ({theirs})"
            ),
            Reason::Unproven => format!(
                "It may have applied write {write} twice, and its response ({status}) does not show whether \
                 it did"
            ),
            Reason::BrokeOff => {
                format!("Its response to write {write} broke off, while that of {other} was complete")
            }
            Reason::Rejected => format!("It may have applied write {write}, which was rejected"),
            Reason::Data if status < 300 => {
                format!("It lacks the last version of a resource, which {other} has: it has lost data")
            }
            Reason::Data => {
                format!(
                    "It responds to a recent read with {status}, and {other} with {theirs}: it has lost data"
                )
            }
            Reason::State => {
                format!(
                    "Its health-check.state-url differs from that of {other}, although both have the same \
                     writes"
                )
            }
            Reason::Lost if self.sequence.is_none() => {
                "It was out of sync when Redis lost the end of the log".to_owned()
            }
            Reason::Lost => format!("It lacks write {write}, which another node has and Redis has lost"),
            Reason::Missed if write == 1 => {
                "Nothing is known of its data: it is new, was listed under another address, left before the \
                 first write, or a clone to it did not finish"
                    .to_owned()
            }
            Reason::Missed => format!(
                "It was inactive or not in the list of nodes, and has missed the writes from {write} on"
            ),
            Reason::TableFull => format!("Its table of ids was full at write {write}"),
        }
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
        assert_eq!(again.replace(newer, "").replace(r#""joined_ms":0,"#, ""), stored);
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
