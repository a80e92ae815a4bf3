//! The writer: everything that goes into a segment goes through it.
//!
//! There are two kinds of records:
//!
//! - Writes, failed attempts and changes of the queues are synced first, and applied to the [`Core`] afterwards.
//!   So no caller sees one that a crash could take back.
//! - The records of deliveries and notes are applied at once, and wait in [`Core::unwritten_records`]. They lead the
//!   next frame, so the file has them in the order in which they were applied.
//!
//! **A record of the second kind stays in memory until a sync has covered it.** A failed write or sync abandons the
//! file, and such records then go into the next one.
//!
//! [`thread`] decides when to write, and [`group_commit`] lets many requests share a sync. The writer's lock is
//! taken first, then that of the dead-letter files, then the core's.

mod group_commit;
mod thread;

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::clock::LogClock;
use super::core::Core;
use super::frame;
use super::journal::Journal;
use super::pages::Pages;
use super::shared::Shared;
use super::state::MAX_UNSYNCED_RECORDS;
use crate::codec::Corrupt;
use crate::format::record::Record;
use crate::{LogError, WriteBody};

/// A frame is closed when it has grown to this.
pub(super) const FRAME_BYTES: usize = 4 << 20;
/// Interval between maintenance runs, and between retries after a disk error.
pub(super) const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

/// The limits of the writer, from the [options](super::LogOptions) and the disk.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) segment_bytes: u64,
    /// An answers file is closed when it has grown to this.
    pub(crate) answers_bytes: u64,
    pub(crate) retain_ms: u64,
    pub(crate) retain_bytes: u64,
    pub(crate) remember_ms: u64,
    /// How long delivery records wait to be written together with an append.
    pub(crate) outcome_delay: Duration,
}

/// When a frame becomes durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncMode {
    /// Before the call returns.
    Now,
    /// With a later sync, unless too many records are unsynced already.
    Later,
}

/// How the last process left the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastExit {
    /// It closed the log, or the log is new.
    Clean,
    /// Attempts may have been in flight.
    Unclean,
}

/// What decides whether a power cut can hide attempts of this run. See [`LogOptions`](crate::LogOptions).
pub(crate) struct Boot {
    pub(crate) id: String,
    pub(crate) syncs_attempts: bool,
}

impl Boot {
    /// Stands in [`Record::Boot`] for a run that syncs its attempts. Earlier releases take it for another boot.
    const ANY: &str = "attempts are synced";

    fn to_store(&self) -> String {
        if self.syncs_attempts { Self::ANY.to_owned() } else { self.id.clone() }
    }

    /// Whether the log has every attempt of the run that has stored this. While the kernel keeps running, its page cache
    /// has all that a killed process wrote.
    fn has_kept_attempts_of(&self, stored: &str) -> bool {
        stored == Self::ANY || !stored.is_empty() && stored == self.id
    }
}

pub(crate) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) clock: LogClock,
    pub(super) limits: Limits,
    boot: Boot,
    /// The log was closed or dropped, so nothing more may be written.
    pub(super) ended: bool,

    /// The segments.
    pub(super) log: Journal,
    /// The answers files.
    pub(super) answers: Journal,
    /// When the open answers file was begun, in log time.
    pub(super) answers_since_ms: u64,
    pub(super) pages: Pages,

    /// Delivery records written since the last sync.
    unsynced: Vec<Record>,
    /// Bodies of refused writes that may be on disk nevertheless. Holding them keeps their files.
    bodies_in_doubt: Vec<WriteBody>,

    /// Since when delivery records have been waiting to be written.
    records_waiting_since: Option<Instant>,
    /// After a disk error: the earliest time to write those records again.
    retry_records_at: Option<Instant>,
    /// After a disk error: the earliest time to write the dead letters again.
    pub(super) retry_dead_letters_at: Option<Instant>,
    /// The last trim has failed, and that was logged.
    pub(super) cannot_trim: bool,
    last_maintenance: Instant,
    /// The number of requests in the last batch.
    last_batch_len: usize,
    last_sync_duration: Duration,
}

