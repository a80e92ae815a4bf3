//! Diagnoses the connection to a peer by dialing it once with each secret.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use zmq_link::{KeyId, Link, Multipart};

use crate::core::Conn;
use crate::driver::describe_mismatch;
use crate::driver::dialer::{self, CLOSED_AT_ONCE, Dial, DialerEvent, KeyMismatch};
use crate::driver::greeting::{Greeting, greet};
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
            Self::Ok => f.write_str("ok: the keys match and the node responds"),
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
    if findings.iter().all(inconclusive) {
        let verdict = match tokio::time::timeout(within, greet(&node.addr)).await {
            Ok(Greeting::Foreign) => Verdict::NoNode,
            Ok(Greeting::Closed) => Verdict::Unreachable(CLOSED_AT_ONCE.to_owned()),
            Ok(Greeting::Node | Greeting::Refused) | Err(_) => return Ok(findings),
        };
        findings.iter_mut().for_each(|finding| finding.verdict = verdict.clone());
    }
    Ok(findings)
}

async fn dial(link: &Arc<Link>, node: &Node, attempt: &Attempt, within: Duration) -> Verdict {
    let settings = Settings { connect_timeout: within, ..Settings::default() };
    let options = dialer::options(&node.addr, attempt, &node.name, &settings);
    let (driver, mut events) = mpsc::channel(8);
    let (_stop, stopped) = oneshot::channel();
    let dial = Dial { options, within, checks_greeting: false };
    tokio::spawn(dialer::run(Arc::clone(link), dial, Conn(0), driver, stopped));
    let mut sender = None;
    while let Some((_, event)) = events.recv().await {
        match event {
            DialerEvent::Opened(opened) => sender = Some(opened),
            DialerEvent::Connected => {
                // Send a ping, which a node also answers. A hello would replace any established link.
                let ping = Multipart::single(Frame::Ping(0, 0, None).encode());
                if let Some(sender) = &sender
                    && let Err(refused) = sender.try_send(ping)
                {
                    return Verdict::Unreachable(refused.error.to_string());
                }
            }
            DialerEvent::Frames(_) => return Verdict::Ok,
            DialerEvent::Unreachable(why) | DialerEvent::NoPeer(why) => return Verdict::Unreachable(why),
            DialerEvent::KeyMismatch(KeyMismatch::OursRefused) => return Verdict::NotConfiguredThere,
            DialerEvent::KeyMismatch(KeyMismatch::TheirsDiffers) => return Verdict::OtherKeyThere,
            DialerEvent::KeyMismatch(KeyMismatch::NoCurve) => return Verdict::NoNode,
            DialerEvent::Ended => return Verdict::Unreachable("the connection closed".to_owned()),
        }
    }
    Verdict::Silent
}
