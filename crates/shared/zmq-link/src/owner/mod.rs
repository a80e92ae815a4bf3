//! The owner: the only task that touches the sockets of a link.

mod close;
mod driver;
mod held;
mod monitor;
mod open;
mod pending;
mod readiness;
mod reconnect;
mod sender_auth;

use std::collections::HashMap;
use std::future::{pending, poll_fn};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use zmq::{Context, Message, Socket};

pub use self::pending::CloseReport;

use self::driver::{Driver, Scratch, Side};
use self::held::Held;
use self::monitor::Monitor;
use self::readiness::Readiness;
use self::reconnect::Reconnector;
use self::sender_auth::SenderAuth;
use crate::error::LinkError;
use crate::key::KeyPair;
use crate::log_kinds::ThrottleByKind;
use crate::message::{Peer, PeerId};
use crate::options::{DealerOptions, RouterOptions, Security, ServerSecurity, SocketOptions};
use crate::shared::Shared;
use crate::zap::{Domain, Zap};

/// A newly opened socket: its ID, shared state and address.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) id: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) endpoint: String,
}

/// Each socket's name and close report.
pub(crate) type Reports = Vec<(Arc<str>, CloseReport)>;

/// A command from a handle to the owner.
pub(crate) enum Command {
    Router(RouterOptions, oneshot::Sender<Result<Opened, LinkError>>),
    Dealer(DealerOptions, oneshot::Sender<Result<Opened, LinkError>>),
    Rebind(u64, KeyPair, oneshot::Sender<Result<(), LinkError>>),
    Close(u64, Duration, Option<oneshot::Sender<CloseReport>>),
    CloseAll(Duration, Option<oneshot::Sender<Reports>>),
}

/// Commands from the handles to the owner.
#[derive(Debug)]
pub(crate) struct CommandQueue {
    pub(crate) waker: Arc<Notify>,
    pending: AtomicBool,
    commands: Mutex<Option<Vec<Command>>>,
}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Command")
    }
}

impl CommandQueue {
    pub(crate) fn new() -> Self {
        Self {
            waker: Arc::default(),
            pending: AtomicBool::new(false),
            commands: Mutex::new(Some(Vec::new())),
        }
    }

    /// Returns `false` if the owner has exited, dropping the command and its reply channel.
    pub(crate) fn push(&self, command: Command) -> bool {
        let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(commands) = commands.as_mut() else { return false };
        commands.push(command);
        self.pending.store(true, SeqCst);
        self.waker.notify_one();
        true
    }

    fn fetch(&self) -> Vec<Command> {
        if !self.pending.swap(false, SeqCst) {
            return Vec::new();
        }
        let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        commands.as_mut().map(std::mem::take).unwrap_or_default()
    }

