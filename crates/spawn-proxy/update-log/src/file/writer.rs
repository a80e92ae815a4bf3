//! The writer thread: commits all queued requests with one frame and one sync.
//!
//! It lets go of the [`Writer`] while it sleeps and while it syncs a batch. Meanwhile deliverers use it to write
//! their records, without a sync.

use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::batch::Batch;
use super::clock::LogClock;
use super::frame;
use super::inbox::Command;
use super::journal::Journal;
use super::pages::Pages;
use super::shared::Shared;
use crate::disk::DiskFile;
use crate::format::encode;
use crate::format::record::{FileEnd, Record};
use crate::{LogError, WriteBody};

/// A frame is closed when it has grown to this.
pub(super) const FRAME_BYTES: usize = 4 << 20;
/// Maximum number of records that a crash of the machine may lose.
pub(super) const MAX_UNSYNCED_RECORDS: usize = 16 * 1024;
/// From this batch size on, the writer waits for more requests.
const GATHER_FROM: usize = 24;
/// Maximum wait for more requests.
const LONGEST_GATHER: Duration = Duration::from_millis(1);
/// When every node's queue is at least this long, no write is answered soon anyway.
const QUEUED: u64 = 128;
/// The writer then waits this long to batch more of them.
const QUEUED_GATHER: Duration = Duration::from_millis(2);
/// Interval between maintenance runs.
pub(super) const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);

/// The limits of the writer.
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

pub(crate) struct Writer {
    pub(super) shared: Arc<Shared>,
    pub(super) log: Journal,
    pub(super) answers: Journal,
    pub(super) answers_since_ms: u64,
    pub(super) pages: Pages,
    /// The last trim has failed, and that was logged.
    pub(super) cannot_trim: bool,
    pub(super) clock: LogClock,
    pub(super) limits: Limits,
    /// Delivery records written since the last sync.
    unsynced: Vec<Record>,
    /// Bodies of refused writes that may be on disk nevertheless.
    in_doubt: Vec<WriteBody>,
    /// Since when delivery records have been waiting.
    waiting: Option<Instant>,
    /// After a disk error: the earliest time to retry.
    retry: Option<Instant>,
    /// The same for dead letters.
    pub(super) dead_letters_at: Option<Instant>,
    last_maintenance: Instant,
    /// Requests in the last batch.
    crowd: usize,
    /// How long the last sync took.
    last_sync: Duration,
    /// See [`Record::Boot`].
    boot: String,
    /// Nothing more may be written.
    pub(super) ended: bool,
}

/// A batch that is written, and waits for its sync.
struct Syncing {
    batch: Batch,
    /// Where its payload begins, and when it was written.
    place: (u64, u64),
    file: Arc<dyn DiskFile>,
    /// The length of the file, and the number of unsynced records, that the sync covers.
    covers: (u64, usize),
    begun: Instant,
}

impl Writer {
    /// A writer that continues after the recovered files.
    pub(crate) fn new(
        shared: Arc<Shared>,
        log: Journal,
        answers: Journal,
        clock: LogClock,
        limits: Limits,
        boot: String,
    ) -> Self {
        let last_maintenance = Instant::now();
        let (unsynced, in_doubt) = (Vec::new(), Vec::new());
        let (waiting, retry, dead_letters_at) = (None, None, None);
        let answers_since_ms = 0;
        Self {
            shared,
            log,
            answers,
            answers_since_ms,
            clock,
            limits,
            unsynced,
            in_doubt,
            waiting,
            retry,
            dead_letters_at,
            last_maintenance,
            crowd: 0,
            last_sync: Duration::ZERO,
            boot,
            ended: false,
            pages: Pages::default(),
            cannot_trim: false,
        }
    }

    /// Begins the first segment of this run.
    pub(crate) fn start(&mut self, reopened: bool) -> Result<(), LogError> {
        let same_boot = !self.boot.is_empty() && self.shared.core().state.boot == self.boot;
        self.begin_segment(match (reopened, same_boot) {
            (false, _) => Vec::new(),
            (true, true) => vec![Record::Reopened],
            (true, false) => vec![Record::Reopened, Record::PowerCut],
        })
    }

