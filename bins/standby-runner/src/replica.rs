//! The receiving end of a mirror, on a thread that may wait for the disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mirror::{Applier, RelativePath, Scan, Scope, Tree};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::peer::{Receiver, Sender, Stream};
use crate::protocol::Reply;

/// Both ends of a backup say this.
pub(crate) const BACKUP_TOO_SLOW: &str = "the service changes its files faster than the backup receives them: use a \
    faster link or disk, or wait for a quieter time";

const HEARTBEAT: Duration = Duration::from_millis(200);
pub(crate) const CHECKSUMS_AT_ONCE: usize = 128;

pub(crate) struct Replica {
    pub(crate) applier: Applier,
    tree: Tree,
    scan: Arc<Mutex<Scan>>,
    receiver: Receiver,
    sender: Arc<tokio::sync::Mutex<Sender>>,
    ended: CancellationToken,
}

impl Replica {
    /// Runs `work` on its own thread, and sends heartbeats, which so do not wait for the disk. Once this future
    /// is dropped, `work` gets no more frames.
    pub(crate) async fn run<T: Send + 'static>(
        tree: Tree,
        Stream { sender, receiver }: Stream,
        work: impl FnOnce(Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (sender, ended) = (Arc::new(tokio::sync::Mutex::new(sender)), CancellationToken::new());
        let _end = ended.clone().drop_guard();
        let (applier, scan) = (Applier::new(tree.clone()), Arc::new(Mutex::new(Scan::new(&tree, None))));
        let replica = Self { applier, tree, scan, receiver, sender: sender.clone(), ended };
        let heartbeats = async {
            while sender.lock().await.message(&Reply::Heartbeat).await.is_ok() {
                tokio::time::sleep(HEARTBEAT).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            done = threads::blocking(|| work(replica)) => done,
            never = heartbeats => never,
        }
    }

    /// The next order, if it came together with the last one.
    pub(crate) fn buffered_frame(&mut self) -> io::Result<Option<Bytes>> {
        self.receiver.buffered_frame()
    }

    pub(crate) fn frame(&mut self) -> io::Result<Bytes> {
        block_on(&self.ended, self.receiver.frame())
    }

    pub(crate) fn reply(&self, reply: &Reply) -> io::Result<()> {
        block_on(&self.ended, async { self.sender.lock().await.message(reply).await })
    }

    pub(crate) fn begin_scan(&mut self, after: Option<RelativePath>) {
        self.scan = Arc::new(Mutex::new(Scan::new(&self.tree, after)));
    }

    pub(crate) fn begin_scan_within(&mut self, scope: Scope) {
        self.scan = Arc::new(Mutex::new(Scan::within(&self.tree, scope)));
    }

    pub(crate) fn send_checksums(&self) {
        let scan = self.scan.clone();
        self.reply_later(move || {
            let checksums = scan.lock().by_ref().take(CHECKSUMS_AT_ONCE).collect::<io::Result<_>>();
            Reply::Checksums(checksums.map_err(|error| error.to_string()))
        });
    }

    pub(crate) fn send_blocks(&self, path: RelativePath, blocks: Vec<u64>) {
        let tree = self.tree.clone();
        self.reply_later(move || Reply::Blocks(mirror::block_values(&tree, &path, &blocks)));
    }

    /// Reads on another thread, so that changes do not wait for a comparison.
    fn reply_later(&self, read: impl FnOnce() -> Reply + Send + 'static) {
        let sender = self.sender.clone();
        let ended = self.ended.clone();
        tokio::task::spawn_blocking(move || {
            let reply = read();
            block_on(&ended, async { sender.lock().await.message(&reply).await })
        });
    }
}

/// Lets a blocking thread wait for the network, until its connection has ended.
pub(crate) fn block_on<T>(
    ended: &CancellationToken,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let done = Handle::current().block_on(ended.run_until_cancelled(work));
    done.unwrap_or_else(|| Err(io::ErrorKind::ConnectionAborted.into()))
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other machine sent a message out of turn")
}
