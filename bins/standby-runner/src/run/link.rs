//! The primary's end of a mirror: orders go out, and replies come back.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mirror::{Checksum, Checksums, Reader, RelativePath, Source, Target};
use parking_lot::Mutex;
use standby::{Entry, Urgency};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::peer::{Receiver, Sender, Stream, within};
use crate::protocol::{self, Answer, Comparison, Order, Progress, Reply};
use crate::replica::{block_on, unexpected};

/// How long a refill or a comparison waits for the other machine's disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(300);
const BATCH: usize = 128 << 10;

pub(super) struct Link {
    sender: tokio::sync::Mutex<Sender>,
    replies: tokio::sync::Mutex<mpsc::Receiver<Reply>>,
    /// Answers to [`Self::ask`], which may come while a comparison waits for its `replies`.
    answers: tokio::sync::Mutex<mpsc::Receiver<Reply>>,
    /// The last change that it has acknowledged.
    pub(super) applied: watch::Sender<Option<u64>>,
    pub(super) refill: Mutex<Option<Progress>>,
    pub(super) comparison: Mutex<Option<Comparison>>,
    ended: CancellationToken,
}

impl Link {
    /// The link works while the returned future is polled. `heard` is called for each reply, with the number
    /// that it acknowledges.
    pub(super) fn new(
        stream: Stream,
        heard: impl Fn(Option<u64>),
    ) -> (Arc<Self>, impl Future<Output = io::Result<()>>) {
        let (pass, replies) = mpsc::channel(4);
        let (pass_answer, answers) = mpsc::channel(1);
        let link = Arc::new(Self {
            sender: stream.sender.into(),
            replies: replies.into(),
            answers: answers.into(),
            applied: watch::Sender::default(),
            refill: Mutex::default(),
            comparison: Mutex::default(),
            ended: CancellationToken::new(),
        });
        (link.clone(), link.listen(stream.receiver, pass, pass_answer, heard))
    }

    async fn listen(
        self: Arc<Self>,
        mut receiver: Receiver,
        pass: mpsc::Sender<Reply>,
        pass_answer: mpsc::Sender<Reply>,
        heard: impl Fn(Option<u64>),
    ) -> io::Result<()> {
        let _end = self.ended.clone().drop_guard();
        loop {
            match protocol::decode(&receiver.frame().await?)? {
                Reply::Heartbeat => heard(None),
                Reply::Applied(number) => {
                    self.applied.send_replace(Some(number));
                    heard(Some(number));
                }
                answer @ (Reply::Room(_) | Reply::Blocks(_) | Reply::Kept(_)) => {
                    pass_answer.send(answer).await.map_err(io::Error::other)?
                }
                reply => pass.send(reply).await.map_err(io::Error::other)?,
            }
        }
    }

    pub(super) async fn order(&self, order: &Order<'_>) -> io::Result<()> {
        self.sender.lock().await.message(order).await
    }

    /// The answer to an order. Only one task at a time gives orders that have one.
    pub(super) async fn reply(&self) -> io::Result<Reply> {
        self.replies.lock().await.recv().await.ok_or(io::ErrorKind::ConnectionAborted.into())
    }

    /// Gives an order that any task may give at any time, and waits for its answer.
    pub(super) async fn ask(&self, order: &Order<'_>) -> io::Result<Reply> {
        let mut answers = self.answers.lock().await;
        self.order(order).await?;
        answers.recv().await.ok_or(io::ErrorKind::ConnectionAborted.into())
    }

    /// Sends the journal's changes, until that fails.
    pub(super) async fn stream(&self, reader: &Reader) -> io::Result<()> {
        self.order(&Order::Follow(reader.position())).await?;
        let send = async {
            loop {
                let batch = reader.next().await?;
                let (mut sender, mut frames) = (self.sender.lock().await, Vec::new());
                for Entry { epoch, change } in batch {
                    protocol::put_change_header(&mut frames, epoch, change.len());
                    if change.len() < BATCH {
                        frames.extend_from_slice(&change);
                    } else {
                        sender.bytes(std::mem::take(&mut frames).into()).await?;
                        sender.bytes(change).await?;
                    }
                }
                sender.bytes(frames.into()).await?;
            }
        };
        let mut applied = self.applied.subscribe();
        let acknowledge = async {
            within(DISK_TIMEOUT, self.has_applied(0)).await?;
            loop {
                reader.acknowledge(applied.borrow_and_update().unwrap_or_default());
                applied.changed().await.map_err(io::Error::other)?;
            }
        };
        tokio::select! {
            failed = send => failed,
            failed = acknowledge => failed,
        }
    }

    pub(super) async fn has_applied(&self, number: u64) -> io::Result<()> {
        self.applied
            .subscribe()
            .wait_for(|applied| *applied >= Some(number))
            .await
            .map(drop)
            .map_err(io::Error::other)
    }

