//! Missing nodes: named or wrapped nodes that the configuration has dropped. Service discovery also drops a node that
//! restarts or dies, so such a node stays a member of the group until an operator forgets it.
//!
//! The mark is a record beside the list. The node itself leaves the list like any other, so nothing is sent to an
//! address that may be another's by now. Only a clone keeps it listed, until that ends.

use std::convert::Infallible;

use common::node::{Node, NodeId};

use super::identity::counterpart;
use super::store::StoredNodes;
use super::{ChangeError, Editor, NodeChange, Nodes};

/// Service discovery may bring new names forever, so only those that left last are kept.
const MAX_MISSING: usize = 100;

fn find<'a>(nodes: &'a [Node], id: &NodeId) -> Option<&'a Node> {
    nodes.iter().find(|node| node.id == *id)
}

/// The marks after a change. One that the API makes ends the mark of each node that it adds, removes or renames.
pub(super) fn after(before: &StoredNodes, change: &NodeChange) -> Vec<Node> {
    let is_automatic = change.missing.is_some() || change.ends_drain;
    let remaining = |marked: &Node| {
        let was_listed = find(&before.nodes, &marked.id);
        let is_listed = find(&change.nodes, &marked.id);
        let is_untouched = was_listed.is_some() == is_listed.is_some();

        (is_automatic || is_untouched).then(|| is_listed.unwrap_or(marked).clone())
    };

    change.missing.as_ref().unwrap_or(&before.missing).iter().filter_map(remaining).collect()
}

/// The marks once `configured` has been merged into `stored`, with the result `merged`.
fn marks(
    stored: &StoredNodes,
    configured: &[Node],
    merged: &[Node],
    is_member: impl Fn(&Node) -> bool,
) -> Vec<Node> {
    // Another proxy's configuration may still have a node that has left, so being configured is not enough.
    let is_back = |node: &Node| {
        let is_configured = counterpart(node, &stored.missing, configured).is_some();
        is_configured && counterpart(node, &stored.missing, merged).is_some()
    };
    let is_replaced = |node: &Node| find(merged, &node.id).is_some_and(|listed| listed.name != node.name);
    let has_left = |node: &Node| counterpart(node, &stored.nodes, merged).is_none() && is_member(node);

    let mut marks = stored.missing.clone();
    marks.retain(|node| !is_back(node));
    for node in stored.nodes.iter().filter(|node| has_left(node)) {
        marks.retain(|marked| marked.id != node.id);
        marks.push(node.clone());
    }
    marks.retain(|node| !is_replaced(node));

    marks.split_off(marks.len().saturating_sub(MAX_MISSING))
}

/// What the group knew of a node that the configuration has just gained. Of several proxies, only the first to gain it
/// finds it among the missing.
fn former_self<'a>(node: &Node, stored: &'a StoredNodes, configured: &[Node]) -> Option<&'a Node> {
    let is_configured = find(configured, &node.id).is_some();
    if !is_configured || counterpart(node, configured, &stored.configured).is_some() {
        return None;
    }

    counterpart(node, configured, &stored.nodes).or_else(|| counterpart(node, configured, &stored.missing))
}

impl Nodes {
    /// Marks the members that a merged configuration drops, and gives those that return their maintenance back.
    /// `stored` must have the addresses that the nodes get in this change.
    pub(super) fn keep_members(&self, stored: &StoredNodes, configured: &[Node], change: &mut NodeChange) {
        for node in &mut change.nodes {
            let former = former_self(node, stored, configured).filter(|former| self.is_member(former));
            let Some(former) = former else { continue };

            node.maintenance |= former.maintenance;
            node.active &= former.active || self.wrappers.refill_of(&former.id).is_none();
        }

        let marks = marks(stored, configured, &change.nodes, |node| self.is_member(node));
        for marked in marks.iter().filter(|marked| self.is_in_clone(&marked.id)) {
            if find(&change.nodes, &marked.id).is_none() {
                change.nodes.extend(find(&stored.nodes, &marked.id).cloned());
            }
        }
        change.missing = Some(marks);
    }

    /// Whether a node can be recognized when it returns. An address alone does not tell.
    fn is_member(&self, node: &Node) -> bool {
        node.name.is_some() || self.is_wrapped(&node.id)
    }

    fn is_in_clone(&self, id: &NodeId) -> bool {
        let clones = self.sequencer.log.clones();
        let is_cloned = clones.iter().any(|clone| clone.to == *id || clone.from.as_ref() == Some(id));

        is_cloned || self.wrappers.refill_of(id).is_some()
    }

    /// Begins or ends the maintenance with which a missing node returns. `None` if the node is listed or unknown.
    ///
    /// # Errors
    /// If the change cannot be stored.
    pub async fn maintain_missing<E>(
        &self,
        id: &NodeId,
        maintenance: bool,
    ) -> Result<Option<Node>, ChangeError<E>> {
        let mut editor = self.editor.lock().await;
        let mut marks = editor.stored.missing.clone();
        let is_listed = find(&editor.stored.nodes, id).is_some();
        let Some(marked) = marks.iter_mut().find(|marked| marked.id == *id && !is_listed) else {
            return Ok(None);
        };

        marked.maintenance = maintenance;
        let changed = marked.clone();
        self.store_marks(&mut editor, marks).await.map_err(ChangeError::Store)?;
        Ok(Some(changed))
    }

