//! Finds a standby that holds the gate much longer than the others, and keeps it out for a growing time (rule 3).

use std::time::Duration;

use common::Backoff;

/// A standby may be this much later than the others, as one in another data centre is.
const TOLERANCE: Duration = Duration::from_millis(100);
/// It is slow once clients have waited this long for it alone. That is above the silence after which a standby is
/// given up, so one that has only crashed is not kept out.
const MOST_DELAY: Duration = Duration::from_millis(1500);
/// Of the time that passes, this share is forgiven, so that rare delays never add up.
const FORGIVEN_SHARE: u32 = 10;
const EXCLUSION: Backoff = Backoff::new(Duration::from_secs(15), Duration::from_secs(600));

/// How long the gate waits for one standby alone. It follows one change at a time.
#[derive(Debug, Default)]
pub(crate) struct Lateness {
    wait: Option<Wait>,
    /// The delays so far, less what was forgiven until `counted_at`.
    delay: Duration,
    counted_at: Duration,
}

#[derive(Debug)]
struct Wait {
    number: u64,
    began: Duration,
    /// When enough other copies had the change for the gate to open without this one.
    others_done: Option<Duration>,
}

impl Wait {
    /// A large sync takes long on every disk, and longer on some. So only a wait counts that is several times that
    /// for the others.
    fn delay(&self, now: Duration) -> Duration {
        let Some(others_done) = self.others_done else { return Duration::ZERO };
        let others_took = others_done.saturating_sub(self.began);
        let delay = now.saturating_sub(others_done);

        if delay > TOLERANCE.max(others_took * 2) { delay } else { Duration::ZERO }
    }
}

impl Lateness {
    /// The gate waits for this change.
    pub(crate) fn awaited(&mut self, now: Duration, number: u64) {
        self.wait.get_or_insert(Wait { number, began: now, others_done: None });
    }

    /// Takes the last change of this standby, and the last one that enough others have.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        confirmed: Option<u64>,
        confirmed_by_others: Option<u64>,
    ) {
        let Some(wait) = &mut self.wait else { return };
        if confirmed_by_others >= Some(wait.number) {
            wait.others_done.get_or_insert(now);
        }

        if confirmed >= Some(wait.number) {
            self.delay = self.delay_at(now);
            self.counted_at = now;
            self.wait = None;
        }
    }

    pub(crate) fn is_slow(&self, now: Duration) -> bool {
        self.delay_at(now) > MOST_DELAY
    }

    fn delay_at(&self, now: Duration) -> Duration {
        let forgiven = now.saturating_sub(self.counted_at) / FORGIVEN_SHARE;
        let current = self.wait.as_ref().map_or(Duration::ZERO, |wait| wait.delay(now));
        self.delay.saturating_sub(forgiven) + current
    }
}

/// The time for which a slow standby is kept out. It doubles unless the standby has done well for long.
#[derive(Debug)]
pub(crate) struct Exclusion {
    backoff: Backoff,
    pub(crate) until: Duration,
}

impl Default for Exclusion {
    fn default() -> Self {
        Self { backoff: EXCLUSION, until: Duration::ZERO }
    }
}

impl Exclusion {
    pub(crate) fn begin(&mut self, now: Duration) {
        self.until = now + self.backoff.after(now.saturating_sub(self.until), 1.0);
    }
}
