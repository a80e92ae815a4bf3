//! The health of a node, in a form that every request can read without a lock.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// What checks and connections have shown about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// It gets no requests.
    Down,
    /// It responds but fails its check, and gets requests because no other node does better.
    LastResort,
    /// It passed its last check, and no connection to it has failed since.
    Healthy,
}

impl Health {
    /// Whether a node that changes from `self` to `next` counts as absent, and so has to be compared with the others.
    ///
    /// A failed check may hide a restart without data. A last resort has to keep serving, and may not be able to
    /// show its data yet, so its absence counts only once it has recovered.
    pub(super) fn is_absence(self, next: Self) -> bool {
        matches!(
            (self, next),
            (Self::Healthy | Self::LastResort, Self::Down) | (Self::LastResort, Self::Healthy)
        )
    }
}

/// A [`Health`] that threads share.
#[derive(Debug)]
pub(super) struct SharedHealth(AtomicU8);

impl SharedHealth {
    pub(super) fn new(health: Health) -> Self {
        Self(AtomicU8::new(health as u8))
    }

    pub(super) fn is(&self, health: Health) -> bool {
        self.0.load(Relaxed) == health as u8
    }

    /// Returns the health before.
    pub(super) fn replace(&self, health: Health) -> Health {
        match self.0.swap(health as u8, Relaxed) {
            before if before == Health::Healthy as u8 => Health::Healthy,
            before if before == Health::LastResort as u8 => Health::LastResort,
            _ => Health::Down,
        }
    }
}
