//! Passes a node's answer on to a client. What a slow client has not read waits in a file, because the node must
//! be read at its own pace: many stop working while their answer is stuck.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daemon::http::Reserved;
use http1::chunks::Piece;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::sequencer::Sequencer;
use crate::upstream::scratch;

/// Parts that wait in memory.
const AHEAD: usize = 32;
/// How long, in all, a client may hold the node up before the rest goes through a file.
const MAX_STALL: Duration = Duration::from_millis(250);
const FILE_CHUNK: u64 = 64 * 1024;

pub(super) type Part = io::Result<Piece>;

/// The sending end of one answer.
pub(super) struct Relay {
    client: mpsc::Sender<Part>,
    stall_left: Duration,
    spool: Option<Spool>,
}

struct Spool {
    file: Arc<File>,
    written: watch::Sender<u64>,
    reader: JoinHandle<io::Result<()>>,
    reserved: Reserved,
}

impl Spool {
    /// An empty file, and the task that sends it to the client.
    async fn new(client: mpsc::Sender<Part>, sequencer: &Sequencer) -> io::Result<Self> {
        let dir = sequencer.shared.data_dir.clone();
        let file = Arc::new(threads::blocking(move || scratch::file(&dir)).await?);

        let (written, grown) = watch::channel(0);
        let reader = tokio::task::spawn_local(read_back(file.clone(), grown, client));
        Ok(Self { file, written, reader, reserved: sequencer.answer_spool.reserve() })
    }
}

impl Relay {
    pub(super) fn new() -> (Self, mpsc::Receiver<Part>) {
        let (client, parts) = mpsc::channel(AHEAD);
        (Self { client, stall_left: MAX_STALL, spool: None }, parts)
    }

    pub(super) fn has_reader(&self) -> bool {
        !self.client.is_closed()
    }

    /// Passes data on. Returns `None` if the client has gone, or has been cut off.
    pub(super) async fn send(mut self, data: Bytes, sequencer: &Sequencer) -> Option<Self> {
        if self.spool.is_none() {
            let began = Instant::now();
            match self.client.send_timeout(Ok(Piece::Data(data.clone())), self.stall_left).await {
                Ok(()) => {
                    return Some(Self {
                        stall_left: self.stall_left.saturating_sub(began.elapsed()),
                        ..self
                    });
                }
                Err(SendTimeoutError::Closed(_)) => return None,
                Err(SendTimeoutError::Timeout(_)) => {}
            }
        }

        let sent = if self.client.is_closed() {
            Err(io::ErrorKind::BrokenPipe.into())
        } else {
            self.append(data, sequencer).await
        };
        let Err(error) = sent else { return Some(self) };

        if !self.client.is_closed() {
            tracing::warn!(%error, "a client reads the response to its write too slowly, and is cut off");
        }
        if let Some(spool) = self.spool.take() {
            spool.reader.abort();
        }
        tokio::task::spawn_local(self.end(Err(error)));
        None
    }

    async fn append(&mut self, data: Bytes, sequencer: &Sequencer) -> io::Result<()> {
        let spool = match &mut self.spool {
            Some(spool) => spool,
            empty => empty.insert(Spool::new(self.client.clone(), sequencer).await?),
        };

        let offset = *spool.written.borrow();
        let length = data.len() as u64;
        let grown = spool.reserved.grow(length, sequencer.shared.config.load().max_answer_spool);
        grown.map_err(|_| io::Error::other("max-answer-spool is used up"))?;

        let file = spool.file.clone();
        threads::blocking(move || file.write_all_at(&data, offset)).await?;
        spool.written.send_replace(offset + length);
        Ok(())
    }

    /// Ends the answer, with trailers or an error, once the client has read the rest.
    pub(super) async fn end(self, mut last: Part) {
        if let Some(Spool { written, reader, reserved: _reserved, .. }) = self.spool {
            drop(written);
            if let Ok(Err(error)) = reader.await {
                last = Err(error);
            }
        }
        let _ = self.client.send(last).await;
    }
}

/// Sends the file to the client while it grows.
async fn read_back(
    file: Arc<File>,
    mut written: watch::Receiver<u64>,
    client: mpsc::Sender<Part>,
) -> io::Result<()> {
    let mut at = 0;
    while let Ok(end) = written.wait_for(|end| *end > at).await.map(|end| *end) {
        let file = file.clone();
        let mut data = vec![0; FILE_CHUNK.min(end - at) as usize];
        let data = threads::blocking(move || file.read_exact_at(&mut data, at).map(|()| data)).await?;

        at += data.len() as u64;
        if client.send(Ok(Piece::Data(data.into()))).await.is_err() {
            break;
        }
    }
    Ok(())
}
