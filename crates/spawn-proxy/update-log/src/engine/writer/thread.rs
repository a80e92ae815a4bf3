//! The writer's thread: when it wakes up, and what it does first.
//!
//! It lets go of the [`Writer`] while it sleeps and while it syncs a batch. Meanwhile deliverers use the writer to
//! write their own records, without a sync.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::group_commit::PendingSync;
use super::{FRAME_BYTES, MAINTENANCE_INTERVAL, Writer};
use crate::engine::core::Core;
use crate::engine::inbox::Command;

/// From this batch size on, the writer waits for more requests.
const LARGE_BATCH: usize = 24;
/// The longest that it waits after such a batch.
const LARGE_BATCH_DELAY: Duration = Duration::from_millis(1);
/// When every node's queue is at least this long, no write gets its response soon anyway.
const LONG_QUEUE: u64 = 128;
/// The writer then waits this long to batch more of them.
const LONG_QUEUE_DELAY: Duration = Duration::from_millis(2);

/// How the thread waits before its next step.
struct Pause {
    /// It sleeps this long in any case, so that more requests share a sync.
    batching_delay: Duration,
    /// Then it waits at most this long for a request; `None` if nothing else will become due.
    timeout: Option<Duration>,
}

impl Writer {
    /// Writes until the log is closed or dropped.
    pub(crate) fn run(writer: &Mutex<Self>) {
        let lock = || writer.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = lock().shared.clone();

        loop {
            let pause = lock().next_pause();
            std::thread::sleep(pause.batching_delay);
            let work = shared.inbox.take(pause.timeout, FRAME_BYTES);

            // A statement of its own, so that the lock is released before the sync.
            let pending_sync = lock().step(work.commands, work.stopped);
            if let Some(pending_sync) = pending_sync {
                let result = pending_sync.file.sync();
                lock().end_group(pending_sync, result);
            }

            if work.stopped {
                lock().stop();
                return;
            }
        }
    }

    /// Does all that is due. Returns the batch that it has written, if that still needs its sync.
    fn step(&mut self, mut commands: Vec<Command>, is_stopped: bool) -> Option<PendingSync> {
        if self.are_dead_letters_due() {
            // A failure has been logged and is retried later.
            let _ = self.while_busy(Self::write_dead_letters);
        }

        // Before the requests: one of them may close the log, and a `Closed` record must stay the last one.
        if !is_stopped && self.last_maintenance.elapsed() >= MAINTENANCE_INTERVAL {
            self.last_maintenance = Instant::now();
            self.while_busy(Self::maintain);
        } else if !is_stopped && self.pages.is_saving() {
            self.while_busy(Self::trim_step);
        }

        self.last_batch_len = commands.len();
        // The inbox hands out such a command without any other.
        if let Some(command) = commands.pop_if(|command| command.must_run_alone()) {
            self.while_busy(|writer| writer.run_alone(command));
            return None;
        }

        if commands.is_empty() && !self.are_records_due() {
            return None;
        }
        self.begin_group(commands)
    }

    #[cfg(test)]
    pub(crate) fn make_maintenance_due(&mut self) {
        self.last_maintenance = Instant::now().checked_sub(MAINTENANCE_INTERVAL).expect("an earlier time");
    }

    /// Writes the last records. It adds no `Closed` record, because attempts may still be in flight.
    fn stop(&mut self) {
        self.commit_group(Vec::new());
        self.ended = true;
    }

    /// Does slow work. Deliverers, whose threads also serve clients, do not block on the lock meanwhile.
    fn while_busy<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.shared.writer_is_busy.store(true, Relaxed);
        let result = work(self);
        self.shared.writer_is_busy.store(false, Relaxed);
        result
    }

    fn next_pause(&mut self) -> Pause {
        let timeout = self.time_until_work();
        Pause { batching_delay: self.batching_delay(), timeout }
    }

    /// How long to wait for more requests. Under load, waiting for as long as a sync takes costs less than it
    /// saves, because a sync keeps the machine from serving incoming requests.
    fn batching_delay(&self) -> Duration {
        let core = self.shared.core();
        // If nothing is being delivered, clients wait only for the log, so do not delay them.
        let is_delivering = !core.unwritten_records.is_empty() || !self.unsynced.is_empty();
        // If each attempt waits for a sync, a delay would slow down the very queues that are long.
        let may_delay = self.last_batch_len > 0 && is_delivering && !self.boot.syncs_attempts;

        if may_delay && core.state.least_pending() >= LONG_QUEUE {
            LONG_QUEUE_DELAY
        } else if self.last_batch_len >= LARGE_BATCH {
            self.last_sync_duration.min(LARGE_BATCH_DELAY)
        } else {
            Duration::ZERO
        }
    }

    /// How long the writer can sleep if no request comes; `None` for ever.
    fn time_until_work(&mut self) -> Option<Duration> {
        let core = self.shared.core();
        let has_unwritten = !core.unwritten_records.is_empty() || !core.unwritten_responses.is_empty();
        let needs_maintenance = self.needs_maintenance(&core);
        drop(core);

        let now = Instant::now();
        if has_unwritten {
            self.records_waiting_since.get_or_insert(now);
        } else {
            self.records_waiting_since = None;
        }

        let records_at = self.records_due_at();
        let dead_letters_at = self.has_dead_letter_work().then(|| self.retry_dead_letters_at.unwrap_or(now));
        let maintenance_at = needs_maintenance.then_some(self.last_maintenance + MAINTENANCE_INTERVAL);
        let save_at = self.pages.is_saving().then_some(now);

        let earliest = [records_at, dead_letters_at, maintenance_at, save_at].into_iter().flatten().min()?;
        Some(earliest.saturating_duration_since(now))
    }

    /// Whether time alone can bring work. Otherwise an idle log does not wake up.
    fn needs_maintenance(&self, core: &Core) -> bool {
        let has_keys = core.keys.len() > 0 || self.answers.current().is_some();
        let has_data_to_remove = core.state.segments().len() > 1 || core.state.first() < core.state.next();
        // Maintenance advances the state's clock, and retention starts when the last node has a write.
        let needs_clock = core.state.pending_bytes() > 0;

        has_keys || has_data_to_remove || needs_clock || core.divergences.dirty
    }

    /// When the waiting records get a frame of their own, if no request has taken them along.
    fn records_due_at(&self) -> Option<Instant> {
        let due = self.records_waiting_since? + self.limits.outcome_delay;
        Some(self.retry_records_at.map_or(due, |retry| due.max(retry)))
    }

    fn are_records_due(&self) -> bool {
        let has_waited =
            self.records_waiting_since.is_some_and(|since| since.elapsed() >= self.limits.outcome_delay);
        has_waited && self.retry_records_at.is_none_or(|retry| retry <= Instant::now())
    }

    fn are_dead_letters_due(&self) -> bool {
        self.has_dead_letter_work() && self.retry_dead_letters_at.is_none_or(|retry| retry <= Instant::now())
    }

    fn has_dead_letter_work(&self) -> bool {
        let core = self.shared.core();
        !core.pending_dead_letters.is_empty() || !core.obsolete_dead_letters.is_empty()
    }
}
