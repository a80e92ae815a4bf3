//! The message path: accepts messages from the application, transmits them, and delivers incoming ones.

use std::sync::Arc;

use bytes::Bytes;

use crate::core::custody::Unsettled;
use crate::core::outbound::Outgoing;
use crate::core::{Action, Conn, Core, Room, Time, inbound};
use crate::error::SendError;
use crate::event::{Event, Names, Payload, Receipt, Target};
use crate::settings::LONGEST_LABEL;
use crate::wire::{Frame, Kind};

/// Maximum number of messages delivered from one peer before moving to the next.
const PORTION: usize = 1024;

/// Whether one more message for a peer is accepted.
enum Admission {
    Queued,
    /// The peer acknowledges, but its window is full: all senders wait for it.
    BackPressure,
    Lost,
}

impl Core {
    /// Queues a message for all peers or for one.
    ///
    /// # Errors
    ///
    /// [`SendError::Full`] while the window of an acknowledging peer is full; other errors for an invalid
    /// message or target. On error, the message is queued for no peer.
    pub fn offer(&mut self, target: &Target, payload: &Payload, now: Time) -> Result<Receipt, SendError> {
        match target {
            Target::Cluster => self.offer_all(payload, now),
            Target::Node(name) => self.offer_one(name, Kind::Direct, payload, now),
        }
    }

    /// Requests an action from a peer's process, in order with the messages to that peer.
    ///
    /// # Errors
    ///
    /// As [`Core::offer`].
    pub fn call(&mut self, name: &str, action: &str, data: Bytes, now: Time) -> Result<Receipt, SendError> {
        let payload = Payload { bytes: data, content_type: Some(action.into()) };
        self.offer_one(name, Kind::Api, &payload, now)
    }

    fn check(&self, payload: &Payload) -> Result<(), SendError> {
        let (bytes, limit) = (payload.bytes.len(), self.settings.max_message);
        if self.draining {
            return Err(SendError::Closed);
        }
        if bytes > limit {
            return Err(SendError::TooLarge { bytes, limit });
        }
        if payload.content_type.as_ref().is_some_and(|text| text.len() > LONGEST_LABEL) {
            return Err(SendError::ContentType);
        }
        Ok(())
    }

    fn offer_all(&mut self, payload: &Payload, now: Time) -> Result<Receipt, SendError> {
        self.check(payload)?;
        let cost = payload.cost();
        for at in 0..self.peers.len() {
            if let Admission::BackPressure = self.admission(at, cost, now) {
                return Err(self.blocked_by(at));
            }
        }
        let message = self.outgoing(Kind::Broadcast, payload);
        let mut lost = Vec::new();
        for at in 0..self.peers.len() {
            if self.peers[at].is_some() && !self.enqueue(at, &message, now) {
                lost.push(at);
            }
        }
        let (accepted, undelivered) = self.names_by(&lost);
        let queued = self.offline_among(&accepted);
        Ok(Receipt { sequence: message.sequence, accepted, queued, undelivered })
    }

    fn offline_among(&self, accepted: &Names) -> Names {
        // The usual cases allocate nothing.
        if self.offline.is_empty() || Arc::ptr_eq(accepted, &self.names) {
            return Arc::clone(&self.offline);
        }
        self.offline.iter().filter(|name| accepted.contains(name)).cloned().collect()
    }

    /// Splits the peers' names into accepted and undelivered.
    fn names_by(&self, lost: &[usize]) -> (Names, Names) {
        if lost.is_empty() {
            return (Arc::clone(&self.names), Names::default());
        }
        let of = |is_lost: bool| {
            let peers = self.peers.iter().enumerate();
            let some = peers.filter_map(|(at, peer)| Some((at, peer.as_ref()?)));
            some.filter(|(at, _)| lost.contains(at) == is_lost)
                .map(|(_, peer)| Arc::clone(&peer.name))
                .collect()
        };
        (of(false), of(true))
    }

    fn offer_one(
        &mut self,
        name: &str,
        kind: Kind,
        payload: &Payload,
        now: Time,
    ) -> Result<Receipt, SendError> {
        self.check(payload)?;
        let at = *self.by_name.get(name).ok_or_else(|| SendError::Unknown(name.into()))?;
        let Some(peer) = self.peers[at].as_ref() else { return Err(SendError::Unknown(name.into())) };
        let name = Arc::clone(&peer.name);
        if peer.outbound.is_expired(now, self.settings.resend_for) {
            return Err(SendError::Gone(name));
        }
        if let Admission::BackPressure = self.admission(at, payload.cost(), now) {
            return Err(self.blocked_by(at));
        }
        let message = self.outgoing(kind, payload);
        let is_accepted = self.enqueue(at, &message, now);
        let (one, none): (Names, Names) = ([name].into(), Names::default());
        let (accepted, undelivered) = if is_accepted { (one, none) } else { (none, one) };
        let queued = self.offline_among(&accepted);
        Ok(Receipt { sequence: message.sequence, accepted, queued, undelivered })
    }

    fn outgoing(&mut self, kind: Kind, payload: &Payload) -> Arc<Outgoing> {
        self.sequence += 1;
        Arc::new(Outgoing {
            sequence: self.sequence,
            kind,
            label: payload.content_type.clone(),
            payload: payload.bytes.clone(),
            cost: payload.cost(),
        })
    }