    /// Writes until the log is closed or dropped.
    pub(crate) fn run(writer: &Mutex<Self>) {
        let lock = || writer.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = lock().shared.clone();
        loop {
            let (wait, gather) = {
                let mut writer = lock();
                (writer.wait(), writer.gather())
            };
            std::thread::sleep(gather);
            let work = shared.inbox.take(wait, FRAME_BYTES);
            let syncing = lock().step(work.commands, work.stopped);
            if let Some(syncing) = syncing {
                let result = syncing.file.sync();
                lock().end_group(syncing, result);
            }
            if work.stopped {
                // No `Closed` record: attempts may still be in flight.
                let mut writer = lock();
                writer.group(Vec::new());
                writer.ended = true;
                return;
            }
        }
    }

    /// How long to wait for more requests. Under load, waiting for as long as a sync takes costs less than it
    /// saves, because a sync keeps the machine from serving incoming requests.
    fn gather(&self) -> Duration {
        let core = self.shared.core();
        // If nothing is being delivered, clients wait only for the log, so do not delay them.
        let delivering = !core.unwritten_records.is_empty() || !self.unsynced.is_empty();
        if self.crowd > 0 && delivering && core.state.least_pending() >= QUEUED {
            QUEUED_GATHER
        } else if self.crowd >= GATHER_FROM {
            self.last_sync.min(LONGEST_GATHER)
        } else {
            Duration::ZERO
        }
    }

    fn step(&mut self, mut commands: Vec<Command>, stopped: bool) -> Option<Syncing> {
        if self.has_dead_letters() && self.dead_letters_at.is_none_or(|at| at <= Instant::now()) {
            // A failure has been logged and is retried later.
            let _ = self.busy(Self::write_dead_letters);
        }
        // Before the requests: a `Closed` record must stay the last one.
        if !stopped && self.last_maintenance.elapsed() >= MAINTENANCE_INTERVAL {
            self.last_maintenance = Instant::now();
            self.busy(Self::maintain);
        }
        self.crowd = commands.len();
        if let Some(command) = commands.pop_if(|command| command.must_run_alone()) {
            self.busy(|writer| writer.run_alone(command));
            return None;
        }
        if commands.is_empty() && !self.outcomes_due() {
            return None;
        }
        self.begin_group(commands)
    }

