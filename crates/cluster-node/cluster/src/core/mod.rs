//! The state machine of membership and delivery. It has no I/O and no clock: it takes times and events, and returns
//! actions for the driver.

mod connection;
mod control;
pub(crate) mod custody;
mod handshake;
pub(crate) mod inbound;
pub(crate) mod outbound;
mod peer;
mod quorum;
mod renew;
mod send;
mod tags;
mod tick;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub use inbound::Room;
pub use quorum::has_quorum;

use crate::core::custody::Unsettled;
use crate::core::inbound::{WINDOW_BYTES, WINDOW_MESSAGES};
use crate::core::outbound::Bounds;
use crate::core::peer::Peer;
use crate::counters::Snapshot;
use crate::event::{Event, Level, LogLine, Names};
use crate::settings::Settings;
use crate::status::{NodeStatus, Status};
use crate::wire::{Frame, Handshake};

/// Time that this process has spent running since its start. It excludes pauses, so that a suspended process
/// does not mistake its own pause for silence from its peers.
pub type Time = Duration;

/// A connection id, assigned by the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Conn(pub u64);

/// An action for the driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Connect to this node, and report the outcome.
    Dial {
        /// The connection's id.
        conn: Conn,
        /// The node.
        node: Arc<str>,
        /// Its address.
        addr: String,
    },
    /// Send a frame.
    Send {
        /// The connection to send on.
        conn: Conn,
        /// The frame.
        frame: Bytes,
    },
    /// The connection is no longer used: flush and close it, or forget it if the peer opened it.
    HangUp(Conn),
    /// Publish an event to the application.
    Tell(Event),
}

/// Why a connection attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DialFailure {
    /// The peer does not answer.
    Unreachable(String),
    /// The keys do not match, but there are others to try.
    TryNext,
    /// The keys do not match, and none is left to try.
    Denied(String),
}

/// The state of one node.
#[derive(Debug)]
pub struct Core {
    name: Arc<str>,
    settings: Settings,
    /// This node's tags, encoded.
    tags: Bytes,
    incarnation: u64,
    epoch: u64,
    /// Number of streams started so far.
    streams: u64,
    conns: u64,
    sequence: u64,
    peers: Vec<Option<Peer>>,
    by_name: HashMap<Arc<str>, usize>,
    /// Every connection that is in use, and inbound ones without a handshake yet.
    by_conn: HashMap<Conn, usize>,
    names: Names,
    /// The peers that are not members.
    offline: Names,
    actions: VecDeque<Action>,
    dirty: Vec<usize>,
    readable: VecDeque<usize>,
    /// In the order of delivery; `None` if delivery settles a message.
    unsettled: Option<VecDeque<Unsettled>>,
    joined: usize,
    published: Option<bool>,
    /// When the next tick is due.
    due: Time,
    capacity_freed: bool,
    /// Peers are asked to send no more.
    intake_closed: bool,
    /// Draining: new messages and handshakes are refused.
    draining: bool,
    /// When the drain stops waiting for programs to take their messages.
    settles_by: Option<Time>,
    /// Stopped: nothing is sent or received.
    stopping: bool,
    /// Totals so far, excluding the counters that configured peers hold.
    totals: Snapshot,
}

impl Core {
    /// A node without peers. `incarnation` is random and not 0; it distinguishes this run from others of the
    /// same name.
    pub fn new(name: impl Into<Arc<str>>, incarnation: u64, settings: Settings) -> Self {
        Self {
            name: name.into(),
            settings,
            tags: Bytes::new(),
            incarnation: incarnation.max(1),
            epoch: 0,
            streams: 0,
            conns: 0,
            sequence: 0,
            peers: Vec::new(),
            by_name: HashMap::new(),
            by_conn: HashMap::new(),
            names: Arc::new([]),
            offline: Arc::new([]),
            actions: VecDeque::new(),
            dirty: Vec::new(),
            readable: VecDeque::new(),
            unsettled: None,
            joined: 0,
            published: None,
            due: Time::ZERO,
            capacity_freed: false,
            intake_closed: false,
            draining: false,
            settles_by: None,
            stopping: false,
            totals: Snapshot::default(),
        }
    }