    fn admission(&self, at: usize, cost: usize, now: Time) -> Admission {
        let Some(peer) = self.peers[at].as_ref() else { return Admission::Queued };
        if peer.outbound.exceeds_usual_bounds(cost, self.bounds()) && peer.causes_back_pressure(now) {
            return Admission::BackPressure;
        }
        let has_capacity = peer.outbound.has_capacity(cost, self.bounds());
        if has_capacity && !peer.outbound.is_expired(now, self.settings.resend_for) {
            Admission::Queued
        } else {
            Admission::Lost
        }
    }

    fn blocked_by(&mut self, at: usize) -> SendError {
        let Some(peer) = self.peers[at].as_mut() else { return SendError::Closed };
        peer.refused += 1;
        peer.blocked = true;
        self.due = self.due.min(peer.outbound.stalls_at(peer.known_lag()));
        SendError::Full(Arc::clone(&peer.name))
    }

    fn enqueue(&mut self, at: usize, message: &Arc<Outgoing>, now: Time) -> bool {
        let queued = matches!(self.admission(at, message.cost, now), Admission::Queued);
        let (expires, bounds) = (now + self.settings.resend_for, self.bounds());
        let Some(peer) = self.peers[at].as_mut() else { return false };
        if queued {
            peer.outbound.push(message, bounds, now);
            if peer.link().is_none() {
                // This may be later than the real expiry; the next tick corrects it.
                self.due = self.due.min(expires);
            }
            self.make_dirty(at);
        } else {
            peer.outbound.lose(message.sequence, now);
            if let Some(time) = peer.outbound.losses_due_at() {
                self.due = self.due.min(time);
            }
        }
        queued
    }

    pub(super) fn make_dirty(&mut self, at: usize) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        if !peer.is_dirty {
            peer.is_dirty = true;
            self.dirty.push(at);
        }
    }

    pub(super) fn make_readable(&mut self, at: usize) {
        let Some(peer) = self.peers[at].as_mut() else { return };
        if !peer.is_readable && !peer.inbound.is_empty() {
            peer.is_readable = true;
            self.readable.push_back(at);
        }
    }

    /// Whether a peer blocks a sender.
    pub fn is_blocked(&self) -> bool {
        self.peers.iter().flatten().any(|peer| peer.blocked)
    }

    /// Whether [`Core::transmit`] has something to send.
    pub fn has_to_send(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Sends up to `most` data frames to each peer. `send` returns whether the link accepted the frame; a
    /// rejected frame is offered again in the next call.
    pub fn transmit(&mut self, most: usize, mut send: impl FnMut(Conn, Bytes) -> bool) {
        for at in std::mem::take(&mut self.dirty) {
            let Some(peer) = self.peers[at].as_mut() else { continue };
            peer.is_dirty = false;
            // Messages go to members only; a peer may be linked and not joined yet.
            let Some(conn) = peer.link().map(|link| link.conn).filter(|_| peer.joined.is_some()) else {
                continue;
            };
            let mut left = most;
            while left > 0
                && let Some((frame, sent)) = peer.outbound.frame()
            {
                if !send(conn, frame) {
                    break;
                }
                peer.outbound.sent(&sent);
                left -= 1;
            }
            if peer.outbound.can_send() {
                self.make_dirty(at);
            }
        }
    }

    /// Delivers as many messages as fit, round-robin among peers. Delivered messages count as acknowledged.
    pub fn deliver(&mut self, capacity: &mut Room, out: &mut Vec<Event>) {
        let mut blocked = Vec::new();
        while capacity.messages > 0 && capacity.bytes > 0 {
            let Some(at) = self.readable.pop_front() else { break };
            let Some(peer) = self.peers[at].as_mut() else { continue };
            // The join must come first. Earlier messages from a peer that is now unreachable are still
            // delivered.
            if peer.joined.is_none() && peer.link().is_some() {
                peer.is_readable = false;
                continue;
            }
            for _ in 0..PORTION {
                let Some((stream, sequence)) = peer.inbound.next_unread() else { break };
                let Some(event) = peer.inbound.deliver(&peer.name, capacity) else { break };
                out.push(event);

                if let Some(unsettled) = &mut self.unsettled {
                    peer.inbound.hold(stream, sequence);
                    unsettled.push_back(Unsettled { peer: at, stream, sequence });
                }
            }
            if peer.inbound.is_empty() {
                peer.is_readable = false;
            } else {
                blocked.push(at);
            }
            self.acknowledge(at);
            if let Some(peer) = self.peers[at].as_mut()
                && let Some(conn) = peer.link().map(|link| link.conn)
                && !self.intake_closed
                && peer.inbound.release()
            {
                self.actions.push_back(Action::Send { conn, frame: inbound::open().encode() });
            }
            if self.readable.is_empty() {
                self.readable.extend(blocked.drain(..));
            }
        }
        self.readable.extend(blocked);
    }

    /// Sends the peer an acknowledgement, if it is linked and there is news for it.
    pub(super) fn acknowledge(&mut self, at: usize) {
        if let Some(peer) = self.peers[at].as_mut()
            && let Some(conn) = peer.link().map(|link| link.conn)
            && let Some(acked) = peer.inbound.ack()
        {
            let ack = Frame::Ack(acked, peer.inbound.custody());
            self.send(conn, &ack);
        }
    }

    /// Whether [`Core::deliver`] has messages to deliver, given capacity.
    pub fn has_to_deliver(&self) -> bool {
        !self.readable.is_empty()
    }
}
