//! The health of a node, in a form that every request can read without a lock.

use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

/// What checks and connections have shown about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// It gets no requests.
    Down,
    /// It responds but fails its check, and gets requests because no other node does better.
    LastResort,
    /// It was healthy, and has since failed fewer checks than `health-check.failures`. It stays in service.
    Failing,
    /// It passed its last check, and no connection to it has failed since.
    Healthy,
}

impl Health {
    /// Whether a node that changes from `self` to `next` counts as absent, and so has to be compared with the others.
    ///
    /// A failed check may hide a restart without data. A last resort has to keep serving, and may not be able to
    /// show its data yet, so its absence counts only once it has recovered. A failing node may restart at any
    /// time until it passes again, so each of its checks counts.
    pub fn is_absence(self, next: Self) -> bool {
        match next {
            Self::Down => self != Self::Down,
            Self::LastResort => false,
            Self::Failing => true,
            Self::Healthy => matches!(self, Self::LastResort | Self::Failing),
        }
    }
}

/// A [`Health`] that threads share.
#[derive(Debug)]
pub(super) struct SharedHealth(AtomicU8);

impl SharedHealth {
    pub(super) fn new(health: Health) -> Self {
        Self(AtomicU8::new(health as u8))
    }

    pub(super) fn get(&self) -> Health {
        Self::decode(self.0.load(Relaxed))
    }

    /// Returns the health before.
    pub(super) fn replace(&self, health: Health) -> Health {
        Self::decode(self.0.swap(health as u8, Relaxed))
    }

    fn decode(number: u8) -> Health {
        match number {
            number if number == Health::Healthy as u8 => Health::Healthy,
            number if number == Health::Failing as u8 => Health::Failing,
            number if number == Health::LastResort as u8 => Health::LastResort,
            _ => Health::Down,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Health::{Down, Failing, Healthy};

    #[test]
    fn a_failed_check_that_takes_no_node_out_may_still_hide_a_restart() {
        for (before, after) in [(Healthy, Failing), (Failing, Failing), (Failing, Healthy), (Failing, Down)] {
            assert!(before.is_absence(after), "{before:?} to {after:?}");
        }
        assert!(!Healthy.is_absence(Healthy));
    }
}
