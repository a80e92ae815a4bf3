//! What one wrapper's directory holds, measured against the log.

use super::{Group, Node, Sight, Standing};
use crate::protocol::{Condition, Data, Id, Recorded, Report};

/// What a directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holding {
    /// Exactly the writes that its queue has finished.
    Current,
    /// It has responded to those writes, and has then crashed.
    Crashed,
    /// What a bare node had at this address, for all that is known.
    Inherited,
    /// Nothing that the log does not know.
    Lacking(Lack),
    /// Perhaps something that no other node has.
    Unknown(Mystery),
}

/// Why a node needs a refill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lack {
    /// It has no files.
    Empty,
    /// Its service has not stopped in order.
    Crashed,
    /// It has missed writes that the log no longer sends it, or another node was chosen after a crash.
    LeftBehind,
    /// It has an earlier state, or that of another node.
    Restored,
    /// Its files have changed without the service.
    Changed,
}

impl Lack {
    /// Whether a person has put the files there, and so may still want them.
    pub fn is_by_person(self) -> bool {
        matches!(self, Self::Restored | Self::Changed)
    }
}

/// Why the log does not know a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mystery {
    /// It has no record.
    Unrecorded,
    /// Its record names another log.
    OtherLog,
    /// It has had writes that the log has not, as after the log was restored. With the ticket of that data.
    Ahead(Id),
    /// It is the only current data of a node at another address, whose queue and ids go with it.
    OfAnotherNode,
}

pub(super) fn recorded(report: &Report) -> Option<Recorded> {
    match report.data {
        Data::Recorded(recorded) => Some(recorded),
        Data::Empty | Data::Unrecorded => None,
    }
}

impl Holding {
    /// `None` unless a wrapper has responded.
    pub(super) fn of(node: &Node, group: &Group) -> Option<Self> {
        Some(match node.report()?.data {
            Data::Recorded(recorded) => Self::of_record(recorded, node, group),
            // Before its first write, an empty directory is all that a bare node had.
            Data::Empty if was_bare(node, group) && node.cursor == 1 => Self::Inherited,
            Data::Empty => Self::Lacking(Lack::Empty),
            Data::Unrecorded if was_bare(node, group) => Self::Inherited,
            Data::Unrecorded => Self::Unknown(Mystery::Unrecorded),
        })
    }

    fn of_record(Recorded { admission, condition, progress }: Recorded, node: &Node, group: &Group) -> Self {
        let ticket = admission.ticket;
        if admission.log != group.era.log {
            return Self::Unknown(Mystery::OtherLog);
        }

        let own_entry = node.entry.as_ref().filter(|entry| entry.has(ticket));
        let valid_entry = own_entry.filter(|entry| entry.era == group.era && !entry.is_void);

        let is_ahead = progress.newest >= group.tail
            || valid_entry.is_some()
                && node.standing != Standing::Incomplete
                && progress.settled > node.cursor
            || node.entry.as_ref().is_some_and(|entry| entry.ahead == Some(ticket));
        if is_ahead {
            return Self::Unknown(Mystery::Ahead(ticket));
        }

        match condition {
            _ if own_entry.is_none() && is_only_data_of_another(ticket, group) => {
                Self::Unknown(Mystery::OfAnotherNode)
            }
            Condition::Changed => Self::Lacking(Lack::Changed),
            _ if own_entry.is_none() => Self::Lacking(Lack::Restored),
            _ if valid_entry.is_none() || node.standing == Standing::Incomplete => {
                Self::Lacking(Lack::LeftBehind)
            }
            // A copy that was made while the service ran has its ticket too.
            _ if progress.newest < node.newest_delivered => Self::Lacking(Lack::Restored),
            Condition::Crashed => Self::Crashed,
            Condition::Intact => Self::Current,
        }
    }
}

/// Whether the log has served by this node without a wrapper, or began with it beside nodes that have none.
fn was_bare(node: &Node, group: &Group) -> bool {
    // A refill offers a ticket too, but only the first start of a bare node begins a trial.
    let has_had_ticket = node.entry.as_ref().is_some_and(|entry| {
        entry.ticket.is_some() || entry.is_void || entry.offered.is_some() && !entry.is_on_trial
    });
    let is_trusted = matches!(node.standing, Standing::InSync | Standing::Unchecked);

    let has_bare_peer = group.nodes.iter().any(|other| other.sight == Sight::Bare || other.is_on_trial());
    !has_had_ticket && is_trusted && (node.cursor > 1 || has_bare_peer)
}

/// Whether the ticket is valid for another node, and no node has the data that the log expects of it. While any has, this
/// directory is only one more copy.
fn is_only_data_of_another(ticket: Id, group: &Group) -> bool {
    let valid_ticket = |node: &Node| node.entry.as_ref().and_then(|entry| entry.valid_ticket(group.era));
    let is_valid = group
        .nodes
        .iter()
        .filter_map(valid_ticket)
        .chain(group.tickets_of_absent.iter().copied())
        .any(|valid| valid == ticket);

    let has_own_data = |node: &Node| {
        let recorded = node.report().and_then(recorded);
        recorded.is_some_and(|recorded| {
            node.entry.as_ref().is_some_and(|entry| entry.has(recorded.admission.ticket))
        })
    };
    is_valid && !group.nodes.iter().any(has_own_data)
}
