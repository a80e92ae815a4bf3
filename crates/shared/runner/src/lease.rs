//! Reads the lock store and the timing of the lease. The daemon defines the settings `lock` and `expiry`.

use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use daemon::settings::{Problems, Values, key};
use gone::lease::{End, State, Timing, Unsafe};
use gone::lock::{self, Lock};
use tokio::sync::watch;

pub use crate::settings::{EXTEND_EVERY, GRACE};
use crate::will::LockUrl;

/// The lock store; `None` if `lock` is not set, or a problem was reported.
pub fn lock(values: &Values, problems: &mut Problems) -> Option<Arc<dyn Lock>> {
    match lock::dial(&values.opt_text(key!("lock"))?) {
        Ok(lock) => Some(lock),
        Err(error) => {
            problems.report(values, key!("lock"), error.to_string());
            None
        }
    }
}

/// The URL from which another process can reach that store.
pub fn lock_url(values: &Values) -> LockUrl {
    LockUrl(values.opt_text(key!("lock")).unwrap_or_default())
}

/// The timing for this expiry. Reports what is unsafe, or not supported by the store.
pub fn timing(values: &Values, problems: &mut Problems, expiry: Duration, lock: Option<&dyn Lock>) -> Timing {
    let mut timing = Timing::of(expiry);
    if let Some(every) = values.opt_duration(key!("extend-every")) {
        timing = timing.extend_every(every);
    }
    if let Some(grace) = values.opt_duration(key!("grace")) {
        timing = timing.grace(grace);
    }
    let mut found = timing.problems();
    found.extend(lock.map(|lock| lock.problems(&timing)).unwrap_or_default());
    for problem in found {
        let key = match problem {
            Unsafe::Grace { .. } => key!("grace"),
            Unsafe::ExtendEvery { .. } | Unsafe::NoPause => key!("extend-every"),
            _ => key!("expiry"),
        };
        problems.report_combination(values, key, problem.to_string());
    }
    timing
}

/// Fails if contending ended because other runners use a different expiry.
///
/// # Errors
/// A configuration failure that names their expiry.
pub fn check_expiry_conflict(states: &watch::Receiver<State>) -> anyhow::Result<()> {
    match &*states.borrow() {
        State::Ended(End::OtherExpiry { recorded }) => Err(Failure::configuration(format!(
            "other runners use this id with an expiry of {recorded:?}: give all runners of an id the \
             same --expiry"
        ))
        .into()),
        _ => Ok(()),
    }
}
