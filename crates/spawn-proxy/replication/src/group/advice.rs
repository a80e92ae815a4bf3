//! What operators can do about a node that is out of sync, unchecked, parked or inactive. What the log knows comes first,
//! and then the choices, with the likeliest first.

use common::node::NodeId;

use super::Group;
use crate::event::Ledger;
use crate::finding::{Finding, Reason};
use crate::grounds::Obstacle;
use crate::repair::{Advice, Repair};
use crate::replica::Replica;

impl Group {
    /// What to know and to do about a node in the list. Empty if it needs no person.
    pub fn advice(&self, id: &NodeId, ledger: &dyn Ledger) -> Vec<Advice> {
        let Some(node) = self.find(id) else { return self.advice_for_inactive(id, ledger) };
        let replica = &self.replicas[node];

        match replica.record.out_of_sync() {
            Some(known) => self.advice_for_out_of_sync(replica, &known.finding, ledger),
            None if self.waits_for_good_copy(replica) => advice_for_doubt(replica),
            None if self.may_lack_data(replica) => self.advice_for_unchecked(replica),
            None => Vec::new(),
        }
    }

    /// What to know and to do about a node whose queue was dropped because it filled the log.
    pub fn advice_for_parked(&self, id: &NodeId) -> Vec<Advice> {
        let refill = self.find(id).and_then(|node| self.refill(&self.replicas[node]));
        Vec::from_iter(refill)
    }

    /// The advice for a node that is out of sync, as one text with the calls of the API. Empty for any other node.
    pub fn next_step(&self, id: &NodeId, ledger: &dyn Ledger) -> String {
        if !self.find(id).is_some_and(|node| self.replicas[node].is_out_of_sync()) {
            return String::new();
        }

        let sentences: Vec<String> = self.advice(id, ledger).iter().map(Advice::with_api_calls).collect();
        sentences.join(". ")
    }

    /// Whether a node that is out of sync has been sent writes again, and no difference has shown since.
    pub fn is_resending_to(&self, id: &NodeId) -> bool {
        let out_of_sync = self.find(id).and_then(|node| self.replicas[node].record.out_of_sync());
        out_of_sync.is_some_and(|known| known.retried_before.is_some())
    }

    fn advice_for_out_of_sync(
        &self,
        replica: &Replica,
        finding: &Finding,
        ledger: &dyn Ledger,
    ) -> Vec<Advice> {
        let id = &replica.id;
        let mut advice = Vec::from_iter(self.why_healing_waits(id));
        advice.extend(self.first_step(replica, finding, ledger));
        advice.extend(self.choices(replica, finding));

        if replica.is_newcomer() && matches!(finding.reason, Reason::Missed | Reason::New) {
            advice.push(Advice::note(format!(
                "If it is a known node under a new address or name, remove it from the list, forget it as an absent node, and add it again with its old name, or with --moved-node OLD={id}"
            )));
        }
        advice
    }

    /// An inactive node may be the target of a clone that has failed.
    fn advice_for_inactive(&self, id: &NodeId, ledger: &dyn Ledger) -> Vec<Advice> {
        let mut advice = Vec::from_iter(self.why_healing_waits(id));
        if self.healing.will_try_again(id) {
            advice.push(Advice::note("Healing will try again"));
        }

        let stored = ledger.stored(id);
        if let Some(from) = stored.first_missed.filter(|first| can_resend(id, *first, ledger)) {
            advice.push(Advice::choice(
                "If nobody has changed its data, bring it back with the writes that it has missed",
                Repair::Resend { node: id.clone(), from, needs_activation: true },
            ));
        }

        let has_as_much = |source: &&Replica| source.record.holdings.cover(&stored.record.holdings);
        let in_sync = self.in_sync_by_fitness();
        if let Some(source) = in_sync.iter().copied().find(has_as_much) {
            advice.push(overwrite(id, source, false));
        } else if let Some(fittest) = in_sync.first() {
            advice.push(what_it_lacks(fittest));
        }

        let would_be_out_of_sync = stored.first_missed.is_some() || stored.record.out_of_sync().is_some();
        if self.healing.obstacle(id).is_some() {
            advice.push(Advice::note(
                "Compare their data first: if this node's is better, follow \"When healing waits\" in the manual",
            ));
        } else if !would_be_out_of_sync {
            advice.push(Advice::choice(
                "To activate it with the data that it has",
                Repair::Activate(id.clone()),
            ));
        } else if in_sync.is_empty() || !self.may_lack_table(stored.first_missed) {
            advice.push(Advice::choice(
                "If you know that it has all data, for example because you have copied it",
                Repair::DeclareInSync { node: id.clone(), needs_activation: true },
            ));
        }
        advice
    }

