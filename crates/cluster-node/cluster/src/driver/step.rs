//! One step of the driver's loop: runs what is due and carries out the actions of [`Core`].

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use zmq_link::{Multipart, SendError};

use crate::core::{Action, Conn, Core, DialFailure, Room, Time};
use crate::driver::{Connection, Driver, dialer};
use crate::event::{Event, LeaveReason, Level};

/// Maximum number of messages delivered to the application in one step.
const DELIVER: usize = 4096;
/// Maximum number of data frames sent to each peer in one step.
const FRAMES: usize = 16;
/// Retry interval while a socket is full.
const SOCKET_RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// Longest sleep while a sender is blocked, so that a pause of this process is not mistaken for a stalled
/// peer.
const BLOCKED_SENDER_INTERVAL: Duration = Duration::from_millis(5);
/// Longest sleep. If the driver wakes later, the process was suspended, and the clock skips that time.
const LONGEST: Duration = Duration::from_secs(1);

impl Driver {
    /// Does everything that can be done now. Returns how long to sleep.
    pub(super) fn step(&mut self) -> Duration {
        let shared = std::sync::Arc::clone(&self.shared);
        let now = shared.clock.advance();
        let mut events = Vec::new();
        let (next, again, capacity_freed, traffic, reasons) = {
            let mut core = shared.core();
            core.tick(now);
            if self.ends_by.is_some() {
                core.drain(now);
            }
            self.cut_old_keys(&mut core, now);
            self.probe(&mut core, now);
            self.carry_out(&mut core, &mut events, now);
            let again = self.deliver(&mut core, &mut events);
            self.carry_out(&mut core, &mut events, now);
            let all_taken = self.transmit(&mut core, now);
            self.carry_out(&mut core, &mut events, now);
            let again = again || (core.has_to_send() && all_taken);
            let reasons = events.iter().filter_map(|event| match event {
                Event::Leave(name) => Some(core.leave_reason(name)),
                _ => None,
            });
            let reasons: Vec<_> = reasons.collect();
            (core.next_tick(), again, core.take_room_made(), core.settings().log_traffic, reasons)
        };
        if !events.is_empty() {
            let mut logged = reasons.iter().copied();
            events.iter().for_each(|event| log(&shared.name, event, &mut logged, traffic));
            shared.hub.publish_with(events, &reasons);
        }
        if capacity_freed {
            shared.capacity_freed.notify_waiters();
        }
        let next = self.probes.iter().copied().chain([next, now + LONGEST]).min().unwrap_or(now);
        let (waits, next) = {
            let core = shared.core();
            let next = if core.is_blocked() { next.min(now + BLOCKED_SENDER_INTERVAL) } else { next };
            (core.has_to_send(), next)
        };
        let next = match (again, waits) {
            (true, _) => now,
            (false, true) => next.min(now + SOCKET_RETRY_INTERVAL),
            (false, false) => next,
        };
        shared.clock.set_limit(next);
        // Timers have millisecond resolution: one that fires early would cause an empty step.
        let wait = next.saturating_sub(now);
        if self.ends_by.is_some() { wait.min(Duration::from_millis(2)) } else { wait }
    }

    /// Ends every link whose keys are not allowed any more.
    pub(super) fn cut_old_keys(&mut self, core: &mut Core, now: Time) {
        let keys = self.shared.keys();
        if self.keys_version == keys.version() {
            return;
        }
        self.keys_version = keys.version();
        let old = self.connections.iter().filter(|(_, connection)| match connection {
            Connection::Dialed { node, keys: with, .. } => !keys.may_dial(node, with),
            Connection::Accepted { id, key } => {
                let name = self.accepted.get(id).map(|(_, name)| name);
                name.zip(key.as_ref()).is_some_and(|(name, key)| !keys.may_come(name, key))
            }
        });
        old.for_each(|(conn, _)| core.withdraw(*conn, now));
    }

    fn probe(&mut self, core: &mut Core, now: Time) {
        let before = self.probes.len();
        self.probes.retain(|at| *at > now);
        if self.probes.len() < before {
            core.probe_inbound(now);
        }
    }

    fn deliver(&self, core: &mut Core, events: &mut Vec<Event>) -> bool {
        if !core.has_to_deliver() {
            return false;
        }
        let (messages, bytes) = (core.settings().buffer, core.settings().buffer_bytes);
        let mut capacity = self.shared.hub.capacity(Room { messages, bytes });
        let more = capacity.messages > DELIVER;
        capacity.messages = capacity.messages.min(DELIVER);
        core.deliver(&mut capacity, events);
        more && capacity.messages == 0
    }

