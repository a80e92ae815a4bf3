//! The driver, the only task that writes: maintains the connection, resends batches until their result is
//! known, and receives notifications.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use common::Backoff;
use redis::aio::MultiplexedConnection;
use tokio::sync::{mpsc, oneshot};

use super::connection::{self, HelloReply, KnownLog, Push};
use super::notifications;
use super::op::{Batch, OnResult, Op};
use super::options::RedisOpenError;
use super::shared::Inner;
use crate::LogError;

/// Intervals for re-reading the shared view while it changes, and for removing old entries.
pub(super) const VIEW_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(500);
/// Requests wait this long for a broken connection to come back before they are refused.
const SHORT_OUTAGE: Duration = Duration::from_millis(250);
/// Maximum back-off between reconnects.
const LONGEST_RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Why a connection ended.
enum ConnectionEnd {
    Stopped,
    Broken(String),
}

/// The driver task's state.
pub(super) struct Driver {
    pub(super) inner: Arc<Inner>,
    pub(super) commands: mpsc::Receiver<Op>,
    /// A request already taken from the queue, for the next batch.
    pub(super) deferred: Option<Op>,
    pub(super) inflight: Option<Batch>,
    pub(super) known: KnownLog,
    /// The last batch that contained delivery records.
    pub(super) last_recording: u64,
    pub(super) next_id: u64,
    /// When the connection was lost.
    broken: Instant,
    /// Whether a dial has succeeded.
    opened: bool,
    pub(super) stale_view: bool,
    pub(super) last_maintenance: Instant,
    pub(super) last_view: Instant,
    /// When Redis last refused writes for lack of memory.
    pub(super) short: Option<Instant>,
}

impl Driver {
    pub(super) fn new(inner: Arc<Inner>, commands: mpsc::Receiver<Op>) -> Self {
        let now = Instant::now();
        Self {
            inner,
            commands,
            deferred: None,
            inflight: None,
            known: KnownLog::default(),
            last_recording: 0,
            next_id: 0,
            broken: now,
            opened: false,
            stale_view: true,
            last_maintenance: now,
            last_view: now,
            short: None,
        }
    }

    /// Runs until the log is closed. Reports the result of the first connection attempt.
    pub(super) async fn run(mut self, ready: oneshot::Sender<Result<(), RedisOpenError>>) {
        let mut ready = Some(ready);
        let mut backoff = Backoff::new(Duration::from_millis(5), LONGEST_RECONNECT_PAUSE);
        let stop = self.inner.stop.subscribe();
        while !*stop.borrow() {
            let (push, mut pushed) = mpsc::unbounded_channel();
            let push = move |message: Push| drop(push.send(message));
            let (inner, known) = (self.inner.clone(), self.known.clone());
            let meeting = async move {
                let mut connection = connection::open(&inner, push).await?;
                let reply = connection::hello(&inner, &mut connection, &known).await?;
                Ok((connection, reply))
            };
            let ended = match self.refuse_while(meeting).await {
                Ok((mut connection, reply)) => {
                    self.compare_logs(reply);
                    let begun = Instant::now();
                    let end = self.serve(&mut connection, &mut pushed, &mut ready).await;
                    if begun.elapsed() > LONGEST_RECONNECT_PAUSE {
                        backoff.reset();
                    }
                    end
                }
                Err(error) => {
                    if let Some(ready) = ready.take() {
                        let _ = ready.send(Err(error));
                        break;
                    }
                    // Errors that report the outage name the log themselves.
                    ConnectionEnd::Broken(match error {
                        RedisOpenError::Unavailable { what, .. } => what,
                        other => other.to_string(),
                    })
                }
            };
            match ended {
                ConnectionEnd::Stopped => break,
                ConnectionEnd::Broken(what) => self.handle_disconnect(&what),
            }
            self.refuse_while(tokio::time::sleep(backoff.next(rand::random()))).await;
        }
        let closed = LogError::Closed;
        self.inner.core().disconnected();
        self.commands.close();
        let deferred = self.deferred.take();
        let inflight = self.inflight.take().into_iter().flat_map(|batch| batch.ops).map(|(_, op)| op);
        inflight.chain(deferred).for_each(|op| op.refuse(&closed));
        while let Ok(op) = self.commands.try_recv() {
            op.refuse(&closed);
        }
    }

