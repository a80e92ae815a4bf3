//! Reads the `check.*` settings.

use std::time::Duration;

use daemon::settings::{Problems, Values, key};

use super::check::{HealthCheck, HttpUrl};

/// How the child's health is checked. The default has no check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthConfig {
    /// The check, if there is one.
    pub check: Option<HealthCheck>,
    /// Interval between two checks, and the timeout of each.
    pub interval: Duration,
    /// Consecutive failed checks after which the child is unhealthy.
    pub failures: u32,
    /// Startup period in which failed checks are ignored, until one succeeds.
    pub start: Duration,
}

impl HealthConfig {
    /// `None` if a problem was reported. The default interval follows from the lease's `expiry`.
    pub fn from_values(values: &Values, problems: &mut Problems, expiry: Duration) -> Option<Self> {
        let check = match (values.opt_text(key!("check.cmd")), values.opt_text(key!("check.url"))) {
            (Some(_), Some(_)) => {
                problems.report_combination(
                    values,
                    key!("check.url"),
                    "give --check-cmd or --check-url, not both",
                );
                return None;
            }
            (Some(line), None) => Some(HealthCheck::Command(line)),
            (None, Some(url)) => match HttpUrl::parse(&url) {
                Ok(url) => Some(HealthCheck::Url(url)),
                Err(error) => {
                    problems.report(values, key!("check.url"), error);
                    return None;
                }
            },
            (None, None) => None,
        };
        Some(Self {
            check,
            interval: values
                .opt_duration(key!("check.interval"))
                .unwrap_or(gone::lease::Timing::of(expiry).extend_every),
            failures: values.opt_integer(key!("check.failures"))?,
            start: values.opt_duration(key!("check.start"))?,
        })
    }
}

impl AsRef<Self> for HealthConfig {
    fn as_ref(&self) -> &Self {
        self
    }
}
