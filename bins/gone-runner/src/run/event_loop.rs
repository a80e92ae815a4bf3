//! The event loop of a runner: passes events to the state machine and performs the actions that it returns.

use std::sync::Arc;
use std::time::Duration;

use daemon::drain::Drain;
use daemon::forward::Forwarded;
use gone::lease::State;
use gone::message::frame::Refusal;
use gone::message::stdin::Form;
use gone::message::{Held, Inbox, Turn};
use gone::{Handle, Order, clock};
use runner::health::HealthMonitor;
use supervise::{Boottime, Child, Error, Exit, Status, Why};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::child::{self, ChildCommand};
use super::current_child::{CurrentChild, Spawning};
use super::messages::MessageDelivery;
use super::progress::Progress;
use super::state_machine::{Action, Event, StateMachine};
use super::status::RunnerStatus;
use super::timetable::Timetable;
use crate::config::{ChildPolicy, ReloadableConfig};
use crate::ending::Cause;
use crate::last_exit::LastExit;
use crate::last_success::LastSuccess;

/// Leaves a reachable store enough time to release the lease, even with `--drain-timeout 0s`.
const MIN_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs one child at a time while the lease is held.
pub struct EventLoop {
    /// The lease.
    pub handle: Handle,
    /// Decides what to do.
    pub runner: StateMachine,
    /// The command to start.
    pub command: ChildCommand,
    /// Messages for the child, if it gets any.
    pub messages: Option<StdinMessages>,
    /// Requests to step down, if this runner takes any.
    pub step_downs: Option<mpsc::Receiver<Event>>,
    /// How far the job is.
    pub progress: Progress,
    /// The last-success record, with `once --every`.
    pub last_success: Option<LastSuccess>,
    /// Where `once` records the exit code.
    pub last_exit: Option<LastExit>,
    /// When the child runs, with `--schedule`.
    pub timetable: Option<Timetable>,
    /// The child is stopped after this time.
    pub at_most: Option<Duration>,
    /// Status, metrics and readiness.
    pub runner_status: RunnerStatus,
    /// Settings that can be reloaded.
    pub reloadable: watch::Receiver<ReloadableConfig>,
    /// Begins when the runner must shut down.
    pub drain: Drain,
    /// Signals to forward to the child.
    pub forwarded: Forwarded,
}

/// Where the child's messages come from, and their format.
pub struct StdinMessages {
    /// Receives them from senders.
    pub inbox: Arc<Inbox>,
    /// Their format on its stdin; `None` for a child that reads none. Senders then get a refusal.
    pub form: Option<Form>,
    /// For looks at the child's stdin, which may be only microseconds apart.
    pub timer: Arc<clock::Timer>,
}

/// What woke the loop.
enum WakeReason {
    By(Event),
    Spawned(Result<Child, Error>),
    Ended(Exit),
    Signal(i32),
    Reloaded,
    RunDue,
}

