//! What waits to be sent to one other proxy. Pure.
//!
//! Redis drops a subscriber whose unread messages exceed a few megabytes. So only a window of bytes is sent ahead,
//! and the next one after the peer has given a receipt.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;

/// Well below Redis's soft limit of 8 MiB, which the messages of all proxies share.
const WINDOW: usize = 1 << 20;

pub(super) struct Outbox {
    frames: VecDeque<Bytes>,
    /// Bytes that were sent since the last receipt.
    ahead: usize,
    /// The peer has asked for a receipt.
    pub(super) owes_receipt: bool,
    /// When something was last sent.
    pub(super) used: Instant,
}

impl Outbox {
    pub(super) fn new(now: Instant) -> Self {
        Self { frames: VecDeque::new(), ahead: 0, owes_receipt: false, used: now }
    }

    pub(super) fn push(&mut self, frame: Bytes) {
        self.frames.push_back(frame);
    }

    /// Appends the frames that may go now. Returns whether that has used up the window, so that a receipt is needed.
    pub(super) fn take(&mut self, message: &mut Vec<u8>, now: Instant) -> bool {
        let was_open = self.ahead < WINDOW;
        while let Some(frame) = self.frames.pop_front_if(|_| self.ahead < WINDOW) {
            (self.ahead, self.used) = (self.ahead + frame.len(), now);
            message.extend_from_slice(&frame);
        }
        was_open && self.ahead >= WINDOW
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.frames.is_empty()
    }

    /// The peer has read all that was sent.
    pub(super) fn receipt(&mut self) {
        self.ahead = 0;
    }
}
