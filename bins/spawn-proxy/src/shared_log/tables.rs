//! Copies each node's table of translated values from the leader: once whole, and then its additions.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use common::node::NodeId;
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::{Deserialize, Serialize};
use translate::Pairs;
use translate::note::{self, Note};

use super::follower::Follower;
use super::views;
use crate::leader_client::RETRY_DELAY;
use crate::leader_client::message::{Call, Message, pack, packed_len, unpack};
use crate::leader_client::pipe_body::PipeBody;
use crate::leader_client::pipes::Pipe;
use crate::leader_client::view::Position;
use crate::sequencer::Sequencer;
use crate::upstream::dictionary::{Update, Version};
use crate::upstream::state::NodeState;

/// The number of pairs that are encoded at once. Usual ones then fill about one message.
const BATCH: usize = 512;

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
    let (_, coverage, body) = follower.peers.call(&call, Duration::ZERO).await.ok()?.begun_answer().await?;
    let Coverage { is_whole, version, term, position } = serde_json::from_str(&coverage?).ok()?;

    if is_whole {
        let mut pairs = Pairs::default();
        receive_notes(body, |notes| notes.iter().for_each(|(key, value)| pairs.add_note(key, value))).await?;

        let node_state = node_state.clone();
        threads::blocking(move || node_state.dictionary.load(pairs)).await;
    } else {
        let limits = follower.shared.config.load().translate.limits;
        let add = |notes: &[Note]| {
            let pairs = notes.iter().filter_map(|(key, value)| note::decode(key, value));
            node_state.dictionary.add_copied(pairs, limits);
        };
        receive_notes(body, add).await?;
    }

    let mut state = follower.lock();
    state.active.get_mut(&node_state.id).filter(|own| Arc::ptr_eq(&own.node_state, &node_state))?.pairs =
        (version, term, position);
    Some(())
}

/// Hands on the notes of an answer as they arrive. `None` if it breaks off.
async fn receive_notes(mut body: PipeBody, mut take: impl FnMut(&[Note])) -> Option<()> {
    let mut unread = Bytes::new();
    while let Some(frame) = body.frame().await {
        unread = [unread, frame.ok()?.into_data().ok()?].concat().into();
        take(&split_notes(&mut unread));
    }
    unread.is_empty().then_some(())
}

/// Takes the notes that are complete off the front.
fn split_notes(packed: &mut Bytes) -> Vec<Note> {
    let mut items = unpack(packed.clone());
    let notes: Vec<Note> = std::iter::from_fn(|| items.next().zip(items.next())).collect();

    packed.advance(notes.iter().map(|(key, value)| packed_len(key) + packed_len(value)).sum());
    notes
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
    let Update { version, is_whole, mut pairs } = node_state.dictionary.update_since(known);
    let coverage = Coverage { is_whole, version, term, position };

    let frames = std::iter::from_fn(move || {
        let notes: Vec<Note> = pairs.by_ref().take(BATCH).map(|pair| note::encode(&pair)).collect();
        let data = pack(notes.iter().flat_map(|(key, value)| [&key[..], &value[..]]));
        (!data.is_empty()).then(|| Ok::<_, Infallible>(Frame::data(Bytes::from(data))))
    });
    pipe.answer_with(200, serde_json::to_string(&coverage).ok(), StreamBody::new(stream::iter(frames))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_come_out_whole_wherever_a_message_ends() {
        let packed = pack([&b"=one"[..], b"1", b"=two", b""]);

        for end in 0..=packed.len() {
            let mut unread = Bytes::copy_from_slice(&packed[..end]);
            let mut notes = split_notes(&mut unread);
            unread = [&unread, &packed[end..]].concat().into();
            notes.extend(split_notes(&mut unread));

            assert_eq!(notes, [("=one".into(), "1".into()), ("=two".into(), "".into())], "after {end} bytes");
            assert!(unread.is_empty());
        }
    }
}
