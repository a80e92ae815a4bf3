//! Whether a node is known to have every acknowledged write. [`Standing::after`] has all the ways in which that changes.

use std::time::Duration;

use crate::finding::{Finding, OutOfSync};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    #[default]
    InSync,
    /// It has returned beside another node, and there was nothing to compare. It serves as the last choice.
    Unchecked,
    /// It may have other data than before, and serves nobody until an audit admits it.
    Returning,
    /// It serves nobody until it is repaired.
    Out(OutOfSync),
}

/// What has become known about a node.
#[derive(Debug)]
pub(crate) enum Change {
    /// It was away, or an audit has seen a difference that may yet pass.
    Questioned,
    /// An audit has found nothing to compare.
    Admitted,
    /// An audit has shown that it has its data, or an operator says so.
    Vouched,
    Differs(Finding),
    /// An operator sends it the writes from this sequence on again; for `None`, its dead letters. It will have them all
    /// when it has reached `end`.
    Resending {
        from: Option<u64>,
        end: u64,
    },
    /// It has got those writes, and has agreed on them.
    Repaired,
}

impl Standing {
    pub(crate) fn after(self, change: Change, now: Duration) -> Self {
        match (self, change) {
            (_, Change::Vouched) => Self::InSync,
            (Self::Out(known), Change::Differs(finding)) => Self::Out(known.with(finding, now)),
            (_, Change::Differs(finding)) => Self::Out(OutOfSync::new(finding, now)),

            (Self::Out(known), Change::Resending { from, end }) => Self::Out(known.resending(from, end)),
            (Self::Out(_), Change::Repaired) => Self::Returning,
            (Self::InSync | Self::Unchecked, Change::Questioned) => Self::Returning,
            (Self::Returning, Change::Admitted) => Self::Unchecked,

            (unchanged, _) => unchanged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reason;

    fn after(changes: impl IntoIterator<Item = Change>) -> Standing {
        changes.into_iter().fold(Standing::InSync, |standing, change| standing.after(change, Duration::ZERO))
    }

    fn differs_at(sequence: u64) -> Change {
        Change::Differs(Finding::new(Reason::Status, Some(sequence)))
    }

    #[test]
    fn an_absence_and_an_audit_do_not_bring_back_a_node_that_differs() {
        assert_eq!(after([Change::Questioned, Change::Admitted]), Standing::Unchecked);
        assert_eq!(after([differs_at(7), Change::Questioned, Change::Admitted]), after([differs_at(7)]));
    }

    #[test]
    fn the_first_finding_stands_until_a_repair_begins() {
        let finding = |standing| match standing {
            Standing::Out(known) => known.finding.sequence,
            _ => None,
        };
        let resending = |from| Change::Resending { from: Some(from), end: 20 };

        assert_eq!(finding(after([differs_at(7), differs_at(9)])), Some(7));
        assert_eq!(finding(after([differs_at(7), resending(8), differs_at(9)])), Some(7));
        assert_eq!(finding(after([differs_at(7), resending(7), differs_at(9)])), Some(9));
    }
}
