//! Twins: two addresses that lead to the same server, such as a name and its IP address. The log takes them for two
//! nodes, so that server would get every write twice.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use common::node::{Node, NodeId};
use futures_util::{StreamExt, stream};

use super::addresses::AddressError;
use super::plan::{self, Step};
use super::{ChangeError, Editor, NodeChange, Nodes};
use crate::state::Shared;
use crate::upstream::address;
use crate::upstream::table::NodeEntry;

/// How long a change of nodes waits for each search. A name that takes longer is left to [`listed`].
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const LOOKUPS_AT_A_TIME: usize = 16;

impl Nodes {
    /// Looks at the nodes that are about to get a queue.
    pub(super) async fn check_twins<E>(
        &self,
        editor: &Editor,
        steps: &[Step],
        change: &NodeChange,
    ) -> Result<(), ChangeError<E>> {
        for id in plan::newly_subscribed(steps) {
            // A stored list must always load, whatever its names resolve to by now.
            if !editor.stored.nodes.iter().any(|node| node.id == *id && node.active) {
                self.refuse_active_twin(id, editor, change).await?;
            }
            if self.sequencer.log.absent_nodes().contains(id) {
                self.distrust_position_after_twin(id).await?;
            }
        }
        Ok(())
    }

    async fn refuse_active_twin(
        &self,
        id: &NodeId,
        editor: &Editor,
        change: &NodeChange,
    ) -> Result<(), AddressError> {
        let leaving =
            || editor.stored.draining.iter().chain(&change.leaving).filter(|draining| draining.leaves);
        let stays = |node: &&Node| !leaving().any(|draining| draining.id == node.id);
        let Some(node) = change.nodes.iter().filter(stays).find(|node| node.id == *id) else { return Ok(()) };

        match self.active_twin(node, change.nodes.iter().filter(stays)).await {
            Some(twin) => Err(AddressError::Twins(id.clone(), twin)),
            None => Ok(()),
        }
    }

    /// An active one of the others that is the same server as `node`, and cannot be a virtual host beside it.
    pub(super) async fn active_twin(
        &self,
        node: &Node,
        others: impl Iterator<Item = &Node>,
    ) -> Option<NodeId> {
        if is_sent_its_name(&self.shared, node) {
            return None;
        }

        let candidates = others.filter(|other| other.active && !is_sent_its_name(&self.shared, other));
        find_twin(&node.id, candidates.map(|other| other.id.clone()).collect()).await
    }

    /// A node that was listed under another address meanwhile has got the writes that it seems to have missed.
    async fn distrust_position_after_twin(&self, id: &NodeId) -> Result<(), update_log::LogError> {
        let log = &self.sequencer.log;
        let first_missed = log.first_missed(id);
        let has_got_writes = |other: &NodeId| {
            first_missed.is_some_and(|first| log.newest_sent(other, first, &|_| true).is_some())
        };

        let mut stand_ins = log.nodes();
        stand_ins.extend(log.absent_nodes().into_iter().filter(has_got_writes));
        // Two names are two nodes, even if an IP address has passed from one to the other.
        stand_ins.retain(|other| log.name(id).is_none() || log.name(other).is_none());
        let Some(twin) = find_twin(id, stand_ins).await else { return Ok(()) };

        tracing::warn!(node = %id, %twin, "the node was listed under another address meanwhile, so it gets no missed writes: use --moved-node OLD=NEW to change an address");
        log.stop_awaiting(id, first_missed.is_some()).await
    }
}

/// Whether a server can tell by which name it is called, so that two names may be two virtual hosts.
pub(crate) fn is_sent_its_name(shared: &Shared, node: &Node) -> bool {
    node.tls || shared.config.load().host_of_node
}

/// One of the candidates, other than `id` itself, that has its port and one of its IP addresses.
async fn find_twin(id: &NodeId, mut candidates: Vec<NodeId>) -> Option<NodeId> {
    candidates.retain(|other| other != id && other.port() == id.port());
    if candidates.is_empty() {
        return None;
    }

    let search = async {
        let (_, own) = resolve(id.clone()).await;
        let mut resolved = stream::iter(candidates).map(resolve).buffer_unordered(LOOKUPS_AT_A_TIME);
        while let Some((other, addresses)) = resolved.next().await {
            if !addresses.is_disjoint(&own) {
                return Some(other);
            }
        }
        None
    };
    tokio::time::timeout(LOOKUP_TIMEOUT, search).await.ok()?
}

async fn resolve(id: NodeId) -> (NodeId, HashSet<IpAddr>) {
    let found = address::resolve(&id).await;
    let addresses = found.into_iter().flatten().map(|address| address.ip().to_canonical()).collect();
    (id, addresses)
}

/// The active nodes that have the server of an earlier one, each with that one, as their names were last resolved.
pub(crate) fn listed(shared: &Shared) -> Vec<(NodeId, NodeId)> {
    let table = shared.table.load();
    let mut servers: HashMap<(IpAddr, u16), &NodeId> = HashMap::new();
    let mut twins = Vec::new();

    // A name that no longer resolves keeps its last addresses, which may have passed to another node. It is down then.
    let gets_writes =
        |entry: &&NodeEntry| entry.node.active && !entry.draining && entry.node_state.is_usable();
    for entry in table.entries().iter().filter(gets_writes) {
        let id = &entry.node.id;
        let firsts = last_resolved(entry)
            .into_iter()
            .map(|ip| *servers.entry((ip.to_canonical(), id.port())).or_insert(id));
        let earlier = firsts.filter(|first| *first != id).min();
        twins.extend(earlier.map(|earlier| (id.clone(), earlier.clone())));
    }
    twins
}

fn last_resolved(entry: &NodeEntry) -> Vec<IpAddr> {
    match entry.node.id.host().parse() {
        Ok(address) => vec![address],
        Err(_) => entry.node_state.addresses.load().as_deref().cloned().unwrap_or_default(),
    }
}
