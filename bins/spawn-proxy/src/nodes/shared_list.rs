//! The node list that several proxies share. It is versioned, and changed by compare-and-set.

use std::time::Duration;

use common::node::{Node, NodeId};
use update_log::ShareError;

use super::store::StoredNodes;
use super::{ChangeError, Editor, Nodes};
use crate::shared::Shared;
use crate::shared_log::SharedLog;

/// How long to wait for a notification of another proxy's change before reading the list anyway.
const PEER_CHANGE_TIMEOUT: Duration = Duration::from_millis(500);

impl Editor {
    /// Stores the nodes durably: in the data directory and, if several proxies share the log, in the shared
    /// list.
    pub(super) async fn publish<E>(
        &mut self,
        shared_log: Option<&SharedLog>,
        stored: StoredNodes,
    ) -> Result<(), ChangeError<E>> {
        let Some(shared_log) = shared_log else {
            let before = self.stored.clone();
            if let Err(error) = self.save(stored).await {
                // The new file may have been written before the error.
                let _ = self.save(before).await;
                return Err(ChangeError::Store(error));
            }
            return Ok(());
        };
        self.version =
            shared_log.log.share(self.version, &stored.shared()).await.map_err(|error| match error {
                ShareError::Changed(_) => ChangeError::Raced,
                ShareError::Log(error) => error.into(),
            })?;
        self.keep_copy(stored).await;
        Ok(())
    }

    /// Stores a copy of the shared list in the data directory. The next start needs it to see which nodes the
    /// configuration named before.
    async fn keep_copy(&mut self, stored: StoredNodes) {
        if let Err(error) = self.save(stored.clone()).await {
            tracing::error!(%error, "the nodes cannot be written to the data directory; the other proxies have them");
            self.stored = stored;
        }
    }
}

impl Nodes {
    /// The nodes that have queues in the log. Another proxy's change appears in the shared list first, and a
    /// moment later in this proxy's view of the log. An interrupted change shows only in the log, so `by_log`
    /// uses that instead.
    pub(super) fn subscribed(&self, editor: &Editor, by_log: bool) -> Vec<NodeId> {
        let Shared { log, shared_log, .. } = &*self.shared;
        if by_log || shared_log.is_none() { log.nodes() } else { active(&editor.stored.nodes) }
    }

    /// Applies the changes of other proxies; false if there is no shared list yet.
    pub(super) async fn apply_peer_changes(&self, editor: &mut Editor) -> bool {
        let Some(shared_log) = &self.shared.shared_log else { return false };
        let shared = shared_log.log.shared().borrow().clone();
        if shared.version <= editor.version {
            return shared.version > 0;
        }
        match StoredNodes::from_json(&shared.text) {
            Ok(theirs) => {
                let configured = editor.stored.configured.clone();
                let stored = StoredNodes { configured, ..theirs };
                editor.keep_copy(stored.clone()).await;
                self.install(editor, stored.nodes, &stored.renamed);
            }
            Err(error) => {
                tracing::error!(%error, "cannot parse the shared node list; keeping this proxy's current nodes");
            }
        }
        editor.version = shared.version;
        true
    }

    /// Applies new changes of other proxies.
    pub async fn follow_peers(&self) {
        self.apply_peer_changes(&mut *self.editor.lock().await).await;
    }

    /// Waits briefly for a newer version of the shared list.
    pub(super) async fn wait_for_peer_change(&self, version: u64) {
        let Some(shared_log) = &self.shared.shared_log else { return };
        let mut shared = shared_log.log.shared();
        let newer = shared.wait_for(|shared| shared.version > version);
        let _ = tokio::time::timeout(PEER_CHANGE_TIMEOUT, newer).await;
    }

    /// Finishes a change of nodes that was interrupted because its proxy died: afterwards the log has queues
    /// for exactly the active nodes.
    ///
    /// A change that another proxy is making looks the same. So the first call only returns the version of
    /// the list that the log does not match, and a later one with that version as `before` finishes the
    /// change.
    ///
    /// # Errors
    /// As [`load`](Self::load).
    pub async fn finish_interrupted_change(
        &self,
        before: Option<u64>,
    ) -> Result<Option<u64>, ChangeError<std::convert::Infallible>> {
        let mut editor = self.editor.lock().await;
        let differs = {
            let mut kept = self.shared.log.nodes();
            let mut active = active(&editor.stored.nodes);
            kept.sort();
            active.sort();
            kept != active
        };
        let version = differs.then_some(editor.version);
        if differs && before == version {
            tracing::warn!(
                "the log's queues do not match the active nodes: finishing an interrupted change of nodes"
            );
            let configured = editor.stored.configured.clone();
            match self.merge(&mut editor, &configured, true).await {
                Ok(()) | Err(ChangeError::Raced) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(version)
    }
}

fn active(nodes: &[Node]) -> Vec<NodeId> {
    nodes.iter().filter(|node| node.active).map(|node| node.id.clone()).collect()
}
