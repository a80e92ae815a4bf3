//! The engine: a write-ahead log in files, which are in a local directory or in Redis.
//!
//! `docs/design/update-log.md` lists its invariants. A write takes this way:
//!
//! 1. A method in [`api`] puts it into the [`inbox`].
//! 2. The [`writer`] makes a [`batch`] of all that wait, and appends it to a [`journal`] as one [`frame`].
//! 3. After the sync, the write enters the [`state`] in the [`core`], and deliverers can [`read`] it.
//! 4. Once every node has it, [`maintenance`] deletes its segment.
//!
//! At a start, [`recover`] replays the segments into a new state.

mod absent;
mod answers_writer;
mod api;
mod batch;
mod clock;
mod clone;
mod core;
mod dead_letter_writer;
mod dead_letters;
mod divergences;
pub(crate) mod files;
pub(crate) mod frame;
pub(crate) mod import;
mod inbox;
pub(crate) mod journal;

mod keys;
mod maintenance;
mod members;
mod notes;
pub(crate) mod open;
mod packed;
mod pages;

mod read;
pub(crate) mod recover;
mod redelivery;
mod resume;
mod rewind;

pub(crate) mod shared;
mod skip;
pub(crate) mod snapshot;
pub(crate) mod spool;
mod state;
mod unanswered_writes;
mod writer;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use daemon::state_dir::StateDir;
use tokio::sync::oneshot;

pub use open::{LogOptions, OpenError};

use self::clock::LogClock;
use self::inbox::{Command, Reply};
use self::shared::Shared;
use self::writer::Writer;
use crate::{LogError, LogFuture};

/// The update log, which one process at a time has open.
///
/// Every method is safe to call from any thread and any runtime. A future that is dropped before it resolves may or
/// may not have taken effect, but never partially.
pub struct UpdateLog {
    shared: Arc<Shared>,
    clock: LogClock,
    writer: Arc<Mutex<Writer>>,
    thread: Option<JoinHandle<()>>,
    /// Locked as long as the log is open.
    _dir: Option<StateDir>,
}

impl fmt::Debug for UpdateLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UpdateLog").field("dir", &self.shared.disk.path("")).finish_non_exhaustive()
    }
}

impl Drop for UpdateLog {
    fn drop(&mut self) {
        self.shared.inbox.stop();
        if let Some(thread) = self.thread.take() {
            // A panic of the writer has already been reported.
            let _ = thread.join();
        }
    }
}

impl UpdateLog {
    /// Sends a command to the writer, and waits for its reply.
    async fn request<T>(&self, command: impl FnOnce(Reply<T>) -> Command) -> Result<T, LogError> {
        let (reply, replied) = oneshot::channel();
        if !self.shared.inbox.push(command(reply)).await {
            return Err(LogError::Closed);
        }
        replied.await.map_err(|_| LogError::Closed)
    }

    /// Flushes everything and marks the log as closed cleanly. Appends fail afterwards.
    pub fn close(&self) -> LogFuture<'_, Result<(), LogError>> {
        Box::pin(async move { self.request(|reply| Command::Close { reply }).await? })
    }
}
