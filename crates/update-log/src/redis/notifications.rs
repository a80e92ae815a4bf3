//! Handles the pub/sub notifications that report changes to the log, one per line.

use std::sync::Arc;

use common::node::NodeId;
use common::queue::{Cursor, Sequence};

use super::core::{bare, report, report_once};
use super::shared::Inner;
use super::{deliver, read, view};
use crate::{Report, ResponseBody};

#[derive(Debug, PartialEq, Eq)]
enum Notification {
    Finished {
        sequence: u64,
        node: NodeId,
        attempt: u32,
        status: u16,
        caught_up: bool,
        stored: bool,
        digest: u64,
    },
    Failed {
        sequence: u64,
        node: NodeId,
        attempt: u32,
        status: u16,
    },
    Dead {
        sequence: u64,
        node: NodeId,
        attempt: u32,
        /// Version of the dead-letter list after this addition.
        version: u64,
    },
    Rejected {
        sequence: u64,
        node: NodeId,
        attempt: u32,
        status: u16,
    },
    /// A dead letter was removed.
    Gone {
        sequence: u64,
        node: NodeId,
        /// Version of the dead-letter list after this removal.
        version: u64,
    },
    /// A process wants to reject a write, and needs every attempt at it announced.
    Unsure {
        sequence: u64,
    },
    /// An admin request for a node is pending, to be run while no delivery is in flight.
    AdminRequest(NodeId),
    /// A node's queue changed in bulk, for all writes before `before`, or for all if that is 0.
    Other {
        node: NodeId,
        before: u64,
    },
    Text,
}

/// Handles a message of notifications; returns whether the shared state has changed.
pub(super) fn handle(inner: &Arc<Inner>, text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else { return true };
    let mut lines = text.lines();
    let sender = lines.next().unwrap_or_default();
    if is_of_another_database(sender, inner.options.url.db) {
        return false;
    }
    let own = sender == inner.instance;
    if let Some(next) = lines.next().and_then(|next| next.parse().ok()) {
        inner.advance(next);
    }
    for line in lines {
        let Some(line) = parse(line) else { continue };
        update_core(inner, &line);
        match line {
            Notification::Text => {
                let inner = inner.clone();
                inner.handle.clone().spawn(async move { view::text(&inner).await });
            }
            Notification::Other { node, before } => node_changed(inner, &node, before),
            // This process has reported its own changes already.
            line if !own => report_progress(inner, line),
            _ => {}
        }
    }
    true
}

/// A channel spans all databases, and each may have a log of this name. Senders of the first release do not
/// name their database.
fn is_of_another_database(sender: &str, own: i64) -> bool {
    sender.split_once('@').is_some_and(|(_, database)| database.parse() != Ok(own))
}

/// Updates the state of the nodes in memory.
fn update_core(inner: &Inner, line: &Notification) {
    let mut core = inner.core();
    match line {
        Notification::Finished { sequence, node, .. } | Notification::Rejected { sequence, node, .. } => {
            core.moved(node, *sequence);
        }
        // Order matters: index the dead letter first, then advance the cursor.
        Notification::Dead { sequence, node, version, .. } => {
            core.letter(node, *sequence, true, *version);
            core.moved(node, *sequence);
        }
        Notification::Gone { sequence, node, version } => core.letter(node, *sequence, false, *version),
        // The node may have been rewound: its progress is unknown until it is re-read.
        Notification::Other { node, .. } => {
            if let Some(row) = core.nodes.get_mut(node) {
                row.cursor = Cursor::new(Sequence::FIRST);
            }
        }
        Notification::AdminRequest(node) => {
            if core.claimed_nodes.contains_key(node) {
                core.admin_requests.insert(node.clone());
                drop(core);
                inner.claims.send_modify(|changes| *changes += 1);
            }
        }
        Notification::Unsure { sequence } => {
            drop(core);
            deliver::promise(inner, *sequence);
        }
        Notification::Failed { .. } | Notification::Text => {}
    }
}

fn node_changed(inner: &Arc<Inner>, node: &NodeId, before: u64) {
    let mut core = inner.core();
    if let Some(claims) = &mut core.claims_to_reload {
        claims.entry(node.clone()).or_default();
    }
    let followed = core.followed(if before == 0 { u64::MAX } else { before });
    drop(core);
    let inner = inner.clone();
    inner.handle.clone().spawn(async move {
        for sequence in followed {
            read::follow_up(&inner, sequence).await;
        }
    });
}

