//! The simulated world: nodes, the connections between them, and time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster::core::{Action, Conn, Core, DialFailure, Room, Time};
use cluster::{Event, Payload, Receipt, SendError, Settings, Target};
use testkit::Rng;

use super::event_queue::EventQueue;

/// The kind of a frame that carries messages.
const DATA: u8 = 5;

/// An event of the simulation.
#[derive(Debug)]
pub(super) enum SimEvent {
    /// A frame arrives over a connection, at the accepting end or at the dialing one.
    Frame { wire: usize, at_accepting: bool, bytes: bytes::Bytes },
    /// A handshake is done.
    Connected { wire: usize },
    /// A dial attempt failed.
    Failed { node: usize, run: u32, conn: Conn },
    /// An end of a connection notices that it has ended.
    Ended { wire: usize, at_accepting: bool },
    /// A node's timer fires, unless it was rescheduled since.
    Wake { node: usize, run: u32, time: Time },
}

/// A connection.
#[derive(Debug)]
pub(super) struct Wire {
    pub(super) dialer: (usize, u32, Conn),
    pub(super) accepting: (usize, u32),
    /// The connection's id at the accepting end, once a frame has arrived.
    accepted: Option<Conn>,
    pub(super) is_open: bool,
    /// The earliest next arrival in each direction, which keeps frames in order.
    last: [Time; 2],
    pub(super) held: VecDeque<SimEvent>,
}

/// State of the network between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum PathState {
    #[default]
    Sound,
    /// Existing connections close, and new ones are refused.
    Cut,
    /// No frame gets through, but no connection closes.
    Silent,
}

/// What a node does, as observed from outside.
#[derive(Debug)]
pub(crate) enum Observation {
    Event(Event),
    /// The node sent a message.
    Sent {
        target: Target,
        outcome: Result<Receipt, SendError>,
    },
}

pub(crate) struct Node {
    pub(crate) core: Core,
    pub(crate) run: u32,
    pub(crate) is_up: bool,
    pub(crate) frozen: bool,
    /// Messages that the application takes in each step; 0 while it hangs.
    pub(crate) appetite: usize,
    pub(super) frozen_at: Time,
    /// When it last started or resumed.
    pub(crate) runs_since: Time,
    /// Time in which it did not run.
    pub(super) lost: Time,
    pub(super) backlog: VecDeque<SimEvent>,
    pub(super) wakes_at: Option<Time>,
    pub(super) accepted: BTreeMap<Conn, usize>,
    pub(super) dialed: BTreeMap<Conn, usize>,
}

pub(crate) struct World {
    pub(crate) now: Time,
    pub(crate) nodes: Vec<Node>,
    pub(crate) rng: Rng,
    pub(crate) frames: u64,
    pub(crate) frame_bytes: u64,
    pub(crate) observed: Vec<(usize, u32, Observation)>,
    names: Vec<Arc<str>>,
    settings: Settings,
    queue: EventQueue,
    pub(super) wires: Vec<Wire>,
    /// All connections, including closed ones, by pair of nodes (lower number first).
    pub(super) pairs: BTreeMap<(usize, usize), Vec<usize>>,
    pub(super) paths: BTreeMap<(usize, usize), PathState>,
    /// When frames that had been held between two nodes arrived.
    pub(super) released: BTreeMap<(usize, usize), Time>,
    /// Pairs (from, to) whose next data frame is silently dropped.
    pub(crate) loses: BTreeSet<(usize, usize)>,
    delay: (Duration, Duration),
}

impl World {
    pub(crate) fn new(count: usize, settings: Settings, delay: (Duration, Duration), rng: Rng) -> Self {
        let names: Vec<Arc<str>> = (0..count).map(|at| format!("n{at:04}").into()).collect();
        let mut world = Self {
            now: Time::ZERO,
            nodes: Vec::new(),
            rng,
            frames: 0,
            frame_bytes: 0,
            observed: Vec::new(),
            names,
            settings,
            queue: EventQueue::default(),
            wires: Vec::new(),
            pairs: BTreeMap::new(),
            paths: BTreeMap::new(),
            released: BTreeMap::new(),
            loses: BTreeSet::new(),
            delay,
        };
        for at in 0..count {
            let core = world.new_core(at);
            world.nodes.push(Node {
                core,
                run: 0,
                is_up: true,
                frozen: false,
                appetite: usize::MAX,
                frozen_at: Time::ZERO,
                runs_since: Time::ZERO,
                lost: Time::ZERO,
                backlog: VecDeque::new(),
                wakes_at: None,
                accepted: BTreeMap::new(),
                dialed: BTreeMap::new(),
            });
        }
        (0..count).for_each(|at| world.run_node(at));
        world
    }