impl Writer {
    /// A writer that continues after the recovered files.
    pub(crate) fn new(
        shared: Arc<Shared>,
        log: Journal,
        answers: Journal,
        clock: LogClock,
        limits: Limits,
        boot: Boot,
    ) -> Self {
        Self {
            shared,
            clock,
            limits,
            boot,
            ended: false,
            log,
            answers,
            answers_since_ms: 0,
            pages: Pages::default(),
            unsynced: Vec::new(),
            bodies_in_doubt: Vec::new(),
            records_waiting_since: None,
            retry_records_at: None,
            retry_dead_letters_at: None,
            cannot_trim: false,
            last_maintenance: Instant::now(),
            last_batch_len: 0,
            last_sync_duration: Duration::ZERO,
        }
    }

    /// Begins the first segment of this run. It records what the last exit may have lost, so that every later
    /// recovery draws the same conclusions.
    pub(super) fn start(&mut self, last_exit: LastExit) -> Result<(), LogError> {
        let has_all_attempts = self.boot.has_kept_attempts_of(&self.shared.core().state.boot);

        let records = match last_exit {
            LastExit::Clean => Vec::new(),
            LastExit::Unclean if has_all_attempts => vec![Record::Reopened],
            LastExit::Unclean => vec![Record::Reopened, Record::PowerCut],
        };
        self.begin_segment(records)
    }

    /// Writes and syncs one record, after the unwritten ones. The caller then [applies](Self::apply) it.
    pub(super) fn store(&mut self, record: &Record) -> Result<(), LogError> {
        self.store_all(std::slice::from_ref(record))
    }

    /// Like [`Self::store`], for several records. They share a frame, so a crash leaves all or none.
    pub(super) fn store_all(&mut self, records: &[Record]) -> Result<(), LogError> {
        self.write_responses_first();

        let unwritten = std::mem::take(&mut self.shared.core().unwritten_records);
        let mut frame = frame::of(unwritten.iter().chain(records));
        self.write(&mut frame, unwritten, SyncMode::Now).map(drop)
    }

    /// Applies a record that was just stored to the state in memory.
    pub(super) fn apply(&self, record: Record) {
        let mut core = self.shared.core();
        core.state.apply(record).unwrap_or_else(report_unapplied);
        core.clean_up_completed();
        self.note_segment_len(&mut core);
    }

    /// Writes responses before the records that finish their writes. If only such a record survived a crash, no
    /// node would ever send that response again.
    pub(super) fn write_responses_first(&mut self) {
        if let Err(error) = self.write_responses() {
            tracing::debug!(%error, "cannot write responses yet, keeping them in memory");
        }
    }

    /// Writes the unwritten records without a sync, on a deliverer's thread. False if the writer's thread has to do it.
    ///
    /// That thread may be syncing the open file meanwhile, so this neither begins nor abandons a file.
    pub(super) fn write_without_sync(&mut self) -> bool {
        if self.ended || self.retry_records_at.is_some() {
            return false;
        }
        self.write_responses_first();

        let mut core = self.shared.core();
        // Removing those files takes a sync, and has to come first: see `write`.
        let must_remove_files = !core.obsolete_dead_letters.is_empty();
        if must_remove_files || self.is_sync_due(core.unwritten_records.len()) {
            return false;
        }
        let mut records = std::mem::take(&mut core.unwritten_records);
        drop(core);
        if records.is_empty() {
            return true;
        }

        let mut frame = frame::of(&records);
        let is_written =
            self.log.try_write(&mut frame, self.clock.now_ms()).is_some_and(|result| result.is_ok());
        if is_written {
            self.unsynced.append(&mut records);
        } else {
            // Back to the front, since newer records may have been queued meanwhile.
            self.shared.core().unwritten_records.splice(..0, records);
        }
        is_written
    }

