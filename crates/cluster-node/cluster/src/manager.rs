//! The application's handle to its node, and the builder that starts one.

mod builder;

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::core::Core;
use crate::counters::Snapshot;
use crate::driver::{Command, Shared};
use crate::error::{ClusterError, NodeError, SendError};
use crate::event::{ApiCall, Fate, LogLine, Message, Names, Payload, Receipt, Target};
use crate::identity::{Identity, Keyring};
use crate::node::Node;
use crate::settings::Settings;
use crate::status::{NodeStatus, Status};
use crate::stream::{self, Events, Stream, Topic};
use crate::tags::Tags;

pub use builder::Builder;

/// Interval between checks that everything sent by the peers has arrived.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// Upper bound on the wait in `stop_receiving`.
const LONGEST_WAIT: Duration = Duration::from_secs(86_400);

/// A running node of the cluster. Dropping it without [`Manager::shutdown`] also says goodbye to the peers,
/// but does not wait.
#[derive(Debug)]
pub struct Manager {
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<Command>,
}

impl Drop for Manager {
    fn drop(&mut self) {
        // The driver may have stopped already.
        let _ = self.commands.send(Command::Shutdown { drain: Duration::ZERO });
    }
}

/// Replaces the identity, removes peers and configures others, in both the keys and the core. Calls are
/// serialized.
fn change(
    shared: &Shared,
    identity: Option<Identity>,
    removed: &[Arc<str>],
    nodes: Vec<Node>,
) -> Result<(), NodeError> {
    let _guard = shared.change();
    let added: Vec<_> = nodes.iter().map(|node| (Arc::clone(&node.name), node.addr.clone())).collect();
    let rekeyed = shared.keys().change(identity, removed, nodes)?;
    shared.with(|core, now| {
        for name in removed {
            core.remove_node(name, now);
        }
        core.add_nodes(added.iter().map(|(name, addr)| (name, addr.as_str())), now);
        rekeyed.iter().for_each(|name| core.dial_now(name, now));
    });
    Ok(())
}

impl Manager {
    /// Starts a node with the default settings and no peers. Takes about 20 ms, for the derivation of its key.
    ///
    /// # Errors
    ///
    /// As [`Builder::start`], and for a secret of less than 16 bytes.
    pub fn new(name: impl Into<Arc<str>>, secret: &str) -> Result<Self, ClusterError> {
        Self::builder(name).keyring(Keyring::new([secret])?).start()
    }

    /// A builder for a node with custom settings, keys or peers.
    pub fn builder(name: impl Into<Arc<str>>) -> Builder {
        Builder::new(name)
    }

    /// This node's name.
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// Listens on `tcp://IP:PORT` (port 0 or `*`: a free one) or `ipc://PATH`; returns the address with its real port.
    ///
    /// # Errors
    ///
    /// When the address cannot be bound, or the node is already listening.
    pub async fn listen(&self, addr: impl Into<String>) -> Result<String, ClusterError> {
        let (reply, answer) = oneshot::channel();
        let command = Command::Listen(addr.into(), reply);
        self.commands.send(command).map_err(|_| ClusterError::Closed)?;
        answer.await.unwrap_or(Err(ClusterError::Closed))
    }

    // --- nodes

    /// Configures a peer, or changes the address or key of one.
    ///
    /// # Errors
    ///
    /// When its name or address is invalid, or there is no key for it. Nothing changes on error.
    pub fn add_node(&self, node: Node) -> Result<(), NodeError> {
        change(&self.shared, None, &[], vec![node])
    }

    /// Atomically removes some peers, like [`Manager::remove_node`], and adds or changes others, like
    /// [`Manager::add_node`]. Unknown names in `removed` are ignored.
    ///
    /// # Errors
    ///
    /// As [`Manager::add_node`]. Nothing changes on error.
    pub fn change_nodes(&self, removed: &[Arc<str>], nodes: Vec<Node>) -> Result<(), NodeError> {
        change(&self.shared, None, removed, nodes)
    }

    /// Removes a peer: it leaves, and its pending messages are reported as undelivered.
    ///
    /// # Errors
    ///
    /// [`NodeError::Unknown`] when it is not configured.
    pub fn remove_node(&self, name: &str) -> Result<(), NodeError> {
        let name: Arc<str> = name.into();
        if !self.shared.core().has_node(&name) {
            return Err(NodeError::Unknown(name));
        }
        change(&self.shared, None, &[name], Vec::new())
    }

    /// The configured peers.
    pub fn nodes(&self) -> Names {
        self.shared.core().names()
    }

    /// The status of each configured peer.
    pub fn status(&self) -> Vec<NodeStatus> {
        let mut status = self.shared.core().status(self.shared.clock.now());
        for node in status.iter_mut().filter(|node| node.status == Status::Online) {
            // It has joined just now, and the event is not published yet.
            node.jointime = self.shared.hub.joined_at(&node.name).or_else(|| Some(SystemTime::now()));
        }
        status.sort_by(|one, other| one.name.cmp(&other.name));
        status
    }

