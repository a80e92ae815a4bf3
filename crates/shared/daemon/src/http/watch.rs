//! Watches the connections of one accept loop, and closes those that time out.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;

use super::limits::Limits;
use super::progress::{HeadStage, Progress};
use crate::drain::Drain;

/// Timeout for an idle HTTP/2 client to acknowledge GOAWAY.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeouts of a connection.
#[derive(Debug, Clone, Copy)]
struct Times {
    header: Duration,
    idle: Duration,
    send: Duration,
}

/// What a sweep does with a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Keep,
    /// Ask the connection to accept no more requests and to close.
    Dismiss,
    End,
}

/// The connections of one accept loop, and how long each has been in its stage.
#[derive(Debug)]
pub(super) struct Watch {
    times: Times,
    interval: Duration,
    next_tick: Option<tokio::time::Instant>,
    connections: HashMap<u64, Connection>,
    next: u64,
}

#[derive(Debug)]
struct Connection {
    task: AbortHandle,
    progress: Arc<Progress>,
    status: ConnectionStatus,
}

/// The status of a connection at the last sweep.
#[derive(Debug)]
struct ConnectionStatus {
    stage: (u32, HeadStage),
    stage_since: Instant,
    unsent: Option<u64>,
    unsent_since: Instant,
    dismissed: Option<Instant>,
}

impl Watch {
    pub(super) fn new(limits: &Limits) -> Self {
        let times =
            Times { header: limits.header_timeout, idle: limits.idle_timeout, send: limits.send_timeout };
        let shortest = times.header.min(times.idle).min(times.send);
        let interval = (shortest / 20).clamp(Duration::from_millis(5), Duration::from_millis(500));
        Self { times, interval, next_tick: None, connections: HashMap::new(), next: 0 }
    }

    /// Watches this connection until it ends.
    pub(super) fn add(&mut self, task: AbortHandle, progress: Arc<Progress>) {
        let status = ConnectionStatus::new(Instant::now());
        self.connections.insert(self.next, Connection { task, progress, status });
        self.next += 1;
        let first_tick = || tokio::time::Instant::now() + self.interval;
        self.next_tick.get_or_insert_with(first_tick);
    }

    /// Resolves when it is time for a sweep; never while there are no connections.
    pub(super) async fn tick(&self) {
        match self.next_tick {
            Some(at) => tokio::time::sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// Forgets closed connections, and closes those that timed out. While draining, a connection without a request is
    /// closed, too: some clients open a spare one, which would delay the shutdown.
    pub(super) fn sweep(&mut self, draining: bool) {
        let now = Instant::now();
        let mut times = self.times;
        if draining {
            times.idle = times.idle.min(self.interval);
        }
        self.connections.retain(|_, connection| {
            if connection.task.is_finished() {
                return false;
            }
            let progress = &connection.progress;
            let verdict = connection.status.update(
                now,
                progress.stage(),
                progress.unsent(),
                progress.is_http2(),
                &times,
            );
            match verdict {
                Verdict::Keep => {}
                Verdict::Dismiss => progress.request_shutdown(),
                Verdict::End => connection.task.abort(),
            }
            verdict != Verdict::End
        });
        let any = !self.connections.is_empty();
        self.next_tick = any.then(|| tokio::time::Instant::now() + self.interval);
    }

    /// Waits until all connections are closed. Drops those that are still open when the drain expires.
    pub(super) async fn finish(mut self, drain: &Drain) {
        let mut expired = std::pin::pin!(drain.expired());
        // Sweeps often from here on, so that the shutdown does not wait for the next sweep.
        self.interval = self.interval.min(Duration::from_millis(20));
        self.next_tick = Some(tokio::time::Instant::now());
        while self.next_tick.is_some() {
            tokio::select! {
                () = self.tick() => self.sweep(true),
                () = &mut expired => break,
            }
        }
        self.connections.values().for_each(|connection| connection.task.abort());
    }
}

impl ConnectionStatus {
    const fn new(now: Instant) -> Self {
        let stage = (0, HeadStage::Serving);
        Self { stage, stage_since: now, unsent: None, unsent_since: now, dismissed: None }
    }

    /// Stores the current status, and decides about the connection.
    fn update(
        &mut self,
        now: Instant,
        stage: (u32, HeadStage),
        unsent: Option<u64>,
        http2: bool,
        times: &Times,
    ) -> Verdict {
        if unsent != self.unsent {
            (self.unsent, self.unsent_since) = (unsent, now);
        }
        if stage != self.stage {
            (self.stage, self.stage_since) = (stage, now);
        }
        if unsent.is_some() && now - self.unsent_since >= times.send {
            return Verdict::End;
        }
        let waited = now - self.stage_since;
        match (stage.1, self.dismissed) {
            (HeadStage::Head, _) if waited >= times.header => Verdict::End,
            (HeadStage::Idle, None) if waited >= times.idle && http2 => {
                self.dismissed = Some(now);
                Verdict::Dismiss
            }
            (HeadStage::Idle, None) if waited >= times.idle => Verdict::End,
            (HeadStage::Idle, Some(at)) if waited.min(now - at) >= GOAWAY_TIMEOUT => Verdict::End,
            _ => Verdict::Keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: Times = Times {
        header: Duration::from_secs(10),
        idle: Duration::from_secs(75),
        send: Duration::from_secs(60),
    };

    fn at(start: Instant, seconds: f32) -> Instant {
        start + Duration::from_secs_f32(seconds)
    }

    #[test]
    fn an_idle_http2_connection_gets_goaway_and_is_ended_unless_a_request_comes() {
        let start = Instant::now();
        let mut status = ConnectionStatus::new(start);
        let mut update = |seconds, stage| status.update(at(start, seconds), stage, None, true, &TIMES);
        assert_eq!(update(1.0, (1, HeadStage::Idle)), Verdict::Keep);
        assert_eq!(update(75.0, (1, HeadStage::Idle)), Verdict::Keep);
        assert_eq!(update(76.0, (1, HeadStage::Idle)), Verdict::Dismiss);
        assert_eq!(update(76.9, (1, HeadStage::Idle)), Verdict::Keep);
        // A request that was already in transit is served, however long it takes.
        assert_eq!(update(77.0, (2, HeadStage::Serving)), Verdict::Keep);
        assert_eq!(update(977.0, (2, HeadStage::Serving)), Verdict::Keep);
        assert_eq!(update(978.0, (2, HeadStage::Idle)), Verdict::Keep);
        assert_eq!(update(979.0, (2, HeadStage::Idle)), Verdict::End);
    }

    #[test]
    fn send_timeout_restarts_with_each_byte() {
        let start = Instant::now();
        let mut status = ConnectionStatus::new(start);
        let mut update = |seconds, unsent| {
            status.update(at(start, seconds), (1, HeadStage::Serving), unsent, false, &TIMES)
        };
        assert_eq!(update(1.0, Some(10)), Verdict::Keep);
        assert_eq!(update(60.0, Some(10)), Verdict::Keep);
        assert_eq!(update(60.5, Some(11)), Verdict::Keep);
        assert_eq!(update(120.0, Some(11)), Verdict::Keep);
        assert_eq!(update(120.4, None), Verdict::Keep);
        // With nothing to send, silence is not the client's fault.
        assert_eq!(update(999.0, None), Verdict::Keep);
        assert_eq!(update(1000.0, Some(11)), Verdict::Keep);
        assert_eq!(update(1060.0, Some(11)), Verdict::End);
    }
}
