//! A state of the files that can be restored. No I/O.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use standby::Position;

/// In milliseconds, like all times here.
pub(crate) const SECOND: i64 = 1000;
/// A mark is taken this long before a full second, so that it counts for that second even if it is a little late.
const LEAD: i64 = 30;

/// At this time, by the primary's clock, its files were those of this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Every copy of the in-sync set has it, so it lies in the history of every successor.
    pub position: Position,
    /// In milliseconds since 1970.
    pub time: i64,
}

impl Mark {
    /// Read the time after the position, so that the mark has no change that is later than its time.
    pub fn new(position: Position, time: SystemTime) -> Self {
        Self { position, time: milliseconds(time) }
    }

    /// How long it is until the next mark is due.
    pub fn until_next(now: SystemTime) -> Duration {
        let since_due = (milliseconds(now) + LEAD).rem_euclid(SECOND);
        Duration::from_millis((SECOND - since_due).unsigned_abs())
    }

    /// The first full second for which it counts.
    pub fn second(self) -> i64 {
        (self.time + SECOND - 1).div_euclid(SECOND) * SECOND
    }
}

pub(crate) fn milliseconds(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(number: u64, time: i64) -> Mark {
        Mark { position: Position { epoch: 1, number }, time }
    }

    #[test]
    fn marks_are_due_just_before_each_second() {
        let wait_at = |time| Mark::until_next(UNIX_EPOCH + Duration::from_millis(time)).as_millis();
        assert_eq!([0, 969, 970, 999].map(wait_at), [970, 1, 1000, 971]);
        assert_eq!([970, 1000, 1001].map(|time| mark(0, time).second()), [1000, 1000, 2000]);
    }
}
