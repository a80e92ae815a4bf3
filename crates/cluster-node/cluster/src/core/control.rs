//! External control of links: reconnect, admin down and up, key changes, drain and stop.

use std::time::Duration;

use crate::core::peer::{ConnectionState, Peer, RECONNECT_GRACE};
use crate::core::{Action, Conn, Core, Time};
use crate::event::Event;
use crate::wire::{Frame, Refusal};

/// How long a peer may take to confirm that it sends no more.
const STOP_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a shutdown waits for programs to take their messages. The rest counts as undelivered.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);

impl Core {
    /// Ends the link and dials again at once. `false` when there is no such node.
    pub fn reconnect(&mut self, name: &str, now: Time) -> bool {
        let Some(&at) = self.by_name.get(name) else { return false };
        let Some(peer) = self.peers[at].as_mut() else { return false };
        if peer.admin_down {
            return true;
        }
        peer.refusals = 0;
        peer.leave_at = peer.joined.map(|_| now + RECONNECT_GRACE);
        self.close_connection(at, Some(now), now);
        true
    }

    /// Takes the link down until [`Core::admin_up`]; the node counts as offline. `false` when there is no such node.
    pub fn admin_down(&mut self, name: &str, now: Time) -> bool {
        let Some(&at) = self.by_name.get(name) else { return false };
        let Some(peer) = self.peers[at].as_mut() else { return false };
        peer.admin_down = true;
        "administratively down (admindown)".clone_into(&mut peer.error);
        self.close_connection(at, None, now);
        self.leave(at);
        true
    }

    /// Undoes [`Core::admin_down`]. `false` when there is no such node.
    pub fn admin_up(&mut self, name: &str, now: Time) -> bool {
        let Some(&at) = self.by_name.get(name) else { return false };
        let Some(peer) = self.peers[at].as_mut() else { return false };
        if std::mem::take(&mut peer.admin_down) {
            peer.error.clear();
            peer.refusals = 0;
            peer.connection = ConnectionState::Idle { dial_at: Some(now) };
            self.due = self.due.min(now);
        }
        true
    }

    /// Dials a peer now, unless it is linked, because its address or key changed. Cancels any attempt in
    /// progress, which would still use the old address.
    pub fn dial_now(&mut self, name: &str, now: Time) {
        let Some(&at) = self.by_name.get(name) else { return };
        let Some(peer) = self.peers[at].as_mut() else { return };
        peer.refusals = 0;
        let dialing = match &mut peer.connection {
            ConnectionState::Idle { dial_at: Some(dial_at) } => {
                *dial_at = now;
                None
            }
            ConnectionState::Dialing { conn, .. } => Some(*conn),
            ConnectionState::Idle { dial_at: None } | ConnectionState::Up(_) => return,
        };
        if let Some(conn) = dialing {
            peer.connection = ConnectionState::Idle { dial_at: Some(now) };
            self.forget(conn);
        }
        self.due = self.due.min(now);
    }

    /// The keys changed: resets the back-off and dials unconnected peers now.
    pub fn keys_changed(&mut self, now: Time) {
        for peer in self.peers.iter_mut().flatten() {
            peer.refusals = 0;
            if let ConnectionState::Idle { dial_at: Some(dial_at) } = &mut peer.connection {
                *dial_at = now.min(*dial_at);
            }
        }
        self.due = self.due.min(now);
    }

    /// Closes a connection whose keys are no longer allowed. The peer is reconnected with other keys, if any.
    pub fn withdraw(&mut self, conn: Conn, now: Time) {
        let Some(at) = self.by_conn.get(&conn).copied() else { return };
        self.send(conn, &Frame::Closed);
        let is_link =
            self.peers[at].as_ref().is_some_and(|peer| peer.link().is_some_and(|link| link.conn == conn));
        if is_link {
            self.link_lost(at, "the link's key is no longer allowed", now);
        } else {
            self.disconnected(conn, now);
        }
    }

    /// Asks all peers to stop sending, since nothing will be left to read their messages. They keep those
    /// messages for this node's next run.
    pub fn close_intake(&mut self, now: Time) {
        self.intake_closed = true;
        // No earlier ping has this number.
        let number = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
        for at in 0..self.peers.len() {
            let Some(peer) = self.peers[at].as_mut() else { continue };
            let sent_up_to = peer.outbound.sent_up_to();
            let Some(link) = peer.link_mut() else { continue };
            link.quiet_after = Some(number);
            let conn = link.conn;
            for frame in
                [Frame::Refuse(Refusal::Stopping), Frame::Window(0, 0), Frame::Ping(number, sent_up_to, None)]
            {
                self.send(conn, &frame);
            }
        }
    }

    /// Whether everything that peers sent before they learned of [`Core::close_intake`] has arrived and been
    /// delivered. Does not wait for a peer that hangs.
    pub fn is_quiet(&self, now: Time) -> bool {
        let late = |ping: u64| now > Time::from_nanos(ping) + STOP_CONFIRM_TIMEOUT;
        let waits =
            |peer: &Peer| peer.link().and_then(|link| link.quiet_after).is_some_and(|ping| !late(ping));
        !self.peers.iter().flatten().any(|peer| waits(peer) || !peer.inbound.is_empty())
    }

    /// Advances the shutdown by one step; call it repeatedly. No more messages are accepted. Each peer gets
    /// its goodbye as soon as it has acknowledged everything, so a hung peer delays no other.
    pub fn drain(&mut self, now: Time) {
        self.draining = true;
        let settles_by = *self.settles_by.get_or_insert(now + SETTLE_TIMEOUT);

        for at in 0..self.peers.len() {
            let Some(peer) = self.peers[at].as_ref() else { continue };
            if peer.awaited() == 0 && (peer.unsettled() == 0 || now >= settles_by) {
                self.say_goodbye(at, now);
            }
        }
    }

    /// Closes the connection to a peer for good, with a goodbye if it is linked.
    fn say_goodbye(&mut self, at: usize, now: Time) {
        self.drop_renewal(at);
        let Some(peer) = self.peers[at].as_mut() else { return };
        let conn = peer.conn();
        let goodbye = Frame::Goodbye(peer.inbound.acked(), peer.inbound.custody());
        let is_up = peer.link().is_some();
        peer.connection = ConnectionState::Idle { dial_at: None };
        peer.leave_at = None;
        peer.outbound.link_down(now);
        if let Some(conn) = conn {
            self.send(conn, &if is_up { goodbye } else { Frame::Closed });
            self.forget(conn);
        }
    }

    /// Says goodbye to all peers; after that nothing is sent or received. Reports unacknowledged messages as undelivered.
    pub fn stop(&mut self, now: Time) {
        (self.draining, self.stopping) = (true, true);
        for at in 0..self.peers.len() {
            let Some(peer) = self.peers[at].as_mut() else { continue };
            peer.outbound.clear(now);
            if let Some(lost) = peer.outbound.take_losses(&peer.name) {
                self.actions.push_back(Action::Tell(Event::Undelivered(lost)));
            }
            self.say_goodbye(at, now);
        }
        self.capacity_freed = true;
    }
}
