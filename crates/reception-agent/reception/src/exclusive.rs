//! A record that leaves its id to a live instance at another address, where an ordinary one would replace it.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Backend, BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::service::Service;

pub(crate) struct ExclusiveRecord {
    backend: Arc<dyn Backend>,
    service: Service,
    record: Box<dyn Listed>,
}

impl ExclusiveRecord {
    pub(crate) fn new(backend: Arc<dyn Backend>, service: &Service) -> Self {
        let record = backend.register_with_heartbeat(service);
        Self { backend, service: service.clone(), record }
    }
}

impl Presence for ExclusiveRecord {
    /// Two that start at the same moment may both pass the check. The one that is replaced comes here again, and then
    /// finds the other.
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            let holder = self.backend.holder_of_id(&self.service).await?;
            // At our own address, it is a record that we have left behind, perhaps in an earlier process.
            let rival = holder
                .filter(|(address, port)| (address, port) != (&self.service.address, &self.service.port));

            match rival {
                Some((address, port)) => Err(Error::IdInUse { id: self.service.id.clone(), address, port }),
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