    pub(super) fn new_core(&mut self, at: usize) -> Core {
        let mut core = Core::new(Arc::clone(&self.names[at]), self.rng.number(), self.settings.clone());
        for (other, name) in self.names.iter().enumerate() {
            if other != at {
                core.add_node(name, "tcp://sim:1", Time::ZERO);
            }
        }
        core.start();
        core
    }

    pub(crate) fn name(&self, at: usize) -> Arc<str> {
        Arc::clone(&self.names[at])
    }

    pub(crate) fn index(&self, name: &str) -> usize {
        self.names.binary_search_by(|known| (**known).cmp(name)).expect("a node of this world")
    }

    pub(super) fn at(&mut self, time: Time, event: SimEvent) {
        self.queue.add(time, event);
    }

    pub(super) fn hop(&mut self) -> Duration {
        let (least, most) = self.delay;
        least
            + Duration::from_micros(
                self.rng.within(0..u64::try_from((most - least).as_micros()).expect("a short time").max(1)),
            )
    }

    pub(super) fn path(&self, one: usize, other: usize) -> PathState {
        self.paths.get(&(one.min(other), one.max(other))).copied().unwrap_or_default()
    }

    /// Calls into a node's core; `None` if the node is down or frozen.
    pub(crate) fn act<R>(&mut self, at: usize, act: impl FnOnce(&mut Core, Time) -> R) -> Option<R> {
        let node = &mut self.nodes[at];
        if !node.is_up || node.frozen {
            return None;
        }
        let result = act(&mut node.core, self.now - node.lost);
        self.run_node(at);
        Some(result)
    }

    pub(crate) fn send(&mut self, at: usize, target: Target) {
        // The payload is the sender's run, for the checks.
        let payload = Payload::from(self.nodes[at].run.to_be_bytes().to_vec());
        if let Some(outcome) = self.act(at, |core, now| core.offer(&target, &payload, now)) {
            let run = self.nodes[at].run;
            self.observed.push((at, run, Observation::Sent { target, outcome }));
        }
    }

    // --- time

    /// Runs the simulation until then.
    pub(crate) fn run_until(&mut self, until: Time) {
        while let Some((time, event)) = self.queue.next_until(until) {
            self.now = self.now.max(time);
            self.handle(event);
        }
        self.now = until;
    }

    pub(super) fn handle(&mut self, event: SimEvent) {
        match event {
            SimEvent::Wake { node, run, time } => {
                // Ignore a timer that an earlier one superseded: it would reschedule itself for ever.
                let planned = self.nodes[node].wakes_at == Some(time);
                if planned
                    && self.nodes[node].run == run
                    && self.nodes[node].is_up
                    && !self.nodes[node].frozen
                {
                    self.nodes[node].wakes_at = None;
                    self.run_node(node);
                }
            }
            SimEvent::Failed { node, run, conn } => {
                if self.nodes[node].frozen {
                    self.nodes[node].backlog.push_back(SimEvent::Failed { node, run, conn });
                } else if self.nodes[node].run == run {
                    let why = DialFailure::Unreachable("refused".into());
                    self.act(node, |core, now| core.dial_failed(conn, why, now));
                }
            }
            SimEvent::Connected { wire } => self.shake_hands(wire),
            SimEvent::Frame { wire, at_accepting, .. } | SimEvent::Ended { wire, at_accepting } => {
                self.arrive(wire, at_accepting, event, false);
            }
        }
    }

    fn shake_hands(&mut self, wire: usize) {
        let Some(open) = self.wires.get(wire).filter(|wire| wire.is_open) else { return };
        let ((node, run, conn), (peer, peer_run)) = (open.dialer, open.accepting);
        let stuck =
            self.path(node, peer) == PathState::Silent || self.nodes[node].frozen || self.nodes[peer].frozen;
        if self.nodes[node].run != run || self.nodes[peer].run != peer_run {
            return;
        }
        if stuck {
            return self.at(self.now + Duration::from_millis(20), SimEvent::Connected { wire });
        }
        self.act(node, |core, _| core.connected(conn));
    }

    pub(super) fn arrive(&mut self, wire: usize, at_accepting: bool, event: SimEvent, has_arrived: bool) {
        let Some(known) = self.wires.get(wire) else { return };
        let (dialer, peer) = (known.dialer.0, known.accepting.0);
        let (node, run) = if at_accepting { known.accepting } else { (dialer, known.dialer.1) };
        let is_frame = matches!(event, SimEvent::Frame { .. });
        if self.nodes[node].run != run || !self.nodes[node].is_up || (is_frame && !known.is_open) {
            return;
        }
        if !has_arrived && self.path(dialer, peer) == PathState::Silent {
            return self.wires.get_mut(wire).expect("known").held.push_back(event);
        }
        if self.nodes[node].frozen {
            return self.nodes[node].backlog.push_back(event);
        }
        let conn = if at_accepting { known.accepted } else { Some(known.dialer.2) };
        match (event, conn) {
            (SimEvent::Frame { bytes, .. }, Some(conn)) => {
                self.act(node, |core, now| core.received(conn, bytes, now));
            }
            (SimEvent::Frame { bytes, .. }, None) => {
                let name = self.name(dialer);
                let Some(conn) = self.nodes[node].core.accepted(&name) else { return };
                self.wires.get_mut(wire).expect("known").accepted = Some(conn);
                self.nodes[node].accepted.insert(conn, wire);
                self.act(node, |core, now| core.received(conn, bytes, now));
            }
            (_, Some(conn)) => {
                self.act(node, |core, now| core.disconnected(conn, now));
            }
            (_, None) => {}
        }
    }