    /// Writes a frame, and returns where its payload begins in the file.
    ///
    /// The frame begins with the records `applied`, which the core has applied already. After an error they are
    /// queued again, while the rest of the frame counts as refused.
    pub(super) fn write(
        &mut self,
        frame: &mut [u8],
        applied: Vec<Record>,
        sync: SyncMode,
    ) -> Result<u64, LogError> {
        // A retried dead letter whose file still exists is sent again after a kill. So the file has to go before
        // later deliveries are recorded, or the dead letter would then arrive after them.
        self.remove_obsolete_dead_letters();

        let written = self.write_to_segment(frame, &applied, sync);
        match &written {
            Ok(_) => {
                // A newer file records where an abandoned one ends, so its refused writes cannot come back.
                self.bodies_in_doubt.clear();
                if self.retry_records_at.take().is_some() {
                    tracing::info!("the update log can be written again");
                }
            }
            Err(error) => self.requeue_after_failure(error, applied),
        }
        written
    }

    fn write_to_segment(
        &mut self,
        frame: &mut [u8],
        applied: &[Record],
        sync: SyncMode,
    ) -> Result<u64, LogError> {
        if self.log.current().is_none_or(|segment| segment.len >= self.limits.segment_bytes) {
            self.roll_segment()?;
        }

        let payload_at = self.log.write(frame, self.clock.now_ms())?;
        if sync == SyncMode::Now || self.is_sync_due(applied.len()) {
            self.sync_log()?;
        } else {
            self.unsynced.extend_from_slice(applied);
        }
        Ok(payload_at)
    }

    /// Whether `more` records would exceed the number that recovery assumes a power cut to have lost.
    fn is_sync_due(&self, more: usize) -> bool {
        self.unsynced.len() + more > MAX_UNSYNCED_RECORDS
    }

    /// The abandoned file may lack the unsynced records. Queues them again, then `failed`, before any newer ones.
    fn requeue_after_failure(&mut self, error: &LogError, failed: Vec<Record>) {
        let is_first_failure = self.retry_records_at.is_none();
        self.retry_records_at = Some(Instant::now() + MAINTENANCE_INTERVAL);
        if is_first_failure {
            tracing::error!(%error, "the update log cannot be written");
        }

        self.shared.core().unwritten_records.splice(..0, self.unsynced.drain(..).chain(failed));
    }

    /// Syncs the records that no write has taken along, so that a power cut leaves a quiet service without doubts.
    pub(super) fn sync_deliveries(&mut self) {
        if !self.unsynced.is_empty()
            && let Err(error) = self.sync_log()
        {
            self.requeue_after_failure(&error, Vec::new());
        }
    }

    fn sync_log(&mut self) -> Result<(), LogError> {
        if self.log.is_dirty() {
            let begun = Instant::now();
            self.log.sync()?;
            self.count_sync(begun);
        }
        self.unsynced.clear();
        Ok(())
    }

    fn count_sync(&mut self, begun: Instant) {
        self.last_sync_duration = begun.elapsed();
        self.shared.core().commits += 1;
    }

    /// Ends the open segment and begins the next. It syncs first, because closing a file cuts off what is not durable.
    pub(super) fn roll_segment(&mut self) -> Result<(), LogError> {
        self.sync_log()?;
        self.begin_segment(Vec::new())
    }

    /// Begins a segment whose first frame has a snapshot, `records` and the boot id.
    fn begin_segment(&mut self, mut records: Vec<Record>) -> Result<(), LogError> {
        // The snapshot says where the previous segment ends, so that one is closed first.
        self.log.end();
        let snapshot = Record::Snapshot(self.shared.core().state.snapshot(self.log.previous()));
        records.push(Record::Boot(self.boot.to_store()));

        let frame = frame::of([&snapshot].into_iter().chain(&records));
        let (number, file) = self.log.begin(frame, self.clock.now_ms())?;

        let mut core = self.shared.core();
        core.files.insert(number, file);
        core.state.begin_segment(number);
        self.note_segment_len(&mut core);
        records.into_iter().try_for_each(|record| core.state.apply(record)).unwrap_or_else(report_unapplied);
        Ok(())
    }

    /// Tells the state how long the open segment is, for retention and metrics.
    fn note_segment_len(&self, core: &mut Core) {
        if let Some(file) = self.log.current() {
            core.state.set_last_segment_len(file.len);
        }
    }
}

fn report_unapplied(error: Corrupt) {
    tracing::error!(error = error.0, "cannot apply a record that was just written: this is a bug");
}
