//! Timers: dials, pings, joins, timeouts and expiry.

use std::sync::Arc;
use std::time::Duration;

use crate::core::peer::ConnectionState;
use crate::core::{Core, Time};
use crate::event::Event;
use crate::wire::Frame;

/// Shortest time between two ticks.
const MIN_TICK_INTERVAL: Duration = Duration::from_millis(5);

impl Core {
    /// The deadline for the next call of [`Core::tick`].
    pub fn next_tick(&self) -> Time {
        self.due
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Time) {
        if now < self.due || self.stopping {
            return;
        }
        // The loop may bring the deadline forward again.
        self.due = Time::MAX;
        let mut due = Time::MAX;
        for at in 0..self.peers.len() {
            let is_due = |core: &Self| core.peers[at].as_ref().and_then(|peer| peer.due(&core.settings));
            let Some(first) = is_due(self) else { continue };
            if first <= now {
                self.tick_peer(at, now);
                due = due.min(is_due(self).unwrap_or(Time::MAX));
            } else {
                due = due.min(first);
            }
        }
        self.due = due.min(self.due).max(now + MIN_TICK_INTERVAL);
    }

    fn tick_peer(&mut self, at: usize, now: Time) {
        let (settings, bounds) = (&self.settings, self.bounds());
        let Some(peer) = self.peers[at].as_mut() else { return };
        if peer.outbound.expires_at(settings.resend_for).is_some_and(|time| time <= now) {
            peer.outbound.clear(now);
        }
        if peer.blocked && !peer.is_blocking(now, bounds) {
            peer.blocked = false;
            self.capacity_freed = true;
        }
        if peer.outbound.losses_due_at().is_some_and(|time| time <= now)
            && let Some(lost) = peer.outbound.take_losses(&peer.name)
        {
            self.emit(Event::Undelivered(lost));
        }
        self.tick_renewal(at, now);
        self.tick_connection(at, now);
        if self.peers[at].as_ref().is_some_and(|peer| peer.leave_at.is_some_and(|time| time <= now)) {
            self.leave(at);
        }
    }

    fn tick_connection(&mut self, at: usize, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        match &mut peer.connection {
            ConnectionState::Idle { dial_at } => {
                if dial_at.is_some_and(|time| time <= now) {
                    self.dial(at, now);
                }
            }
            ConnectionState::Dialing { since, .. } => {
                if *since + self.settings.connect_timeout <= now {
                    self.dial_timed_out(at, now);
                }
            }
            ConnectionState::Up(link) => {
                if link.received_at + self.settings.silence() <= now {
                    return self.timed_out(at, now);
                }
                let (conn, sent_up_to) = (link.conn, peer.outbound.sent_up_to());
                let joins = peer.joined.is_none() && link.since + self.settings.join_delay <= now;
                if link.ping_at <= now {
                    link.ping_at = now + self.settings.ping_interval;
                    self.ping(conn, sent_up_to, now);
                }
                if joins {
                    self.join(at, now);
                }
            }
        }
    }

    fn join(&mut self, at: usize, now: Time) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        peer.joined = Some(now);
        peer.error.clear();
        self.joined += 1;
        let name = Arc::clone(&peer.name);
        self.members_changed();
        self.emit(Event::Join(name));
        self.publish_quorum();
        self.make_dirty(at);
        self.make_readable(at);
    }

    /// The read timeout has passed: the peer has left, without a grace period.
    fn timed_out(&mut self, at: usize, now: Time) {
        let wait = self.settings.connect_interval;
        if let Some(peer) = self.peers[at].as_mut() {
            "timed out: nothing received within read-timeout".clone_into(&mut peer.error);
        }
        self.close_connection(at, Some(now + wait), now);
        self.leave(at);
    }

    fn dial_timed_out(&mut self, at: usize, now: Time) {
        let wait = self.settings.connect_interval;
        if let Some(peer) = self.peers[at].as_mut() {
            "timed out: no response within connect-timeout".clone_into(&mut peer.error);
        }
        self.close_connection(at, Some(now + wait), now);
    }

    pub(super) fn ping(&mut self, conn: crate::core::Conn, sent_up_to: u64, now: Time) {
        let number = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
        self.send(conn, &Frame::Ping(number, sent_up_to, Some(self.tags.clone())));
    }

    /// Pings every incoming link to find out which one closed. libzmq reports a disconnect to the listener
    /// without naming the peer, but a send on a closed connection fails at once.
    pub fn probe_inbound(&mut self, now: Time) {
        let links =
            self.peers.iter().flatten().filter_map(|peer| Some((peer.link()?, peer.outbound.sent_up_to())));
        let inbound: Vec<_> = links
            .filter(|(link, _)| !link.dialed)
            .map(|(link, sent_up_to)| (link.conn, sent_up_to))
            .collect();
        for (conn, sent_up_to) in inbound {
            self.ping(conn, sent_up_to, now);
        }
    }
}