    /// Does slow work. Deliverers, whose threads also serve clients, do not block on the lock meanwhile.
    fn busy<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.shared.writer_is_busy.store(true, Relaxed);
        let done = work(self);
        self.shared.writer_is_busy.store(false, Relaxed);
        done
    }

    fn has_dead_letters(&self) -> bool {
        let core = self.shared.core();
        !core.pending_dead_letters.is_empty() || !core.obsolete_dead_letters.is_empty()
    }

    /// How long the writer can sleep if no request comes.
    fn wait(&mut self) -> Option<Duration> {
        let core = self.shared.core();
        let outcomes = !core.unwritten_records.is_empty() || !core.unwritten_responses.is_empty();
        let tend = core.keys.len() > 0 || core.state.segments().len() > 1 || self.answers.current().is_some();
        let tend = tend || core.state.first() < core.state.next();
        // Keep the clock current: retention starts when the last node has a write.
        let tend = tend || core.divergences.dirty || core.state.pending_bytes() > 0;
        drop(core);
        let now = Instant::now();
        if !outcomes {
            self.waiting = None;
        }
        let outcomes = outcomes.then(|| *self.waiting.get_or_insert(now) + self.limits.outcome_delay);
        let outcomes = outcomes.map(|due| self.retry.map_or(due, |retry| due.max(retry)));
        let dead_letters = self.has_dead_letters().then(|| self.dead_letters_at.unwrap_or(now));
        let tend = tend.then_some(self.last_maintenance + MAINTENANCE_INTERVAL);
        let next = [outcomes, dead_letters, tend].into_iter().flatten().min()?;
        Some(next.saturating_duration_since(now))
    }

    fn outcomes_due(&self) -> bool {
        let old = self.waiting.is_some_and(|since| since.elapsed() >= self.limits.outcome_delay);
        old && self.retry.is_none_or(|retry| retry <= Instant::now())
    }

    /// Writes responses before the outcomes that finish their writes: if only the outcome survived a crash,
    /// no node would ever send that response again.
    pub(super) fn write_responses_first(&mut self) {
        if let Err(error) = self.write_responses() {
            tracing::debug!(%error, "cannot write answers yet, keeping them in memory");
        }
    }

    /// Writes appends, failed attempts and outcomes together, and notifies the waiting callers.
    pub(super) fn group(&mut self, commands: Vec<Command>) {
        if let Some(syncing) = self.begin_group(commands) {
            let result = syncing.file.sync();
            self.end_group(syncing, result);
        }
    }

    fn begin_group(&mut self, commands: Vec<Command>) -> Option<Syncing> {
        self.write_responses_first();
        let appends = commands.iter().any(|command| matches!(command, Command::Append { .. }));
        let short = appends && self.shared.disk.shortage().is_some();
        let mut batch = {
            let mut core = self.shared.core();
            let mut batch = Batch::new(std::mem::take(&mut core.unwritten_records), short);
            for command in commands {
                batch.add(&mut core, &self.shared, command, self.clock.now_ms());
            }
            batch
        };
        self.waiting = None;
        let written = if batch.is_empty() {
            Ok((0, 0))
        } else {
            let (outcomes, now_ms) = (batch.take_outcomes(), self.clock.now_ms());
            self.write(batch.frame(), outcomes, false).map(|at| (at, now_ms))
        };
        match (written, self.log.to_sync()) {
            (Ok(place), Some((file, len))) if batch.is_durable() && self.log.is_dirty() => Some(Syncing {
                batch,
                place,
                file,
                covers: (len, self.unsynced.len()),
                begun: Instant::now(),
            }),
            (written, _) => {
                self.reply(batch, written);
                None
            }
        }
    }

    fn end_group(&mut self, syncing: Syncing, result: io::Result<()>) {
        let Syncing { batch, place, covers: (len, records), begun, .. } = syncing;
        let synced = self.log.synced(len, result);
        match &synced {
            Ok(()) => {
                self.unsynced.drain(..records);
                self.last_sync = begun.elapsed();
                self.shared.core().commits += 1;
            }
            Err(error) => self.write_later(error, Vec::new()),
        }
        self.reply(batch, synced.map(|()| place));
    }

    /// Writes the queued records without a sync. It may run during one, so it neither begins nor abandons a
    /// file: false if that is due, or a sync is.
    pub(super) fn write_queued(&mut self) -> bool {
        if self.ended || self.retry.is_some() {
            return false;
        }
        self.write_responses_first();
        let mut core = self.shared.core();
        if !core.obsolete_dead_letters.is_empty()
            || self.unsynced.len() + core.unwritten_records.len() > MAX_UNSYNCED_RECORDS
        {
            return false;
        }
        let mut records = std::mem::take(&mut core.unwritten_records);
        drop(core);
        if records.is_empty() {
            return true;
        }
        let mut frame = frame::begin();
        records.iter().for_each(|record| encode::encode(&mut frame, record));
        let written =
            self.log.try_write(&mut frame, self.clock.now_ms()).is_some_and(|result| result.is_ok());
        if written {
            self.unsynced.append(&mut records);
        } else {
            self.shared.core().unwritten_records.splice(..0, records);
        }
        written
    }

    fn reply(&mut self, batch: Batch, written: Result<(u64, u64), LogError>) {
        match written {
            Ok((payload_at, at_ms)) => {
                let len = self.log.current().map(|FileEnd { len, .. }| len);
                batch.commit(&self.shared, payload_at, at_ms, len);
            }
            Err(error) => {
                // The frame may be on disk despite the error. Until the next file records where this one
                // ends, a crash may bring it back, and then its bodies must exist.
                if matches!(error, LogError::Disk { doing: "sync", .. }) {
                    self.in_doubt.extend(batch.bodies());
                }
                batch.refuse(&self.shared, &error);
            }
        }
    }

    /// Writes a frame whose first records are `outcomes`; returns where its payload begins in the file.
    pub(super) fn write(
        &mut self,
        frame: &mut [u8],
        outcomes: Vec<Record>,
        durable: bool,
    ) -> Result<u64, LogError> {
        // Before recording later deliveries: a retried dead letter whose file still exists is resent after a
        // kill.
        self.remove_obsolete_dead_letters();
        let result = self.try_write(frame, &outcomes, durable);
        match &result {
            Ok(_) => {
                self.in_doubt.clear();
                if self.retry.take().is_some() {
                    tracing::info!("the update log can be written again");
                }
            }
            Err(error) => self.write_later(error, outcomes),
        }
        result
    }

    /// After a failure: queues the unsynced records again, then `failed`, before any newer ones.
    fn write_later(&mut self, error: &LogError, failed: Vec<Record>) {
        if self.retry.replace(Instant::now() + MAINTENANCE_INTERVAL).is_none() {
            tracing::error!(%error, "the update log cannot be written");
        }
        self.shared.core().unwritten_records.splice(..0, self.unsynced.drain(..).chain(failed));
    }

    fn try_write(&mut self, frame: &mut [u8], outcomes: &[Record], durable: bool) -> Result<u64, LogError> {
        if self.log.current().is_none_or(|FileEnd { len, .. }| len >= self.limits.segment_bytes) {
            self.sync_log()?;
            self.begin_segment(Vec::new())?;
        }
        let payload_at = self.log.write(frame, self.clock.now_ms())?;
        if durable || self.unsynced.len() + outcomes.len() > MAX_UNSYNCED_RECORDS {
            self.sync_log()?;
        } else {
            self.unsynced.extend_from_slice(outcomes);
        }
        Ok(payload_at)
    }

    pub(super) fn sync_log(&mut self) -> Result<(), LogError> {
        if self.log.is_dirty() {
            let begun = Instant::now();
            self.log.sync()?;
            self.last_sync = begun.elapsed();
            self.shared.core().commits += 1;
        }
        self.unsynced.clear();
        Ok(())
    }

    pub(super) fn begin_segment(&mut self, mut records: Vec<Record>) -> Result<(), LogError> {
        self.log.end();
        let mut frame = frame::begin();
        let snapshot = self.shared.core().state.snapshot(self.log.previous());
        encode::encode(&mut frame, &Record::Snapshot(snapshot));
        records.push(Record::Boot(self.boot.clone()));
        records.iter().for_each(|record| encode::encode(&mut frame, record));
        let (number, file) = self.log.begin(frame, self.clock.now_ms())?;
        let mut core = self.shared.core();
        core.files.insert(number, file);
        core.state.begin_segment(number);
        if let (Some(segment), Some(FileEnd { len, .. })) = (core.state.last_segment(), self.log.current()) {
            segment.len = len;
        }
        if let Err(error) = records.into_iter().try_for_each(|record| core.state.apply(record)) {
            tracing::error!(error = error.0, "cannot apply a record that was just written: this is a bug");
        }
        Ok(())
    }

    /// Writes and syncs one record, after the queued outcomes. The caller applies it.
    pub(super) fn store(&mut self, record: &Record) -> Result<(), LogError> {
        self.store_all(std::slice::from_ref(record))
    }

    /// The same for several records, of which a crash leaves all or none.
    pub(super) fn store_all(&mut self, records: &[Record]) -> Result<(), LogError> {
        self.write_responses_first();
        let outcomes = std::mem::take(&mut self.shared.core().unwritten_records);
        let mut frame = frame::begin();
        outcomes.iter().chain(records).for_each(|record| encode::encode(&mut frame, record));
        self.write(&mut frame, outcomes, true).map(drop)
    }

    pub(super) fn apply(&self, record: Record) {
        let mut core = self.shared.core();
        if let Err(error) = core.state.apply(record) {
            tracing::error!(error = error.0, "cannot apply a record that was just written: this is a bug");
        }
        core.clean_up_completed();
        if let (Some(segment), Some(FileEnd { len, .. })) = (core.state.last_segment(), self.log.current()) {
            segment.len = len;
        }
    }
}
