//! Tracks whether a holder can accept messages, as far as the sender knows.

use std::time::Duration;

use crate::message::frame::Refusal;

/// A new holder refuses messages for a moment while its child starts. After this time, a refusal is final.
const STARTUP_GRACE: Duration = Duration::from_secs(1);
/// A holder closes the connection when it gets a message far above its limit. A message is considered too
/// large after this many consecutive connections ended on it. Connections that outlast `CUT_OFF_WITHIN` are
/// not counted: they may have ended because a full holder was silent.
const MAX_CUT_OFFS: u32 = 5;
const CUT_OFF_WITHIN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct HolderAvailability {
    /// The connection to the holder is established.
    pub(super) up: bool,
    pub(super) up_since: Duration,
    /// The message at which the holder seems to close the connection, and how many times it did.
    pub(super) cut_off: (u64, u32),
    /// The last lookup found no holder.
    pub(super) vacant: bool,
    /// Since when the holder has refused all messages.
    pub(super) refusing: Option<Duration>,
    available_at: Duration,
}

impl HolderAvailability {
    /// When a holder was last available. A holder that only has a slow child is available. Must also be
    /// called before any field changes.
    pub(super) fn last_available(&mut self, now: Duration) -> Duration {
        if self.up && !self.vacant && self.refusing.is_none() {
            self.available_at = now;
        }
        self.available_at
    }

    /// Records that the connection ended after this message was sent. Returns whether the message is too
    /// large for the holder.
    pub(super) fn is_cut_off(&mut self, now: Duration, sequence: u64) -> bool {
        if self.up && now < self.up_since + CUT_OFF_WITHIN {
            let before = if self.cut_off.0 == sequence { self.cut_off.1 } else { 0 };
            self.cut_off = (sequence, before + 1);
        }
        self.cut_off == (sequence, MAX_CUT_OFFS)
    }

    /// Whether a holder that refuses for this reason is probably still starting its child.
    pub(super) fn is_starting(&self, now: Duration, why: Refusal) -> bool {
        matches!(why, Refusal::NotHolder | Refusal::Stopping)
            && self.refusing.is_some_and(|since| now < since + STARTUP_GRACE)
    }
}