    /// Sends data frames. Returns whether the sockets accepted all of them.
    fn transmit(&self, core: &mut Core, now: Time) -> bool {
        let (mut failed, mut all_taken) = (Vec::new(), true);
        core.transmit(FRAMES, |conn, frame| match self.send(conn, frame) {
            Ok(()) => true,
            Err(SendError::Full) => {
                all_taken = false;
                false
            }
            Err(_) => {
                failed.push(conn);
                false
            }
        });
        failed.into_iter().for_each(|conn| core.disconnected(conn, now));
        all_taken
    }

    fn send(&self, conn: Conn, frame: Bytes) -> Result<(), SendError> {
        let message = Multipart::single(frame);
        let sent = match self.connections.get(&conn) {
            // The notice that an attempt is given up has nobody to go to, and would be logged as a lost message.
            Some(Connection::Dialed { is_up: false, .. }) => return Ok(()),
            Some(Connection::Dialed { sender: Some(sender), .. }) => sender.try_send(message),
            Some(Connection::Accepted { id, .. }) => match &self.listening {
                Some(listening) => listening.sender.try_send(id, message),
                None => return Err(SendError::Closed),
            },
            _ => return Err(SendError::Unreachable),
        };
        sent.map_err(|refused| refused.error)
    }

    fn carry_out(&mut self, core: &mut Core, events: &mut Vec<Event>, now: Time) {
        while let Some(action) = core.next_action() {
            match action {
                Action::Tell(event) => events.push(event),
                Action::Send { conn, frame } => {
                    if self.connections.contains_key(&conn) && self.send(conn, frame).is_err() {
                        core.disconnected(conn, now);
                    }
                }
                Action::HangUp(conn) => {
                    if let Some(Connection::Accepted { id, .. }) = self.connections.remove(&conn) {
                        self.accepted.remove(&id);
                        if self.ends_by.is_some() {
                            self.closing.insert(id, Instant::now());
                        }
                    }
                }
                Action::Dial { conn, node, addr } => {
                    let Some(attempt) = self.shared.keys().attempt(&node) else {
                        let why = "no key is known for the peer".to_owned();
                        core.dial_failed(conn, DialFailure::Unreachable(why), now);
                        continue;
                    };
                    let link = match self.link_with_capacity() {
                        Ok(link) => link,
                        Err(error) => {
                            core.dial_failed(conn, DialFailure::Unreachable(error.to_string()), now);
                            continue;
                        }
                    };
                    let options = dialer::options(&addr, &attempt, &node, core.settings());
                    let (stop, stopped) = oneshot::channel();
                    let checks_greeting = self.shared.keys().is_last_attempt(&node);
                    let dial =
                        dialer::Dial { options, within: core.settings().connect_timeout, checks_greeting };
                    tokio::spawn(dialer::run(link, dial, conn, self.dialer_events.clone(), stopped));
                    let connection = Connection::Dialed {
                        node,
                        keys: attempt,
                        addr,
                        sender: None,
                        is_up: false,
                        _stop: stop,
                    };
                    self.connections.insert(conn, connection);
                }
            }
        }
    }
}

/// Logs an event. A leave takes the next of `reasons`.
fn log(node: &str, event: &Event, reasons: &mut impl Iterator<Item = LeaveReason>, traffic: bool) {
    match event {
        Event::Join(name) => tracing::info!(node, peer = &**name, "joined"),
        Event::Leave(name) => match reasons.next() {
            Some(LeaveReason::Left) => tracing::info!(node, peer = &**name, "left"),
            _ => {
                tracing::warn!(node, peer = &**name, "left without notice: it died, hangs or is unreachable")
            }
        },
        Event::Quorum(true) => tracing::info!(node, "this node has a quorum"),
        Event::Quorum(false) => tracing::warn!(node, "this node has no quorum"),
        Event::Undelivered(lost) => {
            let (peer, from, to, count) = (&*lost.node, lost.from, lost.to, lost.count);
            tracing::warn!(node, peer, from, to, count, "messages to a peer were not delivered");
        }
        Event::Log(line) => match line.level {
            Level::Debug => tracing::debug!(node, "{}", line.message),
            Level::Info => tracing::info!(node, "{}", line.message),
            Level::Warn => tracing::warn!(node, "{}", line.message),
        },
        Event::Message(message) if traffic => {
            let (peer, sequence, bytes) = (&*message.node, message.sequence, message.payload.len());
            tracing::debug!(node, peer, sequence, bytes, "message received");
        }
        Event::Message(_) | Event::Api(_) | Event::Gap(_) => {}
    }
}
