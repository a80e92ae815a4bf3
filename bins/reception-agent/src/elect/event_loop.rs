//! The event loop of `elect` with a command: passes events to the state machine, and performs its actions.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use daemon::drain::Drain;
use daemon::forward::Forwarded;
use futures_util::FutureExt;
use reception::{Candidate, Elector};
use supervise::{Boottime, Child, Error, Why};
use tokio::time::Instant;

use super::state_machine::{Action, Event, Leadership};
use super::{cancel, failure_of};
use crate::child::{self, Command};
use crate::outage_log::{self, OutageLog};
use crate::output::millis;
use crate::term_times::TermTimes;
use crate::timer;

type Spawning = Pin<Box<dyn Future<Output = Result<Child, Error>> + Send>>;

/// The state of the loop.
pub struct EventLoop {
    /// This agent's candidate in the election.
    pub elector: Elector,
    /// The state machine.
    pub leading: Leadership,
    /// The command to run while leading.
    pub command: Command,
    /// How long leaving the queue may delay shutdown.
    pub timeout: Duration,
    /// Signals shutdown.
    pub drain: Drain,
    /// Signals to forward to the command.
    pub forwarded: Forwarded,
}

#[derive(Default)]
struct CommandState {
    spawning: Option<Spawning>,
    child: Option<Child>,
}

impl EventLoop {
    /// Takes part in the election until shutdown.
    pub async fn run(mut self) {
        let what = format!("the election of {}", self.elector.service().name);
        let (mut now, mut changes) = (CommandState::default(), self.elector.changes());
        let (begin, mut failures, mut quitting) = (Instant::now(), OutageLog::default(), false);
        loop {
            let due = failures.due().map(|due| begin + due);
            let event = tokio::select! {
                biased;
                Some(candidate) = changes.next() => {
                    outage_log::log(failures.update(begin.elapsed(), failure_of(&candidate)), &what);
                    let name = &self.elector.service().name;
                    match &candidate {
                        Candidate::Waiting => tracing::info!(%name, "in the candidate queue"),
                        Candidate::Leading { token, until } => tracing::debug!(%name, token, ?until, "leading"),
                        Candidate::Away(_) | Candidate::Cancelled => tracing::debug!(%name, "left the candidate queue"),
                    }
                    Event::Candidate(candidate)
                }
                () = self.drain.draining(), if !quitting => {
                    quitting = true;
                    Event::Quit
                }
                spawned = ready(&mut now.spawning) => {
                    now.spawning = None;
                    started(&mut now, spawned)
                }
                exit = child::ended(now.child.as_ref()) => {
                    let supervise::Exit { status, why, orphans } = exit;
                    tracing::info!(?status, ?why, strays = orphans, "the command exited");
                    if why == Why::DeadlineReached {
                        tracing::warn!("lost leadership; killing the command");
                    }
                    now.child = None;
                    Event::Ended { why }
                }
                // A signal that arrives while the command is starting is forwarded afterwards.
                number = self.forwarded.next(), if now.spawning.is_none() => {
                    child::send_to_guard(now.child.as_ref(), "a signal", |child| child.signal(number));
                    continue;
                }
                () = timer::until(due) => {
                    outage_log::log(failures.tick(begin.elapsed()), &what);
                    continue;
                }
            };
            for action in self.leading.handle(Boottime::now(), rand::random(), event) {
                self.perform(&mut now, action).await;
                if action == Action::Leave {
                    return;
                }
            }
        }
    }

    async fn perform(&self, now: &mut CommandState, action: Action) {
        let child = now.child.as_ref();
        match action {
            Action::Spawn { token, kill_at } => {
                tracing::info!(token, "elected leader; starting the command");
                now.spawning = Some(self.spawn(token, kill_at));
            }
            Action::Rearm { kill_at } => {
                child::send_to_guard(child, "the new deadline", |child| child.rearm(kill_at))
            }
            Action::Stop => child::send_to_guard(child, "the stop request", Child::stop),
            Action::Kill => {
                tracing::warn!("lost leadership; killing the command");
                child::send_to_guard(child, "the kill request", Child::kill);
            }
            Action::Resign { pause } => {
                tracing::info!(pause_ms = millis(pause), "giving up leadership");
                self.elector.resign(pause).await;
            }
            Action::Leave => cancel(&self.elector, self.timeout).await,
        }
    }

    /// ZooKeeper may grant a shorter session than requested, which we learn only after connecting. With a
    /// longer grace period than this, the guard would stop the command before the next renewal.
    fn longest_grace(&self) -> Duration {
        let (requested, Some(lasts)) = (self.command.grace(), self.elector.bounds().term) else {
            return Duration::MAX;
        };
        let most = TermTimes::of(lasts, requested).longest_grace();
        if requested > most {
            tracing::warn!(
                ?requested,
                given = ?most,
                term = ?lasts,
                "the store grants shorter terms than requested; shortening the command's grace period"
            );
        }
        most
    }

    fn spawn(&self, token: u64, kill_at: Boottime) -> Spawning {
        // Start nothing unless the lock file belongs to this exact term.
        let term =
            self.elector.elect().now_or_never().and_then(Result::ok).filter(|term| term.token == token);
        let command = self.command.clone().within(self.longest_grace());
        Box::pin(async move {
            let too_late = || Error::TooLate { program: "the command".to_owned() };
            let kept = term.ok_or_else(too_late)?.kept;
            let spec = command.spec(Some(token), kept.as_ref());
            let spec = spec.map_err(|source| Error::NoGuard { program: "the command".to_owned(), source })?;
            spec.spawn(kill_at).await
        })
    }
}

fn started(now: &mut CommandState, spawned: Result<Child, Error>) -> Event {
    match spawned {
        Ok(child) => {
            tracing::info!(pid = child.pid(), guard = child.guard_pid(), "the command is running");
            now.child = Some(child);
            Event::Started
        }
        Err(Error::TooLate { .. }) => Event::TooLate,
        Err(error) => {
            tracing::error!(%error, "cannot start the command");
            Event::NotStarted
        }
    }
}

async fn ready(spawning: &mut Option<Spawning>) -> Result<Child, Error> {
    match spawning {
        Some(spawning) => spawning.await,
        None => std::future::pending().await,
    }
}
