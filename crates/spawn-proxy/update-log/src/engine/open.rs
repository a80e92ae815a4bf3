//! Opens a file log: recovers it, begins a new segment, and starts the writer's thread.
//!
//! No file of an earlier process is appended to, because a sync of it may have failed.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use common::queue::Sequence;
use daemon::state_dir::{StateDir, StateDirError};

use super::UpdateLog;
use super::clock::LogClock;
use super::core::Core;
use super::divergences::Divergences;
use super::files::{ANSWERS, LOG, RecoverError};
use super::frame;
use super::journal::Journal;
use super::recover;
use super::shared::Shared;
use super::snapshot::{PURPOSE, SnapshotDisk};
use super::writer::{Boot, LastExit, Limits, Writer};
use crate::LogError;
use crate::disk::Disk;
use crate::format::record::FileEnd;

/// Offsets in a segment have 32 bits, and the frame that fills a segment may itself have 1 GiB.
const MAX_SEGMENT_BYTES: u64 = 1 << 30;
const MAX_ANSWERS_BYTES: u64 = 64 << 20;
/// Segments are preallocated in steps of a sixteenth, and at most this.
const MAX_PREALLOCATION: u64 = 4 << 20;

/// Settings of a [`UpdateLog`].
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The directory, for this log alone.
    pub dir: PathBuf,
    /// A segment is closed at this size; at most 1 GiB.
    pub segment_bytes: u64,
    /// Appends are refused while undelivered writes exceed this size.
    pub max_pending_bytes: u64,
    /// Writes that every node has are kept for this long ...
    pub retain: Duration,
    /// ... unless they take more than this.
    pub retain_bytes: u64,
    /// An idempotency key is remembered for this long, and as long as its write is undelivered anywhere.
    pub remember: Duration,
    /// Appends with a key are refused while this many are remembered.
    pub max_keys: u64,
    /// Size of the in-memory cache of the newest writes.
    pub cache_bytes: u64,
    /// Maximum delay before a delivery outcome is written.
    pub outcome_delay: Duration,
    /// Identifies this run of the kernel; empty if unknown. While it stays the same, no unsynced record is lost.
    pub boot: String,
    /// The caller [syncs](crate::UpdateLog::sync_records) each announcement before it makes the attempt. A power cut then
    /// leaves no more doubt than a kill.
    pub syncs_attempts: bool,
}

impl LogOptions {
    /// The defaults for a log in `dir`.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            segment_bytes: 64 << 20,
            max_pending_bytes: 8 << 30,
            retain: Duration::from_secs(600),
            retain_bytes: 256 << 20,
            remember: Duration::from_secs(600),
            max_keys: 4_000_000,
            cache_bytes: 64 << 20,
            outcome_delay: Duration::from_millis(20),
            boot: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            syncs_attempts: false,
        }
    }
}

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it open.
    #[error(
        "the update log in {} is in use{}: stop that process, or give this one another directory",
        dir.display(), pid.map_or(String::new(), |pid| format!(" by process {pid}"))
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
        /// The process that holds it, if known.
        pid: Option<u32>,
    },
    /// The log has a newer format.
    #[error("{} has format {found}, but this version supports at most {known}: use a newer version", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// The newest format that this version supports.
        known: u32,
    },
    /// The directory cannot be read or written.
    #[error("cannot {doing} {}: {source}", path.display())]
    Io {
        /// The operation, as a verb.
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// Durable data is missing or corrupt.
    #[error(
        "{} is damaged at byte {offset}: {what}. Nothing was changed. Restore the directory from a backup, \
         or move it away to start with an empty log: undelivered writes then exist only in the old one",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Byte offset in the file.
        offset: u64,
        /// What is wrong there.
        what: String,
    },
}

impl OpenError {
    /// The daemon's exit code: 78 for a newer format, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        if matches!(self, Self::Newer { .. }) { 78 } else { 1 }
    }
}

impl From<StateDirError> for OpenError {
    fn from(error: StateDirError) -> Self {
        match error {
            StateDirError::Locked { dir, pid } => Self::Locked { dir, pid },
            StateDirError::Newer { path, found, known } => Self::Newer { path, found, known },
            StateDirError::Damaged { path } => {
                Self::Damaged { path, offset: 0, what: "invalid format number".into() }
            }
            StateDirError::Io { doing, path, source } => Self::Io { doing, path, source },
        }
    }
}

impl From<RecoverError> for OpenError {
    fn from(error: RecoverError) -> Self {
        match error {
            RecoverError::Io { doing, path, source } => Self::Io { doing, path, source },
            RecoverError::Newer { path, found } => Self::Newer { path, found, known: frame::VERSION },
            RecoverError::Damaged { path, offset, what } => Self::Damaged { path, offset, what },
        }
    }
}

