//! Clones: copying the data of a source node to a target node. Until the clone is finished, the target is
//! inactive, and the log keeps a queue for it.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use common::node::{Node, NodeId};
use update_log::{LogError, OngoingClone};

use super::addresses::AddressError;
use super::plan::Step;
use super::{ChangeError, Editor, IdleError, NodeChange, Nodes};

/// Why a clone could not be started or finished.
#[derive(Debug, thiserror::Error)]
pub enum CloneError {
    /// The source is unknown.
    #[error("{0} is unknown")]
    Unknown(NodeId),
    /// The target is active, and its data would be overwritten.
    #[error("{0} is active: its data would be overwritten")]
    Active(NodeId),
    /// The target is another address of an active node.
    #[error("{0} is the same server as {1}, which is active: its data would be overwritten")]
    Twin(NodeId, NodeId),
    /// One of the two nodes is part of another clone, or is parked.
    #[error("{0} or {1} is part of another clone, or is parked")]
    Busy(NodeId, NodeId),
    /// No clone to this node is running.
    #[error("no clone to {0} is under way")]
    None(NodeId),
    /// The source does not yet have all writes from before the clone, and the target will not be sent them.
    #[error("{0} still has pending writes from before the clone")]
    NotReady(NodeId),
    /// The node cannot become active before all data has been copied to it.
    #[error("{0} is being filled with another node's data")]
    Filling(NodeId),
    /// The source received writes after the clone began, so the copy is not consistent.
    #[error("the source of the clone to {0} received writes during the copy")]
    Changed(NodeId),
    /// The deliveries to the node could not be paused.
    #[error("{1}")]
    NotIdle(NodeId, IdleError),
    /// The log or the disk refused.
    #[error(transparent)]
    Log(#[from] LogError),
}

/// What the log does not store about clones: the last output of their commands, and why they failed.
#[derive(Debug, Default)]
pub(super) struct CloneNotes(Mutex<HashMap<NodeId, String>>);

impl CloneNotes {
    fn set(&self, to: &NodeId, note: Option<String>) {
        let mut notes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match note {
            Some(note) => notes.insert(to.clone(), note),
            None => notes.remove(to),
        };
    }
}

impl Nodes {
    /// The clone to a node, if one is running.
    pub fn clone_to(&self, to: &NodeId) -> Option<OngoingClone> {
        self.sequencer.log.clones().into_iter().find(|clone| clone.to == *to)
    }

    /// The last output of the command that copies data to a node, or why the last clone to it failed.
    pub fn clone_note(&self, to: &NodeId) -> Option<String> {
        self.notes.0.lock().unwrap_or_else(PoisonError::into_inner).get(to).cloned()
    }

    /// Drops the notes of nodes that are now active or removed.
    pub(super) fn forget_notes(&self) {
        let table = self.shared.table.load();
        let inactive = |id: &NodeId| table.get(id).is_some_and(|entry| !entry.node.active);
        self.notes.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|id, _| inactive(id));
    }

    /// Stores the last output line of a clone command.
    pub(super) fn note_clone(&self, to: &NodeId, note: String) {
        self.notes.set(to, Some(note));
    }

