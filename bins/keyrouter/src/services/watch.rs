//! Detects changes to the services file by polling (docs/adr/0025).

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::error::Error;
use super::file::{self, Content, LastRead, Observed, SharedLastRead, Stamp};

/// Polling interval: allows two checks within two seconds, with a margin for a slow system.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long after a stamp is first seen the file can change without changing it: some file systems have a
/// timestamp resolution of one or two seconds.
const STAMP_AMBIGUOUS_FOR: Duration = Duration::from_secs(2);

/// After this many consecutive checks with different content, report it anyway, so that a constantly changing
/// file is still picked up within 2 s.
const UNSTABLE_CHECKS: u32 = 3;

/// Result of one check of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    /// The stamp shows that the content is unchanged, so the file was not read.
    SameStamp,
    /// The result of reading the file, and its stamp if it was readable.
    Read(Observed, Option<Stamp>),
}

/// A change to reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DetectedChange {
    /// What the check found.
    pub observed: Observed,
    /// Whether the previous check found the same version.
    pub stable: bool,
}

/// A version of the file that differs from the last one read.
#[derive(Debug)]
pub struct Change {
    /// The content, or the read error.
    pub read: Result<Content, Error>,
    /// Number of the last read before this check. A later read makes this change stale.
    pub after: u64,
    /// Whether two checks in a row found this version. If not, the file may be half written.
    pub stable: bool,
}

/// Decides when to read the file and when to report a change.
///
/// A change is reported once two consecutive checks find the same version, so that a half-written file is not
/// loaded. A file that differs at every check is reported as unstable from the third check on.
#[derive(Debug, Clone, Default)]
pub struct Watcher {
    /// The watcher's most recent read.
    read: Option<Reading>,
    /// The version found by the last check, if it awaits confirmation.
    candidate: Option<Candidate>,
    /// Number of consecutive checks that found a new version, and the read number at that time.
    unstable: (u32, u64),
    /// The last version reported, and the read number at that time. It is not reported again until that
    /// number changes.
    reported: Option<(Observed, u64)>,
}

/// A version awaiting confirmation: the next check must find the same content and stamp.
type Candidate = (Observed, Option<Stamp>);

/// One read of the file.
#[derive(Debug, Clone, Copy)]
struct Reading {
    stamp: Stamp,
    observed: Observed,
    /// When the stamp was first observed.
    since: Instant,
    /// When the content was read.
    at: Instant,
}

impl Watcher {
    /// Whether the file must be read, given its current `stamp`.
    #[must_use]
    pub fn must_read(&self, stamp: &Stamp, known: LastRead) -> bool {
        let stable = |read: &Reading| {
            read.stamp == *stamp
                && read.at >= read.since + STAMP_AMBIGUOUS_FOR
                && known.observed == Some(read.observed)
        };
        !self.read.as_ref().is_some_and(stable)
    }

    /// Processes the result of a check made at `now`. Returns a change to reload, if there is one.
    ///
    /// `known` is the reloader's most recent read, whatever triggered it.
    pub fn check(&mut self, result: CheckResult, known: LastRead, now: Instant) -> Option<DetectedChange> {
        let CheckResult::Read(observed, stamp) = result else { return self.reset() };
        self.read = stamp.map(|stamp| {
            let since = self.read.filter(|read| read.stamp == stamp).map_or(now, |read| read.since);
            Reading { stamp, observed, since, at: now }
        });
        if known.observed == Some(observed) || self.reported == Some((observed, known.number)) {
            return self.reset();
        }
        self.reported = None;
        if self.candidate == Some((observed, stamp)) {
            self.reset();
            self.reported = Some((observed, known.number));
            return Some(DetectedChange { observed, stable: true });
        }
        self.candidate = Some((observed, stamp));
        let looks = if self.unstable.1 == known.number { self.unstable.0 + 1 } else { 1 };
        self.unstable = (looks.min(UNSTABLE_CHECKS), known.number);
        // Do not report a file that is only briefly missing.
        (looks >= UNSTABLE_CHECKS && observed != Observed::Unreadable)
            .then_some(DetectedChange { observed, stable: false })
    }

    /// Discards the candidate.
    fn reset(&mut self) -> Option<DetectedChange> {
        self.candidate = None;
        self.unstable = (0, 0);
        None
    }

    /// Checks the file at `path` and returns the change to reload, if there is one.
    ///
    /// Blocks on disk I/O.
    pub fn check_file(&mut self, path: &Path, max: u64, known: LastRead, now: Instant) -> Option<Change> {
        let read = match Stamp::of(path) {
            Ok(stamp) if !self.must_read(&stamp, known) => {
                self.check(CheckResult::SameStamp, known, now);
                return None;
            }
            Ok(_) => file::read(path, max),
            Err(error) => Err(error),
        };
        let stamp = read.as_ref().ok().map(|content| content.stamp);
        let result = CheckResult::Read(Observed::of(&read), stamp);
        let DetectedChange { stable, .. } = self.check(result, known, now)?;
        Some(Change { read, after: known.number, stable })
    }
}

/// Polls the file at `path` until this future is dropped. Whenever the content or read error differs from
/// `last_read`, passes it to `on_change`. A change that is not applied is offered again after further checks.
///
/// `max` is called at each check and returns the size limit in bytes. Checks run on the runtime's blocking
/// threads, one at a time. `on_change` returns false to stop watching.
pub async fn watch(
    path: PathBuf,
    last_read: SharedLastRead,
    max: impl Fn() -> u64,
    every: Duration,
    mut on_change: impl FnMut(Change) -> bool,
) {
    let mut watcher = Watcher::default();
    loop {
        tokio::time::sleep(every).await;
        let (path, known, max) = (path.clone(), last_read.get(), max());
        let check = tokio::task::spawn_blocking(move || {
            let change = watcher.check_file(&path, max, known, Instant::now());
            (watcher, change)
        });
        // This fails only when the runtime shuts down.
        let Ok((back, change)) = check.await else { return };
        watcher = back;
        if change.is_some_and(|change| !on_change(change)) {
            return;
        }
    }
}
