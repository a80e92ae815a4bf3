//! Reads a job's state from the store, without contending for its lease.

use anyhow::{Context, anyhow};
use gone::lease::rules::{Standing, View};
use gone::lock::Id;
use gone::{LockError, keeper};
use serde_json::{Value, json};

use crate::config::Config;
use crate::last_run::{self, LastRun};
use crate::note;

/// What the store has of one job.
#[derive(Debug)]
pub struct Job {
    /// Its id.
    pub id: Id,
    /// Its lease.
    pub lease: View,
    /// Only for `once`. A login may be allowed to read the lease and not the note.
    pub last_run: Result<Option<LastRun>, LockError>,
}

impl Job {
    /// # Errors
    /// When the lease cannot be read within `--timeout`.
    pub async fn read(config: &Config, id: &Id) -> Result<Self, LockError> {
        let lease = read_lease(config, id).await?;

        let last_run = match note::exit_id(id).filter(|_| last_run::is_of_once(&lease)) {
            Some(note_id) => {
                let note = keeper::look(config.lock.as_ref(), &note_id, false, config.timeout).await;
                note.map(|note| LastRun::of(&lease, &note))
            }
            None => Ok(None),
        };
        Ok(Self { id: id.clone(), lease, last_run })
    }

    /// Whether the lease is held, by a runner or a legacy node.
    pub fn is_held(&self) -> bool {
        matches!(self.lease.standing, Standing::Held | Standing::Foreign)
    }

    /// The holder's address, or its host's name with `once`.
    pub fn holder(&self) -> Option<&str> {
        Some(self.lease.address.as_str()).filter(|address| self.is_held() && !address.is_empty())
    }

    /// `held` or `free`.
    pub fn state(&self) -> &'static str {
        if self.is_held() { "held" } else { "free" }
    }

    /// What `--json` prints.
    pub fn json(&self) -> Value {
        let remaining_ms = u64::try_from(self.lease.remaining.as_millis()).unwrap_or(u64::MAX);
        let mut value = json!({
            "id": self.id.as_str(),
            "state": self.state(),
            "holder": self.holder(),
            "token": self.lease.token,
            "expires_in_ms": self.is_held().then_some(remaining_ms),
        });

        if let Ok(Some(last_run)) = &self.last_run {
            value["last_run"] = last_run.json();
        }
        value
    }
}

/// # Errors
/// When the lease cannot be read within `--timeout`.
pub async fn read_lease(config: &Config, id: &Id) -> Result<View, LockError> {
    keeper::look(config.lock.as_ref(), id, config.compat, config.timeout).await
}

/// Runs a command that only reads the store.
///
/// # Errors
/// That of `reading`, or a directory of leases that is missing.
pub fn with_store<T>(config: &Config, reading: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    if let Some(folder) = config.lock.address().strip_prefix("file:") {
        // The driver treats a missing directory as empty, because the first runner creates it.
        std::fs::metadata(folder).with_context(|| {
            format!("the lock directory {folder} cannot be read; correct --lock, or start a runner, which creates it")
        })?;
    }

    let runtime = threads::local_runtime()?;
    let result = runtime.block_on(reading);
    // Blocking work that hangs in a lock driver must not delay the output.
    runtime.shutdown_background();
    result
}

/// Adds what to do about a store that cannot be read.
pub fn unreadable(error: LockError) -> anyhow::Error {
    match error {
        LockError::File { .. } => anyhow!("cannot read the lock: {error}"),
        // Other causes say what to do themselves.
        _ if error.to_string().contains("; ") => anyhow!("cannot read the lock at {error}"),
        _ => anyhow!("cannot read the lock at {error}. Check that the store is running, and --lock"),
    }
}
