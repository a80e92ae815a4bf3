//! Diagnoses the connection to a peer by dialing it once with each secret.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{mpsc, oneshot};
use zmq_link::{KeyId, Link, Multipart};

use crate::core::Conn;
use crate::driver::describe_mismatch;
use crate::driver::dialer::{self, DialerEvent, KeyMismatch};
use crate::error::ClusterError;
use crate::identity::{Attempt, Identity};
use crate::node::Node;
use crate::settings::Settings;
use crate::wire::Frame;

/// Result of one attempt to connect to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// Index of the secret, counted from 1; 1 for a node with its own key.
    pub secret: usize,
    /// The key that this node presented.
    pub own_key: KeyId,
    /// The key that was expected of the peer.
    pub peer_key: KeyId,
    /// Whether the peer answered, or what was wrong.
    pub verdict: Verdict,
}

/// Outcome of an attempt to connect to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The keys match, and a node answers.
    Ok,
    /// The peer has this secret, and does not know this node under its name.
    NotConfiguredThere,
    /// The peer has a different secret or key, or another node listens there.
    OtherKeyThere,
    /// The program listening there is not a node.
    NoNode,
    /// The address is unreachable, for this reason.
    Unreachable(String),
    /// The connection was accepted, but nothing arrived in time.
    Silent,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ok => f.write_str("ok: the keys match and the node answers"),
            Self::NotConfiguredThere => f.write_str(describe_mismatch(KeyMismatch::OursRefused)),
            Self::OtherKeyThere => f.write_str(describe_mismatch(KeyMismatch::TheirsDiffers)),
            Self::NoNode => {
                f.write_str("the remote end is not a node: it does not speak the cluster protocol")
            }
            Self::Unreachable(why) => f.write_str(why),
            Self::Silent => f.write_str("timed out: the peer hangs, or the network drops its traffic"),
        }
    }
}

/// Dials the peer once with each secret, as the node `own`, with a timeout of `within` each. Does not disturb
/// a running node of the same name.
///
/// # Errors
///
/// When the peer's configuration is invalid, or libzmq cannot be used.
pub async fn probe(
    own: &str,
    identity: &Identity,
    node: &Node,
    within: Duration,
) -> Result<Vec<Finding>, ClusterError> {
    node.check()?;
    let attempts = identity.attempts(own, node)?;
    let link = Arc::new(Link::start("doctor")?);
    let mut findings = Vec::new();
    for (secret, attempt) in (1..).zip(attempts) {
        let verdict = tokio::time::timeout(within, dial(&link, node, &attempt, within)).await;
        let verdict = verdict.unwrap_or(Verdict::Silent);
        let (own_key, peer_key) = (attempt.own.public().id(), attempt.server.id());
        findings.push(Finding { secret, own_key, peer_key, verdict });
    }
    // Check the greeting only if every attempt was inconclusive: a node logs this check as a broken
    // handshake, as it already did for the failed attempts.
    let inconclusive =
        |finding: &Finding| matches!(finding.verdict, Verdict::OtherKeyThere | Verdict::Silent);
    if findings.iter().all(inconclusive)
        && let Some(verdict) = tokio::time::timeout(within, probe_greeting(&node.addr)).await.unwrap_or(None)
    {
        findings.iter_mut().for_each(|finding| finding.verdict = verdict.clone());
    }
    Ok(findings)
}

/// Length of the greeting that opens every ZeroMQ connection in both directions: signature, version,
/// mechanism.
const GREETING: usize = 64;

/// Checks whether the program at `addr` sends a node's greeting. `None` if it does or is unreachable. The
/// caller must apply a timeout.
async fn probe_greeting(addr: &str) -> Option<Verdict> {
    if let Some(path) = addr.strip_prefix("ipc://") {
        return check_greeting(UnixStream::connect(path).await.ok()?).await;
    }
    check_greeting(TcpStream::connect(addr.strip_prefix("tcp://")?).await.ok()?).await
}

async fn check_greeting(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<Verdict> {
    let mut ours = [0; GREETING];
    (ours[0], ours[9], ours[10]) = (0xff, 0x7f, 3);
    ours[12..17].copy_from_slice(b"CURVE");
    // The peer may have closed the connection already: what can still be read shows whether it was a node.
    let _ = stream.write_all(&ours).await;
    let (mut theirs, mut length) = ([0; GREETING], 0);
    while length < GREETING {
        match stream.read(&mut theirs[length..]).await {
            Ok(0) | Err(_) => return Some(Verdict::NoNode),
            Ok(more) => length += more,
        }
        // Another protocol's banner or error reply: the rest of a greeting will not follow.
        if theirs[0] != 0xff || (length > 9 && theirs[9] & 1 == 0) {
            return Some(Verdict::NoNode);
        }
    }
    (!theirs[12..].starts_with(b"CURVE\0")).then_some(Verdict::NoNode)
}

async fn dial(link: &Arc<Link>, node: &Node, attempt: &Attempt, within: Duration) -> Verdict {
    let settings = Settings { connect_timeout: within, ..Settings::default() };
    let options = dialer::options(&node.addr, attempt, &node.name, &settings);
    let (driver, mut events) = mpsc::channel(8);
    let (_stop, stopped) = oneshot::channel();
    tokio::spawn(dialer::run(Arc::clone(link), options, within, Conn(0), driver, stopped));
    let mut sender = None;
    while let Some((_, event)) = events.recv().await {
        match event {
            DialerEvent::Opened(opened) => sender = Some(opened),
            DialerEvent::Connected => {
                // Send a ping, which a node also answers. A hello would replace any established link.
                let ping = Multipart::single(Frame::Ping(0, 0).encode());
                if let Some(sender) = &sender
                    && let Err(refused) = sender.try_send(ping)
                {
                    return Verdict::Unreachable(refused.error.to_string());
                }
            }
            DialerEvent::Frames(_) => return Verdict::Ok,
            DialerEvent::Unreachable(why) => return Verdict::Unreachable(why),
            DialerEvent::KeyMismatch(KeyMismatch::OursRefused) => return Verdict::NotConfiguredThere,
            DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers) => return Verdict::OtherKeyThere,
            DialerEvent::KeyMismatch(KeyMismatch::NoCurve) => return Verdict::NoNode,
            DialerEvent::Ended => return Verdict::Unreachable("the connection closed".to_owned()),
        }
    }
    Verdict::Silent
}
