//! Keeps an instance in the store for as long as it is healthy.

use reception::registration::Changes;
use reception::{Client, Presence, Registration, Service};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// What has happened to the instance.
#[derive(Debug)]
pub enum ListingEvent {
    /// Its registration has this new state.
    Changed(Presence),
    /// It is being removed because its check fails.
    Withdrawn,
}

/// An instance, and its registration while it has one.
pub struct Listing {
    client: Client,
    /// The instance.
    pub service: Service,
    is_healthy: watch::Receiver<bool>,
    registered: Option<(Registration, Changes)>,
    /// The removal of the last registration. The next has the same id, and so must not overtake it.
    leaving: Option<JoinHandle<()>>,
}

impl Listing {
    /// Registers nothing until [`Self::next`] is called.
    pub fn new(client: Client, service: Service, is_healthy: watch::Receiver<bool>) -> Self {
        Self { client, service, is_healthy, registered: None, leaving: None }
    }

    /// Registers or removes the instance as its health changes, and returns the next event. Cancel safe.
    pub async fn next(&mut self) -> ListingEvent {
        let Some((_, changes)) = &mut self.registered else { return self.register().await };

        tokio::select! {
            presence = changes.next() => return ListingEvent::Changed(presence.unwrap_or(Presence::Left)),
            () = becomes(&mut self.is_healthy, false) => {}
        }
        self.leaving = self.registered.take().map(|(registration, _)| tokio::spawn(registration.leave()));
        ListingEvent::Withdrawn
    }

    async fn register(&mut self) -> ListingEvent {
        self.finish_leaving().await;
        becomes(&mut self.is_healthy, true).await;

        let registration = self.client.register(self.service.clone());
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

async fn becomes(is_healthy: &mut watch::Receiver<bool>, expected: bool) {
    // Without a check, nothing ever changes it.
    if is_healthy.wait_for(|now| *now == expected).await.is_err() {
        std::future::pending::<()>().await;
    }
}
