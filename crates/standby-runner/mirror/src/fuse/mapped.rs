//! Has the kernel write back what the service has changed through mappings.
//!
//! The kernel keeps such pages to itself for half a minute, and does not say which files have them. So each file that
//! *can* have them is written back before a response leaves. Closing a descriptor does that. It is the only call that
//! waits for the pages on every kernel, and neither syncs nor evicts them: `sync_file_range` returns early on Linux 6.1.
//!
//! Those files are known in one of two ways, which are both exact:
//! - The kernel [announces](Announcements) each mapping. That takes privileges, and costs other services nothing.
//! - The mount answers `open`, and notes each file that is opened for reading and writing.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use fuser::INodeNo;
use mmap_watch::Announcements;
use parking_lot::{Condvar, Mutex};
use rustix::fs::{AtFlags, CWD, StatxFlags};
use rustix::io::Errno;
use tokio::sync::oneshot;

use super::held_files::{HeldFiles, Opening};
use crate::path::RelativePath;

/// How often the files are written back unasked, and those are dropped that nobody can write to any more.
const REVIEW_EVERY: Duration = Duration::from_millis(250);
/// A file may be renamed while it is being opened.
const OPEN_ATTEMPTS: usize = 10;

/// What the write-back has to know of the mount's files.
pub(super) trait Files: Send + Sync + 'static {
    /// `None` if no other copy needs this file's pages.
    fn path_of_needed(&self, node: INodeNo) -> io::Result<Option<RelativePath>>;

    /// All that the kernel knows.
    fn all(&self) -> Vec<INodeNo>;
}

/// The files of a mount that may have pages which only the kernel has.
pub struct MappedFiles {
    announcements: io::Result<Announcements>,
    state: Mutex<State>,
    is_wanted: Condvar,
    has_lost_pages: AtomicBool,
}

#[derive(Default)]
struct State {
    /// The mount's major and minor number.
    device: (u32, u32),
    /// The files that the next round adds.
    new: BTreeSet<INodeNo>,
    /// Announcements are missing, so it adds all.
    may_be_any: bool,
    /// A round is running, or the last one has kept a file.
    is_busy: bool,
    waiting: Vec<oneshot::Sender<Result<(), Errno>>>,
    has_ended: bool,
}

impl State {
    fn has_no_files(&self) -> bool {
        self.new.is_empty() && !self.may_be_any && !self.is_busy
    }
}

impl MappedFiles {
    pub(super) fn new(announcements: io::Result<Announcements>) -> Self {
        Self {
            announcements,
            state: Mutex::default(),
            is_wanted: Condvar::new(),
            has_lost_pages: AtomicBool::new(false),
        }
    }

    /// Call it once the mount is at `top`, and before a service uses it.
    pub(super) fn start(self: &Arc<Self>, top: &Path, files: Arc<impl Files>) -> io::Result<()> {
        let found = rustix::fs::statx(CWD, top, AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
        self.state.lock().device = (found.stx_dev_major, found.stx_dev_minor);

        let listener = self.clone();
        thread::Builder::new().name("announcements".into()).spawn(move || listener.keep_listening())?;

        let device = rustix::fs::makedev(found.stx_dev_major, found.stx_dev_minor);
        let held = HeldFiles::start(top.to_owned(), device)?;
        let rounds = Rounds { files, held, open: BTreeSet::new(), unopened: BTreeSet::new() };
        let writer = self.clone();
        thread::Builder::new().name("write-back".into()).spawn(move || writer.keep_writing_back(rounds))?;
        Ok(())
    }

    pub(super) fn end(&self) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.waiting.clear();
        self.is_wanted.notify_all();
    }

    /// Why the kernel does not announce mappings, if so. The mount then answers `open`, which is slower.
    pub fn unannounced_because(&self) -> Option<&io::Error> {
        self.announcements.as_ref().err()
    }

    /// The file is being opened in a way that allows a writable mapping.
    pub(super) fn may_get_mapped(&self, node: INodeNo) {
        self.state.lock().new.insert(node);
    }

    /// Returns when all that was written through a mapping before this call has reached the mount.
    pub async fn write_back(&self) -> io::Result<()> {
        let done = {
            let mut state = self.state.lock();
            self.read_announcements(&mut state);
            if state.has_no_files() {
                return Ok(());
            }

            let (tell, done) = oneshot::channel();
            if !state.has_ended {
                state.waiting.push(tell);
            }
            done
        };

        self.is_wanted.notify_one();
        Ok(done.await.unwrap_or(Err(Errno::NOTCONN))?)
    }

