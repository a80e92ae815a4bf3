//! The lease-holder task: keeps a record or candidate in the store by running [`crate::registration_state`]
//! against real clocks.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;
use tokio::sync::{mpsc, watch};

use crate::backend::{Candidacy, Listed, Presence, Turn};
use crate::error::Error;
use crate::outage::Outages;
use crate::registration_state::{Answer, Ask, RegistrationMachine, State, Step};
use crate::service::Service;
use crate::throttle::Throttle;

/// Minimum request timeout, however short the ttl.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(100);
/// Capacity of the command channel. Commands are rare, and a sender waits when it is full.
const COMMANDS: usize = 8;

/// What the task keeps alive.
pub(crate) enum Lease {
    Record(Box<dyn Listed>),
    Candidate(Box<dyn Candidacy>),
}

/// State of the task, for its handle.
#[derive(Clone, Debug)]
pub(crate) struct LeaseStatus {
    pub(crate) state: State,
    /// The locked file of the record (`file:` only). A child's guard gets a copy, so that the record lasts as
    /// long as the child.
    pub(crate) kept: Option<Arc<OwnedFd>>,
    /// The number of the last [`LeaseCommand::Update`] that reached the store, even if the record was lost
    /// since.
    pub(crate) values: u64,
    /// The last error while the record exists. Changing only this does not wake receivers.
    pub(crate) last_error: Option<Error>,
}

#[derive(Debug)]
pub(crate) enum LeaseCommand {
    Withdraw,
    Resign(Duration),
    /// New values for the record, with a number that the sender increases each time.
    Update(u64, Box<Service>),
}

/// The handle of the task. Dropping it removes the record.
#[derive(Debug)]
pub(crate) struct LeaseHolder {
    status: watch::Receiver<LeaseStatus>,
    commands: mpsc::Sender<LeaseCommand>,
}

impl LeaseHolder {
    /// Starts the task on the current runtime. `timeout` applies to each request.
    pub(crate) fn start(
        lease: Lease,
        backend: String,
        timeout: Duration,
        outages: Outages,
        throttle: Throttle,
    ) -> Self {
        let now = Boottime::now();
        let renew_every = lease.presence_ref().renew_every();
        let state_machine = RegistrationMachine::new(matches!(lease, Lease::Candidate(_)), renew_every, now);
        let (publisher, status) = watch::channel(LeaseStatus {
            state: state_machine.state(now),
            kept: None,
            values: 0,
            last_error: None,
        });
        let (commands, received) = mpsc::channel(COMMANDS);
        tokio::spawn(
            HolderTask { lease, state_machine, values: 0, backend, timeout, outages, throttle, publisher }
                .run(received),
        );
        Self { status, commands }
    }

    pub(crate) fn watch(&self) -> watch::Receiver<LeaseStatus> {
        self.status.clone()
    }

    pub(crate) fn now(&self) -> LeaseStatus {
        self.status.borrow().clone()
    }

    pub(crate) async fn command(&self, command: LeaseCommand) {
        // Fails only if the task has already ended.
        let _ = self.commands.send(command).await;
    }

    /// Removes the record, and waits until it is gone or the retries are exhausted.
    pub(crate) async fn withdraw(&self) {
        self.command(LeaseCommand::Withdraw).await;
        let mut status = self.status.clone();
        let _ = status.wait_for(|status| status.state == State::Left).await;
    }
}

impl Lease {
    fn presence(&mut self) -> &mut dyn Presence {
        match self {
            Self::Record(record) => record.as_mut(),
            Self::Candidate(candidate) => candidate.as_mut(),
        }
    }

    fn presence_ref(&self) -> &dyn Presence {
        match self {
            Self::Record(record) => record.as_ref(),
            Self::Candidate(candidate) => candidate.as_ref(),
        }
    }

    async fn changed(&mut self, watches_queue: bool) -> Result<Turn, Error> {
        match self {
            Self::Candidate(candidate) if watches_queue => candidate.turned().await,
            other => {
                other.presence().alarm().await;
                Ok(Turn::Alarm)
            }
        }
    }
}

struct HolderTask {
    lease: Lease,
    state_machine: RegistrationMachine,
    /// The number of the latest update.
    values: u64,
    backend: String,
    timeout: Duration,
    outages: Outages,
    throttle: Throttle,
    publisher: watch::Sender<LeaseStatus>,
}

