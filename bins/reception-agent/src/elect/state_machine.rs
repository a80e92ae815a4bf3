//! State machine of `elect`: turns events of the candidate, the command and the agent into actions. Pure.
//!
//! 1. The command runs only during a term whose deadline the guard knows, and starts once per term.
//! 2. When a term ends, the command is killed, and nothing starts until it is dead.
//! 3. The candidate gives up a term or leaves the queue only after the command is dead.

use std::time::Duration;

use common::Backoff;
use reception::Candidate;
use supervise::{Boottime, Why};

use crate::term_times::TermTimes;

/// An event of the candidate, the command or the agent.
#[derive(Clone, Debug)]
pub enum Event {
    /// The candidate's state changed, or its term was renewed.
    Candidate(Candidate),
    /// The command has started.
    Started,
    /// The command could not be started, and left no processes.
    NotStarted,
    /// The command was not started, because the term was over or about to end.
    TooLate,
    /// The command and all its descendants are dead.
    Ended {
        /// What ended the command.
        why: Why,
    },
    /// The agent is shutting down.
    Quit,
}

/// An action for the event loop, which must perform them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start the command under a guard.
    Spawn {
        /// The term's fencing token.
        token: u64,
        /// The guard's deadline.
        kill_at: Boottime,
    },
    /// Move the guard's deadline.
    Rearm {
        /// The new deadline.
        kill_at: Boottime,
    },
    /// Send SIGTERM, then SIGKILL after the grace period.
    Stop,
    /// Send SIGKILL.
    Kill,
    /// Give up the term and rejoin the queue after a pause.
    Resign {
        /// Time to stay out of the queue.
        pause: Duration,
    },
    /// Leave the queue for good, and exit.
    Leave,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No command is running or starting.
    Empty,
    /// The command is starting for this term. `end` is set if the term has already ended.
    Starting { token: u64, end: bool },
    /// The command runs under this term.
    Running { token: u64, since: Boottime },
    /// The command is being stopped or killed.
    Ending { token: u64 },
    /// The candidate has left the queue.
    Left,
}

/// Decides when `elect` starts and stops its command.
#[derive(Clone, Debug)]
pub struct Leadership {
    terms: TermTimes,
    phase: Phase,
    backoff: Backoff,
    candidate: Candidate,
    /// Token of the latest term in which a command was started.
    last_started: u64,
    /// Token of the latest term that was given up.
    given_up: u64,
    quitting: bool,
    actions: Vec<Action>,
}

impl Leadership {
    /// Initial state: the candidate is not in the queue yet.
    pub fn new(terms: TermTimes) -> Self {
        Self {
            terms,
            phase: Phase::Empty,
            backoff: Backoff::for_children(),
            candidate: Candidate::Away(None),
            last_started: 0,
            given_up: 0,
            quitting: false,
            actions: Vec::new(),
        }
    }

    /// Handles one event at `now`. `chance`, from 0 to 1, is the jitter for pauses.
    pub fn handle(&mut self, now: Boottime, chance: f64, event: Event) -> Vec<Action> {
        match event {
            Event::Candidate(candidate) => {
                self.candidate = candidate;
                self.candidate_changed(now);
            }
            Event::Started => self.started(now),
            Event::NotStarted => self.command_ended(now, chance, Some(Duration::ZERO)),
            Event::TooLate => self.command_ended(now, chance, None),
            Event::Ended { why } => {
                let lived = match self.phase {
                    Phase::Running { since, .. } if matches!(why, Why::Exited | Why::GuardLost) => {
                        Some(now.since(since))
                    }
                    _ => None,
                };
                self.command_ended(now, chance, lived);
            }
            Event::Quit => self.quit(),
        }
        std::mem::take(&mut self.actions)
    }

    /// The term that the command may run under, with its deadline.
    fn term(&self, now: Boottime) -> Option<(u64, Boottime)> {
        self.terms.leads(&self.candidate, now)
    }

    fn candidate_changed(&mut self, now: Boottime) {
        let term = self.term(now);
        let still = |token: u64| term.filter(|(led, _)| *led == token).map(|(_, kill_at)| kill_at);
        match self.phase {
            Phase::Empty => self.begin(now),
            Phase::Starting { token, end } => {
                self.phase = Phase::Starting { token, end: end || still(token).is_none() };
            }
            Phase::Running { token, .. } => match still(token) {
                Some(kill_at) => self.actions.push(Action::Rearm { kill_at }),
                None => {
                    self.phase = Phase::Ending { token };
                    self.actions.push(Action::Kill);
                }
            },
            Phase::Ending { token } => match still(token) {
                // Only limits the grace period already in progress.
                Some(kill_at) => self.actions.push(Action::Rearm { kill_at }),
                None => self.actions.push(Action::Kill),
            },
            Phase::Left => {}
        }
    }

    fn begin(&mut self, now: Boottime) {
        if self.quitting {
            return;
        }
        match self.term(now) {
            Some((token, kill_at)) if token > self.last_started => {
                self.last_started = token;
                self.phase = Phase::Starting { token, end: false };
                self.actions.push(Action::Spawn { token, kill_at });
            }
            // The guard stopped the command, and a renewal arrived within the margin. A term without a
            // command is useless.
            Some((token, _)) if token == self.last_started => self.resign(Duration::ZERO),
            _ => {}
        }
    }

    /// Resigns at most once per term.
    fn resign(&mut self, pause: Duration) {
        if self.given_up < self.last_started {
            self.given_up = self.last_started;
            self.actions.push(Action::Resign { pause });
        }
    }

    fn started(&mut self, now: Boottime) {
        let Phase::Starting { token, end } = self.phase else { return };
        let term = self.term(now).filter(|(led, _)| *led == token && !end);
        match term {
            None => {
                self.phase = Phase::Ending { token };
                self.actions.push(Action::Kill);
            }
            Some(_) if self.quitting => {
                self.phase = Phase::Ending { token };
                self.actions.push(Action::Stop);
            }
            Some((_, kill_at)) => {
                self.phase = Phase::Running { token, since: now };
                self.actions.push(Action::Rearm { kill_at });
            }
        }
    }

    /// Handles the command's exit. `lived` is its run time if it exited on its own or failed to start.
    fn command_ended(&mut self, now: Boottime, chance: f64, lived: Option<Duration>) {
        self.phase = Phase::Empty;
        if self.quitting {
            return self.leave();
        }
        match lived {
            Some(lived) => {
                let pause = self.backoff.after(lived, chance);
                self.resign(pause);
            }
            None => self.begin(now),
        }
    }

    fn quit(&mut self) {
        if self.quitting {
            return;
        }
        self.quitting = true;
        match self.phase {
            Phase::Empty => self.leave(),
            Phase::Running { token, .. } => {
                self.phase = Phase::Ending { token };
                self.actions.push(Action::Stop);
            }
            Phase::Starting { .. } | Phase::Ending { .. } | Phase::Left => {}
        }
    }

    fn leave(&mut self) {
        self.phase = Phase::Left;
        self.actions.push(Action::Leave);
    }
}

#[cfg(test)]
mod tests;
