//! The lease renewer: the task that runs the state machine with a real clock and a real store.
//!
//! It decides nothing itself. It turns events into inputs, and performs the commands that come back.
//!
//! **It never waits for the store alone.** A connection attempt or a request is polled beside the timer, so a store
//! that hangs cannot delay a deadline.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

use crate::error::LockError;
use crate::lease::rules::{Contender, Reply, Request};
use crate::lease::{Command, Input, Lease, RequestId};
use crate::lock::{Id, Listener, Lock, News, Session};

use super::clock::{self, Timer};
use super::orders::{Deadlines, OrderSender};
use super::reporting::{OutageReporter, StatePublisher};

/// Capacity of the queue of notifications from the store.
const MAX_NOTIFICATIONS: usize = 16;

/// The operation on the store that is in progress, if any. Dropping it cancels it.
struct StoreOperation(Option<Pin<Box<dyn Future<Output = StoreResult> + Send>>>);

/// The outcome of a [`StoreOperation`].
enum StoreResult {
    Opened(Result<Box<dyn Session>, LockError>),
    /// A request owns the session while it is pending, and returns it here.
    Responded {
        session: Box<dyn Session>,
        id: RequestId,
        reply: Result<Reply, LockError>,
    },
}

impl StoreOperation {
    const IDLE: Self = Self(None);

    fn start(operation: impl Future<Output = StoreResult> + Send + 'static) -> Self {
        Self(Some(Box::pin(operation)))
    }

    fn is_in_progress(&self) -> bool {
        self.0.is_some()
    }

    /// Never resolves while idle. Cancelling this call leaves the operation in progress.
    async fn result(&mut self) -> StoreResult {
        match &mut self.0 {
            Some(operation) => operation.await,
            None => std::future::pending().await,
        }
    }
}

/// A notification from the store, and the session that it came from.
struct Notification {
    session_number: u64,
    event: News,
}

pub(super) struct LeaseRenewer {
    lock: Arc<dyn Lock>,
    id: Id,
    contender: Contender,
    lease: Lease,
    state: StatePublisher,

    /// `None` without a connection, and while a request has the session.
    session: Option<Box<dyn Session>>,
    operation: StoreOperation,
    /// The timeout that the operation began with, for the error message. When it runs out, the state machine has
    /// already lengthened its own.
    operation_timeout: Duration,

    /// Counts the sessions, so that a late notification from an old one cannot close the current one.
    session_number: u64,
    notification_sender: mpsc::Sender<Notification>,
    notifications: mpsc::Receiver<Notification>,

    outage: OutageReporter,
}

impl LeaseRenewer {
    pub(super) fn new(
        lock: Arc<dyn Lock>,
        id: Id,
        contender: Contender,
        lease: Lease,
        state: StatePublisher,
        outage: OutageReporter,
    ) -> Self {
        let (notification_sender, notifications) = mpsc::channel(MAX_NOTIFICATIONS);
        let operation_timeout = lease.request_timeout();

        Self {
            lock,
            id,
            contender,
            lease,
            state,
            session: None,
            operation: StoreOperation::IDLE,
            operation_timeout,
            session_number: 0,
            notification_sender,
            notifications,
            outage,
        }
    }

    /// Runs until contending has ended. `inputs` come from the handle, and `orders` go to it.
    pub(super) async fn run(
        mut self,
        timer: Timer,
        mut inputs: mpsc::UnboundedReceiver<Input>,
        orders: OrderSender,
    ) {
        let mut input = Input::Tick;
        loop {
            let commands = self.lease.handle(clock::now(), input, rand::random());

            // The state goes out before the orders, so that a child that must stop never sees the lease as held.
            let state = self.lease.state(clock::now());
            self.state.publish(&self.id, state, &self.outage);
            for command in commands {
                self.perform(command, &orders);
            }

            let Some(wake_at) = self.lease.wake_at() else { return };
            input = tokio::select! {
                // In this order, so that a busy store cannot starve the handle or the timer.
                biased;
                // A dropped handle disables only this branch. The lease must still be released.
                Some(from_handle) = inputs.recv() => from_handle,
                () = timer.until(wake_at) => Input::Tick,
                result = self.operation.result() => self.on_store_result(result),
                Some(notification) = self.notifications.recv() => self.on_notification(notification),
            };
        }
    }

    fn perform(&mut self, command: Command, orders: &OrderSender) {
        match command {
            Command::Dial => self.open_session(),
            Command::Hangup => self.hang_up(),
            Command::Send { id, request } => self.send_request(id, request),
            Command::Arm { stop_at, kill_at } => orders.arm(Deadlines { stop_at, kill_at }),
            Command::Start { token } => orders.start(token),
        }
    }

    fn open_session(&mut self) {
        self.session_number += 1;
        let listener = self.listener();

        let lock = self.lock.clone();
        let id = self.id.clone();
        let contender = self.contender.clone();
        let timeout = self.lease.request_timeout();

        self.operation_timeout = timeout;
        self.operation = StoreOperation::start(async move {
            StoreResult::Opened(lock.open(&id, &contender, timeout, listener).await)
        });
    }

    /// A listener that queues the notifications of the current session.
    fn listener(&self) -> Listener {
        let sender = self.notification_sender.clone();
        let session_number = self.session_number;

        Arc::new(move |event| {
            // If the queue is full, the notifications in it already cause a new read.
            let _ = sender.try_send(Notification { session_number, event });
        })
    }

    fn send_request(&mut self, id: RequestId, request: Request) {
        let Some(mut session) = self.session.take() else { return };

        self.operation_timeout = self.lease.request_timeout();
        self.operation = StoreOperation::start(async move {
            let reply = session.ask(&request).await;
            StoreResult::Responded { session, id, reply }
        });
    }

    /// The state machine hangs up when an operation has timed out, and when it ends. Only the first is an outage.
    fn hang_up(&mut self) {
        let has_timed_out = self.operation.is_in_progress() && self.lease.wake_at().is_some();
        if has_timed_out {
            let error = LockError::Silent { lock: self.lock.address(), within: self.operation_timeout };
            self.outage.report_failure(&self.id, &error);
        }

        self.close_session();
    }

    fn close_session(&mut self) {
        self.session = None;
        self.operation = StoreOperation::IDLE;
    }

    fn on_store_result(&mut self, result: StoreResult) -> Input {
        self.operation = StoreOperation::IDLE;

        match result {
            // This does not end an outage yet: a store may accept connections and still fail every request.
            StoreResult::Opened(Ok(session)) => {
                self.session = Some(session);
                Input::Connected
            }
            StoreResult::Responded { session, id, reply: Ok(reply) } => {
                self.session = Some(session);
                self.outage.report_success(&self.id, self.lock.as_ref());
                Input::Answered { id, reply }
            }
            StoreResult::Opened(Err(error)) | StoreResult::Responded { reply: Err(error), .. } => {
                self.outage.report_failure(&self.id, &error);
                self.close_session();
                Input::Disconnected
            }
        }
    }

    fn on_notification(&mut self, notification: Notification) -> Input {
        if notification.session_number != self.session_number {
            return Input::Tick;
        }

        match notification.event {
            News::Changed => Input::Changed,
            News::Broken => {
                self.close_session();
                Input::Disconnected
            }
        }
    }
}