impl HolderTask {
    async fn run(mut self, mut commands: mpsc::Receiver<LeaseCommand>) {
        let mut has_commands = true;
        loop {
            self.state_machine.tick(Boottime::now());
            self.publish();
            let answer = match self.state_machine.step(Boottime::now()) {
                Step::Done => return,
                Step::Ask(ask) => Some(self.send(ask).await),
                Step::Wait { until, turns: watches_queue } => {
                    tokio::select! {
                        command = commands.recv(), if has_commands => {
                            has_commands = self.execute(command);
                            None
                        }
                        change = self.lease.changed(watches_queue), if self.state_machine.is_entered() => Some(Answer::Turned(change)),
                        () = until.reached() => None,
                    }
                }
            };
            if let Some(answer) = answer {
                self.apply(answer);
            }
            // Handle commands even when requests run back to back.
            while has_commands && let Ok(command) = commands.try_recv() {
                has_commands = self.execute(Some(command));
            }
        }
    }

    /// Executes a command. Returns false once the channel is closed.
    fn execute(&mut self, command: Option<LeaseCommand>) -> bool {
        let now = Boottime::now();
        match command {
            Some(LeaseCommand::Resign(pause)) => self.state_machine.resign(now, pause),
            Some(LeaseCommand::Update(number, service)) => {
                if let Lease::Record(record) = &mut self.lease {
                    record.set(&service);
                }
                self.values = number;
                self.state_machine.change(now);
            }
            Some(LeaseCommand::Withdraw) => self.state_machine.withdraw(now),
            None => {
                self.state_machine.withdraw(now);
                return false;
            }
        }
        true
    }

    fn apply(&mut self, answer: Answer) {
        let error = match &answer {
            Answer::Entered(Err(error))
            | Answer::Renewed(Err(error))
            | Answer::Stood(Err(error))
            | Answer::Updated(Err(error))
            | Answer::Left(Err(error))
            | Answer::Turned(Err(error)) => Some(error),
            _ => None,
        };
        match error {
            Some(error) => {
                tracing::debug!(%error, "request failed, retrying");
                self.outages.failed(error);
            }
            None => self.outages.answered(),
        }
        // The server may grant a different session timeout, which is known only after registration.
        self.state_machine.renew_every(self.lease.presence_ref().renew_every());
        self.state_machine.answer(Boottime::now(), rand::random(), answer);
    }

    fn publish(&self) {
        let state = self.state_machine.state(Boottime::now());
        let stands = |state: &State| matches!(state, State::Present { .. } | State::Leading { .. });
        self.publisher.send_if_modified(|known| {
            if !stands(&state) {
                known.kept = None;
            } else if !stands(&known.state) || known.kept.is_none() {
                known.kept = self.lease.presence_ref().kept().map(Arc::new);
            }
            let values = if self.state_machine.is_current() { self.values } else { known.values };
            known.last_error = self.state_machine.trouble().cloned();
            let changed = known.state != state || known.values != values;
            (known.state, known.values) = (state, values);
            changed
        });
    }

    async fn send(&mut self, ask: Ask) -> Answer {
        let timeout = match ask {
            Ask::Enter | Ask::Leave => self.timeout,
            // Short enough to retry within the ttl, and not to delay a renewal.
            Ask::Renew | Ask::Standing | Ask::Update => {
                self.timeout.min((self.lease.presence_ref().renew_every() / 2).max(SHORTEST_TIMEOUT))
            }
        };
        let silent = || Error::Silent { backend: self.backend.clone(), within: timeout };
        let slot = self.throttle.slot(matches!(ask, Ask::Renew | Ask::Standing), timeout).await;
        macro_rules! within {
            ($call:expr) => {
                match slot {
                    Some(_) => tokio::time::timeout(timeout, $call).await.unwrap_or_else(|_| Err(silent())),
                    None => Err(silent()),
                }
            };
        }
        match (ask, &mut self.lease) {
            (Ask::Enter, lease) => Answer::Entered(within!(lease.presence().enter())),
            (Ask::Renew, lease) => Answer::Renewed(within!(lease.presence().renew())),
            (Ask::Update, Lease::Record(record)) => Answer::Updated(within!(record.update())),
            // A candidate's values never change.
            (Ask::Update, Lease::Candidate(_)) => Answer::Updated(Ok(())),
            (Ask::Leave, lease) => Answer::Left(within!(lease.presence().leave())),
            (Ask::Standing, Lease::Candidate(candidate)) => Answer::Stood(within!(candidate.standing())),
            // The state machine of a record never sends this.
            (Ask::Standing, Lease::Record(_)) => Answer::Stood(Ok(crate::backend::Standing::Waits)),
        }
    }
}
