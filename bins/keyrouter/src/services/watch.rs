//! Notices changes of the file by polling it (docs/adr/0025).

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::error::Error;
use super::file::{self, Content, LastRead, Observed, SharedLastRead, Stamp};

/// Interval between checks: twice within two seconds, with a margin for a slow system.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long after a stamp was first observed the file may change without getting another one: a coarse file
/// system counts in whole or even two seconds.
const STAMP_AMBIGUOUS_FOR: Duration = Duration::from_secs(2);

/// After this many checks in a row that each found something else, the content is reported as it was read, so that
/// a file that changes all the time is reported within 2 s, too.
const UNSTABLE_CHECKS: u32 = 3;

/// Result of one check of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    /// Its stamp says that the content is the one in force, so it was not read again.
    SameStamp,
    /// What reading it found, and its stamp if it has content.
    Read(Observed, Option<Stamp>),
}

/// A change to reload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DetectedChange {
    /// What the check found.
    pub observed: Observed,
    /// Whether the check before found the same version.
    pub stable: bool,
}

/// Content that was read because it differs from the last read.
#[derive(Debug)]
pub struct Change {
    /// The content, or why there is none.
    pub read: Result<Content, Error>,
    /// The number of the last read before the check. If there was another since, this change is stale.
    pub after: u64,
    /// Whether two checks in a row found this version. If not, the file may be half written.
    pub stable: bool,
}

/// Decides when to read and what is a change.
///
/// A change counts when two checks in a row find the same version, so that a file is not taken while it is being
/// written. A file that changes from check to check is reported as not stable, from the third check on.
#[derive(Debug, Clone, Default)]
pub struct Watcher {
    /// What was read last.
    read: Option<Reading>,
    /// What the last check found, if that has to be confirmed by another.
    candidate: Option<Candidate>,
    /// How many checks in a row found something new, and the number of the last read then.
    unstable: (u32, u64),
    /// What was reported last, and the number of the last read then: not to be reported again before the next.
    reported: Option<(Observed, u64)>,
}

/// What has to be confirmed: the same content, and not written again in between.
type Candidate = (Observed, Option<Stamp>);

/// One reading of the content.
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
    /// Whether the content has to be read, now that the file has this stamp.
    #[must_use]
    pub fn must_read(&self, stamp: &Stamp, known: LastRead) -> bool {
        let stable = |read: &Reading| {
            read.stamp == *stamp
                && read.at >= read.since + STAMP_AMBIGUOUS_FOR
                && known.observed == Some(read.observed)
        };
        !self.read.as_ref().is_some_and(stable)
    }

    /// Takes in the result of a check at the time `now`. Returns a change to reload, if there is one.
    ///
    /// `known` is what was last read to be put in force, by whatever cause.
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
        // That there is no file for a moment is no content to take.
        (looks >= UNSTABLE_CHECKS && observed != Observed::Unreadable)
            .then_some(DetectedChange { observed, stable: false })
    }

    /// Nothing has to be confirmed.
    fn reset(&mut self) -> Option<DetectedChange> {
        self.candidate = None;
        self.unstable = (0, 0);
        None
    }

    /// Checks the file at `path` and returns what was read, if there is something to reload.
    ///
    /// Reads the disk, so this may take a while.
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

/// Watches the file at `path` until it is dropped, and passes on what was read whenever that is other
/// than what `last_read` has: content to put in force, or why there is none. What is not taken is handed
/// over again after further looks.
///
/// `max` is called at each check and returns the size limit in bytes. Checks run on the runtime's blocking threads,
/// one at a time. `on_change` says whether to go on.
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
        // It fails only when the runtime ends.
        let Ok((back, change)) = check.await else { return };
        watcher = back;
        if change.is_some_and(|change| !on_change(change)) {
            return;
        }
    }
}