impl EventLoop {
    /// Runs until contending has ended. Returns the child's exit code if the runner exits with it.
    pub async fn run(mut self) -> Option<u8> {
        let mut current = CurrentChild::default();
        loop {
            let event = match self.next_wake(&mut current).await {
                WakeReason::By(Event::Start { token }) => {
                    self.runner_status.metrics.acquisitions.inc();
                    let due =
                        is_due(self.last_success.as_ref(), self.last_exit.as_ref(), token, &self.drain).await;
                    if due { Event::Start { token } } else { Event::Quit }
                }
                WakeReason::By(event @ Event::HealthChecked { healthy }) => {
                    self.progress.checked(healthy);
                    event
                }
                WakeReason::By(event) => event,
                WakeReason::Spawned(Ok(child)) => {
                    tracing::info!(pid = child.pid(), guard = child.guard_pid(), "the command is running");
                    self.runner_status.started(child.pid());
                    current.child = Some(child);
                    current.run_until = self.at_most.map(|at_most| Instant::now() + at_most);
                    Event::Started
                }
                WakeReason::Spawned(Err(error)) => {
                    tracing::error!(%error, "the command was not started");
                    let event = child::start_error_event(&error);
                    if let Event::NotStarted { code } = event {
                        self.record_ending(current.token, code, Cause::NotStarted).await;
                    }
                    event
                }
                WakeReason::Ended(exit) => {
                    let Exit { status, why, orphans } = exit;
                    tracing::info!(?status, ?why, strays = orphans, "the command has ended");
                    self.runner_status.ended(status);
                    if let Some(delivery) = &current.delivery {
                        delivery.read_remaining_acks().await;
                    }
                    current.child = None;
                    self.record_exit(current.token, status, why).await;
                    Event::Ended { status, why }
                }
                WakeReason::Signal(number) => {
                    current.forward(number);
                    continue;
                }
                WakeReason::RunDue if self.handle.held().is_none() => Event::LeaseEnding,
                WakeReason::RunDue => {
                    self.claim_run(&mut current).await;
                    continue;
                }
                WakeReason::Reloaded => {
                    self.runner.set_policy(self.reloadable.borrow_and_update().policy);
                    continue;
                }
            };
            for action in self.runner.handle(clock::now(), rand::random(), event) {
                if let Action::Finish { code } = action {
                    current.kill_remaining_child().await;
                    return code;
                }
                if action == Action::ChildDead {
                    self.leave_schedule().await;
                }
                self.perform(&mut current, action);
            }
        }
    }

    /// The start goes through the loop, so that the state machine first learns what has happened to the lease meanwhile.
    async fn claim_run(&mut self, current: &mut CurrentChild) {
        let Some(timetable) = &mut self.timetable else { return };
        self.command.scheduled_for = timetable.advance(current.token).await;
        if self.command.scheduled_for.is_some() {
            current.awaits_run = false;
            current.pause_until = Some(Instant::now());
        }
    }

    async fn leave_schedule(&mut self) {
        let holds_lease = self.has_lease_until_child_is_dead();
        if let Some(timetable) = &mut self.timetable {
            timetable.leave(holds_lease).await;
        }
    }

    fn has_lease_until_child_is_dead(&self) -> bool {
        matches!(*self.handle.watch().borrow(),
            State::Held { deadline, .. } | State::Stopping { deadline, .. } if clock::now() < deadline)
    }

    /// Tells other hosts how a run of `once` or of a schedule ended.
    async fn record_exit(&mut self, token: u64, status: Status, why: Why) {
        // A command that was stopped has not succeeded, whatever it exits with.
        let code = self.runner.exit_code(status).max(u8::from(why != Why::Exited));
        if let (Some(last_success), 0) = (&self.last_success, code) {
            last_success.record().await;
        }
        let holds_lease = self.has_lease_until_child_is_dead();
        if let Some(timetable) = &mut self.timetable {
            timetable.finish(code == 0, holds_lease).await;
        }

        let cause = match (why, status) {
            _ if self.runner.has_overrun() => Cause::TimedOut,
            (Why::Exited, Status::Code(_)) => Cause::Exited,
            (Why::Exited, _) => Cause::Killed,
            _ => Cause::Stopped,
        };
        self.record_ending(token, code, cause).await;
    }

    async fn record_ending(&mut self, token: u64, code: u8, cause: Cause) {
        if let Some(last_exit) = &self.last_exit
            && self.may_write_note()
            && last_exit.record(token, code, cause).await
        {
            self.runner
                .set_policy(ChildPolicy { at_least: Duration::ZERO, ..self.reloadable.borrow().policy });
        }
    }

    /// Without the lease, another host may be writing. A runner that was told to stop keeps it until its child is dead.
    fn may_write_note(&self) -> bool {
        let is_leaving = matches!(*self.handle.watch().borrow(), State::Stopping { deadline, .. }
            if self.drain.is_draining() && clock::now() < deadline);

        is_leaving || self.handle.held().is_some()
    }