    /// Whether the mount has refused a page, as on a full disk. The service may not know that its write is lost.
    pub fn has_lost_pages(&self) -> bool {
        self.has_lost_pages.load(Ordering::SeqCst)
    }

    /// Notes that a page was refused, or that the service which wrote it has ended.
    pub fn set_lost_pages(&self, has_lost_pages: bool) {
        self.has_lost_pages.store(has_lost_pages, Ordering::SeqCst);
    }

    fn read_announcements(&self, state: &mut State) {
        let Ok(announcements) = &self.announcements else { return };
        let news = announcements.read(state.device);
        state.new.extend(news.inodes.into_iter().map(INodeNo));
        state.may_be_any |= news.is_incomplete;
    }

    /// On a thread of its own, so that the rings do not run over while a round waits.
    fn keep_listening(&self) {
        let Ok(announcements) = &self.announcements else { return };
        loop {
            announcements.wait(REVIEW_EVERY);

            let mut state = self.state.lock();
            if state.has_ended {
                return;
            }
            self.read_announcements(&mut state);
        }
    }

    /// No thread of the mount may do this, since it waits for them. One round serves all that were waiting for it.
    fn keep_writing_back(&self, mut rounds: Rounds<impl Files>) {
        let mut review_due = Instant::now() + REVIEW_EVERY;
        loop {
            let mut state = self.state.lock();
            state.is_busy = rounds.has_files();
            let is_idle = |state: &mut State| state.waiting.is_empty() && !state.has_ended;
            self.is_wanted.wait_while_until(&mut state, is_idle, review_due);
            if state.has_ended {
                return;
            }

            state.is_busy |= !state.has_no_files();
            let waiting = std::mem::take(&mut state.waiting);
            let new = std::mem::take(&mut state.new);
            let may_be_any = std::mem::take(&mut state.may_be_any);
            drop(state);

            let added = rounds.add(if may_be_any { rounds.files.all() } else { Vec::from_iter(new) });
            if may_be_any || Instant::now() >= review_due {
                rounds.review();
                review_due = Instant::now() + REVIEW_EVERY;
            }

            // A page that the mount refuses is no error here: see `has_lost_pages`.
            let written = rounds.held.write_back();
            let result =
                added.and(written).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO));
            for tell in waiting {
                let _ = tell.send(result);
            }
        }
    }
}

/// The work of the thread that writes back.
struct Rounds<F> {
    files: Arc<F>,
    held: HeldFiles,
    /// The files that `held` has.
    open: BTreeSet<INodeNo>,
    /// Those that it is still to open.
    unopened: BTreeSet<INodeNo>,
}

impl<F: Files> Rounds<F> {
    fn has_files(&self) -> bool {
        !self.open.is_empty() || !self.unopened.is_empty()
    }

    /// A file that cannot be opened is tried again in the next round.
    fn add(&mut self, nodes: Vec<INodeNo>) -> io::Result<()> {
        self.unopened.extend(nodes.into_iter().filter(|node| !self.open.contains(node)));

        let mut result = Ok(());
        for node in std::mem::take(&mut self.unopened) {
            if let Err(error) = self.open_if_needed(node) {
                self.unopened.insert(node);
                result = Err(error);
            }
        }
        result
    }

    fn open_if_needed(&mut self, node: INodeNo) -> io::Result<()> {
        for _ in 0..OPEN_ATTEMPTS {
            let Some(path) = self.files.path_of_needed(node)? else { return Ok(()) };
            match self.held.open(node, path)? {
                Opening::Held => {
                    self.open.insert(node);
                    return Ok(());
                }
                Opening::Skipped => return Ok(()),
                Opening::Moved => {}
            }
        }
        Err(Errno::STALE.into())
    }

    /// Drops the files that cannot get further pages, and those that no other copy needs any more.
    fn review(&mut self) {
        let is_needed = |node: &INodeNo| !matches!(self.files.path_of_needed(*node), Ok(None));
        let needed = self.open.iter().copied().filter(is_needed).collect();

        if let Ok(kept) = self.held.keep_only(needed) {
            self.open = kept;
        }
    }
}
