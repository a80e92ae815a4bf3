//! Leader election: a candidate that keeps competing until it is cancelled.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;
use tokio::sync::watch;

use crate::backend::{Backend, Bounds, Leader};
use crate::error::Error;
use crate::lease_holder::{LeaseCommand, LeaseHolder, LeaseStatus};
use crate::registration_state::State;
use crate::service::Service;
use crate::terms;

/// State of a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Candidate {
    /// Not in the queue, or not known to be. Holds the last error, if any.
    Away(Option<Error>),
    /// In the queue.
    Waiting,
    /// The leader.
    Leading {
        /// The fencing token, larger than that of every earlier term.
        token: u64,
        /// When the term ends unless it is renewed. The leader must stop all work before then.
        until: Boottime,
    },
    /// It left the queue for good.
    Cancelled,
}

/// Competes to lead a service's name, and rejoins the queue after each term. Dropping this removes the
/// candidate in the background.
#[derive(Debug)]
pub struct Elector {
    backend: Arc<dyn Backend>,
    service: Service,
    holder: LeaseHolder,
}

impl Elector {
    pub(crate) fn new(backend: Arc<dyn Backend>, service: Service, holder: LeaseHolder) -> Self {
        Self { backend, service, holder }
    }

    /// The service that this candidate was registered as.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Waits until this candidate leads.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the candidate has left the queue for good.
    pub async fn elect(&self) -> Result<Term, Error> {
        let mut status = self.holder.watch();
        let cancelled = || Error::Cancelled { name: self.service.name.to_string() };
        let led = status
            .wait_for(|status| {
                matches!(candidate_of(status), Candidate::Leading { .. } | Candidate::Cancelled)
            })
            .await
            .map_err(|_| cancelled())?
            .clone();
        match led.state {
            State::Leading { token, .. } => Ok(Term { token, kept: led.kept, status }),
            _ => Err(cancelled()),
        }
    }

    /// The candidate's state, and each change of it, renewals included.
    pub fn changes(&self) -> Changes {
        Changes { status: self.holder.watch(), last: None }
    }

    /// The candidate's current state.
    pub fn now(&self) -> Candidate {
        candidate_of(&self.holder.now())
    }

    /// How long terms last. ZooKeeper may grant a different session timeout; until there is a session, the
    /// bounds use the requested one.
    pub fn bounds(&self) -> Bounds {
        self.backend.bounds()
    }

    /// The leader, as read from the store.
    ///
    /// # Errors
    /// If the read fails.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(terms::leader_of(&self.backend.election(&self.service.name).await?))
    }

    /// Ends the term, and rejoins the queue after `pause`. Call it only after the leader has stopped all
    /// work.
    pub async fn resign(&self, pause: Duration) {
        self.holder.command(LeaseCommand::Resign(pause)).await;
    }

    /// Leaves the queue for good. Call it only after the leader has stopped all work.
    pub async fn cancel(&self) {
        self.holder.withdraw().await;
    }
}

fn candidate_of(status: &LeaseStatus) -> Candidate {
    match &status.state {
        State::Away(why) => Candidate::Away(why.clone()),
        State::Present { .. } => Candidate::Waiting,
        // The term has ended, but the lease-holder task has not reported that yet.
        State::Leading { until, .. } if *until <= Boottime::now() => Candidate::Away(None),
        State::Leading { token, until } => Candidate::Leading { token: *token, until: *until },
        State::Left => Candidate::Cancelled,
    }
}

/// A stream of a candidate's state changes.
#[derive(Debug)]
pub struct Changes {
    status: watch::Receiver<LeaseStatus>,
    last: Option<Candidate>,
}

impl Changes {
    /// Returns the current state immediately, then each change; `None` after the last. Cancel safe.
    pub async fn next(&mut self) -> Option<Candidate> {
        loop {
            let now = candidate_of(&self.status.borrow_and_update());
            if self.last.as_ref() != Some(&now) {
                self.last = Some(now.clone());
                return Some(now);
            }
            self.status.changed().await.ok()?;
        }
    }
}

/// A term of leadership.
#[derive(Clone, Debug)]
pub struct Term {
    /// The fencing token, larger than that of every earlier term. Resources that the leader writes to should
    /// check it.
    pub token: u64,
    /// The record's locked file (`file:` only). Pass it to a child's guard, so that leadership lasts as long
    /// as the child.
    pub kept: Option<Arc<OwnedFd>>,
    status: watch::Receiver<LeaseStatus>,
}

impl Term {
    /// The end of the term, unless it is renewed; `None` when it is over.
    pub fn until(&self) -> Option<Boottime> {
        match candidate_of(&self.status.borrow()) {
            Candidate::Leading { token, until } if token == self.token => Some(until),
            _ => None,
        }
    }

    /// Waits until the term is renewed, and returns its new end; `None` when it is over. Cancel safe.
    pub async fn renewed(&mut self) -> Option<Boottime> {
        let now = self.until()?;
        loop {
            tokio::select! {
                changed = self.status.changed() => changed.ok()?,
                () = now.reached() => {}
            }
            match self.until() {
                Some(until) if until == now => {}
                other => return other,
            }
        }
    }

    /// Waits until the term is over.
    pub async fn over(&mut self) {
        while self.renewed().await.is_some() {}
    }
}
