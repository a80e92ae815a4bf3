//! Handshakes: turn a connection into a link, and ensure one link per pair of nodes.

use crate::core::connection::peer_uses;
use crate::core::inbound;
use crate::core::outbound::Bounds;
use crate::core::peer::{ConnectionState, Link};
use crate::core::{Conn, Core, Time};
use crate::event::Level;
use crate::wire::{Frame, Handshake, Refusal, WireError};

impl Core {
    /// Handles the peer's hello on an incoming connection.
    pub(super) fn on_hello(&mut self, at: usize, conn: Conn, handshake: &Handshake, now: Time) {
        if let Some(refusal) = self.refusal(at, handshake) {
            self.send(conn, &Frame::Refuse(refusal));
            if refusal == Refusal::Replaced {
                self.report_duplicate_name(at);
            }
            if !peer_uses(self.peers[at].as_ref(), conn) {
                self.forget(conn);
            }
            return;
        }
        if !self.acknowledges_only_sent(at, handshake) {
            return self.on_protocol_error(at, conn, &WireError::Acknowledged, now);
        }
        self.establish(at, conn, false, handshake, now);
        let welcome = Frame::Welcome(self.handshake(at));
        self.send(conn, &welcome);
        self.begin_stream(at, conn);
    }

    /// Whether this handshake is from the peer's currently linked run.
    pub(super) fn is_current(&self, at: usize, handshake: &Handshake) -> bool {
        self.peers[at].as_ref().is_some_and(|peer| peer.incarnation == Some(handshake.incarnation))
    }

    /// Logs that two processes use a peer's name, and notifies the one that stays. The other is refused.
    fn report_duplicate_name(&mut self, at: usize) {
        let Some(peer) = self.peers[at].as_ref() else { return };
        let link = peer.link().map(|link| link.conn);
        let line = format!(
            "two processes use the name {}: keeping the one that connected last and refusing the other; \
             stop or rename one of them",
            peer.name
        );
        self.log(Level::Warn, line);
        if let Some(conn) = link {
            self.send(conn, &Frame::Refuse(Refusal::DuplicateName));
        }
    }

    /// Whether the peer acknowledges only what was sent.
    pub(super) fn acknowledges_only_sent(&self, at: usize, handshake: &Handshake) -> bool {
        let Some((peer, progress)) = self.peers[at].as_ref().zip(handshake.progress) else { return true };
        progress.stream != peer.outbound.stream() || peer.outbound.was_sent(progress.next)
    }

    fn refusal(&self, at: usize, handshake: &Handshake) -> Option<Refusal> {
        let peer = self.peers[at].as_ref()?;
        let late = peer.incarnation == Some(handshake.incarnation) && handshake.epoch <= peer.epoch;
        // Both ends dialed at once: the connection from the lower name wins, once it is known to get through.
        let crossed = matches!(peer.connection, ConnectionState::Dialing { connected: true, .. })
            && *self.name < *peer.name;
        if self.draining {
            Some(Refusal::Stopping)
        } else if peer.admin_down {
            Some(Refusal::AdminDown)
        } else if late || crossed {
            Some(Refusal::Duplicate)
        } else if peer.is_replaced(handshake.incarnation) {
            Some(Refusal::Replaced)
        } else {
            None
        }
    }

    /// Handles the peer's reply to our hello.
    pub(super) fn on_handshake_reply(&mut self, at: usize, conn: Conn, frame: &Frame, now: Time) {
        let wait = self.settings.connect_interval;
        match frame {
            Frame::Welcome(handshake) => {
                if self.peers[at].as_ref().is_some_and(|peer| peer.is_replaced(handshake.incarnation)) {
                    self.send(conn, &Frame::Closed);
                    let why = format!("we closed the link: {}", Refusal::Replaced.sentence());
                    return self.refused(at, why, now);
                }
                if !self.acknowledges_only_sent(at, handshake) {
                    return self.on_protocol_error(at, conn, &WireError::Acknowledged, now);
                }
                self.establish(at, conn, true, handshake, now);
                self.begin_stream(at, conn);
            }
            Frame::Refuse(refusal @ (Refusal::Unknown | Refusal::Replaced | Refusal::Other(_))) => {
                self.refused(at, refusal.sentence().to_owned(), now);
            }
            Frame::Refuse(Refusal::Duplicate) => {
                // The peer is about to reconnect over the other connection.
                let leave_at = self.peers[at].as_mut().and_then(|peer| peer.leave_at.take());
                self.dial_again(at, Refusal::Duplicate.sentence().to_owned(), wait, now);
                if let Some(peer) = self.peers[at].as_mut() {
                    peer.leave_at = leave_at;
                }
            }
            Frame::Refuse(refusal) => self.dial_again(at, refusal.sentence().to_owned(), wait, now),
            Frame::Closed => self.dial_again(at, "the peer closed the link".to_owned(), wait, now),
            _ => self.on_protocol_error(at, conn, &WireError::Malformed, now),
        }
    }

    /// Establishes the link, replacing any earlier one.
    pub(super) fn establish(
        &mut self,
        at: usize,
        conn: Conn,
        dialed: bool,
        handshake: &Handshake,
        now: Time,
    ) {
        let Some(peer) = self.peers[at].as_ref() else { return };
        let old = peer.conn().filter(|old| *old != conn);
        let another_run = peer.incarnation != Some(handshake.incarnation);
        if another_run {
            self.leave(at);
        }
        if let Some(old) = old {
            self.forget(old);
        }
        self.drop_renewal(at);
        let ping_at = now + self.settings.ping_interval;
        let Some(peer) = self.peers[at].as_mut() else { return };
        if another_run {
            peer.replace_run(handshake.incarnation);
            peer.tags = None;
        }
        (peer.epoch, peer.leave_at, peer.refusals) = (handshake.epoch, None, 0);
        peer.said_goodbye = false;
        // An unknown stream: the peer has forgotten what it received, or never received anything.
        let remembers = peer.inbound.is_of(handshake.stream);
        let progress =
            handshake.progress.filter(|progress| remembers && progress.stream == peer.outbound.stream());
        let limit = Bounds::of(handshake.window_bytes, handshake.window_messages);
        peer.outbound.link_up(progress, limit, now);
        peer.inbound.link_up(handshake.stream);
        peer.connection = ConnectionState::Up(Link {
            conn,
            dialed,
            since: now,
            received_at: now,
            ping_at,
            ending: false,
            quiet_after: None,
        });
        self.due = self.due.min(now + self.settings.join_delay);
    }

    pub(super) fn begin_stream(&mut self, at: usize, conn: Conn) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        let start = Frame::Start(peer.outbound.start());
        let since = peer.link().map(|link| link.since).unwrap_or_default();
        let sent_up_to = peer.outbound.sent_up_to();
        let released = !self.intake_closed && peer.inbound.release();
        self.send(conn, &start);
        self.ping(conn, sent_up_to, since);
        self.acknowledge(at);
        if released {
            self.send(conn, &inbound::open());
        }
        if self.intake_closed {
            self.send(conn, &Frame::Refuse(Refusal::Stopping));
        }
        self.make_dirty(at);
        self.make_readable(at);
    }
}