    async fn next_wake(&mut self, current: &mut CurrentChild) -> WakeReason {
        let CurrentChild {
            spawning,
            child,
            health,
            run_until,
            pause_until,
            wait_until,
            awaits_run,
            quit,
            over,
            ..
        } = current;
        let mut states = self.handle.watch();
        tokio::select! {
            biased;
            // First, so that new settings apply to all later events.
            Ok(()) = self.reloadable.changed() => WakeReason::Reloaded,
            order = self.handle.order(), if !*over => WakeReason::By(match order {
                Some(Order::Arm { stop_at, kill_at }) => Event::Armed { stop_at, kill_at },
                Some(Order::Start { token }) => Event::Start { token },
                None => {
                    *over = true;
                    Event::LeaseOver
                }
            }),
            () = self.drain.draining(), if !*quit => {
                *quit = true;
                WakeReason::By(Event::Quit)
            }
            Some(event) = requested(self.step_downs.as_mut()) => WakeReason::By(event),
            spawned = spawned(spawning) => {
                *spawning = None;
                WakeReason::Spawned(spawned)
            }
            exit = ended(child.as_ref()) => WakeReason::Ended(exit),
            healthy = checked(health.as_mut()) => WakeReason::By(Event::HealthChecked { healthy }),
            () = reached(*run_until), if child.is_some() => {
                *run_until = None;
                tracing::error!("the command has run for longer than --at-most allows: stopping it");
                WakeReason::By(Event::Overran)
            }
            () = reached(*pause_until) => {
                *pause_until = None;
                WakeReason::By(Event::PauseOver)
            }
            _ = states.wait_for(|state| !matches!(state, State::Held { .. })), if *awaits_run => {
                WakeReason::By(Event::LeaseEnding)
            }
            () = run_due(self.timetable.as_ref()), if *awaits_run => WakeReason::RunDue,
            () = reached(*wait_until), if child.is_none() && spawning.is_none() => WakeReason::By(Event::StopTimedOut),
            // A signal that arrives while the child starts waits for the child.
            number = self.forwarded.next(), if spawning.is_none() => WakeReason::Signal(number),
        }
    }

    fn perform(&mut self, current: &mut CurrentChild, action: Action) {
        match action {
            Action::Spawn { token, kill_at } => {
                current.token = token;
                self.progress.starting(token);
                let spec = self.command.spec(token, self.handle.descriptor());
                current.spawning = Some(Box::pin(async move { spec.spawn(Boottime::BOOT + kill_at).await }));
            }
            Action::Open { token } => {
                self.follow_start(current);
                self.start_delivery(current, token);
            }
            Action::Close => {
                self.progress.ended();
                current.close_delivery();
                current.health = None;
            }
            Action::Rearm { kill_at } => {
                current.command_guard("the deadline", |child| child.rearm(Boottime::BOOT + kill_at))
            }
            Action::Stop => current.command_guard("the stop request", Child::stop),
            Action::Kill => current.command_guard("the kill request", Child::kill),
            Action::ChildDead => {
                self.progress.ended();
                current.pause_until = None;
                current.awaits_run = false;
                (current.delivery, current.refusing) = (None, None);
                // The release timeout starts when the child is dead.
                current.wait_until = current.wait_until.map(|_| self.release_deadline());
                self.handle.child_dead();
            }
            Action::GiveUp { pause } => {
                tracing::info!(pause_ms = millis(pause), "releasing the lease");
                self.handle.give_up(pause);
            }
            Action::StopContending => {
                current.wait_until = Some(self.release_deadline());
                self.handle.stop();
            }
            Action::RestartAfter { pause } => {
                tracing::info!(pause_ms = millis(pause), "restarting the command");
                self.runner_status.metrics.restarts.inc();
                (current.delivery, current.refusing) = (None, None);
                current.pause_until = Some(Instant::now() + pause);
            }
            Action::AwaitRun { token } => {
                current.token = token;
                current.awaits_run = true;
                current.refusing = self.refuse_messages(token);
            }
            Action::HoldLeaseFor { pause } => {
                tracing::info!(pause_ms = millis(pause), "holding the lease until --at-least has passed");
                current.pause_until = Some(Instant::now() + pause);
            }
            Action::ReportHold => {
                let left_ms = current.pause_until.map(|until| millis(until.duration_since(Instant::now())));
                // `once` shows nothing below this level, and would seem to hang.
                tracing::error!(
                    left_ms,
                    "not exiting yet: holding the lease so that no other host runs the command again"
                );
            }
            Action::ReportStepDown => tracing::info!("stepping down on request"),
            Action::CountLoss => {
                tracing::warn!("lost the lease: the command must not run");
                self.runner_status.metrics.losses.inc();
            }
            Action::CountUnhealthy => {
                tracing::warn!("the command is unhealthy: releasing the lease");
                self.runner_status.metrics.unhealthy.inc();
            }
            Action::Finish { .. } => {}
        }
    }

