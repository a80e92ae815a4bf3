//! Carries out the [planned](super::plan) steps of a change in the log, and undoes them after a failure.

use common::node::{Node, NodeId};
use update_log::UnsubscribeError;

use super::plan::{self, Step};
use super::store::StoredNodes;
use super::{ChangeError, Editor, NodeChange, Nodes};

/// What the steps need to know of the time before their change.
pub(super) struct StepContext {
    pub(super) before: Vec<Node>,
    /// See [`Nodes::keepers`].
    pub(super) keepers: Vec<NodeId>,
    /// Whether the log has had neither a node nor a write.
    pub(super) is_first_list: bool,
}

impl Nodes {
    /// Drops the attempts in flight whose responses would come too late for a step.
    pub(super) async fn abandon_attempts(&self, editor: &mut Editor, step: &Step, change: &NodeChange) {
        match step {
            // The log would mistake a late response from the replaced node for one from the renamed node.
            Step::Rename(_, new) => editor.tasks.abandon(new).await,
            // The attempt is in doubt from now on, and only its repeat may end that.
            Step::Unsubscribe(id) if change.ends_drain && !self.takes_writes(id) => {
                editor.tasks.abandon(id).await;
            }
            Step::Unsubscribe(_) | Step::Subscribe(_) => {}
        }
    }

    /// Applies one step to the log, and returns the number of dropped writes.
    pub(super) async fn apply_step<E>(
        &self,
        step: &Step,
        change: &NodeChange,
        context: &StepContext,
    ) -> Result<u64, ChangeError<E>> {
        let log = &self.sequencer.log;
        match step {
            Step::Subscribe(id) if self.clone_to(id).is_some() => self.finish_copy(id).await?,
            Step::Subscribe(id) if context.is_first_list => log.subscribe(id).await?,
            Step::Subscribe(id) => self.subscribe_late(id).await?,
            Step::Rename(old, new) => log.rename(old, new).await?,
            Step::Unsubscribe(id) => return self.end_queue(id, change, context).await,
        }
        Ok(0)
    }

    async fn end_queue<E>(
        &self,
        id: &NodeId,
        change: &NodeChange,
        context: &StepContext,
    ) -> Result<u64, ChangeError<E>> {
        let log = &self.sequencer.log;
        let is_awaited = plan::is_awaited(id, &context.before, change);
        let ended = if change.ends_drain {
            log.release(id, context.keepers.clone(), is_awaited).await
        } else if is_awaited {
            log.suspend(id, change.discard).await
        } else {
            log.unsubscribe(id, change.discard).await
        };

        ended.map_err(|error| match error {
            UnsubscribeError::Pending(pending) => ChangeError::WouldDiscard(vec![(id.clone(), pending)]),
            UnsubscribeError::Log(error) => error.into(),
        })
    }

    /// Undoes a change after the log refused one of its steps. A removed queue cannot be restored without a
    /// gap, so its node stays as requested.
    pub(super) async fn roll_back(
        &self,
        editor: &mut Editor,
        before: StoredNodes,
        requested: &[Node],
        done: &[Step],
    ) {
        for step in done.iter().rev() {
            let undone = match step {
                Step::Unsubscribe(_) => Ok(()),
                Step::Rename(old, new) => self.sequencer.log.rename(new, old).await,
                // No node has used this queue yet, so its writes can be dropped.
                Step::Subscribe(id) => match self.undo_subscription(id).await {
                    Err(UnsubscribeError::Log(error)) => Err(error),
                    Ok(_) | Err(UnsubscribeError::Pending(_)) => Ok(()),
                },
            };
            if let Err(error) = undone {
                tracing::error!(%error, ?step, "cannot roll back a failed change of nodes before the next start");
            }
        }
        let ended: Vec<&NodeId> = plan::leaving(done).collect();
        let nodes = plan::after_failure(&before.nodes, requested, &ended);
        let stored = StoredNodes { nodes: nodes.clone(), ..before };
        if let Err(error) = editor.publish(stored).await {
            tracing::error!(%error, "cannot restore the node list after a failed change");
        }
        self.install(editor, nodes, &[]).await;
    }
}
