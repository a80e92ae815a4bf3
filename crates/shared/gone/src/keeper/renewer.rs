//! The task that contends for the lease and renews it: runs the state machine with a real clock and a real store.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use crate::error::LockError;
use crate::lease::rules::{Contender, Reply, Request, Standing};
use crate::lease::{Command, End, Input, Lease, RequestId, State};
use crate::lock::{Id, Listener, Lock, News, Session};

use super::DesiredChild;
use super::clock::{self, Timer};

/// Minimum interval between log lines about one outage.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Capacity of the queue of store notifications.
const MAX_NOTIFICATIONS: usize = 16;

type Opened = Result<Box<dyn Session>, LockError>;
type Answered = (Box<dyn Session>, RequestId, Result<Reply, LockError>);

/// The operation on the store that is in progress. Dropping it cancels it.
enum StoreOperation {
    Idle,
    Open(Pin<Box<dyn Future<Output = Opened> + Send>>),
    Ask(Pin<Box<dyn Future<Output = Answered> + Send>>),
}

enum StoreResult {
    Opened(Opened),
    Answered(Answered),
}

pub(super) struct LeaseRenewer {
    lock: Arc<dyn Lock>,
    id: Id,
    from: Contender,
    lease: Lease,
    /// That of the operation in progress.
    timeout: Duration,
    state: watch::Sender<State>,
    session: Option<Box<dyn Session>>,
    operation: StoreOperation,
    /// Incremented for each session. Notifications from earlier sessions are ignored.
    session_number: u64,
    notify: mpsc::Sender<(u64, News)>,
    notifications: mpsc::Receiver<(u64, News)>,
    /// Why the last attempt to reach the store failed.
    outage: watch::Sender<Option<String>>,
    /// When the outage was last logged.
    last_logged: Duration,
    /// The current quarantine was logged. Each reconnection shows it anew.
    quarantine_logged: bool,
}

impl LeaseRenewer {
    pub(super) fn new(
        lock: Arc<dyn Lock>,
        id: Id,
        from: Contender,
        lease: Lease,
        state: watch::Sender<State>,
        outage: watch::Sender<Option<String>>,
    ) -> Self {
        let (notify, notifications) = mpsc::channel(MAX_NOTIFICATIONS);
        Self {
            lock,
            id,
            from,
            timeout: lease.request_timeout(),
            lease,
            state,
            session: None,
            operation: StoreOperation::Idle,
            session_number: 0,
            notify,
            notifications,
            outage,
            last_logged: Duration::ZERO,
            quarantine_logged: false,
        }
    }

    pub(super) async fn run(
        mut self,
        timer: Timer,
        mut inputs: mpsc::UnboundedReceiver<Input>,
        desired_child: watch::Sender<DesiredChild>,
    ) {
        let mut input = Input::Tick;
        loop {
            let commands = self.lease.handle(clock::now(), input, rand::random());
            // Before the orders, so that a child that must stop never sees the lease as held.
            self.publish();
            for command in commands {
                self.perform(command, &desired_child);
            }
            let Some(wake_at) = self.lease.wake_at() else { return };
            input = tokio::select! {
                biased;
                // `None` (a dropped handle) disables this branch; the others still run.
                Some(given) = inputs.recv() => given,
                () = timer.until(wake_at) => Input::Tick,
                done = self.operation.done() => self.done(done),
                Some((session_number, notification)) = self.notifications.recv() => match notification {
                    _ if session_number != self.session_number => Input::Tick,
                    News::Changed => Input::Changed,
                    News::Broken => {
                        self.close_session();
                        Input::Disconnected
                    }
                },
            };
        }
    }

