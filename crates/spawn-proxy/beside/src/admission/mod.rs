//! The proxy's rules for what each wrapper may do next. No I/O, and no clock.
//!
//! [`plan`] first works out what each node's directory holds, and then gives each node a [`Verdict`]. It goes only by
//! what the log and the wrappers say now, so a proxy that has just started decides as its predecessor would have.

mod holding;
mod reasons;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::holding::{Holding, Lack, Mystery};
use crate::protocol::{Data, Id, Report, Service};

/// How long nodes that might continue are waited for, before a crashed one is chosen (rule 5).
pub const PATIENCE: Duration = Duration::from_secs(10);

/// What the log stores for a wrapped node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The log, and the era in which the tickets were given.
    pub era: Era,
    /// The ticket that its wrapper has confirmed.
    pub ticket: Option<Id>,
    /// The next one. Both are valid until that is confirmed.
    pub offered: Option<Id>,
    /// The first write that the record under these tickets can know of.
    pub first_write: u64,
    /// Its queue no longer goes with the data that these tickets stand for.
    pub is_void: bool,
    /// It is inactive only for a refill, which is tried again if it fails.
    pub awaits_refill: bool,
    /// It was a bare node, and is judged like one until it has served under its wrapper.
    pub is_on_trial: bool,
    /// The writes that it may have applied when it crashed. They are never sent again.
    pub unknown_writes: Vec<u64>,
    /// The ticket of data that was ahead of the log. It stays unknown when the log has caught up with its sequences.
    pub ahead: Option<Id>,
}

impl Entry {
    /// For a node that has had no ticket.
    pub fn new(era: Era) -> Self {
        Self {
            era,
            ticket: None,
            offered: None,
            first_write: 1,
            is_void: false,
            awaits_refill: false,
            is_on_trial: false,
            unknown_writes: Vec::new(),
            ahead: None,
        }
    }

    /// The ticket with which requests may be sent to it.
    pub fn valid_ticket(&self, era: Era) -> Option<Id> {
        self.ticket.filter(|_| self.era == era && !self.is_void)
    }

    fn has(&self, ticket: Id) -> bool {
        [self.ticket, self.offered].contains(&Some(ticket))
    }
}

/// The time between two choices of a crashed node. The latest one that any entry has is the present one, so a single
/// write to the log ends the tickets of all other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Era {
    /// Counts from 0.
    pub number: u64,
    /// The same in all eras.
    pub log: Id,
}

impl Era {
    /// The one that a choice begins.
    #[must_use]
    pub fn next(self) -> Self {
        Self { number: self.number + 1, ..self }
    }
}

/// All that a plan goes by.
#[derive(Debug, Clone)]
pub struct Group {
    /// The present one.
    pub era: Era,
    /// The sequence of the next write.
    pub tail: u64,
    /// Some node has finished a write, or has confirmed a ticket.
    pub has_history: bool,
    /// For how long [`Plan::can_continue`] has been false.
    pub stranded_for: Duration,
    /// The nodes that are active, or await a refill.
    pub nodes: Vec<Node>,
    /// The valid tickets of the other nodes that the log knows.
    pub tickets_of_absent: Vec<Id>,
}

/// One node, wrapped or not.
#[derive(Debug, Clone)]
pub struct Node {
    /// What is at its address.
    pub sight: Sight,
    /// What the log has for it.
    pub entry: Option<Entry>,
    /// What the comparison of responses has found.
    pub standing: Standing,
    /// The first write that it has not finished.
    pub cursor: u64,
    /// The newest write to which the log has its response.
    pub newest_delivered: u64,
    /// It has yet to finish a write to which another node has responded.
    pub lacks_decided_write: bool,
    /// Clients get its responses.
    pub is_serving: bool,
    /// It gets writes first.
    pub is_primary: bool,
    /// An operator may be working on it.
    pub in_maintenance: bool,
    /// An operator has just declared its data right.
    pub is_declared_right: bool,
}

/// What is at a node's address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sight {
    /// Nothing has responded.
    Silent,
    /// A service without a wrapper.
    Bare,
    /// A wrapper.
    Wrapper(Report),
}

/// What the comparison of responses has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// Nothing speaks against it.
    InSync,
    /// Nothing has shown that it has kept its data.
    Unchecked,
    /// The log has not sent it all writes.
    Incomplete,
    /// Its responses differ. That is for healing to decide (rule 8).
    Differs,
}

