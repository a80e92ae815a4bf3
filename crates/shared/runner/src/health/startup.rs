//! Checks a child often while it starts, because its clients wait for the first success.

use std::time::Duration;

use supervise::Spec;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::config::HealthConfig;
use super::monitor;

const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// How a child's start has ended.
pub(super) enum Startup {
    Passed,
    /// There is no check to wait for.
    Unchecked,
    Failed,
}

pub(super) async fn until_first_pass(config: &watch::Receiver<HealthConfig>, shell: &Spec) -> Startup {
    let began = Instant::now();
    let mut logged = None;

    loop {
        let config = config.borrow().clone();
        let Some(check) = &config.check else { return Startup::Unchecked };
        let age = began.elapsed();
        let Some(problem) = monitor::problem(check, config.interval, shell).await else {
            return Startup::Passed;
        };

        if age >= time_to_start(&config) {
            tracing::warn!(
                problem,
                "the health check never passed: if the start needs longer, raise --check-start"
            );
            return Startup::Failed;
        }
        if age >= config.interval && logged.as_ref() != Some(&problem) {
            tracing::info!(problem, "the health check has not passed yet");
            logged = Some(problem);
        }

        // A pause in proportion to the age adds little to any start, and costs little during a long one.
        sleep((age / 16).clamp(SHORTEST_PAUSE, LONGEST_PAUSE).min(config.interval)).await;
    }
}

/// Frequent checks must not use up the allowed failures sooner than those at the usual interval would.
fn time_to_start(config: &HealthConfig) -> Duration {
    config.start.saturating_add(config.interval.saturating_mul(config.failures))
}
