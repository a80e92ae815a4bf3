//! Protocol upgrades such as WebSocket: tunnels between the client's and the node's connection.

use http::StatusCode;
use http1::Fields;
use http1::server::Upgrade;

use crate::config::Mode;
use crate::state::Shared;
use crate::upstream::pool::NodeAnswer;
use crate::upstream::state::NodeState;

/// Adds the header fields that ask a node to switch to one of these protocols.
pub(super) fn ask(fields: &mut Fields, protocols: &str) {
    name(fields, protocols.as_bytes());
}

/// Adds the header fields of an upgrade to these protocols.
pub(super) fn name(fields: &mut Fields, protocols: &[u8]) {
    fields.set("connection", "upgrade");
    fields.set("upgrade", protocols);
}

/// If the node has switched protocols, returns a callback that relays between the two connections until one
/// of them is closed, or the node goes out of sync.
pub(super) fn join(
    answer: NodeAnswer,
    node_state: &NodeState,
    shared: &Shared,
) -> Result<(http1::AnswerHead, Upgrade), NodeAnswer> {
    if answer.head.status != StatusCode::SWITCHING_PROTOCOLS {
        return Err(answer);
    }
    if shared.config.load().mode == Mode::Primary {
        shared.hints.once("tunnel", || {
            tracing::warn!("a client has opened a WebSocket or another tunnel, which reaches only one node: if clients change data through it, run this service under standby-runner");
        });
    }
    let (role, mut changes) = (node_state.role.clone(), shared.signals.watch_nodes());
    let (stream, open) = (answer.body.into_stream(), node_state.tunnels.clone());
    let join: Upgrade = Box::new(move |mut client| {
        tokio::task::spawn_local(async move {
            if let Some((mut node, _permit)) = stream {
                // An error only means that client or node has closed its connection.
                tokio::select! {
                    _ = tokio::io::copy_bidirectional(&mut client, &mut node) => {}
                    _ = changes.wait_for(|()| role.is_out_of_sync()) => {}
                }
            }
            drop(open);
        });
    });
    Ok((answer.head, join))
}
