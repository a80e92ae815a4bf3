//! Health checks of the child, and the rule for when it is unhealthy.

mod check;
mod config;
mod monitor;
mod startup;

use std::time::Duration;

use supervise::User;
use tokio::sync::watch;
use tokio::time::Instant;

pub use crate::settings::{CHECK_CMD, CHECK_FAILURES, CHECK_INTERVAL, CHECK_START, CHECK_URL};
pub use check::{FailsOn, HealthCheck, HttpUrl};
pub use config::HealthConfig;
pub use monitor::{HealthMonitor, problem};
use startup::Startup;

/// Counts the consecutive failed checks of one child. No I/O.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailureCount {
    failures: u32,
    was_healthy: bool,
}

impl FailureCount {
    /// Records a result for a child of this `age`, and returns the count. Within the startup period `start`,
    /// failures count only after a success.
    pub fn record(&mut self, healthy: bool, age: Duration, start: Duration) -> u32 {
        self.was_healthy |= healthy;
        let starts = !self.was_healthy && age < start;
        self.failures = if healthy || starts { 0 } else { self.failures + 1 };
        self.failures
    }
}

/// Checks a child that has just started, and resolves when it is unhealthy; never while there is no check.
///
/// `report` gets true when the child has started, which is at once if there is no check, and then each result.
/// A check command gets `environment` and no ambient capabilities, and runs as `user`.
pub async fn until_unhealthy(
    config: watch::Receiver<HealthConfig>,
    environment: Vec<(String, String)>,
    user: Option<User>,
    report: impl Fn(bool),
) {
    let mut shell = monitor::shell(environment).without_ambient_capabilities();
    if let Some(user) = user {
        shell = shell.user(user);
        // The child could read the store's password from the environment of a check that has its user.
        for (name, value) in std::env::vars_os() {
            if name.to_string_lossy().ends_with("_RUNNER_LOCK")
                && gone::lock::has_password(&value.to_string_lossy())
            {
                shell = shell.env_remove(name);
            }
        }
    }

    let since = Instant::now();
    let was_healthy = match startup::until_first_pass(&config, &shell).await {
        Startup::Passed => true,
        Startup::Unchecked => false,
        Startup::Failed => return,
    };
    report(true);

    let mut monitor = HealthMonitor::with_shell(config.clone(), shell);
    let mut count = FailureCount { failures: 0, was_healthy };
    let mut reloads = config.clone();
    loop {
        let healthy = tokio::select! {
            healthy = monitor.next() => healthy,
            // A check that a reload has removed must not leave its last failure standing.
            Ok(()) = reloads.changed() => {
                if reloads.borrow().check.is_none() {
                    report(true);
                }
                continue;
            }
        };
        report(healthy);

        let HealthConfig { failures, start, .. } = *config.borrow();
        if count.record(healthy, since.elapsed(), start) >= failures {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_check_added_by_a_reload_fails_only_after_the_startup_period() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = HttpUrl::parse(&format!("http://{}", silent.local_addr().unwrap())).unwrap();
        let (interval, start, since) =
            (Duration::from_millis(10), Duration::from_millis(300), Instant::now());
        let (reload, config) = watch::channel(HealthConfig::default());
        let mut unhealthy = tokio::spawn(until_unhealthy(config, Vec::new(), None, |_| {}));
        assert!(tokio::time::timeout(interval * 5, &mut unhealthy).await.is_err());
        reload.send_replace(HealthConfig {
            check: Some(HealthCheck::Url(url)),
            interval,
            failures: 2,
            start,
        });
        drop(reload);
        tokio::time::timeout(Duration::from_secs(20), unhealthy).await.unwrap().unwrap();
        assert!(since.elapsed() >= start);
    }
}