    /// Starts a clone of `from` to `to`. If `to` is unknown, it is added as an inactive node, with TLS if
    /// `from` uses TLS. If it is out of sync, it is deactivated.
    ///
    /// # Errors
    /// [`CloneError`]; no clone was started.
    pub async fn begin_clone<E>(&self, from: &NodeId, to: &NodeId) -> Result<(), ChangeError<E>> {
        let known = |id: &NodeId| self.shared.table.load().get(id).map(|entry| entry.node.clone());
        let copied = known(from).ok_or_else(|| CloneError::Unknown(from.clone()))?;
        let missing = || self.shared.table.load().unlisted().find(|node| node.id == *to).cloned();
        let target =
            known(to).or_else(missing).unwrap_or_else(|| Node { tls: copied.tls, ..Node::new(to.clone()) });
        if let Some(twin) = self.active_twin(&target, self.shared.table.load_full().nodes().iter()).await {
            return Err(CloneError::Twin(to.clone(), twin).into());
        }

        let is_out_of_sync =
            |id| self.shared.table.load().get(id).is_some_and(|entry| entry.node_state.role.is_out_of_sync());
        match known(to) {
            Some(node) if node.active && is_out_of_sync(to) => {
                self.check_source(&copied, to)?;
                self.deactivate(to).await?;
            }
            Some(node) if node.active => return Err(CloneError::Active(to.clone()).into()),
            Some(_) => {}
            None => {
                self.check_source(&copied, to)?;
                self.list_as_inactive(&target).await?;
            }
        }

        // The copy must not begin while the node still works on a write. A deactivation does not wait for that.
        let ended = self.editor.lock().await.tasks.ended(to);
        ended.await;

        let (log, source, target) = (self.sequencer.log.clone(), from.clone(), to.clone());
        let begun = self.run_while_idle(from, async move { log.begin_clone(&source, &target).await }).await;
        match begun.map_err(|error| CloneError::NotIdle(from.clone(), error))? {
            Err(LogError::Node(_)) => return Err(CloneError::Busy(from.clone(), to.clone()).into()),
            begun => begun.map_err(CloneError::Log)?,
        }
        self.notes.set(to, None);
        tracing::info!(node = %to, %from, "clone started");
        Ok(())
    }

    /// Drops the queue of a node that is about to be overwritten.
    pub(super) async fn deactivate<E>(&self, id: &NodeId) -> Result<(), ChangeError<E>> {
        let deactivated = |nodes: &[Node]| {
            let nodes =
                nodes.iter().map(|node| Node { active: node.active && node.id != *id, ..node.clone() });
            Ok(NodeChange { nodes: nodes.collect(), discard: true, ..NodeChange::default() })
        };

        self.change(deactivated).await.map(drop)
    }

    pub(super) async fn list_as_inactive<E>(&self, new: &Node) -> Result<(), ChangeError<E>> {
        let listed = |nodes: &[Node]| {
            let is_listed = nodes.iter().any(|node| node.id == new.id);
            let new = (!is_listed).then(|| Node { active: false, ..new.clone() });
            Ok(NodeChange { nodes: nodes.iter().cloned().chain(new).collect(), ..NodeChange::default() })
        };

        self.change(listed).await.map(drop)
    }

    /// Makes the log's checks in advance, so that a refused clone does not add a node.
    fn check_source(&self, from: &Node, to: &NodeId) -> Result<(), CloneError> {
        if !from.active {
            return Err(CloneError::NotIdle(from.id.clone(), IdleError::Inactive));
        }
        let log = &self.sequencer.log;
        let is_copied = log.clones().iter().any(|clone| clone.from.as_ref() == Some(&from.id));
        if is_copied || log.is_parked(&from.id) {
            return Err(CloneError::Busy(from.id.clone(), to.clone()));
        }
        Ok(())
    }

    /// Finishes a clone whose data has been copied: the node becomes active, and both nodes get the writes
    /// since its start.
    ///
    /// # Errors
    /// [`CloneError`]. If the source received writes since the start, the clone is cancelled.
    pub async fn finish_clone<E>(&self, to: &NodeId) -> Result<(), ChangeError<E>> {
        let clone = self.clone_to(to).ok_or_else(|| CloneError::None(to.clone()))?;
        if let Some(from) = clone.from.clone().filter(|_| !clone.ready) {
            return Err(CloneError::NotReady(from).into());
        }
        let activate = |nodes: &[Node]| {
            let mut nodes = nodes.to_vec();
            nodes.iter_mut().filter(|node| node.id == *to).for_each(|node| node.active = true);
            Ok::<_, E>(NodeChange { nodes, filled: true, ..NodeChange::default() })
        };
        match self.change(activate).await {
            Err(ChangeError::Clone(error @ CloneError::Changed(_))) => {
                self.give_up_clone(to, &error.to_string()).await.map_err(CloneError::Log)?;
                Err(error.into())
            }
            // Another attempt would copy over a live server again.
            Err(ChangeError::Address(error @ AddressError::Twins(..))) => {
                self.give_up_clone(to, &error.to_string()).await.map_err(CloneError::Log)?;
                Err(error.into())
            }
            Err(error) => Err(error),
            Ok(_) => {
                self.resume_source(&*self.editor.lock().await, &clone);
                self.notes.set(to, None);
                tracing::info!(node = %to, from = clone.from.map(tracing::field::display), "clone finished");
                Ok(())
            }
        }
    }

