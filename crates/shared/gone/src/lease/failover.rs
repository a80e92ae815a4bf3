//! Tells users how long a failover takes at most. These times are only displayed, and decide nothing.

use std::time::Duration;

use super::timing::Timing;

/// Time from the release or end of a lease to a new holder.
const HANDOVER: Duration = Duration::from_millis(100);

/// How long a failover takes with a kind of lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The lock's URL scheme.
    pub kind: &'static str,
    /// After the holder was killed.
    pub after_death: Duration,
    /// After the holder shut down gracefully, or its child exited.
    pub after_release: Duration,
    /// After the store lost its data or restarted, with the holder dead.
    pub after_store_loss: Duration,
    /// After the start of a runner, if none was waiting when the holder died; `None` if there is no delay.
    pub after_start: Option<Duration>,
}

impl Failover {
    /// For a store whose leases end by its own clock. No driver is of this kind; [`Failover::observed`]
    /// builds on it.
    pub fn timed(kind: &'static str, timing: &Timing) -> Self {
        let after_death = timing.expiry + HANDOVER;
        let after_store_loss = after_death + timing.longest_redial();
        Self { kind, after_death, after_release: HANDOVER, after_store_loss, after_start: None }
    }

    /// For a store in which a new holder first watches an unreleased lease for one expiry, on its own clock: Redis,
    /// Consul, etcd.
    pub fn observed(kind: &'static str, timing: &Timing) -> Self {
        let timed = Self::timed(kind, timing);
        Self { after_start: Some(timed.after_death), ..timed }
    }

    /// For a kernel lock, which is released when the process that holds it exits.
    pub fn by_kernel(kind: &'static str) -> Self {
        Self {
            kind,
            after_death: HANDOVER,
            after_release: HANDOVER,
            after_store_loss: HANDOVER,
            after_start: None,
        }
    }

    /// The table that `--check-config` prints: one line per duration, with an explanation.
    pub fn table(&self, timing: &Timing) -> String {
        let mut table = format!("lock: {}\n", self.kind);
        let mut add_row = |name: &str, time: Duration, explanation: &str| {
            let seconds = format!("{:.3}s", time.as_secs_f64());
            table.push_str(&format!("{name:<26}{seconds:>10}  {explanation}\n"));
        };

        add_row("expiry", timing.expiry, "the lease ends this long after a renewal reached the store");
        add_row("renewal", timing.extend_every, "interval between renewal requests");
        add_row(
            "margin",
            timing.margin,
            "1 % of the expiry + 50ms: clock drift, and time for killed processes to exit",
        );
        add_row(
            "SIGTERM after",
            timing.stop_after(),
            "after the last successful renewal was sent: expiry - margin - grace",
        );
        add_row("grace", timing.grace, "from SIGTERM to SIGKILL");
        add_row("deadline", timing.kill_after(), "without a renewal: SIGKILL, expiry - margin");

        add_row("failover, holder killed", self.after_death, "at most, from its death");
        add_row("failover, holder stops", self.after_release, "at most, from its command's exit");
        add_row(
            "failover, store lost",
            self.after_store_loss,
            "at most, from the store's return, if no holder survived",
        );
        if let Some(after_start) = self.after_start {
            add_row(
                "failover, nobody waited",
                after_start,
                "at most, from the start of a runner after the holder's death",
            );
        }

        table
    }
}