    fn close(&self) {
        *self.commands.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// The task that owns the sockets of a link.
pub(crate) struct Owner {
    commands: Arc<CommandQueue>,
    context: Context,
    zap: Zap,
    drivers: Vec<Driver>,
    /// When to service each driver; `None` means only when it is signalled.
    due: HashMap<u64, Option<Instant>>,
    next_id: u64,
    ending: bool,
    reports: Reports,
    replies: Vec<oneshot::Sender<Reports>>,
    expected: Vec<(Arc<str>, oneshot::Receiver<CloseReport>)>,
}

impl Owner {
    pub(crate) fn new(commands: Arc<CommandQueue>, context: Context, zap: Zap) -> Self {
        Self {
            commands,
            context,
            zap,
            drivers: Vec::new(),
            due: HashMap::new(),
            next_id: 0,
            ending: false,
            reports: Vec::new(),
            replies: Vec::new(),
            expected: Vec::new(),
        }
    }

    /// Runs until all sockets are closed, so that the final drop has no messages to wait for.
    pub(crate) async fn run(mut self) {
        loop {
            for command in self.commands.fetch() {
                self.execute(command);
            }
            let again = self.service();
            self.forget_done();
            if self.ending && self.drivers.is_empty() {
                break;
            }
            if again {
                // Let readers on this thread run.
                tokio::task::yield_now().await;
            } else {
                self.sleep().await;
            }
        }
        self.commands.close();
        for (name, mut report) in self.expected.drain(..) {
            self.reports.extend(report.try_recv().ok().map(|report| (name, report)));
        }
        // Drop the ZAP thread and the context before sending the reports, so that all descriptors and ports
        // are free by then.
        let (reports, replies) = (std::mem::take(&mut self.reports), std::mem::take(&mut self.replies));
        // Dropping them blocks on libzmq's threads.
        let _ = tokio::task::spawn_blocking(move || drop(self)).await;
        for reply in replies {
            // The caller may have stopped waiting.
            let _ = reply.send(reports.clone());
        }
    }

    /// Services each socket that may have something to do. Returns whether any has more.
    fn service(&mut self) -> bool {
        let now = Instant::now();
        let mut again = false;
        for driver in &mut self.drivers {
            let due = self.due.entry(driver.id).or_default();
            if !driver.shared.signal.is_raised() && due.is_none_or(|due| now < due) {
                continue;
            }
            let (next, stopped) = driver.service(now);
            let end = driver.advance_close(now, stopped);
            let more = next.again || end.again;
            *due = if more { Some(now) } else { next.by.into_iter().chain(end.by).min() };
            again |= more;
        }
        again
    }

    /// Waits until there is something to do.
    async fn sleep(&mut self) {
        let Self { commands, drivers, due, .. } = self;
        let by = due.values().flatten().min().copied();
        let ready = poll_fn(|context| {
            let now = Instant::now();
            let mut signalled = false;
            for driver in drivers.iter_mut().filter(|driver| driver.readiness.poll(context)) {
                due.insert(driver.id, Some(now));
                signalled = true;
            }
            if signalled { Poll::Ready(()) } else { Poll::Pending }
        });
        let late = async {
            match by {
                Some(by) => tokio::time::sleep_until(by.into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = commands.waker.notified() => {}
            () = ready => {}
            () = late => {}
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Router(options, reply) => drop(reply.send(self.open_router(&options))),
            Command::Dealer(options, reply) => drop(reply.send(self.open_dealer(options))),
            Command::Rebind(id, key, reply) => {
                if let Some(driver) = self.drivers.iter_mut().find(|driver| driver.id == id) {
                    driver.rebind(&key, reply);
                    self.due.insert(id, Some(Instant::now()));
                }
            }
            Command::Close(id, linger, reply) => {
                if let Some(driver) = self.drivers.iter_mut().find(|driver| driver.id == id) {
                    driver.close(linger, reply);
                    self.due.insert(id, Some(Instant::now()));
                }
            }
            Command::CloseAll(linger, reply) => {
                self.ending = true;
                self.replies.extend(reply);
                for driver in &mut self.drivers {
                    let (sender, report) = oneshot::channel();
                    self.expected.push((Arc::clone(&driver.shared.name), report));
                    driver.close(linger, Some(sender));
                    self.due.insert(driver.id, Some(Instant::now()));
                }
            }
        }
    }

    fn forget_done(&mut self) {
        let Self { drivers, due, zap, .. } = self;
        drivers.retain(|driver| {
            if driver.is_done() {
                due.remove(&driver.id);
                zap.remove(&domain_name(driver.id));
            }
            !driver.is_done()
        });
    }

    fn open_router(&mut self, options: &RouterOptions) -> Result<Opened, LinkError> {
        let id = self.new_id(&options.socket)?;
        let shared = Arc::new(Shared::new(&options.socket, Arc::clone(&self.commands.waker)));
        let mut socket = open::router(&self.context, options, &domain_name(id))?;
        let mut monitor = self.watch(&socket, id, &shared, &options.socket)?;
        let mut allowed = None;
        if let Security::Curve { key, allowed: keys } = &options.security {
            let domain = Arc::new(Domain::new(keys.clone(), Arc::clone(&shared)));
            self.zap.add(domain_name(id), Arc::clone(&domain));
            monitor.own_key(key.public().id());
            monitor.domain(domain);
            allowed = Some(keys.clone());
        }
        let endpoint = open::bind(&mut socket, &options.socket.name, &options.endpoint)
            .inspect_err(|_| self.zap.remove(&domain_name(id)))?;
        let senders = SenderAuth::new(allowed);
        self.add(Opened { id, shared, endpoint }, &options.socket, socket, monitor, Side::Listens(senders))
    }

    fn open_dealer(&mut self, options: DealerOptions) -> Result<Opened, LinkError> {
        let id = self.new_id(&options.socket)?;
        let shared = Arc::new(Shared::new(&options.socket, Arc::clone(&self.commands.waker)));
        let mut socket = open::dealer(&self.context, &options)?;
        let mut monitor = self.watch(&socket, id, &shared, &options.socket)?;
        monitor.server(options.endpoint.clone(), options.warn_of_handshakes);
        if let ServerSecurity::Curve { key, .. } = &options.security {
            monitor.own_key(key.public().id());
        }
        open::connect(&mut socket, &options)?;
        let opened = Opened { id, shared, endpoint: options.endpoint.clone() };
        let socket_options = options.socket.clone();
        self.add(
            opened,
            &socket_options,
            socket,
            monitor,
            Side::Connects(Box::new(Reconnector::new(options))),
        )
    }

    /// Allocates a socket ID. IDs are never reused, because libzmq cleans up a failed open asynchronously.
    fn new_id(&mut self, options: &SocketOptions) -> Result<u64, LinkError> {
        if self.ending {
            return Err(LinkError::Closed);
        }
        options.check()?;
        self.next_id += 1;
        Ok(self.next_id)
    }

    fn watch(
        &self,
        socket: &Socket,
        id: u64,
        shared: &Arc<Shared>,
        options: &SocketOptions,
    ) -> Result<Monitor, LinkError> {
        Monitor::start(&self.context, socket, id, Arc::clone(shared)).map_err(|error| LinkError::Option {
            socket: options.name.clone(),
            option: "monitor",
            source: error.into(),
        })
    }

    fn add(
        &mut self,
        opened: Opened,
        options: &SocketOptions,
        socket: Socket,
        monitor: Monitor,
        side: Side,
    ) -> Result<Opened, LinkError> {
        let readiness = Readiness::of(&socket, &monitor).map_err(|source| LinkError::Option {
            socket: options.name.clone(),
            option: "FD",
            source,
        })?;
        let address = Some(opened.endpoint.as_str().into());
        self.drivers.push(Driver {
            id: opened.id,
            shared: Arc::clone(&opened.shared),
            options: options.clone(),
            readiness,
            socket: Some(socket),
            monitor,
            endpoint: opened.endpoint.clone(),
            is_up: matches!(side, Side::Listens(_)),
            side,
            server: Arc::new(Peer { id: PeerId::default(), name: None, key: None, address, tcp: None }),
            waiting: HashMap::new(),
            held: Held::default(),
            closing: None,
            rebinding: None,
            frame: Message::new(),
            scratch: Scratch::default(),
            log_throttle: ThrottleByKind::default(),
        });
        self.due.insert(opened.id, Some(Instant::now()));
        Ok(opened)
    }
}

fn domain_name(id: u64) -> String {
    format!("socket-{id}")
}
