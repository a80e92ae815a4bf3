//! A store's candidate that leads only as [`Succession`] allows, and records its term first.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;

use super::succession::Succession;
use crate::backend::{
    Backend, BackendFuture, Candidacy, Election, Presence, Renewal, Standing, StoredRecord, TermRecord, Turn,
    unix_micros,
};
use crate::error::Error;
use crate::service::{Name, Service};

/// The pause after the election has changed between two requests.
const RETRY: Duration = Duration::from_millis(100);

pub(crate) struct CarefulCandidate {
    backend: Arc<dyn Backend>,
    name: Name,
    in_store: Box<dyn Candidacy>,
    succession: Succession,
    /// See [`TermRecord::is_promised`].
    makes_promises: bool,
    /// The token of its last term.
    token: Option<u64>,
    /// When to ask again, although the queue has not changed.
    wake_at: Boottime,
    has_logged_wait: bool,
}

impl CarefulCandidate {
    pub(crate) fn new(
        backend: Arc<dyn Backend>,
        service: &Service,
        is_fresh: bool,
        makes_promises: bool,
    ) -> Self {
        Self {
            in_store: backend.candidate(service),
            backend,
            name: service.name.clone(),
            succession: Succession::new(is_fresh, Boottime::now()),
            makes_promises,
            token: None,
            wake_at: Boottime::NEVER,
            has_logged_wait: false,
        }
    }

    /// Begins the term of this candidate, which is first with the store's `number`.
    async fn begin(&mut self, number: u64, election: &Election) -> Result<Standing, Error> {
        // The response to an earlier attempt was lost.
        if let Some(term) = election.running_term() {
            return Ok(Standing::Leads(term.token));
        }

        let may_lead_at = self.succession.may_lead_at(self.backend.waits());
        if Boottime::now() < may_lead_at {
            self.wait_until(may_lead_at);
            return Ok(Standing::Waits);
        }

        let term = self.succession.next_term(unix_micros(), number, election.last_term.as_ref());
        let term = TermRecord { is_promised: self.makes_promises, ..term };
        if !self.backend.record_term(&self.name, election.version, &term).await? {
            return Ok(self.retry());
        }
        self.succession.began(&term);
        self.token = Some(term.token);
        Ok(Standing::Leads(term.token))
    }

    /// Spares the next leader the wait, because this one leaves only after it has stopped its work.
    async fn end_promises(&mut self) -> Result<(), Error> {
        let election = self.backend.election(&self.name).await?;
        let Some(own) = election.running_term().filter(|term| Some(term.token) == self.token) else {
            return Ok(());
        };

        let ended = TermRecord { is_promised: false, ..own.clone() };
        self.backend.record_term(&self.name, election.version, &ended).await.map(drop)
    }

    fn wait_until(&mut self, may_lead_at: Boottime) {
        self.wake_at = may_lead_at;
        if !std::mem::replace(&mut self.has_logged_wait, true) {
            let left = may_lead_at.since(Boottime::now());
            tracing::info!(name = %self.name, ?left, "first in the queue; waiting until any earlier term is over");
        }
    }

    fn retry(&mut self) -> Standing {
        self.wake_at = Boottime::now() + RETRY;
        Standing::Waits
    }
}

impl Presence for CarefulCandidate {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            let stored = self.in_store.enter().await?;
            self.succession.entered(Boottime::now(), stored.created);
            self.has_logged_wait = false;
            Ok(stored)
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        self.in_store.renew()
    }

    fn renew_every(&self) -> Duration {
        self.in_store.renew_every()
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        self.in_store.alarm()
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.makes_promises {
                // After a failure, the next leader only waits longer.
                let _ = self.end_promises().await;
            }
            self.in_store.leave().await
        })
    }

    fn kept(&self) -> Option<OwnedFd> {
        self.in_store.kept()
    }
}

impl Candidacy for CarefulCandidate {
    fn standing(&mut self) -> BackendFuture<'_, Result<Standing, Error>> {
        Box::pin(async move {
            self.wake_at = Boottime::NEVER;
            let standing = self.in_store.standing().await?;
            let election = self.backend.election(&self.name).await?;
            let had_seen_a_term = self.succession.has_seen_a_term();
            self.succession.observe(Boottime::now(), unix_micros(), &election);

            let Standing::Leads(number) = standing else {
                if self.succession.has_seen_a_term() && !had_seen_a_term {
                    tracing::info!(name = %self.name, "another candidate leads; ready to follow it");
                }
                return Ok(Standing::Waits);
            };
            if election.has_unlisted_leader
                || election.first.as_ref().is_none_or(|first| first.token != number)
            {
                return Ok(self.retry());
            }
            self.begin(number, &election).await
        })
    }

    fn turned(&mut self) -> BackendFuture<'_, Result<Turn, Error>> {
        Box::pin(async move {
            tokio::select! {
                turn = self.in_store.turned() => turn,
                () = self.wake_at.reached() => Ok(Turn::Moved),
            }
        })
    }
}
