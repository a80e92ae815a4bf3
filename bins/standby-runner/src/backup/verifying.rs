//! Reads all of the backup's data again and again, slowly enough not to disturb its machine. It blocks.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use super::following::{Following, Topic};

const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
const SHORTEST_SLEEP: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A pass follows each new copy, but only after a rest of so many times the length of the last pass.
const REST_PER_WORK: u32 = 3;
/// A backup that gets no new copies is verified this often.
const LONGEST_INTERVAL: Duration = Duration::from_secs(86_400);

pub(super) fn keep_verifying(shared: &Following) -> Infallible {
    loop {
        let began = Instant::now();
        let newest_copy = shared.follower.newest_copy();
        let verified = shared.follower.archive().verify(&mut gentle_pace());

        let explain = |error| format!("it cannot read its own data ({error:#}): check its disk");
        shared.outcome(Topic::Verifying, verified.err().map(explain));

        let rested_after = began.elapsed() * (1 + REST_PER_WORK);
        let copies = shared.follower.archive().count_copies();

        // If the owner deletes a copy, the changes after it count as those of the one before.
        let have_copies_changed = || {
            shared.follower.newest_copy() != newest_copy || shared.follower.archive().count_copies() != copies
        };
        let is_due = || began.elapsed() >= rested_after && have_copies_changed();
        while !is_due() && began.elapsed() < LONGEST_INTERVAL {
            std::thread::sleep(LOOK_EVERY);
        }
    }
}

fn gentle_pace() -> impl FnMut(u64) {
    let mut owed = Duration::ZERO;
    move |bytes| {
        owed += Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        if owed >= SHORTEST_SLEEP {
            std::thread::sleep(std::mem::take(&mut owed));
        }
    }
}