    /// Publishes the initial quorum state.
    pub fn start(&mut self) {
        self.published = Some(self.quorum());
        self.emit(Event::Quorum(self.quorum()));
    }

    /// Configures a peer, or changes the address of one. An established link stays.
    pub fn add_node(&mut self, name: &Arc<str>, addr: &str, now: Time) {
        self.add_nodes([(name, addr)], now);
    }

    /// Configures or changes several peers at once.
    pub fn add_nodes<'a>(&mut self, nodes: impl IntoIterator<Item = (&'a Arc<str>, &'a str)>, now: Time) {
        for (name, addr) in nodes {
            if let Some(peer) = self.by_name.get(name).and_then(|&at| self.peers[at].as_mut()) {
                if peer.addr != addr {
                    addr.clone_into(&mut peer.addr);
                    self.dial_now(name, now);
                }
            } else {
                self.insert(name, addr, now);
            }
        }
        self.names_changed();
        self.publish_quorum();
    }

    fn insert(&mut self, name: &Arc<str>, addr: &str, now: Time) {
        // The lower name dials first. The other end dials after a short delay, because a peer that is already
        // running may be waiting to redial.
        let dial_at = if *self.name < **name { now } else { now + self.settings.connect_interval / 10 };
        // Stream numbers never repeat, even across runs, so a peer can tell this stream from an earlier one.
        self.streams += 1;
        let stream = self.incarnation.wrapping_add(self.streams).max(1);
        let peer = Peer::new(Arc::clone(name), addr.to_owned(), stream, dial_at, now);
        let has_hole = self.by_name.len() < self.peers.len();
        let hole = if has_hole { self.peers.iter().position(Option::is_none) } else { None };
        let at = hole.unwrap_or(self.peers.len());
        if at == self.peers.len() {
            self.peers.push(None);
        }
        self.peers[at] = Some(peer);
        self.by_name.insert(Arc::clone(name), at);
        self.due = self.due.min(dial_at);
    }

    /// Whether a peer of this name is configured.
    pub fn has_node(&self, name: &str) -> bool {
        self.by_name.contains_key(name)
    }

    /// Removes a peer and reports its pending messages as undelivered. `false` when there is no such node.
    pub fn remove_node(&mut self, name: &str, now: Time) -> bool {
        let Some(&at) = self.by_name.get(name) else { return false };
        self.close_connection(at, None, now);
        // Do this first, so that the quorum is recomputed only once, without this peer.
        self.by_name.remove(name);
        self.leave(at);
        if let Some(mut peer) = self.peers[at].take() {
            peer.outbound.clear(now);
            if let Some(lost) = peer.outbound.take_losses(&peer.name) {
                self.emit(Event::Undelivered(lost));
            }
            self.capacity_freed |= peer.blocked;
            self.totals = with_peer(self.totals, &peer);
        }
        self.by_conn.retain(|_, of| *of != at);
        self.names_changed();
        self.publish_quorum();
        true
    }

    fn names_changed(&mut self) {
        self.names = self.peers.iter().flatten().map(|peer| Arc::clone(&peer.name)).collect();
        self.members_changed();
    }

    fn members_changed(&mut self) {
        let offline = self.peers.iter().flatten().filter(|peer| peer.joined.is_none());
        self.offline = offline.map(|peer| Arc::clone(&peer.name)).collect();
    }

    /// Replaces the settings, effective immediately.
    pub fn set_settings(&mut self, settings: Settings, now: Time) {
        self.settings = settings;
        self.due = now;
        self.capacity_freed = true;
        self.publish_quorum();
    }

    /// The settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The configured peers.
    pub fn names(&self) -> Names {
        Arc::clone(&self.names)
    }

    /// Whether there is a quorum.
    pub fn quorum(&self) -> bool {
        has_quorum(self.by_name.len(), self.joined, self.settings.expect)
    }

    /// The members: configured nodes that joined.
    pub fn members(&self) -> impl Iterator<Item = &Arc<str>> {
        self.peers.iter().flatten().filter(|peer| peer.joined.is_some()).map(|peer| &peer.name)
    }

    fn publish_quorum(&mut self) {
        let quorum = self.quorum();
        if self.published.is_some_and(|published| published != quorum) {
            self.published = Some(quorum);
            self.emit(Event::Quorum(quorum));
        }
    }

    /// The next action.
    pub fn next_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    fn emit(&mut self, event: Event) {
        match event {
            Event::Join(_) => self.totals.joins += 1,
            Event::Leave(_) => self.totals.leaves += 1,
            _ => {}
        }
        self.actions.push_back(Action::Tell(event));
    }

    fn log(&mut self, level: Level, message: String) {
        self.emit(Event::Log(LogLine { level, message }));
    }

    fn send(&mut self, conn: Conn, frame: &Frame) {
        self.actions.push_back(Action::Send { conn, frame: frame.encode() });
    }

    fn new_conn(&mut self, at: usize) -> Conn {
        self.conns += 1;
        let conn = Conn(self.conns);
        self.by_conn.insert(conn, at);
        conn
    }

    fn forget(&mut self, conn: Conn) {
        if self.by_conn.remove(&conn).is_some() {
            self.actions.push_back(Action::HangUp(conn));
        }
    }

    fn handshake(&mut self, at: usize) -> Handshake {
        self.epoch += 1;
        let (peer, closed) = (self.peers[at].as_mut(), self.intake_closed);
        let (stream, held, progress) = peer.map_or((1, true, None), |peer| {
            // While a link is being replaced, its stream continues over the old one.
            let held = peer.renewal.is_none() && peer.inbound.offers_empty_window();
            (peer.outbound.stream(), held || closed, peer.inbound.progress())
        });
        let (bytes, messages) = if held { (0, 0) } else { (WINDOW_BYTES, WINDOW_MESSAGES) };
        let (window_bytes, window_messages) = (bytes as u64, messages as u64);
        Handshake {
            incarnation: self.incarnation,
            epoch: self.epoch,
            stream,
            window_bytes,
            window_messages,
            progress,
        }
    }

    fn bounds(&self) -> Bounds {
        Bounds { bytes: self.settings.window_bytes, messages: self.settings.window_messages }
    }

    /// Whether capacity for waiting senders was freed since the last call.
    pub fn take_room_made(&mut self) -> bool {
        std::mem::take(&mut self.capacity_freed)
    }

    /// The status of every peer. The caller fills in `jointime`, since only it knows the wall-clock time.
    pub fn status(&self, now: Time) -> Vec<NodeStatus> {
        self.peers.iter().flatten().map(|peer| self.status_of(peer, now)).collect()
    }

    fn status_of(&self, peer: &Peer, now: Time) -> NodeStatus {
        let status = peer.status(self.draining);
        NodeStatus {
            name: Arc::clone(&peer.name),
            addr: peer.addr.clone(),
            status,
            error: if status == Status::Online { String::new() } else { peer.error.clone() },
            jointime: None,
            lag: peer.lag,
            packets: peer.inbound.packets,
            queue: peer.outbound.len(),
            queue_bytes: peer.outbound.bytes(),
            resent: peer.outbound.resent,
            refused: peer.refused,
            undelivered: peer.outbound.undelivered,
            missed: peer.inbound.missed,
            stalled: peer.outbound.is_stalled(now, peer.known_lag()),
            admin_down: peer.admin_down,
        }
    }

    /// Totals since the start.
    pub fn totals(&self) -> Snapshot {
        let totals = Snapshot { sent: self.sequence, ..self.totals };
        self.peers.iter().flatten().fold(totals, with_peer)
    }

    /// Number of messages that linked peers have yet to acknowledge. Excludes unsent messages for a stopping
    /// peer, which accepts no more, and includes those in either node's custody.
    pub fn unacknowledged(&self) -> usize {
        self.peers.iter().flatten().map(|peer| peer.awaited() + peer.unsettled()).sum()
    }
}

fn with_peer(totals: Snapshot, peer: &Peer) -> Snapshot {
    Snapshot {
        received: totals.received + peer.inbound.packets,
        refused: totals.refused + peer.refused,
        undelivered: totals.undelivered.saturating_add(peer.outbound.undelivered),
        missed: totals.missed.saturating_add(peer.inbound.missed),
        resent: totals.resent + peer.outbound.resent,
        ..totals
    }
}
