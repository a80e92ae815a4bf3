//! Keeps an instance in the store for as long as it is healthy.

use reception::registration::Changes;
use reception::{Client, Error, Presence, Registration, Service};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// What has happened to the instance.
#[derive(Debug)]
pub enum ListingEvent {
    /// Its registration has this new state.
    Changed(Presence),
    /// It is being removed because its check fails.
    Withdrawn,
    /// Another instance has kept its id for longer than a dead one could.
    IdTaken(Error),
}

/// What to do about an instance that is listed with the same id, at another address.
#[derive(Clone, Copy, Debug)]
pub enum SameId {
    /// The user has chosen the id, and the newest process is meant.
    Replace,
    /// The id came with the data, which may be a copy.
    GiveWay,
}

/// An instance, and its registration while it has one.
pub struct Listing {
    client: Client,
    /// The instance.
    pub service: Service,
    same_id: SameId,
    is_healthy: watch::Receiver<bool>,
    registered: Option<(Registration, Changes)>,
    /// The removal of the last registration. The next has the same id, and so must not overtake it.
    leaving: Option<JoinHandle<()>>,
    /// While another instance has the id: when it will have outlasted any dead one, and who it is.
    rival: Option<(Instant, Error)>,
}

impl Listing {
    /// Registers nothing until [`Self::next`] is called.
    pub fn new(client: Client, service: Service, same_id: SameId, is_healthy: watch::Receiver<bool>) -> Self {
        Self { client, service, same_id, is_healthy, registered: None, leaving: None, rival: None }
    }

    /// Registers or removes the instance as its health changes, and returns the next event. Cancel safe.
    pub async fn next(&mut self) -> ListingEvent {
        let Some((_, changes)) = &mut self.registered else { return self.register().await };

        tokio::select! {
            presence = changes.next() => {
                let presence = presence.unwrap_or(Presence::Left);
                self.note_rival(&presence);
                return ListingEvent::Changed(presence);
            }
            rival = outlasts_the_dead(self.rival.as_ref()) => return ListingEvent::IdTaken(rival),
            () = becomes(&mut self.is_healthy, false) => {}
        }
        self.rival = None;
        self.leaving = self.registered.take().map(|(registration, _)| tokio::spawn(registration.leave()));
        ListingEvent::Withdrawn
    }

    /// A container that was killed and recreated meets its own old record, which has yet to expire.
    fn note_rival(&mut self, presence: &Presence) {
        let Presence::Away(Some(rival @ Error::IdInUse { .. })) = presence else {
            self.rival = None;
            return;
        };

        let deadline = Instant::now() + self.client.longest_use_of_a_dead_id();
        self.rival = Some((deadline, rival.clone()));
    }

    async fn register(&mut self) -> ListingEvent {
        self.finish_leaving().await;
        becomes(&mut self.is_healthy, true).await;

        let registration = match self.same_id {
            SameId::Replace => self.client.register(self.service.clone()),
            SameId::GiveWay => self.client.register_exclusively(self.service.clone()),
        };
        let changes = registration.changes();
        self.registered = Some((registration, changes));
        ListingEvent::Changed(Presence::Away(None))
    }

    async fn finish_leaving(&mut self) {
        if let Some(leaving) = &mut self.leaving {
            // It fails only when the runtime shuts down.
            let _ = leaving.await;
            self.leaving = None;
        }
    }

    /// Removes the instance, and waits until it is gone or the retries are exhausted.
    pub async fn leave(mut self) {
        self.finish_leaving().await;
        if let Some((registration, _)) = self.registered {
            registration.leave().await;
        }
    }
}

async fn outlasts_the_dead(rival: Option<&(Instant, Error)>) -> Error {
    let Some((deadline, rival)) = rival else { return std::future::pending().await };

    tokio::time::sleep_until(*deadline).await;
    rival.clone()
}

async fn becomes(is_healthy: &mut watch::Receiver<bool>, expected: bool) {
    // Without a check, nothing ever changes it.
    if is_healthy.wait_for(|now| *now == expected).await.is_err() {
        std::future::pending::<()>().await;
    }
}