impl UpdateLog {
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        self.shared.disk.clone()
    }

    /// Opens or creates the log in a directory. Reads all of it, which may take seconds.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was changed, apart from cleaning up after earlier crashes.
    pub fn open(options: LogOptions) -> Result<Arc<Self>, OpenError> {
        let dir = StateDir::open(&options.dir)?;
        dir.raise_format(PURPOSE, frame::VERSION)?;
        dir.restrict(|name| recover::FOLDERS.contains(&name));

        let disk = Arc::new(SnapshotDisk::new(&options.dir));
        if let Err(error) = disk.remove_snapshots() {
            tracing::warn!(%error, "cannot remove what an interrupted backup has left in the log's directory");
        }

        Self::open_on(disk, options, Some(dir))
    }

    /// Opens the log on any disk.
    pub(crate) fn open_on(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        dir: Option<StateDir>,
    ) -> Result<Arc<Self>, OpenError> {
        Self::open_from(disk, options, dir, Sequence::FIRST).map(|(log, _)| log)
    }

    /// Like [`Self::open_on`], and skips the sequences before `next` that the log lacks. Returns their number too.
    pub(crate) fn open_from(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        dir: Option<StateDir>,
        next: Sequence,
    ) -> Result<(Arc<Self>, u64), OpenError> {
        let limits = limits(&options, &*disk);
        let mut writer = recover_writer(disk, &options, limits)?;
        let skipped = writer.skip_to(next.0).map_err(open_error)?;

        let shared = writer.shared.clone();
        let clock = writer.clock;
        let writer = Arc::new(Mutex::new(writer));
        let thread_writer = writer.clone();
        let thread = threads::spawn("update-log", move || Writer::run(&thread_writer)).map_err(|source| {
            OpenError::Io { doing: "start a thread for", path: options.dir.clone(), source }
        })?;

        Ok((Arc::new(Self { shared, clock, writer, thread: Some(thread), _dir: dir }), skipped))
    }
}

fn limits(options: &LogOptions, disk: &dyn Disk) -> Limits {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    // A file ends only after the frame that reaches its limit, so half is left for that frame.
    let largest_limit = disk.largest_file() / 2;

    Limits {
        segment_bytes: options.segment_bytes.clamp(1, largest_limit.min(MAX_SEGMENT_BYTES)),
        answers_bytes: largest_limit.min(MAX_ANSWERS_BYTES),
        retain_ms: ms(options.retain),
        retain_bytes: options.retain_bytes,
        remember_ms: ms(options.remember),
        outcome_delay: options.outcome_delay,
    }
}

/// Recovers the log, and returns a writer that has begun its first segment.
fn recover_writer(disk: Arc<dyn Disk>, options: &LogOptions, limits: Limits) -> Result<Writer, OpenError> {
    let recovered = recover::recover(&disk, limits.remember_ms)?;
    let clock = LogClock::new(recovered.newest_ms);

    let mut core = Core::new(recovered.state, recovered.keys, options.cache_bytes);
    core.files = recovered.files;
    core.bodies = recovered.bodies;
    core.dead_letters = recovered.dead_letters;
    core.retried = recovered.retried;
    core.notes = recovered.notes;
    core.unwritten_records = recovered.inferred_records;

    core.prune_notes();
    core.divergences = Divergences::load(&*disk);
    core.state.now_ms = clock.now_ms();
    core.restore_keys(clock.now_ms());

    let log = segment_journal(disk.clone(), recovered.last_segment, limits);
    let answers = Journal::new(disk.clone(), ANSWERS, recovered.next_answers, None);
    let shared = Arc::new(Shared::new(core, disk, options.max_pending_bytes, options.max_keys));
    let boot = Boot { id: options.boot.clone(), syncs_attempts: options.syncs_attempts };
    let mut writer = Writer::new(shared, log, answers, clock, limits, boot);
    writer.pages = recovered.pages;

    let was_interrupted = recovered.last_segment.is_some() && !recovered.clean;
    writer.start(if was_interrupted { LastExit::Unclean } else { LastExit::Clean }).map_err(open_error)?;
    Ok(writer)
}

fn segment_journal(disk: Arc<dyn Disk>, last: Option<FileEnd>, limits: Limits) -> Journal {
    let next_number = last.map_or(1, |last| last.number + 1);
    Journal::new(disk, LOG, next_number, last).with_step((limits.segment_bytes / 16).min(MAX_PREALLOCATION))
}

fn open_error(error: LogError) -> OpenError {
    match error {
        LogError::Disk { doing, path, source } => {
            let source = std::io::Error::new(source.kind(), source.to_string());
            OpenError::Io { doing, path: path.into(), source }
        }
        LogError::Damaged { path, offset, what } => OpenError::Damaged { path: path.into(), offset, what },
        other => {
            let source = std::io::Error::other(other.to_string());
            OpenError::Io { doing: "open", path: PathBuf::new(), source }
        }
    }
}
