//! Computes the node list that results from a call, and validates it before anything changes. Pure.

use common::node::{Node, NodeId, Priority};
use http::StatusCode;

use super::call::NodeSelector;
use super::fault::Fault;
use super::patch::{NameChange, Patch};
use crate::sequencer::nodes::NodeChange;

/// A planned change, and the response to send once it is applied.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) change: NodeChange,
    /// The nodes that the call names, as they are after the change.
    pub(super) echo: Vec<Node>,
    /// The status of the answer.
    pub(super) status: StatusCode,
    /// Whether the change can remove a queue. The answer then says how many writes were dropped.
    pub(super) ends_queue: bool,
}

/// Adds or changes one node. `host` and `port` in the patch rename a known node; for a new one they are
/// ignored.
///
/// # Errors
/// If the new address is invalid, or the name conflicts with a listed node.
pub(super) fn put(nodes: &[Node], id: &NodeId, patch: &Patch, discard: bool) -> Result<Plan, Fault> {
    check_name(nodes, id, patch)?;
    let mut after = nodes.to_vec();
    let Some(place) = after.iter().position(|node| node.id == *id) else {
        let node = patched(&blank(id)?, patch);
        after.push(node.clone());
        let change = NodeChange { nodes: after, discard, ..NodeChange::default() };
        return Ok(Plan { change, echo: vec![node], status: StatusCode::CREATED, ends_queue: false });
    };
    let before = after[place].clone();
    let node = Node { id: renamed(id, patch)?, ..patched(&before, patch) };
    after[place] = node.clone();
    let mut plan =
        Plan { status: StatusCode::ACCEPTED, ends_queue: before.active && !node.active, ..Plan::default() };
    if node.id != *id {
        // A node that had the new name is replaced.
        plan.ends_queue |= nodes.iter().any(|other| other.id == node.id && other.active);
        let mut at = 0..;
        after.retain(|other| at.next() == Some(place) || other.id != node.id);
        plan.change.renamed = vec![(id.clone(), node.id.clone())];
    }
    if patch.maintenance == Some(false) {
        plan.change.undrained = vec![node.id.clone()];
    }
    plan.change = NodeChange { nodes: after, discard, ..plan.change };
    plan.echo = vec![node];
    Ok(plan)
}

/// Adds or changes several nodes, as [`put`] would one after the other.
///
/// # Errors
/// If the address of a new node is invalid, or a name conflicts with a listed node.
pub(super) fn put_all(nodes: &[Node], items: &[(NodeId, Patch)], discard: bool) -> Result<Plan, Fault> {
    let mut after = nodes.to_vec();
    for (id, patch) in items {
        check_name(&after, id, patch)?;
        match after.iter_mut().find(|node| node.id == *id) {
            Some(node) => *node = patched(node, patch),
            None => after.push(patched(&blank(id)?, patch)),
        }
    }
    let resumed = items.iter().filter(|(_, patch)| patch.maintenance == Some(false));
    let undrained = resumed.map(|(id, _)| id.clone()).collect();
    let ends = |before: &Node| before.active && after.iter().any(|node| node.id == before.id && !node.active);
    let ends_queue = nodes.iter().any(ends);
    let mut echo: Vec<Node> = Vec::new();
    for (id, _) in items {
        if !echo.iter().any(|node| node.id == *id) {
            echo.extend(after.iter().find(|node| node.id == *id).cloned());
        }
    }
    Ok(Plan {
        change: NodeChange { nodes: after, discard, undrained, ..NodeChange::default() },
        echo,
        status: StatusCode::ACCEPTED,
        ends_queue,
    })
}

/// Removes nodes.
///
/// # Errors
/// 404 if no node is selected, unless the call selects all.
pub(super) fn delete(nodes: &[Node], selector: &NodeSelector, discard: bool) -> Result<Plan, Fault> {
    let (gone, after): (Vec<Node>, Vec<Node>) =
        nodes.iter().cloned().partition(|node| selector.takes(&node.id));
    if gone.is_empty() && *selector != NodeSelector::All {
        return Err(Fault::no_record());
    }
    let change = NodeChange { nodes: after, discard, ..NodeChange::default() };
    Ok(Plan { change, echo: Vec::new(), status: StatusCode::OK, ends_queue: true })
}