    /// Replaces the tags with which this node describes itself to its peers.
    pub fn set_tags(&self, tags: &Tags) {
        self.shared.with(|core, now| core.set_tags(tags, now));
    }

    /// The tags of this node or a peer. A peer that has left keeps its last ones. `None` for a peer that was
    /// never linked, or whose version has no tags.
    pub fn tags_of(&self, node: &str) -> Option<Tags> {
        self.shared.core().tags_of(node)
    }

    /// Whether there is a quorum.
    pub fn quorum(&self) -> bool {
        self.shared.core().quorum()
    }

    /// Totals since the start.
    pub fn counters(&self) -> Snapshot {
        Snapshot { denied: self.shared.denied.load(SeqCst), ..self.shared.core().totals() }
    }

    // --- sending

    /// Sends to all peers, waiting while one of them acknowledges but its window is full.
    ///
    /// # Errors
    ///
    /// For a message that is too large, and when the node was shut down.
    pub async fn to_cluster(&self, payload: impl Into<Payload>) -> Result<Receipt, SendError> {
        self.send(&Target::Cluster, &payload.into()).await
    }

    /// Sends to all peers without waiting.
    ///
    /// # Errors
    ///
    /// As [`Manager::to_cluster`], and [`SendError::Full`].
    pub fn try_to_cluster(&self, payload: impl Into<Payload>) -> Result<Receipt, SendError> {
        self.try_send(&Target::Cluster, &payload.into())
    }

    /// Sends to one peer, waiting while it acknowledges but its window is full.
    ///
    /// # Errors
    ///
    /// [`SendError::Gone`] when it has been unreachable for longer than messages are kept,
    /// [`SendError::Unknown`], and as [`Manager::to_cluster`].
    pub async fn to_node(&self, node: &str, payload: impl Into<Payload>) -> Result<Receipt, SendError> {
        self.send(&Target::Node(node.into()), &payload.into()).await
    }

    /// Sends to one peer without waiting.
    ///
    /// # Errors
    ///
    /// As [`Manager::to_node`], and [`SendError::Full`].
    pub fn try_to_node(&self, node: &str, payload: impl Into<Payload>) -> Result<Receipt, SendError> {
        self.try_send(&Target::Node(node.into()), &payload.into())
    }

    /// Sends to `target`, waiting for capacity. A future that is dropped while it waits has sent nothing.
    ///
    /// # Errors
    ///
    /// As [`Manager::to_node`].
    pub async fn send(&self, target: &Target, payload: &Payload) -> Result<Receipt, SendError> {
        loop {
            let mut capacity = std::pin::pin!(self.shared.capacity_freed.notified());
            capacity.as_mut().enable();
            match self.try_send(target, payload) {
                Err(SendError::Full(_)) => capacity.await,
                other => return other,
            }
        }
    }

    /// Sends to `target` without waiting.
    ///
    /// # Errors
    ///
    /// As [`Manager::to_node`], and [`SendError::Full`].
    pub fn try_send(&self, target: &Target, payload: &Payload) -> Result<Receipt, SendError> {
        if self.shared.ended.load(SeqCst) {
            return Err(SendError::Closed);
        }
        self.shared.with(|core, now| core.offer(target, payload, now))
    }

    /// Sends several messages with less overhead. Accepts messages from the front until a window is full, and
    /// returns the outcome of each. Any other error does not stop the remaining messages.
    pub fn send_batch(&self, messages: &[(Target, Payload)]) -> Vec<Result<Receipt, SendError>> {
        if self.shared.ended.load(SeqCst) {
            return Vec::new();
        }
        self.shared.with(|core, now| {
            let mut outcomes = Vec::with_capacity(messages.len());
            for (target, payload) in messages {
                match core.offer(target, payload, now) {
                    Err(SendError::Full(_)) => break,
                    other => outcomes.push(other),
                }
            }
            outcomes
        })
    }

