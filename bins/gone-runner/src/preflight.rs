//! What a host checks before it competes, because the others rely on the winner.

use std::path::PathBuf;
use std::time::Duration;

use daemon::Failure;
use gone::LockError;
use gone::lock::Lock;
use rustix::fs::{Access, access};

use crate::note;

/// Pause between two attempts to reach the store.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Fails with a shell's exit code if this host cannot start the program.
pub(crate) fn require_program(program: &str) -> Result<(), Failure> {
    let places = runner::command::places_of(program);
    let may_execute = |path: &PathBuf| path.is_file() && access(path, Access::EXEC_OK).is_ok();

    if places.iter().any(may_execute) {
        Ok(())
    } else if places.iter().any(|path| path.exists()) {
        Err(Failure::code(
            126,
            format!("the command was not run: {program:?} is not executable; check its mode"),
        ))
    } else {
        let advice = "check its spelling and PATH, or give its full path";
        Err(Failure::code(127, format!("the command was not run: {program:?} was not found; {advice}")))
    }
}

/// Fails if the store may forget a run, or has not said within `timeout` that it does not.
pub(crate) async fn require_memory(lock: &dyn Lock, timeout: Duration) -> Result<(), Failure> {
    let mut problem = LockError::Silent { lock: lock.address(), within: timeout };
    let asking = async {
        loop {
            // The outer timeout ends a silent attempt, and keeps the reason of the one before.
            match lock.eviction(timeout + RETRY_PAUSE).await {
                Ok(setting) => return setting,
                Err(error) => problem = error,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };

    match tokio::time::timeout(timeout, asking).await {
        Ok(None) => Ok(()),
        Ok(Some(setting)) => Err(note::evicting_store(lock, &setting)),
        Err(_) => Err(Failure::running(format!("the command was not run: {problem}"))),
    }
}