/// Refuses a name that would move or displace a listed node, which a call about one address hardly means to do.
fn check_name(nodes: &[Node], id: &NodeId, patch: &Patch) -> Result<(), Fault> {
    let Some(NameChange::Set(name)) = &patch.name else { return Ok(()) };
    let conflict = |node: &Node| match &node.name {
        Some(listed) if listed == name && node.id != *id => {
            Some(format!("'{name}' is the name of {}: to move that node, change its host and port", node.id))
        }
        Some(listed) if listed != name && node.id == *id => Some(format!(
            "{id} has the name '{listed}'. If another node is there now, remove this one first. If it is the same \
             node, first remove its name with {{\"name\":\"\"}}"
        )),
        _ => None,
    };

    match nodes.iter().find_map(conflict) {
        Some(info) => Err(Fault::new(StatusCode::CONFLICT, "The name conflicts with a listed node", info)),
        None => Ok(()),
    }
}

fn blank(id: &NodeId) -> Result<Node, Fault> {
    Ok(Node { active: false, ..Node::new(id.clone().checked().map_err(Fault::node)?) })
}

fn patched(node: &Node, patch: &Patch) -> Node {
    Node {
        id: node.id.clone(),
        name: match &patch.name {
            Some(NameChange::Set(name)) => Some(name.clone()),
            Some(NameChange::Remove) => None,
            None => node.name.clone(),
        },
        priority: patch.priority.map_or(node.priority, Priority),
        active: patch.active.unwrap_or(node.active),
        maintenance: patch.maintenance.unwrap_or(node.maintenance),
        tls: patch.tls.unwrap_or(node.tls),
    }
}