    /// Awaits `doing` while there is no connection. Requests are refused after a grace period.
    async fn refuse_while<T>(&mut self, doing: impl Future<Output = T>) -> T {
        let mut stop = self.inner.stop.subscribe();
        let mut doing = std::pin::pin!(doing);
        let reconnect_deadline = self.broken + self.inner.options.reconnect_timeout;
        loop {
            let (grace_end, now) = (self.broken + SHORT_OUTAGE, Instant::now());
            let awaited = self.inflight.as_ref().is_some_and(Batch::is_awaited);
            tokio::select! {
                biased;
                done = doing.as_mut() => return done,
                () = until(grace_end), if now < grace_end => self.refuse_deferred(),
                op = self.commands.recv(), if now >= grace_end && self.opened && !*stop.borrow() => match op {
                    Some(op) => op.refuse(&self.inner.outage_error()),
                    None => tokio::time::sleep(VIEW_INTERVAL).await,
                },
                () = until(reconnect_deadline), if awaited => self.report_unknown_results(),
                _ = stop.changed() => {}
            }
        }
    }

    fn refuse_deferred(&mut self) {
        if let Some(op) = self.deferred.take() {
            op.refuse(&self.inner.outage_error());
        }
    }

    fn report_unknown_results(&mut self) {
        let what = self.inner.outage.borrow().clone().unwrap_or_default();
        if let Some(batch) = &mut self.inflight {
            batch.report_unknown_results(&self.inner.options.address(), &what);
        }
    }

    /// Marks the log as unavailable.
    fn handle_disconnect(&mut self, what: &str) {
        let changed = self.inner.outage.send_replace(Some(what.to_owned())).is_none();
        if changed {
            self.broken = Instant::now();
            tracing::error!(log = %self.inner.options.address(), error = what,
                "cannot reach the update log: writes are refused until it is back");
        }
        self.inner.core().disconnected();
        let inner = self.inner.clone();
        self.inner.handle.spawn(async move { inner.drop_bulk().await });
    }

    /// Compares the log with what this process knew of it, and reports what was lost.
    fn compare_logs(&mut self, reply: HelloReply) {
        let log = self.inner.options.address();
        if self.known.id.is_empty() && reply.epoch == 1 && reply.next == 1 {
            tracing::info!(%log, id = %reply.id, "created a new update log");
        } else if reply.epoch != self.known.epoch && !self.known.id.is_empty() {
            tracing::warn!(%log, epoch = reply.epoch, "Redis was restarted, or another server took over");
        }
        if reply.lost_from < self.known.next || reply.lost_batches > 0 {
            let lost = self.known.next.saturating_sub(reply.lost_from);
            tracing::error!(%log, lost, from = reply.lost_from, to = self.known.next.saturating_sub(1),
                records = reply.lost_batches,
                "Redis lost the end of the log: these writes were acknowledged, but nodes that have not \
                 received them never will; deliveries may be repeated");
            let mut core = self.inner.core();
            core.lost += lost.max(u64::from(reply.lost_batches > 0));
            core.usage.lost = core.lost;
            core.forget_from(reply.lost_from);
            drop(core);
            if self.last_recording > self.known.acknowledged - reply.lost_batches.min(self.known.acknowledged)
            {
                self.reset_claims();
            }
        }
        self.known.next = self.known.next.max(reply.next);
        (self.known.id, self.known.epoch) = (reply.id, reply.epoch);
        if let Some(batch) = &self.inflight {
            debug_assert_eq!(batch.number, self.known.acknowledged + 1);
        }
    }