    /// Stops counting the chosen nodes as missing, unless they are still listed. Returns whether there were any. They
    /// still catch up if they return.
    ///
    /// # Errors
    /// If the change cannot be stored.
    pub async fn dismiss_missing(&self, is_chosen: impl Fn(&NodeId) -> bool) -> std::io::Result<bool> {
        self.dismiss(&mut *self.editor.lock().await, is_chosen).await
    }

    async fn dismiss(
        &self,
        editor: &mut Editor,
        is_chosen: impl Fn(&NodeId) -> bool,
    ) -> std::io::Result<bool> {
        let is_dismissed =
            |node: &Node| is_chosen(&node.id) && find(&editor.stored.nodes, &node.id).is_none();
        let (dismissed, marks): (Vec<Node>, Vec<Node>) =
            editor.stored.missing.iter().cloned().partition(is_dismissed);
        if dismissed.is_empty() {
            return Ok(false);
        }

        self.store_marks(editor, marks).await?;
        for node in dismissed {
            tracing::info!(node = %node.id, "the node no longer counts as missing");
        }
        Ok(true)
    }

    async fn store_marks(&self, editor: &mut Editor, missing: Vec<Node>) -> std::io::Result<()> {
        editor.publish(StoredNodes { missing, ..editor.stored.clone() }).await?;

        let nodes = self.shared.table.load().nodes();
        self.install(editor, nodes, &[]).await;
        Ok(())
    }

    /// Lets missing nodes leave the list once their clones have ended, and applies `expected-nodes`. If that fails,
    /// the next call tries again.
    pub async fn settle_missing(&self) {
        let editor = &mut *self.editor.lock().await;
        if let Err(error) = self.try_settle(editor).await {
            tracing::error!(%error, "cannot record that a missing node has left, retrying");
        }
    }

    async fn try_settle(&self, editor: &mut Editor) -> Result<(), ChangeError<Infallible>> {
        for marked in editor.stored.missing.clone() {
            let is_held = editor.leaves(&marked.id) || self.is_in_clone(&marked.id);
            if !is_held && find(&editor.stored.nodes, &marked.id).is_some() {
                self.let_leave(editor, &marked.id).await?;
            }
        }

        let is_present = |node: &&Node| find(&editor.stored.missing, &node.id).is_none();
        let present = editor.stored.nodes.iter().filter(is_present).count();
        if self.shared.config.load().expected_nodes.is_some_and(|expected| present >= expected) {
            self.dismiss(editor, |_| true).await.map_err(ChangeError::Store)?;
        }
        Ok(())
    }
}

/// Logs the nodes that a change has marked.
pub(super) fn log_new(before: &[Node], now: &[Node]) {
    for node in now.iter().filter(|node| find(before, &node.id).is_none()) {
        tracing::warn!(
            node = %node.id, name = node.name.as_ref().map(tracing::field::display),
            "the node left the configuration, and counts as missing: if it will not return, run `spawn-proxy node forget`"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sequencer::nodes::identity::tests::nodes;

    fn stored(configured: &str, listed: &str, missing: &str) -> StoredNodes {
        StoredNodes {
            configured: nodes(configured),
            nodes: nodes(listed),
            missing: nodes(missing),
            ..StoredNodes::default()
        }
    }

    fn marks_after(stored: &StoredNodes, configured: &[Node]) -> Vec<Node> {
        marks(stored, configured, &stored.merge(configured), |node| node.name.is_some())
    }

    #[test]
    fn a_member_is_marked_from_its_leaving_until_its_return() {
        for (why, before, configured, expected) in [
            ("it leaves", stored("a@x b@y", "a@x b@y", ""), "a@x", "b@y"),
            ("it has no name", stored("a@x @y", "a@x @y", ""), "a@x", ""),
            ("it only moves", stored("a@x", "a@x", ""), "a@y", ""),
            ("it stays away", stored("a@x", "a@x", "b@y"), "a@x", "b@y"),
            ("it returns elsewhere", stored("a@x", "a@x", "b@y"), "a@x b@z", ""),
            ("it returns during its drain", stored("a@x", "a@x b@y", "b@y"), "a@x b@y", ""),
            ("this proxy has yet to drop it", stored("a@x b@y", "a@x", "b@y"), "a@x b@y", "b@y"),
            ("a new leader loads the list", stored("", "a@x", "b@y"), "", "b@y"),
            ("a stranger has its address", stored("", "", "b@y"), "c@y", ""),
        ] {
            assert_eq!(marks_after(&before, &nodes(configured)), nodes(expected), "{why}");
        }
    }

    #[test]
    fn only_the_nodes_that_left_last_stay_marked() {
        let many: String = (0..=MAX_MISSING).map(|number| format!("n{number}@h{number} ")).collect();
        assert_eq!(marks_after(&stored(&many, &many, ""), &[]), nodes(&many)[1..]);
    }

    #[test]
    fn an_operator_who_adds_or_removes_a_node_ends_its_mark() {
        let before = stored("a@x", "a@x b@y", "b@y c@z");
        let change = |listed| NodeChange { nodes: nodes(listed), ..NodeChange::default() };

        assert_eq!(after(&before, &change("b@y")), nodes("b@y c@z"));
        assert_eq!(after(&before, &change("a@x")), nodes("c@z"));
        assert_eq!(after(&before, &change("a@x b@y c@z")), nodes("b@y"));
        assert_eq!(after(&before, &NodeChange { ends_drain: true, ..change("a@x") }), nodes("b@y c@z"));
    }
}
