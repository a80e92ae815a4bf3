//! What operators are shown of a node, and what they can do about one that is out of sync.

use common::node::NodeId;
use serde::Serialize;

use super::Group;
use crate::finding::{Finding, OutOfSync, Reason};
use crate::replica::Replica;

/// Whether a node is known to have the same data as the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    /// Nothing says that it differs.
    InSync,
    /// It serves, but nothing has shown that it kept its data while it was away, or its bodies differ.
    Unchecked,
    /// It was away, and serves nobody until it has been compared.
    Probation,
    /// It serves nobody until one of its responses has been judged.
    InDoubt,
    /// It differs, and serves nobody.
    OutOfSync,
}

/// What operators are shown of a node.
#[derive(Debug, Clone)]
pub struct NodeReport {
    /// Whether it is known to have the same data as the others.
    pub status: Status,
    /// Why it is out of sync.
    pub out_of_sync: Option<OutOfSync>,
    /// What an operator can do about that; empty if it is not out of sync.
    pub next_step: String,
    /// Nothing has shown that it kept its data while it was away. Otherwise it is unchecked only for its bodies.
    pub may_have_lost_data: bool,
    /// The first write that it is in doubt about.
    pub doubt: Option<u64>,
}

impl Group {
    /// What is known of an active node; `None` if nodes are not judged.
    pub fn report(&self, id: &NodeId) -> Option<NodeReport> {
        let replica = &self.replicas[self.find(id).filter(|_| self.policy.takes_out)?];
        let out_of_sync = replica.record.out_of_sync.clone();
        let next_step = out_of_sync.as_ref().map(|out_of_sync| self.next_step(id, &out_of_sync.finding));

        Some(NodeReport {
            status: status(replica),
            out_of_sync,
            next_step: next_step.unwrap_or_default(),
            may_have_lost_data: replica.record.unchecked,
            doubt: replica.first_doubt(),
        })
    }

    /// What an operator can do about an inactive node, which may be the target of a clone that has failed.
    pub fn next_step_for_inactive(&self, id: &NodeId) -> String {
        let path = api_path(id);
        let mut sentences = Vec::new();
        sentences.extend(self.why_healing_waits(id));
        if self.healing.will_try_again(id) {
            sentences.push("Healing will try again".to_owned());
        }

        if let Some(source) = self.in_sync_by_fitness().first().map(|replica| &replica.id) {
            sentences.push(format!("To overwrite this node with {source}: POST {path}/clone?from={source}"));
        }
        if self.healing.obstacle(id).is_some() {
            let advice = "Compare their data first: if this node's is better, follow \"When healing waits\" in the manual";
            sentences.push(advice.to_owned());
        } else {
            sentences
                .push(format!(r#"To activate it with the data that it has: PUT {path} {{"active":true}}"#));
        }
        sentences.join(". ")
    }

    fn why_healing_waits(&self, id: &NodeId) -> Option<String> {
        let obstacle = self.healing.obstacle(id)?;
        Some(format!("Healing waits for a person, because {}", obstacle.explanation()))
    }

    /// The nodes in sync, with the best source for a clone first.
    fn in_sync_by_fitness(&self) -> Vec<&Replica> {
        let mut in_sync: Vec<&Replica> =
            self.replicas.iter().filter(|replica| !replica.is_out_of_sync()).collect();
        in_sync
            .sort_by_key(|replica| (!replica.is_present(), !replica.may_be_source(), replica.record.primary));
        in_sync
    }

    /// Both sides of a difference, and the calls of the API that decide for each.
    pub(super) fn next_step(&self, id: &NodeId, finding: &Finding) -> String {
        let path = api_path(id);
        let mut sentences = Vec::new();
        sentences.extend(self.why_healing_waits(id));
        sentences.extend(self.first_step(id, finding));

        let in_sync = self.in_sync_by_fitness();
        let out_of_sync: Vec<&Replica> =
            self.replicas.iter().filter(|replica| replica.is_out_of_sync()).collect();
        let Some(source) = in_sync.first().map(|replica| &replica.id) else {
            sentences.push(format!(
                "No active node is in sync. If this one has the right data: POST {path}/in-sync"
            ));
            return sentences.join(". ");
        };

        sentences.push(format!("In sync: {}; out of sync: {}", names(&in_sync), names(&out_of_sync)));
        sentences.push(format!("To overwrite this node with {source}: POST {path}/clone?from={source}"));

        // Without its table of ids, even a node with the right data must not serve.
        if may_be_new(finding) && self.policy.has_primary {
            return sentences.join(". ");
        }
        if in_sync.len() == 1 {
            // It is deactivated first, because its responses would take this node out again.
            let other = api_path(source);
            sentences.push(format!(
                r#"To overwrite {source} with this node (no node serves between the first two calls): PUT {other}?discard=true {{"active":false}}, POST {path}/in-sync, POST {other}/clone?from={id}"#
            ));
        }
        sentences.push(format!("If the difference does not matter: POST {path}/in-sync"));
        sentences.join(". ")
    }

    /// What to do before a clone, or instead of it.
    fn first_step(&self, id: &NodeId, finding: &Finding) -> Option<String> {
        Some(match finding.reason {
            Reason::DeadLetter => "Repair the node and retry its dead letters, or clone it".to_owned(),
            Reason::Ids if self.policy.has_primary => {
                "If the service generates these ids, set a translate.min-length that covers them".to_owned()
            }
            Reason::Ids => {
                "If the service generates these ids, use --mode primary, with a translate.min-length that covers them".to_owned()
            }
            Reason::TableFull => "Raise translate.max-ids first".to_owned(),
            Reason::Missed if may_be_new(finding) => format!(
                "If it is a known node under a new address, remove that address, DELETE /absent-nodes/{id}, and add it again with --moved-node OLD={id}"
            ),
            Reason::Missed => format!(
                "If it has all earlier writes, you can resend the later ones while the log holds them, but any that it has got since it returned, or under another address, is then applied twice: POST {}/sync?from={}",
                api_path(id),
                finding.sequence?
            ),
            _ => return None,
        })
    }
}

/// Whether the proxy knows nothing of the node's data. Resending all writes could then double every one.
fn may_be_new(finding: &Finding) -> bool {
    finding.reason == Reason::Missed && finding.sequence == Some(1)
}

fn status(replica: &Replica) -> Status {
    if replica.is_out_of_sync() {
        Status::OutOfSync
    } else if replica.first_doubt().is_some() {
        Status::InDoubt
    } else if replica.record.probation {
        Status::Probation
    } else if replica.is_second_choice() {
        Status::Unchecked
    } else {
        Status::InSync
    }
}

/// The path of a node in spawn-proxy's API.
pub fn api_path(id: &NodeId) -> String {
    format!("/nodes/{}/{}", id.host(), id.port())
}

fn names(replicas: &[&Replica]) -> String {
    replicas.iter().map(|replica| replica.id.as_str()).collect::<Vec<_>>().join(", ")
}