    /// Resolves when a message that was refused with [`SendError::Full`] may fit. Call it before sending, so
    /// that no notification is missed.
    pub fn room(&self) -> impl Future<Output = ()> + '_ {
        let mut capacity = Box::pin(self.shared.capacity_freed.notified());
        capacity.as_mut().enable();
        capacity
    }

    // --- streams

    /// All events, in a single order. The stream begins with an [`Event::Join`](crate::Event::Join) for each
    /// member, and the quorum. Messages stay unacknowledged until this stream or [`Manager::from_cluster`]
    /// has a reader.
    pub fn events(&self) -> Events {
        self.shared.hub.open(Topic::All)
    }

    /// Incoming messages.
    pub fn from_cluster(&self) -> Stream<Message> {
        stream::messages(self.shared.hub.open(Topic::Messages))
    }

    /// Actions that other nodes request of this process.
    pub fn from_api(&self) -> Stream<ApiCall> {
        stream::calls(self.shared.hub.open(Topic::Api))
    }

    /// Nodes that join, starting with the current members.
    pub fn node_join(&self) -> Stream<Arc<str>> {
        stream::joins(self.shared.hub.open(Topic::Joins))
    }

    /// Nodes that left.
    pub fn node_leave(&self) -> Stream<Arc<str>> {
        stream::leaves(self.shared.hub.open(Topic::Leaves))
    }

    /// Whether there is a quorum: now, and at each change.
    pub fn quorum_state(&self) -> Stream<bool> {
        stream::quorums(self.shared.hub.open(Topic::Quorum))
    }

    /// Human-readable log lines.
    pub fn log(&self) -> Stream<LogLine> {
        stream::lines(self.shared.hub.open(Topic::Log))
    }

    // --- changes

    /// The settings.
    pub fn settings(&self) -> Settings {
        self.shared.core().settings().clone()
    }

    /// Replaces the settings, effective immediately. The listener keeps its original `connect_timeout`.
    ///
    /// # Errors
    ///
    /// [`ClusterError::Settings`], which lists every problem. Nothing changes on error.
    pub fn update_settings(&self, settings: Settings) -> Result<(), ClusterError> {
        let problems = settings.problems();
        if !problems.is_empty() {
            return Err(ClusterError::Settings(problems));
        }
        self.shared.with(|core, now| core.set_settings(settings, now));
        Ok(())
    }

    /// Replaces the secrets: the first is used, all are accepted. To rotate without downtime, add the new one
    /// to every node, then move it to the front on every node, then remove the old one from every node.
    ///
    /// When the first secret changes, the listener is rebound and links are replaced; messages resume where
    /// they left off.
    ///
    /// # Errors
    ///
    /// When keys cannot be derived (then nothing changes), or the node cannot listen on its address again.
    pub async fn set_keyring(&self, keyring: Keyring) -> Result<(), ClusterError> {
        self.reconfigure(keyring, &[], Vec::new()).await
    }

    /// Atomically replaces the secrets, like [`Manager::set_keyring`], and changes peers, like
    /// [`Manager::change_nodes`].
    ///
    /// # Errors
    ///
    /// The errors of both. Nothing changes on error, unless it is a failure to rebind the listener.
    pub async fn reconfigure(
        &self,
        keyring: Keyring,
        removed: &[Arc<str>],
        nodes: Vec<Node>,
    ) -> Result<(), ClusterError> {
        let key = self.shared.keys().identity().key.clone();
        change(&self.shared, Some(Identity { keyring: Some(keyring), key }), removed, nodes)?;
        let (reply, answer) = oneshot::channel();
        self.commands.send(Command::Rekey(reply)).map_err(|_| ClusterError::Closed)?;
        let outcome = answer.await.unwrap_or(Err(ClusterError::Closed));
        self.shared.with(|core, now| core.keys_changed(now));
        outcome
    }

    /// Runs an admin action. `reconnect`, `admindown` and `adminup` act on this end of the link to the node.
    /// Any other action is sent to the node, in order with messages, and arrives as an [`ApiCall`].
    ///
    /// # Errors
    ///
    /// [`SendError::Unknown`]; for an action that is sent, as [`Manager::try_to_node`].
    pub fn admin(&self, node: &str, action: &str, data: impl Into<Bytes>) -> Result<(), SendError> {
        let known = match action {
            "reconnect" => self.shared.with(|core, now| core.reconnect(node, now)),
            "admindown" => self.shared.with(|core, now| core.admin_down(node, now)),
            "adminup" => self.shared.with(|core, now| core.admin_up(node, now)),
            _ => {
                let data = data.into();
                let receipt = self.shared.with(|core, now| core.call(node, action, data, now))?;
                return if receipt.accepted.is_empty() { Err(SendError::Gone(node.into())) } else { Ok(()) };
            }
        };
        if known { Ok(()) } else { Err(SendError::Unknown(node.into())) }
    }

    /// After [`Builder::keep_custody`]: says what has become of the next messages and calls, in the order of
    /// [`Manager::events`]. Their senders report those that are lost, or unsettled when this node ends, as undelivered.
    pub fn settle(&self, fates: &[Fate]) {
        self.shared.with(|core, _| core.settle(fates));
    }

    /// Asks all peers to stop sending, and waits up to `within` until everything they sent has reached the
    /// streams. Call it before shutting down: peers keep further messages for this node's next run, for up to
    /// [`Settings::resend_for`](crate::Settings::resend_for), or report them as undelivered. This node can
    /// still send.
    pub async fn stop_receiving(&self, within: Duration) {
        let by = tokio::time::Instant::now() + within.min(LONGEST_WAIT);
        self.shared.with(Core::close_intake);
        while !self.shared.core().is_quiet(self.shared.clock.now())
            && !self.shared.ended.load(SeqCst)
            && tokio::time::Instant::now() < by
        {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Stops accepting messages, says goodbye to each linked peer once it has acknowledged everything, or
    /// after `drain` (a day at most), and ends all streams. Unacknowledged messages are reported as
    /// undelivered before the streams end.
    pub async fn shutdown(&self, drain: Duration) {
        let mut end = std::pin::pin!(self.shared.end.notified());
        end.as_mut().enable();
        // The driver may have stopped already.
        let _ = self.commands.send(Command::Shutdown { drain });
        if !self.shared.ended.load(SeqCst) {
            end.await;
        }
    }
}

#[cfg(test)]
mod tests;
