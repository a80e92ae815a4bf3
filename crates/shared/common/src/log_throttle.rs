//! Limits how often a repeated line is logged.

use std::time::Duration;

/// The pause after the first line. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// Admits the first line at once, and further ones at growing intervals. Times may come from any monotonic clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogThrottle {
    quiet_until: Duration,
    pause: Duration,
    left_out: u64,
}

impl LogThrottle {
    /// `None` if the line is to be left out. Otherwise the number of lines that were left out before it.
    pub fn admit(&mut self, now: Duration) -> Option<u64> {
        if now < self.quiet_until {
            self.left_out += 1;
            return None;
        }

        self.pause = if self.is_idle(now) { FIRST_PAUSE } else { (self.pause * 2).min(LONGEST_PAUSE) };
        self.quiet_until = now + self.pause;
        Some(std::mem::take(&mut self.left_out))
    }

    /// When the next line is admitted.
    pub fn quiet_until(&self) -> Duration {
        self.quiet_until
    }

    /// Whether a whole extra pause has passed without a line, so that the next one counts as a first one.
    pub fn is_idle(&self, now: Duration) -> bool {
        now >= self.quiet_until + self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loop_is_logged_ever_less_and_counted_in_full() {
        let mut throttle = LogThrottle::default();
        let admit = |second| Some((second, throttle.admit(Duration::from_secs(second))?));
        let lines: Vec<(u64, u64)> = (0..1000).filter_map(admit).collect();

        assert_eq!(
            lines,
            [(0, 0), (10, 9), (30, 19), (70, 39), (150, 79), (310, 159), (610, 299), (910, 299)]
        );
    }

    #[test]
    fn after_a_quiet_time_the_pause_is_the_first_one_again() {
        let mut throttle = LogThrottle::default();
        for second in [0, 10, 30, 200] {
            assert!(throttle.admit(Duration::from_secs(second)).is_some());
        }

        assert_eq!(throttle.quiet_until(), Duration::from_secs(200) + FIRST_PAUSE);
    }
}