    /// Such a node probably has its data, although no probe can show that.
    fn advice_for_unchecked(&self, replica: &Replica) -> Vec<Advice> {
        let mut advice = vec![declare_in_sync("If you have compared it, and it has all data", &replica.id)];
        advice.extend(self.refill(replica));
        advice
    }

    /// A node that is a second choice only for the bodies of its responses needs no repair, since it may be in an upgrade.
    fn may_lack_data(&self, replica: &Replica) -> bool {
        self.policy.takes_out && (replica.is_unchecked() || replica.checks.is_unvouched)
    }

    fn waits_for_good_copy(&self, replica: &Replica) -> bool {
        replica.writes.doubts_decided_write && replica.is_present() && !self.has_serving_node()
    }

    /// Without its table of ids, even a node with the right data must not serve.
    fn may_lack_table(&self, first_missed: Option<u64>) -> bool {
        self.policy.translates && first_missed == Some(1)
    }

    /// A clone from a node against which nothing speaks, if there is one.
    fn refill(&self, replica: &Replica) -> Option<Advice> {
        let can_fill_it = |source: &&Replica| {
            source.id != replica.id
                && source.may_be_source()
                && source.record.holdings.cover(&replica.record.holdings)
        };
        let source = self.in_sync_by_fitness().into_iter().find(can_fill_it)?;

        Some(overwrite(&replica.id, source, !replica.is_out_of_sync()))
    }

    fn why_healing_waits(&self, id: &NodeId) -> Option<Advice> {
        let obstacle = self.healing.obstacle(id)?;
        Some(Advice::note(format!("Healing waits for a person, because {}", obstacle.explanation())))
    }

    /// What to know or to do before a clone, or instead of it.
    fn first_step(&self, replica: &Replica, finding: &Finding, ledger: &dyn Ledger) -> Option<Advice> {
        if replica.is_newcomer() && finding.reason != Reason::TableFull {
            return Some(what_a_newcomer_lacks(replica));
        }

        let id = &replica.id;
        Some(match finding.reason {
            Reason::DeadLetter => Advice::choice(
                "Once you have fixed what made it refuse the write, retry its dead letters",
                Repair::RetryDeadLetters(id.clone()),
            ),
            Reason::Ids if self.may_have_rejected_id(finding) => Advice::note(
                "If the service uses up an id for a write that it denies, take that status out of updates.reject-on",
            ),
            // No setting translates a counter.
            Reason::Ids if finding.is_counter_lower.is_some() => return None,
            Reason::Ids if self.policy.translates => Advice::note(
                "If the service generates these ids, set a translate.min-length that covers them",
            ),
            Reason::Ids => Advice::note(
                "If the service generates these ids, use --mode primary, with a translate.min-length that covers them",
            ),
            Reason::TableFull => Advice::note("Raise translate.max-ids first"),
            Reason::Unlearnt => Advice::note("First do what the log's warning about this write advises"),
            Reason::UsedUp => Advice::note("First add the path of such resources to reads.verify-except"),
            Reason::Missed => {
                let from = finding.sequence.filter(|first| can_resend(id, *first, ledger))?;
                Advice::choice(
                    "If nobody has changed its data, send it the writes that it has missed",
                    Repair::Resend { node: id.clone(), from, needs_activation: false },
                )
            }
            _ => return None,
        })
    }

    /// Whether the primary may have used up an id on a write that no other node got.
    fn may_have_rejected_id(&self, finding: &Finding) -> bool {
        finding.is_counter_lower == Some(true) && self.has_rejected_denial
    }