fn renamed(id: &NodeId, patch: &Patch) -> Result<NodeId, Fault> {
    let host = patch.host.as_deref().unwrap_or_else(|| id.host());
    let port = patch.port.unwrap_or_else(|| id.port());
    if host.is_empty() {
        return Err(Fault::empty("host"));
    }
    if port == 0 {
        return Err(Fault::zero("port"));
    }
    NodeId::new(host, port).and_then(NodeId::checked).map_err(Fault::node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn id(port: u16) -> NodeId {
        NodeId::new("h", port).unwrap()
    }

    fn node(port: u16, priority: i64, active: bool, maintenance: bool) -> Node {
        Node { priority: Priority(priority), active, maintenance, ..Node::new(id(port)) }
    }

    fn named(host: Option<&str>, port: Option<u16>) -> Patch {
        Patch { host: host.map(Into::into), port, ..Patch::default() }
    }

    #[test]
    fn new_node_has_the_given_fields_and_defaults() {
        let patch = Patch { priority: Some(5), ..named(Some("other"), Some(9)) };
        let plan = put(&[node(1, 0, true, false)], &id(2), &patch, false).unwrap();
        assert_eq!(plan.status, StatusCode::CREATED);
        assert_eq!(plan.echo, [node(2, 5, false, false)]);
        assert_eq!(plan.change.nodes, [node(1, 0, true, false), node(2, 5, false, false)]);
        assert!(plan.change.renamed.is_empty() && !plan.ends_queue);
    }

    #[test]
    fn known_node_keeps_omitted_fields() {
        let nodes = [node(1, 7, true, false)];
        let plan = put(&nodes, &id(1), &Patch { maintenance: Some(true), ..Patch::default() }, true).unwrap();
        assert_eq!(
            (plan.status, plan.echo.as_slice()),
            (StatusCode::ACCEPTED, &[node(1, 7, true, true)][..])
        );
        assert!(!plan.ends_queue && plan.change.discard);
        assert_eq!(put(&nodes, &id(1), &Patch::default(), false).unwrap().change.nodes, nodes);
        assert!(
            put(&nodes, &id(1), &Patch { active: Some(false), ..Patch::default() }, false)
                .unwrap()
                .ends_queue
        );
    }

    #[test]
    fn rename_keeps_the_position_and_replaces_the_target_node() {
        let nodes = [node(1, 1, true, false), node(2, 2, true, false), node(3, 3, true, true)];
        let plan = put(&nodes, &id(3), &named(None, Some(1)), false).unwrap();
        assert_eq!(plan.change.nodes, [node(2, 2, true, false), node(1, 3, true, true)]);
        assert_eq!(plan.change.renamed, [(id(3), id(1))]);
        assert!(plan.ends_queue);
        let plan = put(&nodes, &id(1), &named(Some("h"), Some(4)), false).unwrap();
        assert_eq!(plan.change.nodes[0], node(4, 1, true, false));
        assert!(!plan.ends_queue && plan.change.nodes.len() == 3);
        assert!(put(&nodes, &id(1), &named(Some("h"), Some(1)), false).unwrap().change.renamed.is_empty());
    }

    #[test]
    fn a_bad_new_name_is_refused() {
        let message = |patch: &Patch| {
            let fault = put(&[node(1, 0, true, false)], &id(1), patch, false).unwrap_err();
            (fault.status().as_u16(), fault.data()["message"].as_str().unwrap().to_owned())
        };
        assert_eq!(message(&named(Some(""), None)), (400, "The parameter 'host' could not be empty".into()));
        assert_eq!(
            message(&named(None, Some(0))),
            (400, "The parameter 'port' could not be zero value".into())
        );
        assert_eq!(
            message(&named(Some("bad host"), None)),
            (400, "Could not recognize bad host parameter".into())
        );
    }

    #[test]
    fn removing_takes_just_what_is_meant() {
        let nodes = [node(1, 0, true, false), node(2, 0, true, false)];
        let left =
            |selector: NodeSelector| delete(&nodes, &selector, false).map(|plan| plan.change.nodes.len());
        assert_eq!(left(NodeSelector::All).unwrap(), 0);
        assert_eq!(left(NodeSelector::Host("h".into())).unwrap(), 0);
        assert_eq!(left(NodeSelector::One(id(1))).unwrap(), 1);
        assert_eq!(left(NodeSelector::Host("x".into())).unwrap_err().status(), StatusCode::NOT_FOUND);
        assert_eq!(left(NodeSelector::One(id(3))).unwrap_err().status(), StatusCode::NOT_FOUND);
        assert!(delete(&[], &NodeSelector::All, false).is_ok());
    }

    fn any_patch() -> impl Strategy<Value = (NodeId, Patch)> {
        let flags = (any::<Option<bool>>(), any::<Option<bool>>());
        (1u16..6, proptest::option::of(-3i64..4), flags).prop_map(
            |(port, priority, (active, maintenance))| {
                let (host, port_named) = (Some("h".into()), Some(port));
                let tls = active.filter(|_| port % 2 == 0);
                (id(port), Patch { host, port: port_named, name: None, priority, active, maintenance, tls })
            },
        )
    }

    proptest! {
        /// A batch equals its items applied one by one: no record inherits values from another.
        #[test]
        fn an_array_is_its_items_one_by_one(
            known in proptest::collection::vec((-3i64..4, any::<bool>(), any::<bool>()), 0..4),
            items in proptest::collection::vec(any_patch(), 0..6),
        ) {
            let row = |(port, &(priority, active, maintenance))| node(port, priority, active, maintenance);
            let nodes: Vec<Node> = (1..).zip(&known).map(row).collect();
            let mut singly = nodes.clone();
            for (id, patch) in &items {
                singly = put(&singly, id, patch, false).unwrap().change.nodes;
            }
            let plan = put_all(&nodes, &items, false).unwrap();
            prop_assert_eq!(&plan.change.nodes, &singly);
            for echo in &plan.echo {
                prop_assert!(singly.contains(echo));
            }
        }
    }
}