    /// Cancels a clone: the source gets its writes again, and the target stays inactive. Returns how many
    /// writes were dropped for the target; `None` if there is no such clone.
    ///
    /// # Errors
    /// If the log refuses.
    pub async fn give_up_clone(&self, to: &NodeId, why: &str) -> Result<Option<u64>, LogError> {
        let editor = self.editor.lock().await;
        let Some(clone) = self.clone_to(to) else { return Ok(None) };
        self.cancel_clone(&editor, &clone, why).await.map(Some)
    }

    /// Cancels the clones from and to nodes that are about to lose their addresses, which the copy goes by.
    pub(super) async fn cancel_clones_of(&self, editor: &Editor, ids: &[NodeId]) -> Result<(), LogError> {
        for clone in self.sequencer.log.clones() {
            if clone.from.iter().chain([&clone.to]).any(|id| ids.contains(id)) {
                self.cancel_clone(editor, &clone, "its source or its target has moved").await?;
            }
        }
        Ok(())
    }

    async fn cancel_clone(&self, editor: &Editor, clone: &OngoingClone, why: &str) -> Result<u64, LogError> {
        let discarded = match self.sequencer.log.unsubscribe(&clone.to, true).await {
            Ok(discarded) => discarded,
            Err(update_log::UnsubscribeError::Log(error)) => return Err(error),
            Err(update_log::UnsubscribeError::Pending(_)) => 0,
        };

        self.notes.set(&clone.to, Some(why.to_owned()));
        self.resume_source(editor, clone);
        tracing::error!(node = %clone.to, why, "clone cancelled: the node stays inactive, and its data may be incomplete");
        Ok(discarded)
    }

    /// Resumes the deliveries to the source.
    fn resume_source(&self, editor: &Editor, clone: &OngoingClone) {
        if let Some(from) = &clone.from {
            editor.tasks.refresh(from);
        }
        self.publish_queues();
    }

    /// Keeps the targets of running clones inactive, except for those that are stored as active because their
    /// clone was being finished.
    pub(super) fn keep_clones_inactive(&self, editor: &Editor, nodes: &mut [Node]) {
        for clone in self.sequencer.log.clones() {
            let filled = |node: &Node| node.id == clone.to && node.active;
            if !editor.stored.nodes.iter().any(filled) {
                nodes.iter_mut().filter(|node| node.id == clone.to).for_each(|node| node.active = false);
            }
        }
    }

    /// Refuses a change that activates a node while data is being copied to it.
    pub(super) fn check_filled(&self, steps: &[Step], change: &NodeChange) -> Result<(), CloneError> {
        let early = steps.iter().find_map(|step| match step {
            Step::Subscribe(id) if !change.filled => self.clone_to(id),
            _ => None,
        });
        early.map_or(Ok(()), |clone| Err(CloneError::Filling(clone.to)))
    }

    /// Finishes a clone in the log.
    pub(super) async fn finish_copy(&self, to: &NodeId) -> Result<(), CloneError> {
        if self.sequencer.log.finish_clone(to).await? { Ok(()) } else { Err(CloneError::Changed(to.clone())) }
    }
}