    pub(super) async fn refill(
        self: &Arc<Self>,
        source: Arc<Source>,
        recipient: impl Recipient,
    ) -> io::Result<(Reader, Progress)> {
        *self.refill.lock() = Some(Progress::default());
        let mut target = Refill { link: self.clone(), recipient, frames: Vec::new() };
        protocol::put(&mut target.frames, &Order::Refill);
        let refill = move || {
            mirror::refill(&source, &mut target).and_then(|reader| target.send_frames().map(|()| reader))
        };
        Ok((threads::blocking(refill).await?, self.refill.lock().take().unwrap_or_default()))
    }

    /// For a blocking thread.
    pub(super) fn wait<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        block_on(&self.ended, within(DISK_TIMEOUT, work))
    }

    /// Starts a scan of the other copy, from a blocking thread.
    pub(super) fn scan(self: &Arc<Self>, after: Option<RelativePath>) -> io::Result<Checksums> {
        [Order::Scan(after), Order::Checksums].iter().try_for_each(|order| self.wait(self.order(order)))?;
        Ok(Box::new(RemoteScan { link: self.clone(), batch: Vec::new().into_iter(), is_asked: true }))
    }
}

/// Asks for one batch ahead, so that both disks read at once and no heartbeat queues behind checksums.
struct RemoteScan {
    link: Arc<Link>,
    batch: std::vec::IntoIter<Checksum>,
    is_asked: bool,
}

impl RemoteScan {
    fn fetch(&mut self) -> io::Result<()> {
        let Reply::Checksums(batch) = self.link.wait(self.link.reply())? else { return Err(unexpected()) };
        self.is_asked = batch.as_ref().is_ok_and(|batch| !batch.is_empty());
        self.batch = batch.map_err(io::Error::other)?.into_iter();
        if self.is_asked { self.link.wait(self.link.order(&Order::Checksums)) } else { Ok(()) }
    }
}

impl Iterator for RemoteScan {
    type Item = io::Result<Checksum>;

    fn next(&mut self) -> Option<Self::Item> {
        let fetched = if self.batch.len() == 0 && self.is_asked { self.fetch() } else { Ok(()) };
        fetched.map(|()| self.batch.next()).transpose()
    }
}

impl Drop for RemoteScan {
    fn drop(&mut self) {
        // The batch on its way must not be taken for the answer to a later order.
        if self.is_asked && self.link.wait(self.link.reply()).is_err() {
            self.link.ended.cancel();
        }
    }
}

/// In what the refills of a standby and of a backup differ. The methods are those of [`Target`].
pub(super) trait Recipient: Send + 'static {
    fn urgency(&self) -> Urgency;
    fn falls_behind(&self) -> io::Result<()>;
    fn ask_witness(&self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>>;
    /// Whether it knows [`Order::Keep`].
    fn keeps_files(&self) -> bool;
}

struct Refill<R> {
    link: Arc<Link>,
    recipient: R,
    frames: Vec<u8>,
}

impl<R> Refill<R> {
    fn send_frames(&mut self) -> io::Result<()> {
        let frames = std::mem::take(&mut self.frames);
        self.link.refill.lock().get_or_insert_default().sent_bytes += frames.len() as u64;
        self.link.wait(async { self.link.sender.lock().await.bytes(frames.into()).await })
    }
}

impl<R: Recipient> Target for Refill<R> {
    fn scan(&mut self) -> io::Result<Checksums> {
        self.send_frames()?;
        self.link.scan(None)
    }

    fn send(&mut self, change: Bytes) -> io::Result<()> {
        protocol::put(&mut self.frames, &Order::Change { epoch: 0, change: &change });
        if self.frames.len() < BATCH { Ok(()) } else { self.send_frames() }
    }

    fn flush(&mut self) -> io::Result<()> {
        protocol::put(&mut self.frames, &Order::Flush);
        self.send_frames()?;
        matches!(self.link.wait(self.link.reply())?, Reply::Done).then_some(()).ok_or_else(unexpected)
    }

    fn compared(&mut self, bytes: u64) {
        self.link.refill.lock().get_or_insert_default().compared_bytes += bytes;
    }

    fn ask_witness(&mut self, path: &RelativePath, blocks: Vec<u64>) -> Vec<Option<u128>> {
        self.recipient.ask_witness(path, blocks)
    }

    fn keep_aside(&mut self, path: &RelativePath, blocks: Vec<u64>) -> io::Result<Answer<()>> {
        if !self.recipient.keeps_files() {
            // A backup has nothing to keep. And a runner of 0.3 has to be refilled for the upgrade to go on.
            return Ok(Ok(()));
        }

        match self.link.wait(self.link.ask(&Order::Keep { path: path.clone(), blocks }))? {
            Reply::Kept(answer) => Ok(answer),
            _ => Err(unexpected()),
        }
    }

    fn urgency(&self) -> Urgency {
        self.recipient.urgency()
    }

    fn falls_behind(&mut self) -> io::Result<()> {
        self.recipient.falls_behind()
    }
}