    /// When the runner exits even if it has not managed to release the lease.
    fn release_deadline(&self) -> Instant {
        Instant::now() + self.reloadable.borrow().release_timeout.max(MIN_RELEASE_TIMEOUT)
    }

    /// Only a driver has a pipe as its stdout. Any other child is the job itself.
    fn follow_start(&self, current: &mut CurrentChild) {
        match current.child.as_mut().and_then(Child::stdout) {
            Some(reports) => drop(tokio::spawn(self.progress.clone().follow_driver(reports))),
            None => self.progress.started(),
        }
    }

    fn start_delivery(&self, current: &mut CurrentChild, token: u64) {
        let Some(child) = &mut current.child else { return };
        current.health = Some(HealthMonitor::start(self.reloadable.clone(), self.command.environment(token)));
        let Some(StdinMessages { inbox, form, timer }) = &self.messages else { return };
        let (Some(form), Some(pipes)) = (*form, child::message_pipes(child)) else {
            current.refusing = self.refuse_messages(token);
            return;
        };

        let id = &self.command.id;
        let receiver = inbox.begin(id, token, form, self.lease_check(token));
        let metrics = self.runner_status.metrics.clone();
        current.delivery = Some(MessageDelivery::start(receiver, pipes, form, id, timer.clone(), metrics));
    }

    /// Tells senders that this job reads no messages, until the result is dropped.
    fn refuse_messages(&self, token: u64) -> Option<Turn> {
        let inbox = &self.messages.as_ref()?.inbox;
        let receiver = inbox.begin(&self.command.id, token, Form::default(), self.lease_check(token));
        receiver.refuse_all(Refusal::StdinClosed);
        Some(receiver)
    }

    /// Checks before each acknowledgement whether this lease is still held.
    fn lease_check(&self, token: u64) -> Held {
        let states = self.handle.watch();
        Arc::new(move || {
            matches!(*states.borrow(), State::Held { token: held, stop_at, .. }
                if held == token && clock::now() < stop_at)
        })
    }
}

/// Whether the job is still due. Another host may have succeeded between the first check and the acquisition
/// of this lease.
async fn is_due(
    last_success: Option<&LastSuccess>,
    last_exit: Option<&LastExit>,
    token: u64,
    drain: &Drain,
) -> bool {
    let is_due = async {
        if let Some(last_success) = last_success
            && !matches!(last_success.recent().await, Ok(None))
        {
            if let Some(last_exit) = last_exit {
                last_exit.record_skip(token).await;
            }
            return false;
        }
        let Some(last_exit) = last_exit else { return true };
        last_exit.is_due(token).await
    };
    tokio::select! {
        biased;
        is_due = is_due => is_due,
        () = drain.draining() => false,
    }
}

async fn requested(requests: Option<&mut mpsc::Receiver<Event>>) -> Option<Event> {
    requests?.recv().await
}

async fn spawned(spawning: &mut Option<Spawning>) -> Result<Child, Error> {
    match spawning {
        Some(spawning) => spawning.await,
        None => std::future::pending().await,
    }
}

async fn ended(child: Option<&Child>) -> Exit {
    match child {
        Some(child) => child.wait().await,
        None => std::future::pending().await,
    }
}

async fn checked(health: Option<&mut HealthMonitor>) -> bool {
    match health {
        Some(health) => health.next().await,
        None => std::future::pending().await,
    }
}

async fn run_due(timetable: Option<&Timetable>) {
    match timetable {
        Some(timetable) => timetable.until_due().await,
        None => std::future::pending().await,
    }
}

async fn reached(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
