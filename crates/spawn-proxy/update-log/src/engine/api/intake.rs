//! Takes writes from clients.

use std::io;
use std::sync::Arc;

use common::queue::Sequence;

use crate::engine::inbox::{AppendOutcome, Command, StoredResponse};
use crate::engine::shared::disk_error;
use crate::engine::{UpdateLog, answers_writer, read, spool};
use crate::format::encode;
use crate::format::encode::WriteFields;
use crate::{AppendError, Appended, DeliveryState, LogFuture, NewWrite, RewindError, Spool, WriteResponse};

impl UpdateLog {
    /// Appends a write for every subscribed node. When this resolves with
    /// [`Appended::New`], the write is durable and only then do readers see it.
    ///
    /// # Errors
    /// [`AppendError`]. The write is not stored and no node gets it.
    pub fn append(&self, write: NewWrite) -> LogFuture<'_, Result<Appended, AppendError>> {
        Box::pin(self.append_write(write))
    }

    /// Starts spooling a body that is too large for memory.
    pub fn spool(&self) -> LogFuture<'_, Result<Box<dyn Spool>, AppendError>> {
        Box::pin(spool::SpoolFile::begin(self.shared.clone()))
    }

    async fn append_write(&self, write: NewWrite) -> Result<Appended, AppendError> {
        let encoded = encode::encode_append(&WriteFields::from(&write)).ok_or_else(|| {
            let error = io::Error::new(io::ErrorKind::FileTooLarge, "the write is too large for a record");
            AppendError::Log(disk_error(&*self.shared.disk, "write", "log", error))
        })?;

        let outcome = self.request(|reply| Command::Append { write, encoded, reply }).await??;
        Ok(match outcome {
            AppendOutcome::New { sequence, tracker } => Appended::New { sequence, tracker },
            AppendOutcome::KeyReused { sequence } => Appended::KeyReused { sequence },
            AppendOutcome::Known { sequence, response, tracker } => {
                let answer = match response {
                    Some(stored) => self.load_response(stored, sequence).await,
                    None => None,
                };
                Appended::Known { sequence, answer, tracker }
            }
        })
    }

    /// Finds the write with this id among those from `since` on, with a tracker if no node has responded to it yet.
    ///
    /// # Errors
    /// If the log cannot be read, or no longer has all of those writes.
    pub async fn find(&self, id: &str, since: Sequence) -> Result<Option<Appended>, RewindError> {
        let Some(sequence) = read::find(&self.shared, id, since.0).await? else {
            let first = Sequence(self.shared.core().state.first());
            return if since.max(Sequence::FIRST) < first { Err(RewindError::Gone(first)) } else { Ok(None) };
        };

        let mut core = self.shared.core();
        // The response that counts is gone then. A later one may be that of a node which applied the write twice.
        let has_response =
            core.state.nodes_of(sequence.0).any(|(_, progress)| progress.state == DeliveryState::Delivered);
        let tracker = if has_response { None } else { core.result_for_repeat(sequence.0).tracker };
        Ok(Some(Appended::Known { sequence, answer: None, tracker }))
    }

    async fn load_response(&self, stored: StoredResponse, sequence: Sequence) -> Option<Arc<WriteResponse>> {
        match stored {
            StoredResponse::InMemory(response) => Some(response),
            StoredResponse::OnDisk(location) => {
                let shared = self.shared.clone();
                let entry =
                    threads::blocking(move || answers_writer::read_response(&shared, location)).await?;
                entry.response.filter(|_| entry.sequence == sequence.0)
            }
        }
    }
}
