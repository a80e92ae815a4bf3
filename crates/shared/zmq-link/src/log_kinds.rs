//! Throttles each kind of repeated log line by itself, in bounded memory.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Instant;

use common::LogThrottle;

/// Number of kinds throttled separately; the rest share one entry.
const KINDS: usize = 512;

#[derive(Debug)]
pub(crate) struct ThrottleByKind<K> {
    began: Instant,
    kinds: HashMap<K, LogThrottle>,
    others: LogThrottle,
}

impl<K> Default for ThrottleByKind<K> {
    fn default() -> Self {
        Self { began: Instant::now(), kinds: HashMap::new(), others: LogThrottle::default() }
    }
}

impl<K: Hash + Eq> ThrottleByKind<K> {
    /// See [`LogThrottle::admit`].
    pub(crate) fn admit(&mut self, kind: K, now: Instant) -> Option<u64> {
        let now = now.duration_since(self.began);
        if self.lacks_room_for(&kind) {
            self.kinds.retain(|_, throttle| !throttle.is_idle(now));
        }
        if self.lacks_room_for(&kind) {
            return self.others.admit(now);
        }
        self.kinds.entry(kind).or_default().admit(now)
    }

    fn lacks_room_for(&self, kind: &K) -> bool {
        self.kinds.len() >= KINDS && !self.kinds.contains_key(kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_logged_at_once_and_endless_kinds_share_one() {
        let mut throttle = ThrottleByKind::default();
        let now = Instant::now();
        let lines = (0..100_000).filter(|line| throttle.admit(line / 2, now).is_some()).count();

        assert_eq!(lines, KINDS + 1);
        assert_eq!(throttle.kinds.len(), KINDS);
    }
}