/// What to do about one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing: it runs, is busy, or is no wrapper that responds.
    Leave,
    /// Store that its wrapper has the offered ticket.
    Confirm,
    /// Store that it has passed its trial.
    Vouch,
    /// Stop its service, which runs without a valid ticket.
    Stop,
    /// Give it a new ticket, and start its service.
    Start(Ground),
    /// Overwrite it with the node at this index.
    Refill(Lack, usize),
    /// It needs a refill, which cannot begin.
    Wait(Lack, Obstacle),
    /// Only a person can say whether its data is right (rule 7).
    Ask(Mystery),
}

/// Why a service may start with the data that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ground {
    /// It has stopped in order (rule 2).
    Continues,
    /// It is chosen among the crashed nodes, and all other tickets end (rule 5).
    Survives,
    /// It is the first source of a new log (rule 7).
    Founds,
    /// It was a bare node until now.
    WasBare,
    /// An operator says so. If no other node can continue, their tickets end.
    Declared,
}

/// Why a refill cannot begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A node that has the data is about to serve, or is waited for.
    SourceIsComing,
    /// No node is known to have every acknowledged write.
    NoGoodNode,
    /// The nodes that serve have no wrapper, or nothing has shown that they have kept their data.
    NoFitSource,
    /// The sources run another version of the service, whose data this one may not understand.
    OtherVersion,
    /// A service had to be killed at its last stop, so a refill would only cost its source.
    ResistsStop,
    /// An operator may be working on it.
    Maintenance,
}

/// What to do about all nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// One for each node.
    pub verdicts: Vec<Verdict>,
    /// What each wrapper has; `None` for the other nodes.
    pub holdings: Vec<Option<Holding>>,
    /// Whether some node has the data, and needs no choice to go on with it.
    pub can_continue: bool,
}

impl Plan {
    /// Whether the start of this node ends the tickets of all others. A node that differs merely continues, even alone.
    pub fn is_choice(&self, index: usize) -> bool {
        let replaces_others = matches!(
            self.verdicts[index],
            Verdict::Start(Ground::Survives | Ground::Founds | Ground::Declared)
        );
        replaces_others && !self.can_continue
    }
}

/// Decides on all nodes.
pub fn plan(group: &Group) -> Plan {
    let holdings: Vec<Option<Holding>> = group.nodes.iter().map(|node| Holding::of(node, group)).collect();
    let can_continue = group.nodes.iter().zip(&holdings).any(|(node, holding)| can_continue(node, *holding));
    let mut plan = Plan { verdicts: Vec::new(), holdings, can_continue };

    let chosen = if can_continue { None } else { choose(group, &plan) };
    plan.verdicts = (0..group.nodes.len()).map(|index| verdict(group, &plan, index, chosen)).collect();
    plan
}

impl Node {
    /// `None` unless a wrapper has responded.
    pub fn report(&self) -> Option<&Report> {
        match &self.sight {
            Sight::Wrapper(report) => Some(report),
            Sight::Silent | Sight::Bare => None,
        }
    }

    fn is_on_trial(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.is_on_trial)
    }
}

fn can_continue(node: &Node, holding: Option<Holding>) -> bool {
    match holding {
        Some(Holding::Current | Holding::Inherited) => node.standing != Standing::Differs,
        Some(_) => false,
        None => node.sight == Sight::Bare && node.is_serving,
    }
}

/// The node that goes on although none can continue.
fn choose(group: &Group, plan: &Plan) -> Option<(usize, Ground)> {
    if let Some(declared) =
        group.nodes.iter().position(|node| node.is_declared_right && node.report().is_some())
    {
        return Some((declared, Ground::Declared));
    }
    if !group.has_history {
        return founder(group).map(|founder| (founder, Ground::Founds));
    }

    let is_survivor = |index: &usize| {
        let node = &group.nodes[*index];
        let has_all = node.standing == Standing::InSync && !node.lacks_decided_write && !node.is_on_trial();
        plan.holdings[*index] == Some(Holding::Crashed) && has_all && !node.in_maintenance
    };
    let survivors = (0..group.nodes.len()).rev().filter(is_survivor);

    let survivor = survivors.max_by_key(|index| group.nodes[*index].is_primary)?;
    (!awaits_silent_node(group)).then_some((survivor, Ground::Survives))
}

