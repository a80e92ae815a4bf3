//! Notices the changes of other programs in a copy.
//!
//! A [seal](crate::seal) keeps most of them out, but not one that has entered the directory earlier, or that has a
//! mount namespace into which the seal does not reach.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use mirror::{OwnChanges, RelativePath, Time, Trail, Tree};
use parking_lot::Mutex;
use standby::Position;

/// How long one search takes at most.
pub(crate) const LONGEST_SEARCH: Duration = Duration::from_secs(10);
/// How long a takeover waits for the search of a copy that has a seal.
pub(crate) const LONGEST_SEARCH_UNDER_SEAL: Duration = Duration::from_secs(1);
const LONGEST_TICK: Duration = Duration::from_millis(20);

/// When the last look began, and a position that the copy had passed by then.
#[derive(Clone, Copy)]
struct Baseline {
    time: SystemTime,
    passed: Position,
}

#[derive(Default)]
pub(crate) struct Lookout(Mutex<Option<Baseline>>);

impl Lookout {
    /// A path that another program has certainly changed since the last call, if one is found in time. It blocks.
    pub(crate) fn look(
        &self,
        tree: &Tree,
        trail: &Trail,
        limit: Duration,
    ) -> io::Result<Option<RelativePath>> {
        let mut baseline = self.0.lock();
        let last_span = trail.history().spans.pop();
        let began = SystemTime::now();

        // From here on, no change gets a time before `began`. If the clock was set back, it has to catch up first.
        if !has_file_time_passed(began) || baseline.is_some_and(|last| last.time > began) {
            return Ok(None);
        }

        let passed = last_span.map(|span| Position { epoch: span.epoch, number: span.last });
        let next = passed.map(|passed| Baseline { time: began, passed });
        let Some(last) = std::mem::replace(&mut *baseline, next) else { return Ok(None) };

        let found = OwnChanges::noted(trail, last.passed, last.time).find_other(tree, began, limit)?;
        Ok(found.filter(|other| other.is_certain).map(|other| other.path))
    }

    /// Forgets the last look, and allows no other until the result is dropped. Call it when a refill ends: the trail
    /// has no note of that if the copy returns to the position that it had.
    pub(crate) fn restart(&self) -> impl Drop {
        let mut baseline = self.0.lock();
        *baseline = None;
        baseline
    }
}

/// Waits for that, up to a tick.
fn has_file_time_passed(moment: SystemTime) -> bool {
    let deadline = Instant::now() + LONGEST_TICK;
    while file_time_now() <= moment && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    file_time_now() > moment
}

/// The clock from which files get their times. It lags behind the usual one by up to a tick.
pub(crate) fn file_time_now() -> SystemTime {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
    Time(now.tv_sec, now.tv_nsec).into()
}
