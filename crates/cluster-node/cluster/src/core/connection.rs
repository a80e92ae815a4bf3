//! The connection to each peer: dialing, incoming frames, link loss and closing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::core::inbound::Violation;
use crate::core::outbound::Bounds;
use crate::core::peer::{ConnectionState, Peer, RECONNECT_GRACE};
use crate::core::{Action, Conn, Core, DialFailure, Time};
use crate::event::{Event, LeaveReason, Level};
use crate::wire::{Custody, Frame, Records, Refusal, WireError};

/// Protocol violations are logged at most once per peer in this interval.
const LOG_VIOLATIONS_EVERY: Duration = Duration::from_secs(1);

impl Core {
    // --- connection events

    /// An outgoing connection is established, and the peer proved its key.
    pub fn connected(&mut self, conn: Conn) {
        let Some(at) = self.by_conn.get(&conn).copied() else { return };
        let renews = self.renews(at, conn);
        let Some(peer) = self.peers[at].as_mut() else { return };
        match &mut peer.connection {
            ConnectionState::Dialing { conn: dialing, connected, .. } if *dialing == conn => {
                *connected = true
            }
            _ if renews => {}
            _ => return,
        }
        let hello = Frame::Hello(self.handshake(at));
        self.send(conn, &hello);
    }

    /// An outgoing connection attempt failed.
    pub fn dial_failed(&mut self, conn: Conn, why: DialFailure, now: Time) {
        let Some(at) = self.by_conn.get(&conn).copied() else { return };
        if self.renews(at, conn) {
            return self.renewal_failed(at, &why, now);
        }
        let Some(peer) = self.peers[at].as_ref() else { return };
        if !matches!(&peer.connection, ConnectionState::Dialing { conn: dialing, .. } if *dialing == conn) {
            return self.disconnected(conn, now);
        }
        match why {
            DialFailure::Unreachable(why) => self.dial_again(at, why, self.settings.connect_interval, now),
            DialFailure::TryNext => self.dial_again(at, String::new(), Duration::ZERO, now),
            DialFailure::Denied(why) => self.refused(at, why, now),
        }
    }

    /// Gives up this attempt and dials again after `wait`.
    pub(super) fn dial_again(&mut self, at: usize, why: String, wait: Duration, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let conn = peer.conn();
        peer.connection = ConnectionState::Idle { dial_at: Some(now + wait) };
        if !wait.is_zero() {
            // The link was lost and the immediate reconnect failed: the peer has left.
            peer.leave_at = peer.leave_at.map(|_| now);
            peer.error = why;
        }
        self.due = self.due.min(now);
        if let Some(conn) = conn {
            self.forget(conn);
        }
    }

    /// The peer refused us, or the keys do not match: logs it and retries with exponential back-off.
    pub(super) fn refused(&mut self, at: usize, why: String, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let wait = peer.wait_refused(&self.settings);
        let line = format!("cannot connect to {}: {why}; retrying in {wait:?}", peer.name);
        self.dial_again(at, why, wait, now);
        self.log(Level::Warn, line);
    }

    /// A connection has ended.
    pub fn disconnected(&mut self, conn: Conn, now: Time) {
        let Some(at) = self.by_conn.get(&conn).copied() else { return };
        if self.renews(at, conn) {
            return self.drop_renewal(at);
        }
        let Some(peer) = self.peers[at].as_ref() else { return };
        if peer.conn() != Some(conn) {
            return self.forget(conn);
        }
        match peer.connection {
            ConnectionState::Up(_) => self.link_lost(at, "the connection closed", now),
            _ => {
                let why = "the connection closed during the handshake".to_owned();
                self.dial_again(at, why, self.settings.connect_interval, now);
            }
        }
    }

    /// The link is lost. The peer has left unless it is back within [`RECONNECT_GRACE`].
    pub(super) fn link_lost(&mut self, at: usize, why: &str, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let ConnectionState::Up(link) = &peer.connection else { return };
        let (conn, dialed) = (link.conn, link.dialed);
        // The end that dialed redials; the other end gives it time to do so first.
        let soon = peer.last_dial.map_or(now, |last| now.max(last + self.settings.connect_interval / 10));
        let dial_at = if dialed { soon } else { now + self.settings.connect_interval };
        peer.connection = ConnectionState::Idle { dial_at: Some(dial_at) };
        why.clone_into(&mut peer.error);
        peer.leave_at = peer.joined.map(|_| now + RECONNECT_GRACE);
        peer.outbound.link_down(now);
        self.due = self.due.min(dial_at).min(now + RECONNECT_GRACE);
        self.forget(conn);
        // Messages that arrived before the peer could join are still delivered.
        self.make_readable(at);
    }

