//! What operators can do about a node that is out of sync or inactive. What the log knows comes first, and then the
//! calls of the API, with the likeliest first.

use common::node::NodeId;

use super::Group;
use crate::event::Ledger;
use crate::finding::{Finding, Reason};
use crate::grounds::Obstacle;
use crate::replica::Replica;

impl Group {
    /// Both sides of a difference, and the calls that decide for each. Empty unless the node is out of sync.
    pub fn next_step(&self, id: &NodeId, ledger: &dyn Ledger) -> String {
        let Some(replica) = self.find(id).map(|node| &self.replicas[node]) else { return String::new() };
        let Some(finding) = replica.record.out_of_sync.as_ref().map(|known| &known.finding) else {
            return String::new();
        };

        let mut sentences = Vec::new();
        sentences.extend(self.why_healing_waits(id));
        sentences.extend(self.first_step(replica, finding, ledger));
        sentences.extend(self.choices(replica, finding));

        if replica.is_newcomer() && finding.reason == Reason::Missed {
            sentences.push(format!(
                "If it is a known node under a new address, remove that address, DELETE /absent-nodes/{id}, and add it again with --moved-node OLD={id}"
            ));
        }
        sentences.join(". ")
    }

    /// The same for an inactive node, which may be the target of a clone that has failed.
    pub fn next_step_for_inactive(&self, id: &NodeId, ledger: &dyn Ledger) -> String {
        let path = api_path(id);
        let mut sentences = Vec::new();
        sentences.extend(self.why_healing_waits(id));
        if self.healing.will_try_again(id) {
            sentences.push("Healing will try again".to_owned());
        }

        let stored = ledger.stored(id);
        if let Some(sync) = stored.first_missed.and_then(|first| sync_call(id, first, ledger)) {
            sentences.push(format!(
                r#"If nobody has changed its data, bring it back with the writes that it has missed: PUT {path} {{"active":true,"maintenance":true}}, {sync}, PUT {path} {{"maintenance":false}}"#
            ));
        }

        let has_as_much = |source: &&Replica| source.record.holdings.cover(&stored.record.holdings);
        let in_sync = self.in_sync_by_fitness();
        let source = in_sync.iter().copied().find(has_as_much);
        match (source, in_sync.first()) {
            (Some(source), _) => sentences.push(overwrite_call(id, &source.id)),
            (None, Some(other)) => sentences.push(what_it_lacks(other)),
            (None, None) => {}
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

    /// What to know or to do before a clone, or instead of it.
    fn first_step(&self, replica: &Replica, finding: &Finding, ledger: &dyn Ledger) -> Option<String> {
        if replica.is_newcomer() && finding.reason != Reason::TableFull {
            let first = replica.record.holdings.first_write();
            let caution = if replica.record.holdings.may_have_sole_writes() {
                ", but back it up first: it may have accepted a write that the older nodes have refused"
            } else {
                ""
            };
            return Some(format!(
                "It is new, and was sent none of the writes before write {first}. Fill it with a clone{caution}"
            ));
        }

        Some(match finding.reason {
            Reason::DeadLetter => "Repair the node and retry its dead letters, or clone it".to_owned(),
            // No setting translates a counter.
            Reason::Ids if finding.is_counter_lower.is_some() => return None,
            Reason::Ids if self.policy.has_primary => {
                "If the service generates these ids, set a translate.min-length that covers them".to_owned()
            }
            Reason::Ids => {
                "If the service generates these ids, use --mode primary, with a translate.min-length that covers them".to_owned()
            }
            Reason::TableFull => "Raise translate.max-ids first".to_owned(),
            Reason::Missed => {
                format!("If nobody has changed its data, send it the writes that it has missed: {}", sync_call(&replica.id, finding.sequence?, ledger)?)
            }
            _ => return None,
        })
    }

    fn choices(&self, replica: &Replica, finding: &Finding) -> Vec<String> {
        let id = &replica.id;
        let declare = format!("POST {}/in-sync", api_path(id));
        let in_sync = self.in_sync_by_fitness();
        let Some(fittest) = in_sync.first() else {
            return vec![format!("No active node is in sync. If this one has the right data: {declare}")];
        };

        let out_of_sync: Vec<&Replica> =
            self.replicas.iter().filter(|other| other.is_out_of_sync()).collect();
        let mut sentences =
            vec![format!("In sync: {}; out of sync: {}", names(&in_sync), names(&out_of_sync))];

        let has_as_much = |source: &&&Replica| source.record.holdings.cover(&replica.record.holdings);
        let Some(source) = in_sync.iter().find(has_as_much) else {
            let overwrite = overwrite_call(id, &fittest.id);
            let replace = replace_calls(&in_sync, id);
            let has_higher_ids = finding.is_counter_lower == Some(false);
            let seems_fuller = has_higher_ids || fittest.is_newcomer() && finding.reason != Reason::Data;

            sentences.push(what_it_lacks(fittest));
            sentences.extend(if seems_fuller { [replace, overwrite] } else { [overwrite, replace] });
            return sentences;
        };
        sentences.push(overwrite_call(id, &source.id));

        // Without its table of ids, even a node with the right data must not serve.
        let may_lack_table = finding.reason == Reason::Missed && finding.sequence == Some(1);
        if may_lack_table && self.policy.has_primary {
            return sentences;
        }
        let may_be_the_right_one =
            in_sync.len() == 1 || self.healing.obstacle(id).is_some_and(Obstacle::speaks_against_source);
        if may_be_the_right_one && !replica.is_newcomer() {
            sentences.push(replace_calls(&in_sync, id));
        }
        sentences.push(format!("If the difference does not matter: {declare}"));
        sentences
    }

    /// The nodes in sync, with the best source for a clone first.
    fn in_sync_by_fitness(&self) -> Vec<&Replica> {
        let mut in_sync: Vec<&Replica> =
            self.replicas.iter().filter(|replica| !replica.is_out_of_sync()).collect();
        in_sync
            .sort_by_key(|replica| (!replica.is_present(), !replica.may_be_source(), replica.record.primary));
        in_sync
    }
}

/// The call that sends a node its missed writes, if it would get each once and in order. It is refused once that has
/// changed. A node that may have missed write 1 may as well have all writes.
fn sync_call(id: &NodeId, first_missed: u64, ledger: &dyn Ledger) -> Option<String> {
    let is_safe = first_missed > 1 && ledger.can_send_once(id, first_missed);
    is_safe.then(|| format!("POST {}/sync?from={first_missed}&repeat=false", api_path(id)))
}

fn clone_call(to: &NodeId, from: &NodeId) -> String {
    format!("POST {}/clone?from={from}", api_path(to))
}

fn overwrite_call(id: &NodeId, source: &NodeId) -> String {
    format!("To overwrite this node with {source}: {}", clone_call(id, source))
}

/// The others are deactivated first, because their responses would take this node out again.
fn replace_calls(others: &[&Replica], id: &NodeId) -> String {
    let deactivate =
        |other: &&Replica| format!(r#"PUT {}?discard=true {{"active":false}}"#, api_path(&other.id));
    let declare = format!("POST {}/in-sync", api_path(id));
    let clones = others.iter().map(|other| clone_call(&other.id, id));
    let calls: Vec<String> = others.iter().map(deactivate).chain([declare]).chain(clones).collect();

    let pause = if others.len() == 1 {
        "between the first two calls"
    } else {
        "until in-sync, and each clone must end before the next"
    };
    format!("To overwrite {} with this node (no node serves {pause}): {}", names(others), calls.join(", "))
}

/// Why a node in sync is no source for an older one.
fn what_it_lacks(source: &Replica) -> String {
    let holdings = &source.record.holdings;
    let lacked = match (holdings.first_skipped(), holdings.first_write()) {
        (Some(first), _) => format!("has skipped write {first}"),
        (None, 1) => "joined later than this node".to_owned(),
        (None, first) => format!("joined later than this node, at write {first}"),
    };
    format!(
        "{} {lacked}, so each of the two may have data that the other lacks: back both up, and compare them",
        source.id
    )
}

/// The path of a node in spawn-proxy's API.
pub fn api_path(id: &NodeId) -> String {
    format!("/nodes/{}/{}", id.host(), id.port())
}

fn names(replicas: &[&Replica]) -> String {
    replicas.iter().map(|replica| replica.id.as_str()).collect::<Vec<_>>().join(", ")
}