/// A node that has stopped in order has lost nothing, whereas a crashed one may have lost what it had buffered.
fn awaits_silent_node(group: &Group) -> bool {
    let is_unsettled = |node: &Node| match &node.sight {
        Sight::Silent => true,
        Sight::Bare => false,
        Sight::Wrapper(report) => report.service != Service::Stopped,
    };
    group.stranded_for < PATIENCE && group.nodes.iter().any(is_unsettled)
}

/// The one node of a new log that has data, or the first if all are empty. The others become its copies, so that they
/// share whatever the service generates at its first start.
fn founder(group: &Group) -> Option<usize> {
    let reports: Vec<&Report> = group.nodes.iter().map(Node::report).collect::<Option<_>>()?;
    if reports.iter().any(|report| report.service != Service::Stopped) {
        return None;
    }

    let mut with_data = (0..reports.len()).filter(|index| reports[*index].data != Data::Empty);
    match (with_data.next(), with_data.next()) {
        (None, _) => Some(0),
        (only, None) => only,
        _ => None,
    }
}

fn verdict(group: &Group, plan: &Plan, index: usize, chosen: Option<(usize, Ground)>) -> Verdict {
    let node = &group.nodes[index];
    let (Some(report), Some(holding)) = (node.report(), plan.holdings[index]) else { return Verdict::Leave };

    match report.service {
        Service::Starting | Service::Stopping => return Verdict::Leave,
        Service::Running if holding == Holding::Current => return verdict_on_running(node, report),
        Service::Running => return Verdict::Stop,
        Service::Stopped => {}
    }

    match (holding, chosen) {
        (Holding::Current, _) => Verdict::Start(Ground::Continues),
        (Holding::Unknown(Mystery::OfAnotherNode), _) => Verdict::Ask(Mystery::OfAnotherNode),
        (_, Some((chosen, ground))) if chosen == index => Verdict::Start(ground),
        _ if node.is_declared_right && plan.can_continue => Verdict::Start(Ground::Declared),
        (Holding::Inherited, _) => Verdict::Start(Ground::WasBare),
        (Holding::Unknown(mystery), _) => Verdict::Ask(mystery),
        (Holding::Crashed, _) => refill(group, plan, node, Lack::Crashed, chosen.is_some()),
        (Holding::Lacking(lack), _) => refill(group, plan, node, lack, chosen.is_some()),
    }
}

fn verdict_on_running(node: &Node, report: &Report) -> Verdict {
    let ticket = holding::recorded(report).map(|recorded| recorded.admission.ticket);

    if node.entry.as_ref().is_some_and(|entry| entry.offered == ticket) {
        Verdict::Confirm
    } else if node.is_on_trial() && node.is_serving {
        Verdict::Vouch
    } else {
        Verdict::Leave
    }
}

fn refill(group: &Group, plan: &Plan, target: &Node, lack: Lack, is_one_chosen: bool) -> Verdict {
    let wait = |obstacle| Verdict::Wait(lack, obstacle);
    if target.in_maintenance {
        return wait(Obstacle::Maintenance);
    }
    if !plan.can_continue {
        let is_coming = is_one_chosen || !group.has_history || awaits_silent_node(group);
        return wait(if is_coming { Obstacle::SourceIsComing } else { Obstacle::NoGoodNode });
    }

    let is_fit = |index: &usize| {
        let node = &group.nodes[*index];
        plan.holdings[*index] == Some(Holding::Current)
            && node.standing == Standing::InSync
            && !node.is_on_trial()
    };
    let mut sources: Vec<usize> = (0..group.nodes.len()).filter(is_fit).collect();
    if sources.is_empty() {
        return wait(Obstacle::NoFitSource);
    }

    let version = |node: &Node| node.report().map(|report| report.version.clone());
    sources.retain(|source| version(&group.nodes[*source]) == version(target));
    if sources.is_empty() {
        return wait(Obstacle::OtherVersion);
    }
    if group.nodes.iter().filter_map(Node::report).any(|report| report.resists_stop) {
        return wait(Obstacle::ResistsStop);
    }

    // Clients notice least of a source that is not the primary.
    let serving = sources.into_iter().filter(|source| group.nodes[*source].is_serving);
    match serving.min_by_key(|source| group.nodes[*source].is_primary) {
        Some(source) => Verdict::Refill(lack, source),
        None => wait(Obstacle::SourceIsComing),
    }
}
