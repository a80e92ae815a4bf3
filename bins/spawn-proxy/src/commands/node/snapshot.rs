//! What the API says of the nodes at about one moment, and which node an argument names.

use std::time::Duration;

use common::node::NodeId;
use common::status::{Check, Outcome};
use daemon::Failure;
use serde::Deserialize;
use terminal_text::word;

use crate::commands::client::Client;
use crate::status_report::{HAS_LEADER, NodeCommand, Part, Report};

pub(super) struct Snapshot {
    /// In the order of the list.
    pub(super) nodes: Vec<Node>,
}

#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) name: Option<String>,
    pub(super) is_active: bool,
    pub(super) in_maintenance: bool,
    pub(super) is_primary: bool,
    /// The clone to it that is under way.
    pub(super) clone: Option<OngoingClone>,
    pub(super) queue: Queue,
    /// Its row in `status`.
    pub(super) row: Part,
}

#[derive(Debug, Clone)]
pub(super) struct OngoingClone {
    pub(super) source: NodeId,
    /// The source has finished its earlier writes.
    pub(super) is_copying: bool,
    /// The last line that the clone command has printed.
    pub(super) output: Option<String>,
}

/// An item of `/queues`. An inactive node has the default.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Queue {
    pub(super) node: String,
    pub(super) pending: u64,
    pub(super) oldest_seconds: f64,
    pub(super) sync: Option<SyncState>,
}

#[derive(Debug, Clone, Deserialize)]
pub(super) struct SyncState {
    pub(super) state: String,
}

/// An item of `/absent-nodes`.
#[derive(Deserialize)]
pub(super) struct AbsentNode {
    pub(super) node: String,
    pub(super) name: Option<String>,
    pub(super) translations: u64,
    pub(super) first_missed: Option<u64>,
}

/// An item of `/nodes`.
#[derive(Deserialize)]
struct ListedNode {
    host: String,
    port: u16,
    name: Option<String>,
    active: bool,
    maintenance: bool,
    #[serde(default)]
    primary: bool,
    clone: Option<ListedClone>,
}

#[derive(Deserialize)]
struct ListedClone {
    state: String,
    from: Option<String>,
    message: Option<String>,
}

impl Snapshot {
    pub(super) fn take(client: &Client<'_>) -> Result<Self, Failure> {
        let listed: Vec<ListedNode> = client.list("/nodes")?;
        let queues: Vec<Queue> = client.list("/queues")?;

        // Without a leader, the lists above are old, so this comes last.
        let report = client.status()?;
        check_is_usable(&report)?;

        let nodes = listed.into_iter().map(|listed| Node::new(listed, &queues, &report.parts));
        Ok(Self { nodes: nodes.collect::<Result<_, _>>()? })
    }

    pub(super) fn get(&self, id: &NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == *id)
    }

    /// The address that an argument stands for, which need not be in the list.
    pub(super) fn address(&self, argument: &str) -> Result<NodeId, Failure> {
        resolve(argument, self.nodes.iter().map(|node| (node.id.as_str(), node.name.as_deref())))
    }

    /// The node in the list that an argument stands for.
    pub(super) fn node(&self, argument: &str) -> Result<&Node, Failure> {
        let id = self.address(argument)?;
        self.get(&id).ok_or_else(|| {
            let listed: Vec<&str> = self.nodes.iter().map(|node| node.id.as_str()).collect();
            Failure::running(format!("{id} is not in the list of nodes, which has: {}", listed.join(", ")))
        })
    }

    /// The target of the clone that copies this node.
    pub(super) fn copy_of(&self, source: &NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.is_copy_of(source))
    }
}

fn check_is_usable(report: &Report) -> Result<(), Failure> {
    let is_lack_of_leader = |check: &&Check| check.code == HAS_LEADER && check.result != Outcome::Passed;
    let Some(check) = report.checks.iter().find(is_lack_of_leader) else { return Ok(()) };
    Err(Failure::running(format!("no repair is possible now, because {}", check.findings.join("; "))))
}

/// The address that an argument stands for: that of the `known` node with this name, or else the argument itself.
pub(super) fn resolve<'a>(
    argument: &str,
    known: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<NodeId, Failure> {
    let named: Vec<&str> =
        known.filter(|(_, name)| *name == Some(argument)).map(|(address, _)| address).collect();
    let address = match named[..] {
        [] => argument,
        [address] => address,
        _ => {
            let message =
                format!("{} is the name of {}: give an address instead", word(argument), named.join(" and "));
            return Err(Failure::usage(message));
        }
    };

    address
        .parse()
        .map_err(|error| Failure::usage(format!("no node has the name {}, and {error}", word(argument))))
}