    /// Does what a driver does in one step.
    pub(super) fn run_node(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if !node.is_up || node.frozen {
            return;
        }
        let now = self.now - node.lost;
        let (mut events, mut frames) = (Vec::new(), Vec::new());
        node.core.tick(now);
        let mut actions = Vec::new();
        actions.extend(std::iter::from_fn(|| node.core.next_action()));
        let mut capacity = Room { messages: node.appetite, bytes: usize::MAX };
        node.core.deliver(&mut capacity, &mut events);
        actions.extend(events.into_iter().map(Action::Tell));
        actions.extend(std::iter::from_fn(|| node.core.next_action()));
        while node.core.has_to_send() {
            node.core.transmit(16, |conn, frame| {
                frames.push((conn, frame));
                true
            });
        }
        actions.extend(frames.into_iter().map(|(conn, frame)| Action::Send { conn, frame }));
        let mut wake = node.core.next_tick().saturating_add(node.lost);
        if node.core.has_to_deliver() && node.appetite > 0 {
            wake = wake.min(self.now + Duration::from_millis(1));
        }
        if node.wakes_at.is_none_or(|time| wake < time) && wake < Time::MAX {
            node.wakes_at = Some(wake);
            let run = node.run;
            self.at(wake.max(self.now), SimEvent::Wake { node: at, run, time: wake });
        }
        actions.into_iter().for_each(|action| self.carry_out(at, action));
    }

    fn carry_out(&mut self, at: usize, action: Action) {
        let run = self.nodes[at].run;
        match action {
            Action::Tell(event) => self.observed.push((at, run, Observation::Event(event))),
            Action::Dial { conn, node, .. } => {
                let peer = self.index(&node);
                let time = self.now + self.hop();
                if self.path(at, peer) == PathState::Cut || !self.nodes[peer].is_up {
                    return self.at(time, SimEvent::Failed { node: at, run, conn });
                }
                let (wire, accepting) = (self.wires.len(), (peer, self.nodes[peer].run));
                let (dialer, last) = ((at, run, conn), [Time::ZERO; 2]);
                let held = VecDeque::new();
                self.wires.push(Wire { dialer, accepting, accepted: None, is_open: true, last, held });
                self.pairs.entry((at.min(peer), at.max(peer))).or_default().push(wire);
                self.nodes[at].dialed.insert(conn, wire);
                self.at(time, SimEvent::Connected { wire });
            }
            Action::Send { conn, frame } => {
                let (wire, at_accepting) = match self.nodes[at].dialed.get(&conn) {
                    Some(wire) => (*wire, true),
                    None => match self.nodes[at].accepted.get(&conn) {
                        Some(wire) => (*wire, false),
                        None => return,
                    },
                };
                self.frames += 1;
                self.frame_bytes += frame.len() as u64;
                let hop = self.hop();
                let Some(open) = self.wires.get_mut(wire).filter(|wire| wire.is_open) else { return };
                let to = if at_accepting { open.accepting.0 } else { open.dialer.0 };
                if frame[1] == DATA && self.loses.remove(&(at, to)) {
                    return;
                }
                let last = &mut open.last[usize::from(at_accepting)];
                *last = (self.now + hop).max(*last + Duration::from_nanos(1));
                let time = *last;
                self.at(time, SimEvent::Frame { wire, at_accepting, bytes: frame });
            }
            Action::HangUp(conn) => {
                if let Some(wire) = self.nodes[at].dialed.remove(&conn) {
                    self.close(wire);
                } else if let Some(wire) = self.nodes[at].accepted.remove(&conn)
                    && let Some(wire) = self.wires.get_mut(wire)
                {
                    wire.accepted = None;
                }
            }
        }
    }

    /// The dialing end closes; what it sent before still arrives.
    fn close(&mut self, wire: usize) {
        let Some(open) = self.wires.get_mut(wire).filter(|wire| wire.is_open) else { return };
        open.last[1] = open.last[1].max(self.now) + Duration::from_micros(50);
        let time = open.last[1];
        self.at(time, SimEvent::Ended { wire, at_accepting: true });
    }
}