    /// Closes the connection, established or not, and tells the peer.
    pub(super) fn close_connection(&mut self, at: usize, dial_at: Option<Time>, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let conn = peer.conn();
        peer.connection = ConnectionState::Idle { dial_at };
        peer.outbound.link_down(now);
        self.due = self.due.min(now);
        if let Some(conn) = conn {
            self.send(conn, &Frame::Closed);
            self.forget(conn);
        }
        self.drop_renewal(at);
        self.make_readable(at);
    }

    /// The peer is no longer a member.
    pub(super) fn leave(&mut self, at: usize) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        peer.leave_at = None;
        if peer.joined.take().is_none() {
            return;
        }
        let on_purpose = peer.said_goodbye || peer.admin_down;
        peer.leave_reason = if on_purpose { LeaveReason::Left } else { LeaveReason::Failed };
        self.joined -= 1;
        self.capacity_freed |= std::mem::take(&mut peer.blocked);
        let name = Arc::clone(&peer.name);
        self.members_changed();
        self.emit(Event::Leave(name));
        self.publish_quorum();
    }

    /// Why this node last ceased to be a member. One that was removed has left.
    pub fn leave_reason(&self, name: &str) -> LeaveReason {
        let peer = self.by_name.get(name).and_then(|&at| self.peers[at].as_ref());
        peer.map_or(LeaveReason::Left, |peer| peer.leave_reason)
    }

    pub(super) fn dial(&mut self, at: usize, now: Time) {
        let conn = self.new_conn(at);
        let Some(peer) = self.peers[at].as_mut() else { return };
        peer.connection = ConnectionState::Dialing { conn, since: now, connected: false };
        peer.last_dial = Some(now);
        peer.said_goodbye = false;
        let (node, addr) = (Arc::clone(&peer.name), peer.addr.clone());
        self.due = self.due.min(now + self.settings.connect_timeout);
        self.actions.push_back(Action::Dial { conn, node, addr });
    }

    // --- frames

    /// Registers an incoming connection, and returns the id for its frames. `None` for an unknown name.
    pub fn accepted(&mut self, name: &str) -> Option<Conn> {
        let at = *self.by_name.get(name)?;
        Some(self.new_conn(at))
    }

    /// A frame came in.
    pub fn received(&mut self, conn: Conn, frame: Bytes, now: Time) {
        let Some(at) = self.by_conn.get(&conn).copied() else { return };
        match Frame::decode(frame) {
            Ok(frame) => self.take(at, conn, frame, now),
            Err(error) => self.on_protocol_error(at, conn, &error, now),
        }
    }

    pub(super) fn on_protocol_error(&mut self, at: usize, conn: Conn, error: &WireError, now: Time) {
        self.log_violation(at, error, now);
        self.send(conn, &Frame::Closed);
        if peer_uses(self.peers[at].as_ref(), conn) {
            match self.peers[at].as_ref().map(|peer| &peer.connection) {
                Some(ConnectionState::Up(_)) => self.link_lost(at, "the peer violated the protocol", now),
                _ => self.refused(at, error.to_string(), now),
            }
        } else {
            self.forget(conn);
        }
    }

    /// Logs a protocol violation, throttled: the peer may cause one with each frame.
    fn log_violation(&mut self, at: usize, what: &dyn std::fmt::Display, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        if peer.violation_logged_at.is_some_and(|logged_at| now < logged_at + LOG_VIOLATIONS_EVERY) {
            peer.unlogged_violations += 1;
            return;
        }
        peer.violation_logged_at = Some(now);
        let more = match std::mem::take(&mut peer.unlogged_violations) {
            0 => String::new(),
            more => format!(" (and {more} times since the last report)"),
        };
        let line = format!("protocol violation by {}: {what}{more}", peer.name);
        self.log(Level::Warn, line);
    }

    fn take(&mut self, at: usize, conn: Conn, frame: Frame, now: Time) {
        if let Frame::Hello(handshake) = frame {
            return self.on_hello(at, conn, &handshake, now);
        }
        if self.renews(at, conn) {
            return self.on_renewal_reply(at, conn, &frame, now);
        }
        let Some(peer) = self.peers[at].as_mut() else { return };
        if let ConnectionState::Dialing { conn: dialing, connected: true, .. } = peer.connection
            && dialing == conn
        {
            return self.on_handshake_reply(at, conn, &frame, now);
        }
        let Some(link) = peer.link_mut().filter(|link| link.conn == conn) else {
            // From a link that was closed: the peer may not know yet.
            if frame != Frame::Closed {
                self.send(conn, &Frame::Closed);
            }
            return self.forget(conn);
        };
        link.received_at = now;
        self.on_link(at, conn, frame, now);
    }

    fn on_link(&mut self, at: usize, conn: Conn, frame: Frame, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        match frame {
            Frame::Data(records) => match Records::new(records) {
                Ok(records) => self.data(at, conn, records, now),
                Err(error) => self.on_protocol_error(at, conn, &error, now),
            },
            Frame::Ack(position, custody) => self.acked(at, position, custody, now),
            Frame::Ping(number, position, tags) => {
                peer.tags = tags.or(peer.tags.take());
                if peer.inbound.has_gap_before(position) {
                    return self.on_lost_frame(at, conn, now);
                }
                self.send(conn, &Frame::Pong(number));
            }
            Frame::Pong(number) => {
                if let Some(link) = peer.link_mut() {
                    link.quiet_after = link.quiet_after.filter(|ping| number < *ping);
                }
                let trip = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX).saturating_sub(number);
                peer.lag = Some(Duration::from_nanos(trip / 2));
            }
            Frame::Start(position) => peer.inbound.start(position),
            Frame::Window(bytes, messages) => {
                peer.outbound.set_limit(Bounds::of(bytes, messages));
                self.make_dirty(at);
            }
            Frame::Closed => self.link_lost(at, "the peer closed the link", now),
            Frame::Goodbye(position, custody) => self.goodbye(at, position, custody, now),
            Frame::Refuse(Refusal::DuplicateName) => {
                let line = format!(
                    "another process uses the name of this node, {}, and {} refused that process; stop or \
                     rename one of the two",
                    self.name, peer.name
                );
                self.log(Level::Warn, line);
            }
            Frame::Refuse(Refusal::Stopping) => {
                if let Some(link) = peer.link_mut() {
                    link.ending = true;
                }
            }
            // A second answer to one handshake is ignored.
            Frame::Hello(_) | Frame::Welcome(_) | Frame::Refuse(_) => {}
        }
    }

    fn data(&mut self, at: usize, conn: Conn, records: Records, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let taken = peer.inbound.take(records);
        self.make_readable(at);
        if let Err(violation) = taken {
            if violation == Violation::LostFrame {
                return self.on_lost_frame(at, conn, now);
            }
            self.log_violation(at, &violation, now);
            self.send(conn, &Frame::Closed);
            self.link_lost(at, "the peer violated the protocol", now);
        }
    }

    /// A frame was lost. The peer sends it again over the next link.
    fn on_lost_frame(&mut self, at: usize, conn: Conn, now: Time) {
        self.send(conn, &Frame::Closed);
        self.link_lost(at, "a frame was lost in transit", now);
    }

    fn acked(&mut self, at: usize, position: u64, custody: Custody, now: Time) {
        let bounds = self.bounds();
        let Some(peer) = self.peers[at].as_mut() else { return };
        if peer.outbound.ack(position, now).is_none() {
            return self.link_lost(at, "the peer acknowledged messages that were never sent", now);
        }
        peer.outbound.update_custody(custody, now);
        self.due = self.due.min(peer.outbound.losses_due_at().unwrap_or(Time::MAX));

        if peer.blocked && !peer.is_blocking(now, bounds) {
            peer.blocked = false;
            self.capacity_freed = true;
        }
        self.make_dirty(at);
    }

    fn goodbye(&mut self, at: usize, position: u64, custody: Custody, now: Time) {
        self.acked(at, position, custody, now);
        let wait = self.settings.connect_interval;
        if let Some(peer) = self.peers[at].as_mut() {
            "it left".clone_into(&mut peer.error);
            peer.said_goodbye = true;
            peer.outbound.abandon_held(now);
        }
        self.close_connection(at, Some(now + wait), now);
        self.leave(at);
    }
}

pub(super) fn peer_uses(peer: Option<&Peer>, conn: Conn) -> bool {
    peer.is_some_and(|peer| peer.conn() == Some(conn))
}
