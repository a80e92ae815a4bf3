//! Finds out what is wrong between this node and a peer: one attempt with each secret.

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
    /// Which secret, counted from 1; 1 with a key of its own.
    pub secret: usize,
    /// The key with which this node showed itself.
    pub own_key: KeyId,
    /// The key that was expected of the peer.
    pub peer_key: KeyId,
    /// Whether the peer answered, or what was wrong.
    pub verdict: Verdict,
}

/// Outcome of an attempt to connect to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The keys fit, and a node answers.
    Ok,
    /// The peer has this secret, and does not know this node under its name.
    NotConfiguredThere,
    /// The peer has another secret or key, or another node listens there.
    OtherKeyThere,
    /// What listens there is no node: it does not answer as one.
    NoNode,
    /// Nothing could be reached.
    Unreachable(String),
    /// A connection was made, and nothing came over it in time.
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

/// Dials the peer once with each secret, as the node `own`, each time for at most `within`. A node of this name that
/// is running is not disturbed.
///
/// # Errors
///
/// When the peer cannot be configured so, or libzmq cannot be used.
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
    // Only then: a node takes this for a broken handshake and says so in its log, as it has for those that failed.
    let inconclusive =
        |finding: &Finding| matches!(finding.verdict, Verdict::OtherKeyThere | Verdict::Silent);
    if findings.iter().all(inconclusive)
        && let Some(verdict) = tokio::time::timeout(within, probe_greeting(&node.addr)).await.unwrap_or(None)
    {
        findings.iter_mut().for_each(|finding| finding.verdict = verdict.clone());
    }
    Ok(findings)
}

/// What every ZeroMQ connection begins with, in both directions: the signature, the version, the mechanism.
const GREETING: usize = 64;

/// Checks whether the program that listens at `addr` greets as a node does. `None`: it does, or it cannot be reached.
/// Waits for the greeting without a limit: the caller sets one.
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
        // A banner, or an answer to what it took for a request: the rest of a greeting will not come.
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
    tokio::spawn(dialer::run(Arc::clone(link), options, Conn(0), driver, stopped));
    let mut sender = None;
    while let Some((_, event)) = events.recv().await {
        match event {
            DialerEvent::Opened(opened) => sender = Some(opened),
            DialerEvent::Connected => {
                // Not a hello, which would take the place of the link that may be up: a node answers this too.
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