    fn publish(&mut self) {
        let now = self.lease.state(clock::now());
        let id = &self.id;
        let was_logged = self.quarantine_logged;
        match now {
            State::Waiting { standing: None, .. } => {}
            // Right after a reconnection the standing is the old one, and the outage may be its cause.
            State::Waiting { standing: Some(Standing::Quarantine), .. } if self.outage.borrow().is_some() => {
            }
            State::Waiting { standing: Some(Standing::Quarantine), .. } => self.quarantine_logged = true,
            _ => self.quarantine_logged = false,
        }
        if self.quarantine_logged && !was_logged {
            tracing::info!(%id, "the store does not know who held the lease: waiting one expiry");
        }
        self.state.send_if_modified(|state| {
            if *state == now {
                return false;
            }
            match &now {
                State::Held { token, .. } if !matches!(state, State::Held { .. }) => {
                    tracing::info!(%id, token, "acquired the lease");
                }
                State::Stopping { token, .. } if !matches!(state, State::Stopping { .. }) => {
                    tracing::info!(%id, token, "the lease is ending");
                }
                State::Ended(End::OtherExpiry { recorded }) => {
                    tracing::error!(%id, ?recorded, "other nodes use this id with a different expiry");
                }
                _ => tracing::debug!(%id, state = ?now, "lease"),
            }
            *state = now;
            true
        });
    }

    fn perform(&mut self, command: Command, desired_child: &watch::Sender<DesiredChild>) {
        match command {
            Command::Dial => self.open(),
            Command::Hangup => {
                if !matches!(self.operation, StoreOperation::Idle) && self.lease.wake_at().is_some() {
                    let silent = LockError::Silent { lock: self.lock.address(), within: self.timeout };
                    self.report_outage(&silent);
                }
                self.close_session();
            }
            Command::Send { id, request } => self.ask(id, request),
            Command::Arm { stop_at, kill_at } => {
                desired_child.send_modify(|desired| desired.armed = Some((stop_at, kill_at)));
            }
            Command::Start { token } => desired_child.send_modify(|desired| {
                (desired.starts, desired.token) = (desired.starts + 1, token);
            }),
        }
    }

    fn open(&mut self) {
        self.session_number += 1;
        let (notify, session_number) = (self.notify.clone(), self.session_number);
        let listener: Listener = Arc::new(move |what| {
            // If the queue is full, the waiting notifications already cause a new read.
            let _ = notify.try_send((session_number, what));
        });
        let (lock, id, from) = (self.lock.clone(), self.id.clone(), self.from.clone());
        let timeout = self.lease.request_timeout();
        self.timeout = timeout;
        self.operation =
            StoreOperation::Open(Box::pin(async move { lock.open(&id, &from, timeout, listener).await }));
    }

    fn close_session(&mut self) {
        (self.session, self.operation) = (None, StoreOperation::Idle);
    }

    /// Logs an outage immediately, and a changed reason after [`LOG_INTERVAL`].
    fn report_outage(&mut self, error: &LockError) {
        let (why, now) = (error.to_string(), clock::now());
        let before = self.outage.send_replace(Some(why.clone()));
        let should_log = before.is_none() || before != Some(why) && now >= self.last_logged + LOG_INTERVAL;
        if should_log {
            self.last_logged = now;
            tracing::warn!(id = %self.id, %error, "cannot reach the lock store, retrying");
        }
    }

    fn ask(&mut self, number: RequestId, request: Request) {
        let Some(mut session) = self.session.take() else { return };
        self.timeout = self.lease.request_timeout();
        self.operation = StoreOperation::Ask(Box::pin(async move {
            let reply = session.ask(&request).await;
            (session, number, reply)
        }));
    }

    fn done(&mut self, done: StoreResult) -> Input {
        self.operation = StoreOperation::Idle;
        match done {
            StoreResult::Opened(Ok(session)) => {
                self.session = Some(session);
                Input::Connected
            }
            StoreResult::Answered((session, id, Ok(reply))) => {
                self.session = Some(session);
                if self.outage.borrow().is_some() {
                    self.outage.send_replace(None);
                    tracing::info!(
                        id = %self.id,
                        lock = self.lock.address(),
                        "the lock store is reachable again"
                    );
                }
                Input::Answered { id, reply }
            }
            StoreResult::Opened(Err(error)) | StoreResult::Answered((_, _, Err(error))) => {
                self.report_outage(&error);
                self.close_session();
                Input::Disconnected
            }
        }
    }
}

impl StoreOperation {
    async fn done(&mut self) -> StoreResult {
        match self {
            Self::Idle => std::future::pending().await,
            Self::Open(open) => StoreResult::Opened(open.await),
            Self::Ask(ask) => StoreResult::Answered(ask.await),
        }
    }
}
