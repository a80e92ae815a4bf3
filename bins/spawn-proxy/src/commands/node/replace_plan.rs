//! Decides whether `node replace` can work, and says what it will destroy. No I/O.

use common::node::NodeId;
use daemon::Failure;
use terminal_text::printable;

use super::snapshot::{Node, Snapshot};
use crate::commands::shell::Shell;
use crate::status_report::NodeCommand;

/// What the operator agrees to. If the nodes give another plan after the answer, that agreement is void.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    /// The nodes to overwrite, in order. They need not be in the list.
    pub(super) targets: Vec<NodeId>,
    pub(super) source: NodeId,
    /// The targets whose data the proxy holds to be right.
    pub(super) targets_in_sync: Vec<NodeId>,
    /// The source is out of sync, so the proxy's verdict is reversed first.
    pub(super) overrules: bool,
}

impl Plan {
    pub(super) fn new(
        snapshot: &Snapshot,
        target_arguments: &[String],
        source_argument: &str,
        shell: &Shell,
    ) -> Result<Self, Failure> {
        let source = snapshot.node(source_argument)?;
        let mut targets = distinct_targets(snapshot, target_arguments, &source.id)?;
        // A source is copied to one node at a time, so the clone that is under way comes first.
        targets.sort_by_key(|id| !snapshot.get(id).is_some_and(|target| target.is_copy_of(&source.id)));

        let is_in_sync = |id: &&NodeId| snapshot.get(id).is_some_and(Node::is_in_sync);
        let plan = Self {
            source: source.id.clone(),
            targets_in_sync: targets.iter().filter(is_in_sync).cloned().collect(),
            overrules: source.is_out_of_sync(),
            targets,
        };

        let obstacle = plan
            .obstacle_at_source(snapshot, source)
            .or_else(|| {
                plan.listed_targets(snapshot).find_map(|target| plan.obstacle_at_target(snapshot, target))
            })
            .or_else(|| plan.nodes_that_would_outvote_source(snapshot, shell));
        match obstacle {
            Some(obstacle) => Err(Failure::running(format!("nothing was changed: {obstacle}"))),
            None => Ok(plan),
        }
    }

    /// Whether an earlier run has begun all that is destructive, so that this one only waits.
    pub(super) fn is_under_way(&self, snapshot: &Snapshot) -> bool {
        let has_begun = |id| snapshot.get(id).is_some_and(|target| target.is_copy_of(&self.source));
        !self.overrules && self.targets.iter().all(has_begun)
    }

    fn listed_targets<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Node> {
        self.targets.iter().filter_map(|id| snapshot.get(id))
    }

    /// The nodes that are neither the source nor a target.
    fn others<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Node> {
        snapshot.nodes.iter().filter(|node| node.id != self.source && !self.targets.contains(&node.id))
    }

    fn obstacle_at_source(&self, snapshot: &Snapshot, source: &Node) -> Option<String> {
        let id = &source.id;
        let other_copy = self.others(snapshot).find(|node| node.is_copy_of(id));

        if let Some(clone) = &source.clone {
            Some(format!("{id} is itself being overwritten with the data of {}", clone.source))
        } else if let Some(copy) = other_copy {
            Some(format!("{id} is being copied to {}: wait for that clone, or cancel it", copy.id))
        } else if !source.is_active || ["parked", "duplicate"].contains(&source.row.state.as_str()) {
            Some(format!("{id} cannot be copied while it is {}: bring it back first", source.row.state))
        } else if source.in_maintenance {
            Some(format!("{id} gets no writes while it is in maintenance: end that first"))
        } else if source.is_down() {
            Some(format!("{id} does not respond: start its service first"))
        } else {
            None
        }
    }

    fn obstacle_at_target(&self, snapshot: &Snapshot, target: &Node) -> Option<String> {
        let id = &target.id;

        if let Some(clone) = target.clone.as_ref().filter(|clone| clone.source != self.source) {
            Some(format!(
                "{id} is being overwritten with the data of {}: wait for that clone, or cancel it",
                clone.source
            ))
        } else if let Some(copy) = snapshot.copy_of(id) {
            Some(format!("{id} is being copied to {}: wait for that clone, or cancel it", copy.id))
        } else if target.row.state == "duplicate" {
            Some(format!("{id} is the same server as another node: remove one of the two first"))
        } else {
            None
        }
    }

    /// A node that stays in sync would take the source out again. It is not overwritten unless the operator names it.
    fn nodes_that_would_outvote_source(&self, snapshot: &Snapshot, shell: &Shell) -> Option<String> {
        let in_sync: Vec<NodeId> =
            self.others(snapshot).filter(|node| node.is_in_sync()).map(|node| node.id.clone()).collect();
        if !self.overrules || in_sync.is_empty() {
            return None;
        }

        let all_targets = [self.targets.as_slice(), &in_sync].concat();
        Some(format!(
            "{} is out of sync, and would still differ from {}. If its data is right, overwrite all nodes in sync: `{}`",
            self.source,
            names(&in_sync),
            shell.node(&NodeCommand::replace(&all_targets, &self.source))
        ))
    }

