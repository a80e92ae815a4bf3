//! A monotonic clock for plans that can represent times before the agent started.

use std::time::Duration;

use tokio::time::Instant;

/// The clock's reading when it starts. It exceeds the time since 1970, so that every past wall-clock time can
/// be represented.
const BEGIN: Duration = Duration::from_secs(1 << 33);

/// A monotonic clock. Times before its start are for instances that left during an earlier run.
#[derive(Clone, Copy, Debug)]
pub struct PlanClock(Instant);

impl PlanClock {
    /// Starts a clock.
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// The current time.
    pub fn now(&self) -> Duration {
        BEGIN + self.0.elapsed()
    }

    /// Converts a time to an instant. Earlier times are clamped to the clock's start.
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
