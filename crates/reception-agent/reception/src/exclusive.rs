//! A record that leaves its id to a live instance at another address, where an ordinary one would replace it.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Backend, BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::service::{Scope, Service};

pub(crate) struct ExclusiveRecord {
    backend: Arc<dyn Backend>,
    service: Service,
    record: Box<dyn Listed>,
}

impl ExclusiveRecord {
    pub(crate) fn new(backend: Arc<dyn Backend>, service: &Service) -> Self {
        // A record that outlived its process would keep that one's successor out for ever.
        let record = backend.register_while_alive(service);
        Self { backend, service: service.clone(), record }
    }
}

/// At the same address, a record with our id is one that we have left behind, also in an earlier process.
fn is_rival(listed: &Service, own: &Service) -> bool {
    // Consul lists an instance without an address under that of its node.
    let has_own_host = listed.address == own.address || own.address.is_empty();

    listed.id == own.id && !(has_own_host && listed.port == own.port)
}

impl Presence for ExclusiveRecord {
    /// Two that start at the same moment may both pass the check. The one that is replaced comes here again, and then
    /// finds the other.
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            let list = self.backend.list(&self.service.name, Scope::Passing).await?;
            let mut listed = list.instances.into_iter().map(|instance| instance.service);

            match listed.find(|listed| is_rival(listed, &self.service)) {
                Some(Service { id, address, port, .. }) => Err(Error::IdInUse { id, address, port }),
                None => self.record.enter().await,
            }
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        self.record.renew()
    }

    fn renew_every(&self) -> Duration {
        self.record.renew_every()
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        self.record.alarm()
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        self.record.leave()
    }

    fn kept(&self) -> Option<OwnedFd> {
        self.record.kept()
    }
}

impl Listed for ExclusiveRecord {
    fn set(&mut self, service: &Service) {
        self.service = service.clone();
        self.record.set(service);
    }

    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        self.record.update()
    }
}