impl Node {
    fn new(listed: ListedNode, queues: &[Queue], parts: &[Part]) -> Result<Self, Failure> {
        let id = NodeId::new(&listed.host, listed.port)
            .map_err(|error| Failure::running(format!("the proxy lists an invalid node: {error}")))?;
        let queue = queues.iter().find(|queue| queue.node == id.as_str());
        let row = parts.iter().find(|part| part.is_node() && part.name == id.as_str());

        Ok(Self {
            name: listed.name,
            is_active: listed.active,
            in_maintenance: listed.maintenance,
            is_primary: listed.primary,
            clone: listed.clone.and_then(ListedClone::ongoing),
            queue: queue.cloned().unwrap_or_default(),
            row: row.cloned().unwrap_or_default(),
            id,
        })
    }

    pub(super) fn is_out_of_sync(&self) -> bool {
        // The data of a wrapped node may be wrong although no response has shown that.
        self.row.state == "out-of-sync"
            || self.queue.sync.as_ref().is_some_and(|sync| sync.state == "out-of-sync")
    }

    /// Whether the proxy holds its data to be right, even if it has not checked that.
    pub(super) fn is_in_sync(&self) -> bool {
        self.is_active && !self.is_out_of_sync()
    }

    /// Whether it has left the list, and so can only be waited for or forgotten.
    pub(super) fn is_missing(&self) -> bool {
        self.row.state == "missing"
    }

    pub(super) fn is_down(&self) -> bool {
        self.row.up == Some(false)
    }

    pub(super) fn is_copy_of(&self, source: &NodeId) -> bool {
        self.clone.as_ref().is_some_and(|clone| clone.source == *source)
    }

    /// Whether the clone to it waits until a person has copied the data.
    pub(super) fn waits_for_person(&self) -> bool {
        self.row.repairs().any(|repair| matches!(repair, NodeCommand::FinishClone { .. }))
    }

    /// Whether it has finished the writes that were pending this long ago. A node whose clients keep writing may never
    /// have an empty queue.
    pub(super) fn has_writes_from(&self, ago: Duration) -> bool {
        self.queue.pending == 0 || self.queue.oldest_seconds < ago.as_secs_f64()
    }

    /// Whether it serves clients, and has finished the writes that were pending this long ago.
    pub(super) fn is_ready(&self, ago: Duration) -> bool {
        self.row.ok && self.has_writes_from(ago)
    }

    /// What to show while it is not ready.
    pub(super) fn progress(&self) -> String {
        format!("{} has {} pending write(s); {}", self.id, self.queue.pending, self.condition())
    }

    /// Its state, and why it is in it.
    pub(super) fn condition(&self) -> String {
        match self.row.summary.as_str() {
            "" => self.row.state.clone(),
            summary => format!("{}: {summary}", self.row.state),
        }
    }
}

impl ListedClone {
    /// A clone that has failed has no source.
    fn ongoing(self) -> Option<OngoingClone> {
        let source = self.from?.parse().ok()?;
        Some(OngoingClone { source, is_copying: self.state == "copying", output: self.message })
    }
}

#[cfg(test)]
impl Node {
    /// A node whose row has this state, and that is otherwise as such a node usually is.
    pub(super) fn in_state(address: &str, state: &str) -> Self {
        let sync = (state == "out-of-sync").then(|| SyncState { state: state.to_owned() });
        let row = Part::new("node", address, state == "serving", state, String::new());

        Self {
            id: address.parse().unwrap(),
            name: None,
            is_active: state != "inactive",
            in_maintenance: state == "maintenance",
            is_primary: state == "primary",
            clone: None,
            queue: Queue { sync, ..Queue::default() },
            row: Part { up: Some(state != "down"), ..row },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_a_name_or_an_address() {
        let known = [("a:80", Some("one")), ("b:80", Some("twice")), ("c:80", Some("twice")), ("d:80", None)];
        let address = |argument| resolve(argument, known.into_iter()).map(|id| id.to_string());

        assert_eq!(address("one").unwrap(), "a:80");
        assert_eq!(address("d:80").unwrap(), "d:80");
        assert_eq!(address("[::1]:81").unwrap(), "[::1]:81");
        assert!(address("twice").unwrap_err().to_string().contains("b:80 and c:80"));
        assert_eq!(address("d").unwrap_err().exit_code(), 2);
    }
}
