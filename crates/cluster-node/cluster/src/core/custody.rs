//! Follows a message beyond its acknowledgement, until the program behind the receiving node has it.
//!
//! An acknowledgement frees the sender's window, so it cannot wait for a program that is restarting. Instead, it says
//! how many acknowledged messages the node still holds, and how many it has given up. The sender reports the latter as
//! undelivered, and the former too if that node goes away.

use std::collections::VecDeque;

use crate::core::Core;
use crate::event::Fate;
use crate::wire::Custody;

/// The receiver's side, for one stream.
#[derive(Debug, Default)]
pub(crate) struct Held {
    sequences: VecDeque<u64>,
    lost: u64,
}

impl Held {
    pub(crate) fn add(&mut self, sequence: u64) {
        self.sequences.push_back(sequence);
    }

    /// Ignores a message that is not the oldest one: it is from before the peer was removed and added again.
    pub(crate) fn settle(&mut self, sequence: u64, fate: Fate) {
        let was_held = self.sequences.pop_front_if(|oldest| *oldest == sequence).is_some();
        self.lost += u64::from(was_held && fate == Fate::Lost);
    }

    pub(crate) fn custody(&self) -> Custody {
        let oldest = self.sequences.front().copied().unwrap_or_default();
        Custody { held: self.sequences.len() as u64, oldest, lost: self.lost }
    }
}

/// Messages with sequence numbers in a range, of which `count` were lost.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LostAmong {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) count: u64,
}

/// The sender's side, for one run of the receiver.
#[derive(Debug, Default)]
pub(crate) struct Entrusted {
    /// The receiver's latest report.
    custody: Custody,
    /// No acknowledged message before this one can still be lost. `None` if none can.
    first_unsettled: Option<u64>,
    last_acknowledged: u64,
}

impl Entrusted {
    pub(crate) fn acknowledged(&mut self, sequence: u64) {
        self.first_unsettled.get_or_insert(sequence);
        self.last_acknowledged = sequence;
    }

    pub(crate) fn held(&self) -> u64 {
        self.custody.held
    }

    /// Takes the report that came with an acknowledgement. Returns the losses that are new.
    pub(crate) fn update(&mut self, custody: Custody) -> Option<LostAmong> {
        let count = custody.lost.saturating_sub(self.custody.lost);
        let still_held = (custody.held > 0).then_some(custody.oldest);
        let to = still_held.map_or(self.last_acknowledged, |oldest| oldest.saturating_sub(1));
        let from = std::mem::replace(&mut self.first_unsettled, still_held);

        // A handshake can be older than the last acknowledgement.
        self.custody = Custody { lost: custody.lost.max(self.custody.lost), ..custody };
        from.filter(|_| count > 0).map(|from| LostAmong { from, to: to.max(from), count })
    }

    /// The receiver is gone. Returns what it held.
    pub(crate) fn abandon(&mut self) -> Option<LostAmong> {
        let count = std::mem::take(&mut self.custody.held);
        let from = self.first_unsettled.take()?;
        (count > 0).then_some(LostAmong { from, to: self.last_acknowledged.max(from), count })
    }
}

/// A delivered message or call whose fate the application has yet to tell.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unsettled {
    pub(super) peer: usize,
    pub(super) stream: u64,
    pub(super) sequence: u64,
}

impl Core {
    /// From now on, a delivered message or call stays in this node's custody until [`Core::settle`].
    pub fn keep_custody(&mut self) {
        self.unsettled.get_or_insert_default();
    }

    /// Tells the senders what has become of the oldest unsettled messages and calls.
    pub fn settle(&mut self, fates: &[Fate]) {
        let Some(unsettled) = &mut self.unsettled else { return };
        let mut senders = Vec::new();

        for (fate, message) in fates.iter().zip(unsettled.drain(..fates.len().min(unsettled.len()))) {
            let Some(peer) = self.peers[message.peer].as_mut() else { continue };
            peer.inbound.settle(message.stream, message.sequence, *fate);
            if senders.last() != Some(&message.peer) {
                senders.push(message.peer);
            }
        }
        for at in senders {
            self.acknowledge(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exchange(sequences: &[u64]) -> (Held, Entrusted) {
        let (mut held, mut entrusted) = (Held::default(), Entrusted::default());
        for sequence in sequences {
            held.add(*sequence);
            entrusted.acknowledged(*sequence);
        }
        assert_eq!(entrusted.update(held.custody()), None);
        (held, entrusted)
    }

    #[test]
    fn each_loss_is_reported_once() {
        let (mut held, mut entrusted) = exchange(&[3, 5, 8, 9]);
        held.settle(3, Fate::Taken);
        assert_eq!(entrusted.update(held.custody()), None);

        let stale = held.custody();
        held.settle(5, Fate::Lost);
        held.settle(8, Fate::Lost);
        assert_eq!(entrusted.update(held.custody()), Some(LostAmong { from: 5, to: 8, count: 2 }));
        assert_eq!(entrusted.update(stale), None);

        held.settle(9, Fate::Taken);
        assert_eq!(entrusted.update(held.custody()), None);
        assert_eq!(entrusted.abandon(), None);
    }

    #[test]
    fn what_a_dead_receiver_held_is_lost() {
        let (mut held, mut entrusted) = exchange(&[3, 5, 8]);
        held.settle(3, Fate::Taken);
        entrusted.update(held.custody());

        assert_eq!(entrusted.abandon(), Some(LostAmong { from: 5, to: 8, count: 2 }));
        assert_eq!(entrusted.abandon(), None);
    }
}
