//! The event loop of `register`.

use std::future::Future;
use std::io::{self, Write};
use std::pin::Pin;
use std::time::Duration;

use daemon::drain::Drain;
use daemon::forward::Forwarded;
use reception::Presence;
use supervise::{Child, Exit};
use tokio::time::Instant;

use super::disconnect::hook;
use super::listing::{Listing, ListingEvent};
use crate::config::OnDisconnect;
use crate::outage_log::{self, OutageLog};
use crate::{child, timer};

/// How long deregistration may delay stopping the command.
const LEAVE_FIRST: Duration = Duration::from_secs(1);

/// Why the event loop ended.
#[derive(Debug)]
pub enum End {
    /// The agent was shut down.
    Stopped,
    /// The command exited with this code.
    Command(u8),
    /// The registration was lost for this reason, and `--on-disconnect` is `exit`.
    Lost(String),
    /// A live instance has the id from `--id-file`.
    IdTaken(reception::Error),
    /// The id could not be printed.
    Output(io::Error),
}

/// The state of the loop.
pub struct EventLoop {
    /// The instance in the store.
    pub listing: Listing,
    /// The running command, if any.
    pub child: Option<Child>,
    /// Whether the id is printed once it is registered.
    pub prints_id: bool,
    /// What to do when the registration is lost.
    pub on_disconnect: OnDisconnect,
    /// Timeout for each request to the store. Deregistration may take twice as long.
    pub timeout: Duration,
    /// After a requested stop: the time between deregistration and stopping the command.
    pub drain_delay: Duration,
    /// Signals shutdown.
    pub drain: Drain,
    /// Signals to forward to the command.
    pub forwarded: Forwarded,
}

/// The running hook, and the reason to pass to its next run.
#[derive(Default)]
struct Hooks {
    running: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    next: Option<String>,
}

impl EventLoop {
    /// Runs until shutdown, or until the command exits or the registration is lost.
    pub async fn run(mut self) -> End {
        let end = self.run_until_end().await;
        if matches!(end, End::Lost(_)) {
            // The record is already gone, and the store may be unreachable.
            self.timeout = Duration::ZERO;
        }
        if !matches!(end, End::Stopped) {
            self.drain_delay = Duration::ZERO;
        }
        self.leave().await;
        end
    }

    async fn run_until_end(&mut self) -> End {
        let service = self.listing.service.clone();
        let what = format!("registering {} of {}", service.id, service.name);
        let (begin, mut failures, mut hooks) = (Instant::now(), OutageLog::default(), Hooks::default());
        let (mut printed, mut there) = (false, false);
        loop {
            let due = failures.due().map(|due| begin + due);
            let presence = tokio::select! {
                event = self.listing.next() => match event {
                    ListingEvent::Changed(presence) => presence,
                    // This is no loss of the registration, so `--on-disconnect` does not apply.
                    ListingEvent::Withdrawn => {
                        there = false;
                        failures = OutageLog::default();
                        continue;
                    }
                    ListingEvent::IdTaken(rival) => return End::IdTaken(rival),
                },
                () = self.drain.draining() => return End::Stopped,
                exit = child::ended(self.child.as_ref()) => {
                    let Exit { status, why, orphans } = exit;
                    tracing::info!(?status, ?why, strays = orphans, "the command exited");
                    self.child = None;
                    return End::Command(child::exit_code(status));
                }
                number = self.forwarded.next() => {
                    child::send_to_guard(self.child.as_ref(), "a signal", |child| child.signal(number));
                    continue;
                }
                () = hooks.done() => {
                    if let (Some(why), OnDisconnect::Command(line)) = (hooks.next.take(), &self.on_disconnect) {
                        hooks.running = Some(Box::pin(hook(line.clone(), service.clone(), why)));
                    }
                    continue;
                }
                () = timer::until(due) => {
                    outage_log::log(failures.tick(begin.elapsed()), &what);
                    continue;
                }
            };
            match presence {
                Presence::Registered => {
                    outage_log::log(failures.update(begin.elapsed(), None), &what);
                    there = true;
                    if !std::mem::replace(&mut printed, true) {
                        tracing::info!(name = %service.name, id = service.id, "registered");
                        let written = if self.prints_id { print(&service.id) } else { Ok(()) };
                        if let Err(error) = written {
                            return End::Output(error);
                        }
                    }
                }
                Presence::Away(why) => {
                    let why = why.map(|why| why.to_string());
                    if std::mem::take(&mut there) {
                        let why =
                            why.clone().unwrap_or_else(|| "the store did not confirm it in time".to_owned());
                        tracing::warn!("the registration of {} was lost: {why}", service.id);
                        match &self.on_disconnect {
                            OnDisconnect::Exit => return End::Lost(why),
                            OnDisconnect::Log => {}
                            OnDisconnect::Command(_) => hooks.next = Some(why),
                        }
                    }
                    outage_log::log(failures.update(begin.elapsed(), why), &what);
                }
                Presence::Left => return End::Stopped,
            }
        }
    }

    /// Deregisters, waits for the drain delay, then stops the command. A slow store does not hold up the rest.
    async fn leave(self) {
        let Self { listing, child, timeout, drain_delay, mut forwarded, .. } = self;
        let end = Instant::now() + timeout * 2;
        let mut leaving = tokio::spawn(listing.leave());
        let left = tokio::time::timeout(LEAVE_FIRST.min(timeout), &mut leaving).await.is_ok();
        let (child, mut stop_at) = (child.as_ref(), Some(Instant::now() + drain_delay));
        while child.is_some() || stop_at.is_some() {
            tokio::select! {
                () = timer::until(stop_at) => {
                    stop_at = None;
                    child::send_to_guard(child, "the stop request", Child::stop);
                }
                Exit { status, why, orphans } = child::ended(child) => {
                    tracing::info!(?status, ?why, strays = orphans, "the command exited");
                    break;
                }
                number = forwarded.next() => child::send_to_guard(child, "a signal", |child| child.signal(number)),
            }
        }
        if !left && tokio::time::timeout_at(end, leaving).await.is_err() {
            tracing::warn!("cannot remove the registration from the store; it will expire after its ttl");
        }
    }
}

impl Hooks {
    /// Resolves when the previous hook has finished and another run is pending.
    async fn done(&mut self) {
        if let Some(running) = &mut self.running {
            running.await;
            self.running = None;
        }
        if self.next.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

fn print(id: &str) -> io::Result<()> {
    let mut to = io::stdout().lock();
    writeln!(to, "{id}").and_then(|()| to.flush())
}
