//! Keeps a line of text in the lock store, as the address of a separate lease that nobody holds.

use std::sync::Arc;
use std::time::Duration;

use daemon::Failure;
use gone::LockError;
use gone::lease::rules::{Contender, Reply, Request, View};
use gone::lock::{Id, Lock};

/// Maximum number of requests to write a note.
const MAX_ATTEMPTS: usize = 4;

/// The id of the note on how this job's last run ended; `None` if that would be too long.
pub fn exit_id(job: &Id) -> Option<Id> {
    Id::new(&format!("{job}:exit")).ok()
}

/// Replaces the note `id`. Only the holder of the job's lease may call this, so that there are no concurrent
/// writes. `remark` is kept in the owner's name, for readers that know of it: see [`remark`].
///
/// # Errors
/// When the store does not answer a request within `timeout`.
pub async fn write(
    lock: &dyn Lock,
    id: &Id,
    (text, remark): (&str, &str),
    expiry: Duration,
    timeout: Duration,
) -> Result<(), LockError> {
    let from = Contender {
        owner: format!("{:032x} {remark}", rand::random::<u128>()).trim_end().to_owned(),
        address: text.to_owned(),
        expiry_ms: u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX),
        compat: false,
    };
    let mut session = lock.open(id, &from, timeout, Arc::new(|_| {})).await?;
    let mut request = Request::Read;
    for _ in 0..MAX_ATTEMPTS {
        let view = match session.ask(&request).await? {
            Reply::Acquired { token, .. } => {
                session.ask(&Request::Release { token }).await?;
                return Ok(());
            }
            Reply::Shown(view) | Reply::Busy(view) => view,
            other => return Err(LockError::Answer { lock: lock.address(), what: format!("{other:?}") }),
        };
        // Claim to have watched the record for a whole expiry, so that it can be acquired immediately.
        request = Request::Acquire { observed: Some(view.seen), floor: 0, fresh: true };
    }
    Err(LockError::Answer { lock: lock.address(), what: "busy".to_owned() })
}

/// The refusal of a store that has this [setting for eviction](Lock::eviction). A lease survives the loss of its
/// record, but a job whose note is lost runs again.
pub fn evicting_store(lock: &dyn Lock, setting: &str) -> Failure {
    Failure::configuration(format!(
        "{} has `{setting}`, so it may forget that the job has run: set `maxmemory-policy noeviction` there, or use \
         another store",
        lock.address()
    ))
}

/// The remark of a note; empty if it has none.
pub fn remark(note: &View) -> &str {
    note.owner.split_once(' ').map_or("", |(_, remark)| remark)
}
