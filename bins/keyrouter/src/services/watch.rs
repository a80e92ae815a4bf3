//! Detects changes to the services file by polling (docs/adr/0025).

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use super::error::Error;
use super::file::{Content, LastRead, Observed, SharedLastRead, Source, Stamp};

/// Polling interval: allows two checks within two seconds, with a margin for a slow system.
pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long after a stamp is first seen the file can change without changing it: some file systems have a
/// timestamp resolution of one or two seconds.
const STAMP_AMBIGUOUS_FOR: Duration = Duration::from_secs(2);

/// Result of one check of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    /// The stamp shows that the content is unchanged, so the file was not read.
    SameStamp,
    /// The result of reading the file, and its stamp if it was readable.
    Read(Observed, Option<Stamp>),
}

/// A version of the file that differs from the last one read.
#[derive(Debug)]
pub struct Change {
    /// The content, or the read error.
    pub read: Result<Content, Error>,
    /// Number of the last read before this check. A later read makes this change stale.
    pub after: u64,
}

/// Decides when to read the file and when to report a change.
///
/// A change is reported once two consecutive checks find the same version, because a script may write the file in
/// several steps and close it after each. If they find two different files, each was put there whole.
#[derive(Debug, Clone, Default)]
pub struct Watcher {
    /// The watcher's most recent read.
    read: Option<Reading>,
    /// The version found by the last check, if it awaits confirmation.
    candidate: Option<Candidate>,
    /// The last version reported, and the read number at that time. It is not reported again until that
    /// number changes.
    reported: Option<(Observed, u64)>,
}

/// A version awaiting confirmation: the next check must find the same content and stamp.
type Candidate = (Observed, Option<Stamp>);

/// Whether a version can be taken for complete, given the one that the check before has found.
fn is_complete(previous: Candidate, found: Candidate) -> bool {
    let was_replaced = previous.1.zip(found.1).is_some_and(|(before, now)| !before.is_same_file(&now));
    previous == found || was_replaced
}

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
    pub fn check(&mut self, result: CheckResult, known: LastRead, now: Instant) -> Option<Observed> {
        let CheckResult::Read(observed, stamp) = result else { return self.reset() };
        self.read = stamp.map(|stamp| {
            let since = self.read.filter(|read| read.stamp == stamp).map_or(now, |read| read.since);
            Reading { stamp, observed, since, at: now }
        });
        if known.observed == Some(observed) || self.reported == Some((observed, known.number)) {
            return self.reset();
        }
        self.reported = None;

        let found = (observed, stamp);
        if !self.candidate.replace(found).is_some_and(|previous| is_complete(previous, found)) {
            return None;
        }
        self.reset();
        self.reported = Some((observed, known.number));
        Some(observed)
    }

    /// Discards the candidate.
    fn reset(&mut self) -> Option<Observed> {
        self.candidate = None;
        None
    }

    /// Checks the file and returns the change to reload, if there is one.
    ///
    /// Blocks on disk I/O.
    pub fn check_file(&mut self, source: &Source, max: u64, known: LastRead, now: Instant) -> Option<Change> {
        let read = match Stamp::of(source.path()) {
            Ok(stamp) if !self.must_read(&stamp, known) => {
                self.check(CheckResult::SameStamp, known, now);
                return None;
            }
            Ok(_) => source.read(max),
            Err(error) => Err(error),
        };
        let stamp = read.as_ref().ok().map(|content| content.stamp);
        let result = CheckResult::Read(Observed::of(&read), stamp);
        self.check(result, known, now)?;
        Some(Change { read, after: known.number })
    }
}

/// What [`watch`] should do at its next check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interest {
    /// Look for a change, in a file of up to this many bytes.
    Changes {
        /// The size limit.
        max_size: u64,
    },
    /// Nothing: the next load is up to SIGHUP.
    None,
}

/// Polls the file until this future is dropped. Whenever the content or read error differs from `last_read`, passes
/// it to `on_change`.
///
/// Checks run on the runtime's blocking threads, one at a time.
pub async fn watch(
    source: Source,
    last_read: SharedLastRead,
    interest: impl Fn() -> Interest,
    every: Duration,
    mut on_change: impl FnMut(Change),
) {
    let mut watcher = Watcher::default();
    loop {
        tokio::time::sleep(every).await;
        let (source, known, interest) = (source.clone(), last_read.get(), interest());
        let check = tokio::task::spawn_blocking(move || {
            // Only a read has a use for the result.
            let _ = source.check_writers();
            let change = match interest {
                Interest::Changes { max_size } => {
                    watcher.check_file(&source, max_size, known, Instant::now())
                }
                Interest::None => None,
            };
            (watcher, change)
        });

        // This fails only when the runtime shuts down.
        let Ok((back, change)) = check.await else { return };
        watcher = back;
        if let Some(change) = change {
            on_change(change);
        }
    }
}
