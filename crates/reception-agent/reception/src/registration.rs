//! Service registration: keeps an instance registered until it is removed.

use tokio::sync::watch;

use crate::error::Error;
use crate::lease_holder::{LeaseCommand, LeaseHolder, LeaseStatus};
use crate::registration_state::State;
use crate::service::Service;

/// State of a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// Registration is in progress: for the first time, after a loss, or with new values. Holds the last
    /// error, if any.
    Away(Option<Error>),
    /// It is in the store, with its latest values.
    Registered,
    /// Ended: the instance was removed from the store, or is left to expire.
    Left,
}

/// Keeps an instance registered: renews it, and registers it again after its session was lost. Dropping this
/// removes the instance in the background.
#[derive(Debug)]
pub struct Registration {
    service: Service,
    /// Number of updates so far.
    values: u64,
    holder: LeaseHolder,
}

impl Registration {
    pub(crate) fn new(service: Service, holder: LeaseHolder) -> Self {
        Self { service, values: 0, holder }
    }

    /// The latest values, whether or not the store has them yet.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Changes the instance's values. It stays registered meanwhile, and keeps its place in lists.
    /// [`Registration::registered`] waits until the store has the new values.
    ///
    /// # Errors
    /// [`Error::Illegal`] if the name or id differs.
    pub async fn update(&mut self, service: Service) -> Result<(), Error> {
        if (&service.name, &service.id) != (&self.service.name, &self.service.id) {
            let what = format!(
                "cannot change instance {} of {} to {} of {}: register the new one and remove the old one",
                self.service.id, self.service.name, service.id, service.name
            );
            return Err(Error::Illegal(what));
        }
        self.service = service;
        self.values += 1;
        self.holder.command(LeaseCommand::Update(self.values, Box::new(self.service.clone()))).await;
        Ok(())
    }

    /// Waits until the store has the instance with its latest values. Failures are retried without a limit.
    pub async fn registered(&self) {
        let mut status = self.holder.watch();
        let _ = status.wait_for(|status| presence_of(status, self.values) == Presence::Registered).await;
    }

    /// The current state.
    pub fn now(&self) -> Presence {
        presence_of(&self.holder.now(), self.values)
    }

    /// The current state and its changes. Updating the values does not change this state.
    pub fn changes(&self) -> Changes {
        Changes { status: self.holder.watch(), last: None }
    }

    /// The record's locked file (`file:` only). Pass it to a child's guard, so that the record lasts as long
    /// as the child.
    pub fn kept(&self) -> Option<std::sync::Arc<std::os::fd::OwnedFd>> {
        self.holder.now().kept
    }

    /// Removes the instance, and waits until it is gone or the retries are exhausted.
    pub async fn leave(self) {
        self.holder.withdraw().await;
    }
}

/// The public state. It is `Registered` only once the store has update number `values` or a later one.
fn presence_of(status: &LeaseStatus, values: u64) -> Presence {
    match &status.state {
        State::Away(why) => Presence::Away(why.clone()),
        State::Present { .. } if status.values < values => Presence::Away(status.last_error.clone()),
        State::Present { .. } | State::Leading { .. } => Presence::Registered,
        State::Left => Presence::Left,
    }
}

/// A stream of a registration's state changes.
#[derive(Debug)]
pub struct Changes {
    status: watch::Receiver<LeaseStatus>,
    last: Option<Presence>,
}

impl Changes {
    /// Returns the current state immediately, then each change; `None` after the last. Cancel safe.
    pub async fn next(&mut self) -> Option<Presence> {
        loop {
            let now = presence_of(&self.status.borrow_and_update(), 0);
            if self.last.as_ref() != Some(&now) {
                self.last = Some(now.clone());
                return Some(now);
            }
            self.status.changed().await.ok()?;
        }
    }
}
