//! Implements [`Presence`] for a locked file.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use supervise::Boottime;

use super::locked_record::LockedRecord;
use super::tree::Tree;
use crate::backend::{BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::service::Service;

/// Interval between checks that the record still exists.
const RENEW_EVERY: Duration = Duration::from_secs(1);

pub(super) struct FilePresence {
    tree: Arc<Tree>,
    service: Service,
    /// Number of updates so far; `written` is the last one that reached the file.
    values: u64,
    written: u64,
    /// Dropping the record releases its lock.
    held: Option<Arc<LockedRecord>>,
}

impl FilePresence {
    pub(super) fn new(tree: Arc<Tree>, service: &Service) -> Self {
        Self { tree, service: service.clone(), values: 0, written: 0, held: None }
    }

    /// Writes the current values to the record.
    async fn write(&mut self) -> Result<(), Error> {
        let (service, values) = (self.service.clone(), self.values);
        let Some(held) = self.held.clone() else { return Ok(()) };
        let write = move |tree: &Tree| {
            held.update(values, &service)
                .map_err(|error| tree.error("updating a record in", &tree.root, &error))
        };
        self.tree.run(write).await?;
        self.written = values;
        Ok(())
    }

    /// Why there is no record (lost, or not created yet); `None` while it exists.
    async fn lost(&self) -> Result<Option<String>, Error> {
        let Some(held) = self.held.clone() else { return Ok(Some("not registered yet".to_owned())) };
        let look = move |tree: &Tree| {
            held.lost().map_err(|error| tree.error("checking a record in", &tree.root, &error))
        };
        self.tree.run(look).await
    }
}

impl Presence for FilePresence {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            if self.lost().await?.is_some() {
                self.held = None;
                let service = self.service.clone();
                self.held = Some(Arc::new(self.tree.run(move |tree| tree.enter(&service)).await?));
                self.written = self.values;
            }
            if self.written != self.values {
                self.write().await?;
            }
            let created = self.held.as_ref().map(|held| held.created).unwrap_or_default();
            Ok(StoredRecord { created, until: Boottime::NEVER })
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        Box::pin(async move {
            let lost = self.lost().await?;
            Ok(lost.map_or(Renewal::Kept(Boottime::NEVER), Renewal::Lost))
        })
    }

    fn renew_every(&self) -> Duration {
        RENEW_EVERY
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        // Polling with [`Presence::renew`] is as cheap as waiting for an event.
        Box::pin(std::future::pending())
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let Some(held) = self.held.clone() else { return Ok(()) };
            let end = move |tree: &Tree| {
                held.end().map_err(|error| tree.error("removing a record in", &tree.root, &error))
            };
            self.tree.run(end).await?;
            self.held = None;
            Ok(())
        })
    }

    fn kept(&self) -> Option<OwnedFd> {
        self.held.as_ref()?.copy().ok()
    }
}

impl Listed for FilePresence {
    fn set(&mut self, service: &Service) {
        self.service = service.clone();
        self.values += 1;
    }

    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if let Some(what) = self.lost().await? {
                return Err(Error::Disconnected { backend: self.tree.address(), what });
            }
            self.write().await
        })
    }
}
