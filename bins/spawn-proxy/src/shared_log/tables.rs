//! Copies each node's table of translated values from the leader: once whole, and then its additions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use common::node::NodeId;
use serde::{Deserialize, Serialize};

use super::follower::Follower;
use super::views;
use crate::leader_client::RETRY_DELAY;
use crate::leader_client::message::{Call, Message, pack, unpack};
use crate::leader_client::pipes::Pipe;
use crate::leader_client::view::Position;
use crate::sequencer::Sequencer;
use crate::upstream::dictionary::Version;
use crate::upstream::state::NodeState;

/// What the pairs in an answer amount to.
#[derive(Serialize, Deserialize)]
struct Coverage {
    is_whole: bool,
    version: Version,
    term: u64,
    /// They are enough for the node at this position.
    position: Position,
}

/// Never returns.
pub(super) async fn fetch(follower: Arc<Follower>) {
    loop {
        follower.lacks_pairs.notified().await;
        let view = follower.peers.view.load_full();
        let behind: Vec<_> = (follower.lock().active.iter())
            .filter(|(id, own)| view.node(id).is_some_and(|node| !own.pairs.0.includes(node.pairs)))
            .map(|(_, own)| (own.node_state.clone(), own.pairs.0))
            .collect();
        let fetches = behind.into_iter().map(|(node_state, known)| fetch_one(&follower, node_state, known));
        if futures_util::future::join_all(fetches).await.contains(&None) {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        follower.apply(&mut follower.lock());
    }
}

async fn fetch_one(follower: &Follower, node_state: Arc<NodeState>, known: Version) -> Option<()> {
    let call = Message::new(Call::Pairs { node: node_state.id.to_string(), known }, "");
    let (_, coverage, data) = follower.peers.call(&call, Duration::ZERO).await.ok()?.whole_answer().await?;
    let Coverage { is_whole, version, term, position } = serde_json::from_str(&coverage?).ok()?;
    let mut items = unpack(data);
    let notes = std::iter::from_fn(move || items.next().zip(items.next()));
    if is_whole {
        let node_state = node_state.clone();
        threads::blocking(move || node_state.dictionary.load(&notes.collect::<Vec<_>>())).await;
    } else {
        node_state.dictionary.add_notes(notes, follower.shared.config.load().translate.limits);
    }
    let mut state = follower.lock();
    state.active.get_mut(&node_state.id).filter(|own| Arc::ptr_eq(&own.node_state, &node_state))?.pairs =
        (version, term, position);
    Some(())
}

/// At the leader: sends the pairs that a proxy with the version `known` lacks.
pub(super) async fn serve(
    sequencer: &Sequencer,
    term: u64,
    pipe: Pipe,
    node: &str,
    known: Version,
) -> Option<()> {
    let id: NodeId = node.parse().ok()?;
    let node_state = sequencer.shared.table.load().get(&id)?.node_state.clone();
    let position = views::position(&node_state);
    let (version, added) = node_state.dictionary.added_since(known);
    let coverage = Coverage { is_whole: added.is_none(), version, term, position };
    let packed =
        |notes: Vec<(Bytes, Bytes)>| pack(notes.iter().flat_map(|(key, value)| [&key[..], &value[..]]));
    let log = sequencer.log.clone();
    let data = match added {
        Some(added) => packed(added),
        None => threads::blocking(move || packed(log.notes(&id))).await,
    };
    pipe.answer(200, serde_json::to_string(&coverage).ok(), data.into()).await
}
