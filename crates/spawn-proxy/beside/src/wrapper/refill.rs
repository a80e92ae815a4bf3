//! The wrappers' part in a refill (rule 6): one sends its files, and the other fetches and installs them.

use std::cell::{Cell, RefCell};
use std::io::{self, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::sync::{Mutex, Notify, mpsc};
use tokio::task::spawn_local;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::{AnyBody, Wrapper};
use crate::Remote;
use crate::copy::{self, Sender};
use crate::directory::Directory;
use crate::protocol::{Admission, Command, Condition, Data, Id, Pass};

/// The pieces in which an archive passes between threads, and how many of them may wait.
const PIECE: usize = 256 << 10;
const WAITING_PIECES: usize = 8;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The copies that this wrapper takes part in.
#[derive(Default)]
pub(super) struct Copies {
    /// Between the two passes of a copy to another wrapper.
    sending: RefCell<Option<(Id, Sender)>>,
    /// The copy in `incoming`, and whether it has had its last pass.
    incoming: Mutex<Option<(Id, bool)>>,
    /// Ends a fetch that a later one replaces.
    superseded: Notify,
    received_bytes: Cell<u64>,
    source_bytes: Arc<AtomicU64>,
}

impl Copies {
    pub(super) fn fetched(&self) -> (u64, u64) {
        (self.received_bytes.get(), self.source_bytes.load(Relaxed))
    }
}

impl Wrapper {
    /// The archive of one pass.
    pub(super) fn send(self: &Rc<Self>, pass: Pass, destination: PathBuf) -> anyhow::Result<AnyBody> {
        let mut sender = match pass.stopped_with {
            None => Sender::new(self.directory.root().to_owned(), destination),
            Some(_) => {
                let first_pass = self.copies.sending.borrow_mut().take_if(|(copy, _)| *copy == pass.copy);
                first_pass.context("it has not sent the first pass of this copy")?.1
            }
        };

        let (pieces, mut to_send) = mpsc::channel(WAITING_PIECES);
        let out = BufWriter::with_capacity(PIECE, PieceWriter(pieces.clone()));
        let wrapper = self.clone();

        spawn_local(async move {
            let work = wrapper.on_disk(move |directory| match pass.stopped_with {
                None => sender.first_pass(out).map(|()| Some((pass.copy, sender))),
                Some(ticket) => sender.last_pass(out, || check_has_stopped(directory, ticket)).map(|()| None),
            });
            match work.await {
                Ok(Some(sending)) => drop(wrapper.copies.sending.replace(Some(sending))),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(error = format!("{error:#}"), "a copy to another node has failed")
                }
            }

            // Only now does the archive end, so that the last pass cannot be asked for too early.
            drop(pieces);
        });

        let frames = stream::poll_fn(move |context| {
            to_send.poll_recv(context).map(|piece| piece.map(Frame::data).map(Ok))
        });
        Ok(Box::pin(StreamBody::new(frames)))
    }

    /// Applies one pass to `incoming`. The service's own files stay as they are.
    pub(super) async fn fetch(&self, source: &str, pass: Pass) -> anyhow::Result<()> {
        self.copies.superseded.notify_waiters();
        let mut incoming = self.copies.incoming.lock().await;
        let is_last_pass = pass.stopped_with.is_some();

        if is_last_pass {
            ensure!(
                incoming.take() == Some((pass.copy, false)),
                "it has not fetched the first pass of this copy"
            );
        } else {
            tracing::info!(source, "fetching a copy");
            *incoming = None;
            self.copies.received_bytes.set(0);
            self.on_disk(Directory::prepare_incoming).await?;
        }

        let received = self.receive(source, pass).await;
        if received.is_err() {
            // It may be what has filled the disk.
            self.on_disk(|directory| crate::directory::listing::remove(&directory.incoming())).await?;
        }
        received.with_context(|| format!("cannot copy from {source}"))?;

        // So that little is left to write while the source is stopped.
        if !is_last_pass {
            self.on_disk(Directory::sync).await?;
        }
        *incoming = Some((pass.copy, is_last_pass));
        Ok(())
    }

    async fn receive(&self, source: &str, pass: Pass) -> anyhow::Result<()> {
        let superseded = self.copies.superseded.notified();
        let remote = Remote::new(&self.keys.borrow());
        let command = Command::Send { pass, directory: self.directory.root().to_owned() };
        let mut archive = remote.archive(source, &command, RESPONSE_TIMEOUT).await?;

        let (pieces, mut to_apply) = mpsc::channel(WAITING_PIECES);
        let reader =
            SyncIoBridge::new(StreamReader::new(stream::poll_fn(move |context| to_apply.poll_recv(context))));
        let source_bytes = self.copies.source_bytes.clone();
        let is_last_pass = pass.stopped_with.is_some();

        let apply = self.on_disk(move |directory| {
            let incoming = directory.incoming();
            let mut reader = BufReader::new(reader);
            copy::receive(&mut reader, &incoming, is_last_pass, |bytes| {
                source_bytes.store(bytes, Relaxed);
                if is_last_pass { Ok(()) } else { check_has_room(&incoming, bytes) }
            })?;

            // The source is ready for the last pass only once it has ended the first.
            io::copy(&mut reader, &mut io::sink())?;
            Ok(())
        });
        let download = async move {
            while let Some(frame) = archive.frame().await {
                let piece =
                    frame.map(|frame| frame.into_data().unwrap_or_default()).map_err(io::Error::other);
                self.copies
                    .received_bytes
                    .update(|sum| sum + piece.as_ref().map_or(0, |piece| piece.len() as u64));

                let is_wanted = pieces.send(piece).await.is_ok();
                if !is_wanted {
                    break;
                }
            }
        };
        let download = async {
            tokio::select! {
                () = download => {}
                () = superseded => {}
                () = self.drain.draining() => {}
            }
        };
        tokio::join!(apply, download).0
    }

    pub(super) async fn install(
        &self,
        copy: Id,
        admission: Admission,
        keeps_old_for_good: bool,
    ) -> anyhow::Result<()> {
        // To wait for a fetch, whose source may be silent, would hold up every other command.
        let mut incoming = self.copies.incoming.try_lock().ok().context("it is still fetching a copy")?;
        ensure!(incoming.take() == Some((copy, true)), "it has not fetched all of this copy");

        let installed = self.on_disk(move |directory| directory.install(admission, keeps_old_for_good)).await;
        self.inspect().await?;

        let old_files = installed?.map(|aside| aside.display().to_string());
        tracing::info!(old_files, "the directory has been refilled");
        Ok(())
    }
}

fn check_has_stopped(directory: &Directory, ticket: Id) -> anyhow::Result<()> {
    let is_as_it_stopped = matches!(
        directory.inspect()?,
        Data::Recorded(recorded) if recorded.condition == Condition::Intact && recorded.admission.ticket == ticket
    );
    ensure!(is_as_it_stopped, "its service has not stayed stopped, or its files have changed");
    Ok(())
}

fn check_has_room(path: &Path, needed: u64) -> anyhow::Result<()> {
    let disk = rustix::fs::statvfs(path)?;
    let free = disk.f_bavail * disk.f_frsize;
    ensure!(
        needed <= free,
        "the copy takes {} MiB beside the old files, and only {} MiB are free in {}: make room there",
        needed.div_ceil(1 << 20),
        free >> 20,
        path.display()
    );
    Ok(())
}

/// Blocks while the connection is behind.
struct PieceWriter(mpsc::Sender<Bytes>);

impl Write for PieceWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let piece = Bytes::copy_from_slice(&data[..data.len().min(PIECE)]);
        let length = piece.len();

        self.0.blocking_send(piece).map_err(|_| io::Error::other("the other node has hung up"))?;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
