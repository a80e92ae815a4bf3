//! Keeps the pause that an overloaded API server asks for, across the sessions of a lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// For a 429 that names no time, and at most.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(300));

/// Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Throttle(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The end of the pause, and the refusal that began it.
    pause: Option<(Instant, String)>,
    held_until: Option<Instant>,
    /// No watch begins before this time.
    next_watch: Option<Instant>,
}

/// The time in a `Retry-After`, which Kubernetes always gives in seconds.
pub(super) fn seconds(retry_after: &str) -> Option<Duration> {
    retry_after.trim().parse().ok().map(Duration::from_secs)
}

impl Throttle {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes for how long a lease lasts that was just written.
    pub(super) fn holds(&self, expiry: Option<Duration>) {
        self.state().held_until = expiry.map(|expiry| Instant::now() + expiry);
    }

    /// Begins a pause. A holder keeps it short enough for some more tries, or its job would be stopped.
    pub(super) fn pause(&self, retry_after: Option<&str>, refusal: String) {
        let (mut state, now) = (self.state(), Instant::now());
        let asked = retry_after.and_then(seconds);
        let spare = state.held_until.and_then(|until| until.checked_duration_since(now)).map(|left| left / 4);
        let pause = asked.unwrap_or(PAUSES.0).min(spare.unwrap_or(PAUSES.1)).clamp(PAUSES.0 / 10, PAUSES.1);
        state.pause = Some((now + pause, refusal));
    }

    /// Begins a pause for watches alone, if the server has asked for one. A server whose cache is starting refuses
    /// only those, and renewals must go on.
    pub(super) fn pause_watches(&self, asked: Option<Duration>) {
        self.state().next_watch = asked.map(|pause| Instant::now() + pause.min(PAUSES.1));
    }

    /// Whether the pause for watches is over.
    pub(super) fn may_watch(&self) -> bool {
        self.state().next_watch.is_none_or(|next| Instant::now() >= next)
    }

    /// Waits for the end of the pause. If that is after `latest`, it returns the refusal at once.
    pub(super) async fn wait(&self, latest: Instant) -> Result<(), String> {
        let Some((end, refusal)) = self.state().pause.clone().filter(|(end, _)| *end > Instant::now()) else {
            return Ok(());
        };
        if end > latest {
            return Err(refusal);
        }
        tokio::time::sleep_until(end).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_is_kept_unless_it_would_cost_a_lease() {
        let (throttle, seconds) = (Throttle::default(), Duration::from_secs);
        for (held, asked, kept) in
            [(None, Some("20"), 20), (None, None, 1), (Some(seconds(16)), Some("20"), 4)]
        {
            let began = Instant::now();
            throttle.holds(held);
            throttle.pause(asked, "busy".to_owned());
            assert_eq!(throttle.wait(began).await, Err("busy".to_owned()));
            assert_eq!(throttle.wait(began + seconds(60)).await, Ok(()));
            assert_eq!(began.elapsed(), seconds(kept));
        }
    }
}
