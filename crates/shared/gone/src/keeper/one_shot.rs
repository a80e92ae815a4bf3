//! Single operations on a lease, for callers that do not contend for it. Each opens a session of its own, and none
//! retries.

use std::sync::Arc;
use std::time::Duration;

use crate::error::LockError;
use crate::lease::HeldLease;
use crate::lease::rules::{Contender, Reply, Request, View};
use crate::lock::{Id, Listener, Lock};

use super::{clock, random_owner};

/// The expiry in a record that [`create_released`] writes. It is the shortest there is, because a contender that
/// distrusts the record waits for the longer of this and its own.
const RELEASED_RECORD_EXPIRY_MS: u64 = 1000;

/// Reads an id's lease once, without contending.
///
/// # Errors
/// [`LockError`] when the store does not respond within `timeout`.
pub async fn look(lock: &dyn Lock, id: &Id, compat: bool, timeout: Duration) -> Result<View, LockError> {
    let reader = Contender { owner: String::new(), address: String::new(), expiry_ms: 0, compat };
    let mut session = lock.open(id, &reader, timeout, ignore_notifications()).await?;

    match session.ask(&Request::Read).await? {
        Reply::Shown(view) => Ok(view),
        other => Err(LockError::Answer { lock: lock.address(), what: format!("{other:?}") }),
    }
}

/// Releases the lease of a runner on this host that has died, and returns whether it still held it. Call it only with
/// proof that the runner's child and all its descendants are dead, because a successor starts at once.
///
/// # Errors
/// [`LockError`] when the store does not respond before the lease's deadline.
pub async fn release_for(
    lock: &dyn Lock,
    id: &Id,
    runner: &Contender,
    lease: HeldLease,
) -> Result<bool, LockError> {
    let time_left = lease.deadline.saturating_sub(clock::now());
    if time_left.is_zero() {
        return Ok(false);
    }

    let release = async {
        let mut session = lock.open(id, runner, time_left, ignore_notifications()).await?;
        // The clock is read again, because the timeout does not count the time for which the host was suspended.
        let Some(request) = lease.release(clock::now()) else { return Ok(false) };
        Ok(session.ask(&request).await? == Reply::Released)
    };

    let outcome = tokio::time::timeout(time_left, release).await;
    outcome.map_err(|_| LockError::Silent { lock: lock.address(), within: time_left })?
}

/// Leaves a released lease if the store has no record of the id, so that the first contender acquires it at once.
/// Use it only for a new id: in a store that has lost its data, this skips the wait for the last holder.
///
/// # Errors
/// [`LockError`] when the store does not respond within `timeout`.
pub async fn create_released(lock: &dyn Lock, id: &Id, timeout: Duration) -> Result<(), LockError> {
    let creator = Contender {
        owner: random_owner(),
        address: String::new(),
        expiry_ms: RELEASED_RECORD_EXPIRY_MS,
        compat: false,
    };

    let create = async {
        let mut session = lock.open(id, &creator, timeout, ignore_notifications()).await?;
        session.create_released().await
    };

    let outcome = tokio::time::timeout(timeout, create).await;
    outcome.map_err(|_| LockError::Silent { lock: lock.address(), within: timeout })?
}

fn ignore_notifications() -> Listener {
    Arc::new(|_| {})
}