    /// Drops all claims and queued records after Redis lost delivery records. Recording only the later
    /// deliveries would be wrong: the earlier writes would be resent and undo the later ones, which would not
    /// be.
    fn reset_claims(&mut self) {
        if let Some(batch) = &mut self.inflight {
            batch.ops.retain(|(_, op)| !matches!(op.then, OnResult::Record { .. }));
        }
        let mut core = self.inner.core();
        core.queued_records.clear();
        core.claimed_nodes.clear();
        drop(core);
        self.inner.claims.send_modify(|changes| *changes += 1);
    }

    /// Uses a connection until it breaks.
    async fn serve(
        &mut self,
        connection: &mut MultiplexedConnection,
        pushed: &mut mpsc::UnboundedReceiver<Push>,
        ready: &mut Option<oneshot::Sender<Result<(), RedisOpenError>>>,
    ) -> ConnectionEnd {
        if let Err(what) = self.resync(connection).await {
            return ConnectionEnd::Broken(what);
        }
        let mut stop = self.inner.stop.subscribe();
        loop {
            if let Err(what) = self.receive_notifications(pushed) {
                return ConnectionEnd::Broken(what);
            }
            if let Err(what) = self.read_claims(connection).await {
                return ConnectionEnd::Broken(what);
            }
            self.collect();
            if self.inflight.is_some() {
                match self.send(connection).await {
                    Ok(()) => self.online(ready),
                    Err(what) => return ConnectionEnd::Broken(what),
                }
                if !self.maintenance_due() {
                    continue;
                }
            } else {
                self.online(ready);
            }
            if let Err(what) = self.run_maintenance(connection).await {
                return ConnectionEnd::Broken(what);
            }
            if *stop.borrow() && self.is_idle() {
                return ConnectionEnd::Stopped;
            }
            let records_since = self.inner.core().records_since;
            let due = records_since.map(|since| since + self.inner.options.outcome_delay);
            if due.is_some_and(|due| due <= Instant::now()) {
                continue;
            }
            let next_maintenance = if self.stale_view {
                self.last_view + VIEW_INTERVAL
            } else {
                self.last_maintenance + MAINTENANCE_INTERVAL
            };
            tokio::select! {
                biased;
                message = pushed.recv() => if let Err(what) = self.handle_push(message) { return ConnectionEnd::Broken(what) },
                op = self.commands.recv(), if self.deferred.is_none() => match op {
                    Some(op) => self.deferred = Some(op),
                    None => return ConnectionEnd::Stopped,
                },
                () = self.inner.wake.notified() => {}
                () = until(due.unwrap_or(next_maintenance)), if due.is_some() => {}
                () = until(next_maintenance) => {}
                _ = stop.changed() => {}
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.inflight.is_none() && self.deferred.is_none() && self.inner.core().queued_records.is_empty()
    }

    pub(super) fn end_outage(&self) {
        if self.inner.outage.send_replace(None).is_some() && self.opened {
            tracing::info!(log = %self.inner.options.address(), "the update log is back");
        }
    }

    fn online(&mut self, ready: &mut Option<oneshot::Sender<Result<(), RedisOpenError>>>) {
        self.end_outage();
        self.opened = true;
        if let Some(ready) = ready.take() {
            let _ = ready.send(Ok(()));
        }
    }

    fn receive_notifications(&mut self, pushed: &mut mpsc::UnboundedReceiver<Push>) -> Result<(), String> {
        while let Ok(message) = pushed.try_recv() {
            self.handle_push(Some(message))?;
        }
        Ok(())
    }

    fn handle_push(&mut self, message: Option<Push>) -> Result<(), String> {
        match message {
            Some(Push::Notification(text)) => {
                self.stale_view |= notifications::handle(&self.inner, &text);
                self.known.next = self.known.next.max(self.inner.tail.borrow().0);
                Ok(())
            }
            Some(Push::Broken) | None => Err("the connection broke".into()),
        }
    }
}

async fn until(at: Instant) {
    tokio::time::sleep_until(at.into()).await;
}