    /// Both sides of a difference, and the repairs that decide for each.
    fn choices(&self, replica: &Replica, finding: &Finding) -> Vec<Advice> {
        let id = &replica.id;
        let in_sync = self.in_sync_by_fitness();
        let Some(fittest) = in_sync.first() else {
            return vec![declare_in_sync("No active node is in sync. If this one has the right data", id)];
        };

        let out_of_sync: Vec<&Replica> =
            self.replicas.iter().filter(|other| other.is_out_of_sync()).collect();
        let sides = format!("In sync: {}; out of sync: {}", names(&in_sync), names(&out_of_sync));
        let mut advice = vec![Advice::note(sides)];

        let has_higher_ids = finding.is_counter_lower == Some(false);
        let has_as_much = |source: &&&Replica| source.record.holdings.cover(&replica.record.holdings);
        let Some(source) = in_sync.iter().find(has_as_much) else {
            let mut directions = [overwrite(id, fittest, false), overrule(&in_sync, id)];
            if has_higher_ids {
                directions.reverse();
            }

            advice.push(what_it_lacks(fittest));
            advice.extend(directions);
            return advice;
        };
        advice.push(overwrite(id, source, false));

        if finding.reason == Reason::Missed && self.may_lack_table(finding.sequence) {
            return advice;
        }

        let may_be_the_right_one = in_sync.len() == 1
            || finding.reason == Reason::Ids && has_higher_ids
            || self.healing.obstacle(id).is_some_and(Obstacle::speaks_against_source);
        if may_be_the_right_one && !replica.is_newcomer() {
            advice.push(overrule(&in_sync, id));
        }

        let condition = match finding.reason {
            Reason::New => {
                "If it has all data, for example because you have copied it (trust-new-nodes says so of every new node)"
            }
            _ => "If the difference does not matter",
        };
        advice.push(declare_in_sync(condition, id));
        advice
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

/// Whether a node would get each of its missed writes once and in order. One that may have missed write 1 may as well
/// have all writes.
fn can_resend(id: &NodeId, first_missed: u64, ledger: &dyn Ledger) -> bool {
    first_missed > 1 && ledger.can_send_once(id, first_missed)
}

fn overwrite(id: &NodeId, source: &Replica, needs_deactivation: bool) -> Advice {
    let repair = Repair::Replace { node: id.clone(), source: source.id.clone(), needs_deactivation };
    Advice::choice(format!("To overwrite this node with {}", source.id), repair)
}

fn overrule(in_sync: &[&Replica], id: &NodeId) -> Advice {
    let nodes = in_sync.iter().map(|replica| replica.id.clone()).collect();
    let repair = Repair::Overrule { nodes, source: id.clone() };
    Advice::choice(format!("To overwrite {} with this node", names(in_sync)), repair)
}

fn declare_in_sync(condition: &str, id: &NodeId) -> Advice {
    Advice::choice(condition, Repair::DeclareInSync { node: id.clone(), needs_activation: false })
}

fn advice_for_doubt(replica: &Replica) -> Vec<Advice> {
    let write = replica.first_doubt().unwrap_or_default();
    vec![
        Advice::note(format!(
            "It may lack write {write} (GET /updates/{write}), and is not sent it again while its copy may be the last good one: bring back a node that has that write"
        )),
        declare_in_sync(
            "If none will return, let it serve as it is. The write becomes a dead letter, which you can retry if the node lacks it",
            &replica.id,
        ),
    ]
}

fn what_a_newcomer_lacks(newcomer: &Replica) -> Advice {
    let holdings = &newcomer.record.holdings;
    let caution = if holdings.may_have_sole_writes() {
        ", but back it up first: it may have accepted a write that the older nodes have refused"
    } else {
        ""
    };
    let lacked = match holdings.first_write() {
        1 => "what the other nodes had before the first write".to_owned(),
        first => format!("the writes before write {first}"),
    };
    Advice::note(format!("The proxy has not sent it {lacked}. Fill it with a clone{caution}"))
}

/// Why a node in sync is no source for an older one.
fn what_it_lacks(source: &Replica) -> Advice {
    let holdings = &source.record.holdings;
    let lacked = match (holdings.first_skipped(), holdings.first_write()) {
        (Some(first), _) => format!("has skipped write {first}"),
        (None, 1) => "joined later than this node".to_owned(),
        (None, first) => format!("joined later than this node, at write {first}"),
    };
    Advice::note(format!(
        "{} {lacked}, so each of the two may have data that the other lacks: back both up, and compare them",
        source.id
    ))
}

fn names(replicas: &[&Replica]) -> String {
    replicas.iter().map(|replica| replica.id.as_str()).collect::<Vec<_>>().join(", ")
}
