//! Watches directories: rereads after each inotify event, and periodically without one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::io::Errno;
use tokio::io::unix::AsyncFd;
use tokio::time::Instant;

use super::RESCAN_INTERVAL;
use super::tree::Tree;
use crate::backend::{BackendFuture, Source};
use crate::error::Error;

/// Delays before the follow-up reads after an event: the kernel reports a close just before it releases the
/// file's lock.
const SOON: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];

/// Events in a service's directory: a record is created or removed, or its owner's last descriptor is closed.
const EVENTS: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::MOVE)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::CLOSE_WRITE)
    .union(WatchFlags::DELETE_SELF)
    .union(WatchFlags::MOVE_SELF)
    .union(WatchFlags::ONLYDIR);
/// Events in an ancestor of a directory that does not exist yet. One-shot, because the ancestor may be busy;
/// each read adds the watch again.
const ABOVE: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::MOVED_TO)
    .union(WatchFlags::DELETE_SELF)
    .union(WatchFlags::MOVE_SELF)
    .union(WatchFlags::ONLYDIR)
    .union(WatchFlags::ONESHOT);

type Inotify = Arc<AsyncFd<std::os::fd::OwnedFd>>;
type Folders = Arc<dyn Fn(&Tree) -> Vec<PathBuf> + Send + Sync>;
type Reading<T> = Arc<dyn Fn(&Tree) -> Result<T, Error> + Send + Sync>;

pub(super) struct Watch<T> {
    tree: Arc<Tree>,
    folders: Folders,
    reading: Reading<T>,
    inotify: Option<Inotify>,
    /// The result of the last call; None before the first one and after an error.
    last: Option<T>,
    /// Whether an event was consumed but not yet followed by a read.
    due: bool,
    /// Number of reads since the last event, and the time of the next one.
    reads: usize,
    next_read: Instant,
    /// Whether the failure of inotify was logged.
    warned: bool,
}

impl<T: Clone + PartialEq + Send + 'static> Watch<T> {
    /// Watches the result of `reading`, which is called after events in the folders.
    pub(super) fn new(
        tree: Arc<Tree>,
        folders: impl Fn(&Tree) -> Vec<PathBuf> + Send + Sync + 'static,
        reading: impl Fn(&Tree) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Self {
        Self {
            tree,
            folders: Arc::new(folders),
            reading: Arc::new(reading),
            inotify: None,
            last: None,
            due: true,
            reads: 0,
            next_read: Instant::now(),
            warned: false,
        }
    }

    async fn changed(&mut self) -> Result<T, Error> {
        loop {
            if self.last.is_some() {
                self.wait().await;
            }
            let read = self.read().await.inspect_err(|_| self.last = None)?;
            self.due = false;
            self.next_read = Instant::now() + SOON.get(self.reads).copied().unwrap_or(RESCAN_INTERVAL);
            self.reads += 1;
            if self.last.as_ref() != Some(&read) {
                self.last = Some(read.clone());
                return Ok(read);
            }
        }
    }

    /// Waits until it is time to read. Cancel safe, because `due` remembers consumed events.
    async fn wait(&mut self) {
        if self.due {
            return;
        }
        match &self.inotify {
            Some(inotify) => {
                let happened = tokio::time::timeout_at(self.next_read, drained(inotify)).await;
                match happened {
                    Ok(Ok(())) => self.reads = 0,
                    Ok(Err(_)) => self.inotify = None,
                    Err(_) => {}
                }
            }
            None => tokio::time::sleep_until(self.next_read).await,
        }
        self.due = true;
    }

    /// Adds the watches before reading, so a change in between causes an event.
    async fn read(&mut self) -> Result<T, Error> {
        let mut failure = None;
        if self.inotify.is_none() {
            match begin() {
                Ok(inotify) => self.inotify = Some(inotify),
                Err(error) => failure = Some(error),
            }
        }
        let (folders, reading, inotify) = (self.folders.clone(), self.reading.clone(), self.inotify.clone());
        let (read, armed) = self
            .tree
            .run(move |tree| {
                let armed = inotify.map_or(Ok(()), |inotify| {
                    folders(tree).iter().try_for_each(|folder| listen(&inotify, folder))
                });
                Ok((reading(tree)?, armed))
            })
            .await?;
        failure = failure.or(armed.err().map(io::Error::from));
        if let Some(error) = failure.filter(|_| !std::mem::replace(&mut self.warned, true)) {
            tracing::warn!(
                directory = %self.tree.root.display(),
                %error,
                "inotify failed, polling every {RESCAN_INTERVAL:?} instead; raise \
                 fs.inotify.max_user_instances and max_user_watches",
            );
        }
        Ok(read)
    }
}

impl<T: Clone + PartialEq + Send + 'static> Source<T> for Watch<T> {
    fn next(&mut self) -> BackendFuture<'_, Result<T, Error>> {
        Box::pin(self.changed())
    }
}

#[expect(deprecated, reason = "an OwnedFd keeps its descriptor; the newer call needs unsafe code")]
fn begin() -> io::Result<Inotify> {
    let descriptor = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    Ok(Arc::new(AsyncFd::new(descriptor)?))
}

/// Watches a directory, or its nearest existing ancestor.
fn listen(inotify: &Inotify, folder: &Path) -> Result<(), Errno> {
    for (at, place) in folder.ancestors().enumerate() {
        match inotify::add_watch(inotify.get_ref(), place, if at == 0 { EVENTS } else { ABOVE }) {
            // Changes without an event are found by the next read.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {}
            done => return done.map(drop),
        }
    }
    Ok(())
}

/// Waits for events and drains them all. Their content does not matter, nor whether some were lost.
async fn drained(inotify: &Inotify) -> io::Result<()> {
    let mut ready = inotify.readable().await?;
    let mut buffer = [0; 4096];
    loop {
        match ready.try_io(|inotify| Ok(rustix::io::read(inotify.get_ref(), &mut buffer)?)) {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => return Ok(()),
        }
    }
}
