//! The primary's end of a mirror: orders go out, and replies come back.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mirror::{Checksum, Checksums, Reader};
use parking_lot::Mutex;
use standby::Entry;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::peer::{Receiver, Sender, Stream, within};
use crate::protocol::{self, Comparison, Order, Progress, Reply};
use crate::replica::{block_on, unexpected};

/// How long a refill or a comparison waits for a standby's disk.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(300);
pub(crate) const BATCH: usize = 128 << 10;

pub(crate) struct Link {
    sender: tokio::sync::Mutex<Sender>,
    replies: tokio::sync::Mutex<mpsc::Receiver<Reply>>,
    /// Answers to [`Self::ask`], which may come while a comparison waits for its `replies`.
    answers: tokio::sync::Mutex<mpsc::Receiver<Reply>>,
    /// The last change that it has acknowledged.
    pub(crate) applied: watch::Sender<Option<u64>>,
    pub(crate) refill: Mutex<Option<Progress>>,
    pub(crate) comparison: Mutex<Option<Comparison>>,
    /// The longest that [`Self::wait`] waits.
    patience: Duration,
    ended: CancellationToken,
}

impl Link {
    /// The link works while the returned future is polled. `heard` is called for each reply, with the number
    /// that it acknowledges.
    pub(crate) fn new(
        stream: Stream,
        patience: Duration,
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
            patience,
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

    pub(crate) async fn order(&self, order: &Order<'_>) -> io::Result<()> {
        self.sender.lock().await.message(order).await
    }

    /// Sends orders that are encoded already.
    pub(crate) async fn frames(&self, frames: Vec<u8>) -> io::Result<()> {
        self.sender.lock().await.bytes(frames.into()).await
    }

    /// The answer to an order. Only one task at a time gives orders that have one.
    pub(crate) async fn reply(&self) -> io::Result<Reply> {
        self.replies.lock().await.recv().await.ok_or(io::ErrorKind::ConnectionAborted.into())
    }

    /// Gives an order that any task may give at any time, and waits for its answer.
    pub(crate) async fn ask(&self, order: &Order<'_>) -> io::Result<Reply> {
        let mut answers = self.answers.lock().await;
        self.order(order).await?;
        answers.recv().await.ok_or(io::ErrorKind::ConnectionAborted.into())
    }

    /// Sends the journal's changes, until that fails.
    pub(crate) async fn stream(&self, reader: &Reader) -> io::Result<()> {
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
            within(self.patience, self.has_applied(0)).await?;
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

    pub(crate) async fn has_applied(&self, number: u64) -> io::Result<()> {
        self.applied
            .subscribe()
            .wait_for(|applied| *applied >= Some(number))
            .await
            .map(drop)
            .map_err(io::Error::other)
    }

    /// For a blocking thread.
    pub(crate) fn wait<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        block_on(&self.ended, within(self.patience, work))
    }

    /// Starts a scan of the other copy, with this order, from a blocking thread.
    pub(crate) fn scan(self: &Arc<Self>, begin: &Order<'_>) -> io::Result<Checksums> {
        [begin, &Order::Checksums].into_iter().try_for_each(|order| self.wait(self.order(order)))?;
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
