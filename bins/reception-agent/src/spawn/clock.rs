//! A clock for plans, with times before its start.

use std::time::Duration;

use tokio::time::Instant;

/// The time that the clock shows at the start of the agent. It is longer than the time since 1970, so that the clock also has every
/// earlier time that a wall clock can show.
const BEGIN: Duration = Duration::from_secs(1 << 33);

/// A clock that never goes back. It also has times before the start of the agent, for instances that left then.
#[derive(Clone, Copy, Debug)]
pub struct PlanClock(Instant);

impl PlanClock {
    /// Starts a clock.
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// The present time.
    pub fn now(&self) -> Duration {
        BEGIN + self.0.elapsed()
    }

    /// Converts a time to an instant; an earlier time than the start gives the start.
    pub fn instant(&self, at: Duration) -> Instant {
        self.0 + at.saturating_sub(BEGIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_readings_convert_to_instants() {
        let clock = PlanClock::start();
        let later = clock.now() + Duration::from_secs(60);
        assert!(clock.instant(later) >= clock.0 + Duration::from_secs(60));
        assert_eq!(clock.instant(Duration::ZERO), clock.0);
    }
}
