//! Why a node is out of sync.

use std::time::Duration;

use serde::{Deserialize, Serialize};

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
    /// A write that it has acknowledged, and that the nodes in sync have refused. Only releases up to 0.6.0 let those
    /// stay in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) sole_write: Option<u64>,
}

impl OutOfSync {
    pub(crate) fn new(finding: Finding, now: Duration) -> Self {
        Self {
            first_wrong: finding.first_to_resend(),
            finding,
            found_ms: now.as_millis() as u64,
            retried_before: None,
            sole_write: None,
        }
    }

    /// With one more finding. The first one stands, unless a repair by resending has begun since.
    pub(crate) fn with(self, finding: Finding, now: Duration) -> Self {
        let first_wrong = self.first_wrong.into_iter().chain(finding.first_to_resend()).min();

        if self.retried_before.is_some() {
            Self { first_wrong, sole_write: self.sole_write, ..Self::new(finding, now) }
        } else {
            Self { first_wrong, ..self }
        }
    }

    /// Resending repairs the node only if it covers the first write on which the node was wrong.
    pub(crate) fn resending(mut self, from: Option<u64>, end: u64) -> Self {
        self.first_wrong.take_if(|first_wrong| from.is_some_and(|from| from <= *first_wrong));
        self.retried_before = self.first_wrong.is_none().then_some(end);
        self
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
    /// It is the other node that may have the write twice. Only releases up to 0.6.0 let such a node serve.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_write_once: bool,
    /// What the log had concluded about the node cannot be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_record_unreadable: bool,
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
    /// Its answer broke off. Only releases up to 0.6.0 have stored this.
    BrokeOff,
    /// It may have applied a write that the others never will.
    Rejected,
    /// It lacks a resource that the others have.
    Data,
    /// Its `health-check.state-url` differs.
    State,
    /// Its table of ids is full.
    TableFull,
    /// Redis has lost a write that it lacks, or the record of whether it differs is lost or cannot be read.
    Lost,
    /// Writes went to other nodes while it had no queue, or a clone to it did not finish.
    Missed,
    /// It was not in the log's first list of nodes, and nothing has shown that it has the earlier data.
    New,
    /// A probe has used up a resource there.
    UsedUp,
    /// What it calls the ids in a response could not be learnt.
    Unlearnt,
}

impl Reason {
    /// Whether the log has not sent the node all writes. Every other reason comes from its responses.
    pub fn is_lack_of_writes(self) -> bool {
        matches!(self, Self::Missed | Self::New | Self::Lost)
    }
}

impl Finding {
    pub(crate) fn new(reason: Reason, sequence: Option<u64>) -> Self {
        Self {
            reason,
            sequence,
            status: None,
            other: None,
            is_counter_lower: None,
            has_write_once: false,
            is_record_unreadable: false,
        }
    }

    /// A dead letter can be retried by itself. An audit does not say since when a node differs.
    fn first_to_resend(&self) -> Option<u64> {
        (self.reason != Reason::DeadLetter).then(|| self.sequence.unwrap_or(1))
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
            Reason::Ids if self.is_counter_lower == Some(false) => format!(
                "Its response to write {write} has a higher id than that of {other}, so either it has used up \
                 ids, or the nodes in sync have lost data: compare them first"
            ),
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
            Reason::Repeated | Reason::Unproven if self.has_write_once => format!(
                "It has applied write {write} once, but {other} may have applied it twice, and has served \
                 clients since"
            ),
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
            Reason::Unproven if self.status.is_none() || theirs == 0 => {
                format!("Write {write} was in flight when the proxy stopped, and nothing shows that it and {other} agree on it")
            }
            Reason::Unproven => format!(
                "It may have applied write {write} twice, and its response ({status}) does not show whether \
                 it did"
            ),
            Reason::BrokeOff => {
                format!("Its response to write {write} broke off, while that of {other} was complete")
            }
            Reason::Rejected if self.other.is_some() => format!(
                "It has applied write {write}, to which {other} gave no response, so nothing shows whether \
                 both have it"
            ),
            Reason::Rejected => format!("It may have applied write {write}, which was rejected"),
            Reason::Data if status < 300 && theirs >= 400 => {
                format!("It still has a resource that was deleted, and {other} does not: it has old data")
            }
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
            Reason::Lost if self.is_record_unreadable => {
                "Its record in the log cannot be read, so nothing is known of its data: a newer version may have \
                 written that record"
                    .to_owned()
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
            Reason::New => {
                "It is new, and nothing shows that it has the data from before it was listed".to_owned()
            }
            Reason::UsedUp => format!(
                "A probe has used up what write {write} has made there: the service gives it out only once"
            ),
            Reason::Unlearnt => format!(
                "The ids in its response to write {write} could not be paired with those that the client got"
            ),
        }
    }
}
