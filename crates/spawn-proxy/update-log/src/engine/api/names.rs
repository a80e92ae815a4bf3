//! The names and the tickets of nodes, which a clone does not copy. The log only keeps them: it knows a node by its address.

use bytes::Bytes;
use common::node::{NodeId, NodeName};

use crate::engine::UpdateLog;
use crate::engine::notes::{NAME, TICKET};
use crate::format::record::NoteChange;

impl UpdateLog {
    /// Every node that the log [knows](Self::knows): those with a queue, then the absent ones, the longest absent last.
    pub fn known_nodes(&self) -> Vec<NodeId> {
        let core = self.shared.core();
        let mut known: Vec<NodeId> = core.state.names.keys().cloned().collect();
        known.sort();
        known.extend(core.absent_nodes().into_iter().rev());
        known
    }

    /// The name of a node, which may be absent.
    pub fn name(&self, node: &NodeId) -> Option<NodeName> {
        str::from_utf8(&self.note(node, NAME)?).ok()?.parse().ok()
    }

    /// Sets or removes the name of a known node.
    pub fn set_name(&self, node: &NodeId, name: Option<&NodeName>) {
        self.set_own_note(node, NAME, name.map(|name| Bytes::copy_from_slice(name.as_str().as_bytes())));
    }

    /// What [`set_ticket`](Self::set_ticket) has stored for a node, which may be absent.
    pub fn ticket(&self, node: &NodeId) -> Option<Bytes> {
        self.note(node, TICKET)
    }

    /// Stores the ticket of a known node.
    pub fn set_ticket(&self, node: &NodeId, ticket: Bytes) {
        self.set_own_note(node, TICKET, Some(ticket));
    }

    fn set_own_note(&self, node: &NodeId, key: &'static [u8], value: Option<Bytes>) {
        let mut core = self.shared.core();
        if let Some(slot) = core.notes_slot(node) {
            core.change_notes(slot, NoteChange::of(key.into(), value));
        }
    }
}