    /// The direction, what the proxy knows of each side, and what is lost.
    pub(super) fn consequences(&self, snapshot: &Snapshot) -> String {
        let source = &self.source;
        let targets = names(&self.targets);
        let mut lines = self.notes(snapshot);

        if self.overrules {
            lines.push(format!("The proxy has found {source} to be out of sync, and you overrule it."));
            lines.push(format!(
                "Ids that clients have got since then may name other rows on {source}, or none."
            ));
        }
        lines.push(if self.targets_in_sync.is_empty() {
            format!("Whatever is only on {targets} is lost.")
        } else {
            format!(
                "Whatever is only on {targets} is lost. That includes any write that clients were told is stored, and that {source} lacks."
            )
        });
        lines.push(if self.leaves_a_node_serving(snapshot) {
            format!("{source} serves no clients while it is copied.")
        } else {
            format!("No node serves clients while {source} is copied.")
        });

        let lines: String = lines.iter().map(|line| format!("{}\n", printable(line))).collect();
        format!("This overwrites {targets} with the data of {source}.\n\n{}\n{lines}", self.sides(snapshot))
    }

    /// Unless the proxy is overruled, each target serves until its own turn, and again after it.
    fn leaves_a_node_serving(&self, snapshot: &Snapshot) -> bool {
        let another_target_serves = !self.overrules && self.targets_in_sync.len() > 1;
        another_target_serves || self.others(snapshot).any(|node| node.row.ok)
    }

    fn sides(&self, snapshot: &Snapshot) -> String {
        let row = |fate: &str, id: &NodeId| {
            let node = snapshot.get(id);
            let label = match node.and_then(|node| node.name.as_ref()) {
                Some(name) => format!("{id} ({name})"),
                None => id.to_string(),
            };
            let state = node.map_or("new", |node| &node.row.state);
            let summary = node.map_or("It is not in the list, and will be added", |node| &node.row.summary);

            [fate.to_owned(), label, state.to_owned(), summary.to_owned()]
        };

        let mut rows = vec![row("  kept", &self.source)];
        rows.extend(self.targets.iter().map(|id| row("  overwritten", id)));

        let cells: Vec<[&str; 4]> = rows.iter().map(|row| row.each_ref().map(String::as_str)).collect();
        daemon::columns(&cells)
    }

    /// What `status` says of these nodes besides its choices, such as that one has the only copy of a write.
    fn notes(&self, snapshot: &Snapshot) -> Vec<String> {
        let mut notes = Vec::new();
        for node in snapshot.get(&self.source).into_iter().chain(self.listed_targets(snapshot)) {
            let without_repair = node.row.advice.iter().filter(|advice| advice.repair.is_none());
            notes.extend(without_repair.map(|advice| format!("About {}: {}.", node.id, advice.text)));
        }
        notes
    }
}

fn distinct_targets(
    snapshot: &Snapshot,
    arguments: &[String],
    source: &NodeId,
) -> Result<Vec<NodeId>, Failure> {
    let mut targets = Vec::new();
    for argument in arguments {
        let id = snapshot.address(argument)?;
        if id == *source || targets.contains(&id) {
            return Err(Failure::usage(format!(
                "{id} is named twice: a node is either overwritten once, or copied"
            )));
        }
        targets.push(id);
    }
    Ok(targets)
}

pub(super) fn names(ids: &[NodeId]) -> String {
    ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::super::snapshot::OngoingClone;
    use super::*;

    /// The nodes `a:80`, `b:80` and `c:80`.
    fn nodes(states: [&str; 3]) -> Snapshot {
        let nodes = ["a:80", "b:80", "c:80"].into_iter().zip(states);
        Snapshot { nodes: nodes.map(|(address, state)| Node::in_state(address, state)).collect() }
    }

    fn plan(snapshot: &Snapshot, targets: &[&str], source: &str) -> Result<Plan, String> {
        let targets: Vec<String> = targets.iter().map(ToString::to_string).collect();
        Plan::new(snapshot, &targets, source, &Shell::default()).map_err(|failure| failure.to_string())
    }

    #[test]
    fn a_source_that_is_out_of_sync_must_replace_all_nodes_in_sync() {
        let snapshot = nodes(["serving", "out-of-sync", "down"]);

        let refusal = plan(&snapshot, &["a:80"], "b:80").unwrap_err();
        assert!(refusal.ends_with("`spawn-proxy node replace a:80 c:80 --with b:80`"), "{refusal}");

        let plan = plan(&snapshot, &["a:80", "c:80"], "b:80").unwrap();
        assert!(plan.overrules);
        assert_eq!(plan.targets_in_sync, plan.targets);
    }

    #[test]
    fn a_source_that_cannot_be_copied_is_refused() {
        for state in ["inactive", "parked", "duplicate", "maintenance", "down"] {
            let refusal = plan(&nodes(["serving", state, "serving"]), &["a:80"], "b:80").unwrap_err();
            assert!(refusal.starts_with("nothing was changed: b:80 "), "{refusal}");
        }

        let snapshot = nodes(["serving"; 3]);
        assert!(plan(&snapshot, &["a:80"], "d:80").unwrap_err().contains("not in the list"));
        assert!(plan(&snapshot, &["a:80"], "a:80").unwrap_err().contains("named twice"));
    }

    #[test]
    fn a_clone_under_way_is_continued_but_never_crossed() {
        let mut snapshot = nodes(["serving", "cloning", "inactive"]);
        let source = snapshot.nodes[1].id.clone();
        snapshot.nodes[2].clone = Some(OngoingClone { source, is_copying: true, output: None });

        assert!(plan(&snapshot, &["c:80"], "b:80").unwrap().is_under_way(&snapshot));

        let both = plan(&snapshot, &["a:80", "c:80"], "b:80").unwrap();
        assert_eq!(names(&both.targets), "c:80, a:80");
        assert!(!both.is_under_way(&snapshot));

        for [target, source] in [["a:80", "b:80"], ["b:80", "a:80"], ["c:80", "a:80"], ["a:80", "c:80"]] {
            assert!(plan(&snapshot, &[target], source).is_err(), "{target} with {source}");
        }
    }
}
