//! Decides whether a node that differs stays in service all the same.

/// The worst that a finding can mean for the clients of its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    /// The node lacks nothing, and may have a write twice.
    WriteTwice,
    /// The node lacks nothing, and may have a write that was rejected or has failed.
    RejectedWrite,
    /// The node may lack a write, or have it under another id than its client was told.
    WrongData,
    /// As with `WrongData`, and a node that has the right data may return to the list.
    WrongDataBesideAbsentNode,
}

/// What the service would be left with, if the node went out of sync.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Alternatives {
    /// The number of other nodes that are not out of sync.
    pub(crate) in_sync: usize,
    /// The number of those that can be sent requests now.
    pub(crate) up: usize,
    /// Whether they have refused a write that this node has acknowledged.
    pub(crate) lack_acknowledged_write: bool,
}

/// Why a node that differs stays in service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stay {
    /// The settings say so.
    OnlyReported,
    /// A write too many is better than an acknowledged one too few (invariant 1).
    OnlyCopy,
    /// A service that may be wrong is better than none.
    LastInSync,
    /// A node that lacks nothing is better than nodes that may never return.
    LastUp,
}

impl Stay {
    /// The reason, as a clause.
    pub(crate) fn explanation(self) -> &'static str {
        match self {
            Self::OnlyReported => "the settings take no node out",
            Self::OnlyCopy => "it has the only copy of an acknowledged write",
            Self::LastInSync => "no other node is in sync",
            Self::LastUp => "it lacks no write, and no other node in sync is up",
        }
    }
}

/// `None` if the node goes out of sync.
pub(crate) fn reason_to_stay(takes_out: bool, harm: Harm, others: Alternatives) -> Option<Stay> {
    match harm {
        _ if !takes_out => Some(Stay::OnlyReported),
        Harm::WrongDataBesideAbsentNode => None,
        _ if others.in_sync == 0 => Some(Stay::LastInSync),
        Harm::WriteTwice if others.up == 0 => Some(Stay::LastUp),
        Harm::WriteTwice | Harm::RejectedWrite if others.lack_acknowledged_write => Some(Stay::OnlyCopy),
        Harm::WriteTwice | Harm::RejectedWrite | Harm::WrongData => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARMS: [Harm; 4] =
        [Harm::WriteTwice, Harm::RejectedWrite, Harm::WrongData, Harm::WrongDataBesideAbsentNode];

    fn reasons(in_sync: usize, up: usize, lack_acknowledged_write: bool) -> [Option<Stay>; 4] {
        HARMS.map(|harm| reason_to_stay(true, harm, Alternatives { in_sync, up, lack_acknowledged_write }))
    }

    #[test]
    fn a_node_stays_only_if_the_others_would_serve_clients_worse() {
        let last = Some(Stay::LastInSync);

        assert_eq!(reasons(1, 1, false), [None; 4]);
        assert_eq!(reasons(2, 0, false), [Some(Stay::LastUp), None, None, None]);
        assert_eq!(reasons(1, 1, true), [Some(Stay::OnlyCopy), Some(Stay::OnlyCopy), None, None]);
        assert_eq!(reasons(0, 0, false), [last, last, last, None]);
    }
}