fn report_progress(inner: &Arc<Inner>, line: Notification) {
    let (sequence, mut node_report, status, stored) = match line {
        Notification::Finished { sequence, node, attempt, status, caught_up, stored, digest } => {
            (sequence, Report { caught_up, digest, ..report(&node, attempt, true) }, status, stored)
        }
        Notification::Failed { sequence, node, attempt, status } => {
            (sequence, report(&node, attempt, false), status, false)
        }
        Notification::Dead { sequence, node, attempt, .. } => {
            (sequence, report(&node, attempt, true), 0, false)
        }
        Notification::Rejected { sequence, node, attempt, status } => {
            let mut core = inner.core();
            if let Some(claimed_node) = core.claimed_nodes.get_mut(&node) {
                claimed_node.close(sequence);
            }
            drop(core);
            (sequence, Report { rejected: true, ..report(&node, attempt, true) }, status, true)
        }
        Notification::Gone { .. }
        | Notification::Unsure { .. }
        | Notification::AdminRequest(_)
        | Notification::Other { .. }
        | Notification::Text => return,
    };
    let Some(tracker) = inner.core().tracker(sequence) else { return };
    // Only one response is stored: if it is another node's, it stands in for this one too. It may not have
    // arrived yet.
    let answered = status != 0 && (stored || !tracker.look(|reports| reports.iter().any(has_body)));
    if !answered || !node_report.finished {
        node_report.answer = bare(status);
        return report_once(&tracker, node_report);
    }
    let inner = inner.clone();
    inner.handle.clone().spawn(async move {
        node_report.answer = read::answer(&inner, sequence).await.or_else(|| bare(status));
        report_once(&tracker, node_report);
    });
}

fn has_body(report: &Report) -> bool {
    report.answer.as_ref().is_some_and(|answer| matches!(answer.body, ResponseBody::Whole(_)))
}

fn parse(line: &str) -> Option<Notification> {
    let mut words = line.split(' ');
    let kind = words.next()?;
    if kind == "v" {
        return Some(Notification::Text);
    }
    if !matches!(kind, "s" | "f" | "d" | "r" | "o" | "g" | "p" | "q") {
        return None;
    }
    let sequence = words.next()?.parse().ok()?;
    let node: NodeId = words.next()?.parse().ok()?;
    if kind == "o" {
        return Some(Notification::Other { node, before: sequence });
    }
    match kind {
        "g" => return Some(Notification::Gone { sequence, node, version: words.next()?.parse().ok()? }),
        "p" => return Some(Notification::Unsure { sequence }),
        "q" => return Some(Notification::AdminRequest(node)),
        _ => {}
    }
    let attempt = words.next()?.parse().ok()?;
    if kind == "d" {
        return Some(Notification::Dead { sequence, node, attempt, version: words.next()?.parse().ok()? });
    }
    let status = words.next()?.parse().ok()?;
    Some(match kind {
        "f" => Notification::Failed { sequence, node, attempt, status },
        "r" => Notification::Rejected { sequence, node, attempt, status },
        _ => {
            let (caught_up, stored) = (words.next()? == "1", words.next()? == "1");
            let (high, low): (u64, u64) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
            Notification::Finished {
                sequence,
                node,
                attempt,
                status,
                caught_up,
                stored,
                digest: high << 32 | low,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_that_names_no_database_is_heard() {
        assert!(!is_of_another_database("5f3a", 2));
        assert!(!is_of_another_database("5f3a@2", 2));
        assert!(is_of_another_database("5f3a@0", 2));
    }

    #[test]
    fn lines_are_read_and_unknown_ones_left_out() {
        let node: NodeId = "h:80".parse().unwrap();
        let finished = Notification::Finished {
            sequence: 7,
            node: node.clone(),
            attempt: 2,
            status: 201,
            caught_up: true,
            stored: false,
            digest: 3 << 32 | 4,
        };
        assert_eq!(parse("s 7 h:80 2 201 1 0 3 4"), Some(finished));
        assert_eq!(parse("o 0 h:80"), Some(Notification::Other { node: node.clone(), before: 0 }));
        let dead = Notification::Dead { sequence: 9, node: node.clone(), attempt: 12, version: 5 };
        assert_eq!(parse("d 9 h:80 12 5"), Some(dead));
        assert_eq!(
            parse("g 9 h:80 6"),
            Some(Notification::Gone { sequence: 9, node: node.clone(), version: 6 })
        );
        assert_eq!(parse("p 9 h:80"), Some(Notification::Unsure { sequence: 9 }));
        assert_eq!(parse("q 0 h:80"), Some(Notification::AdminRequest(node)));
        assert_eq!(parse("v"), Some(Notification::Text));
        for other in ["", "a", "n", "e", "z 1 2", "s 7 h:80 2", "s x h:80 2 201 1 0 3 4"] {
            assert_eq!(parse(other), None, "{other:?}");
        }
    }
}
