//! Registration in etcd: a key with its own lease.

use std::sync::Arc;
use std::time::Duration;

use etcd_gateway::{Compare, Entry, Etcd, LeaseId, Put, Txn};
use supervise::Boottime;

use super::Store;
use super::alarm::Alarm;
use crate::backend::candidate_queue::without_suffix;
use crate::backend::{BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::record;
use crate::service::Service;

/// Retries for a key that changes between reading and writing.
const MAX_CONFLICT_RETRIES: u32 = 8;

pub(super) struct EtcdRecord {
    store: Arc<Store>,
    /// The instance id, for messages.
    id: String,
    key: Vec<u8>,
    value: Vec<u8>,
    lease: Option<LeaseId>,
    /// Reports the loss of the key; `None` while the key does not exist.
    /// If our user may not read the whole prefix, only the next renewal finds the loss.
    alarm: Option<Alarm>,
}

impl EtcdRecord {
    pub(super) fn new(store: Arc<Store>, service: &Service) -> Self {
        let key = format!("{}{}", store.folder(&service.name), service.id).into_bytes();
        let id = without_suffix(&service.id).to_owned();
        let value = if service.name.is_candidate_queue() {
            record::encode_candidate(service)
        } else {
            record::encode(service)
        };
        Self { store, id, key, value, lease: None, alarm: None }
    }

    /// The lease of an earlier registration if it still exists, or else a new one.
    async fn lease(&mut self) -> Result<LeaseId, Error> {
        let store = self.store.clone();
        if let Some(lease) = self.lease
            && store.ask(async |etcd: Etcd| etcd.keep_alive(lease).await).await?
        {
            return Ok(lease);
        }
        let ttl = store.options.ttl;
        let (lease, given) = store.ask(async |etcd: Etcd| etcd.grant(ttl).await).await?;
        if given > ttl {
            tracing::warn!(requested = ?ttl, ?given, "etcd granted a longer lease than requested: a dead instance stays listed for that long");
        }
        self.lease = Some(lease);
        Ok(lease)
    }

    /// Writes the key with the current values under this lease, and returns its creation revision. A key
    /// attached to another lease is deleted first: overwriting it would keep its position in the list.
    async fn put(&self, lease: LeaseId) -> Result<i64, Error> {
        let mut found: Option<Entry> = None;
        for _ in 0..MAX_CONFLICT_RETRIES {
            let mut txn = Txn { get_else: Some(self.key.clone()), ..Txn::default() };
            let stands = found.as_ref().filter(|entry| entry.lease == lease.0);
            if let Some(entry) = stands.filter(|entry| entry.value == self.value) {
                return Ok(entry.create_revision);
            }
            match &found {
                Some(entry) => txn.when.push(Compare::Unchanged(self.key.clone(), entry.mod_revision)),
                None => txn.when.push(Compare::Missing(self.key.clone())),
            }
            let puts = stands.is_some() || found.is_none();
            if puts {
                txn.put.push(self.record(lease));
            } else {
                txn.delete.push(self.key.clone());
            }
            let made = self.store.ask(async |etcd: Etcd| etcd.commit(&txn).await).await?;
            if made.succeeded && puts {
                return Ok(stands.map_or(made.revision, |entry| entry.create_revision));
            }
            found = made.found;
        }
        Err(self.failed("other processes are registering the same key; give each instance a unique id"))
    }

    fn record(&self, lease: LeaseId) -> Put {
        Put { key: self.key.clone(), value: self.value.clone(), lease: Some(lease) }
    }

    fn failed(&self, what: &str) -> Error {
        let (backend, key) = (self.store.address(), String::from_utf8_lossy(&self.key));
        Error::Disconnected { backend, what: format!("{key}: {what}") }
    }

    fn lost(&mut self, why: String) -> Renewal {
        self.alarm = None;
        Renewal::Lost(why)
    }
}

impl Presence for EtcdRecord {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            self.alarm = None;
            let sent = Boottime::now();
            let lease = self.lease().await?;
            let created = self.put(lease).await?;
            self.alarm = Some(Alarm::set(&self.store, &self.key, lease, created));
            Ok(StoredRecord { created: created.unsigned_abs(), until: sent + self.store.options.ttl })
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        Box::pin(async move {
            let Some(lease) = self.lease else { return Ok(self.lost("no lease is held".to_owned())) };
            let (sent, store) = (Boottime::now(), self.store.clone());
            let key = self.key.as_slice();
            let (kept, entry) = tokio::join!(
                store.ask(async |etcd: Etcd| etcd.keep_alive(lease).await),
                store.ask(async |etcd: Etcd| etcd.get(key).await),
            );
            if !kept? {
                self.lease = None;
                return Ok(self.lost(format!("the lease of {} ended", self.id)));
            }
            match entry? {
                Some(entry) if entry.lease == lease.0 => Ok(Renewal::Kept(sent + store.options.ttl)),
                Some(_) => Ok(self.lost(format!("another process registered as {}", self.id))),
                None => Ok(self.lost(format!("the record of {} was deleted", self.id))),
            }
        })
    }

    fn renew_every(&self) -> Duration {
        self.store.options.ttl / 3
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        Box::pin(async move {
            match &self.alarm {
                Some(alarm) => alarm.fired().await,
                None => return std::future::pending().await,
            }
            self.alarm = None;
        })
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.alarm = None;
            if let Some(lease) = self.lease {
                self.store.ask(async |etcd: Etcd| etcd.revoke(lease).await).await?;
                self.lease = None;
            }
            Ok(())
        })
    }
}

impl Listed for EtcdRecord {
    fn set(&mut self, service: &Service) {
        self.value = record::encode(service);
    }

    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let key = self.key.as_slice();
            for _ in 0..MAX_CONFLICT_RETRIES {
                let found = self.store.ask(async |etcd: Etcd| etcd.get(key).await).await?;
                let ours = found.filter(|entry| Some(LeaseId(entry.lease)) == self.lease);
                let ours =
                    ours.ok_or_else(|| self.failed("the key is missing or belongs to another process"))?;
                if ours.value == self.value {
                    return Ok(());
                }
                // A delayed request finds another revision and writes nothing.
                let when = vec![Compare::Unchanged(self.key.clone(), ours.mod_revision)];
                let txn = Txn { when, put: vec![self.record(LeaseId(ours.lease))], ..Txn::default() };
                if self.store.ask(async |etcd: Etcd| etcd.commit(&txn).await).await?.succeeded {
                    return Ok(());
                }
            }
            Err(self.failed("too many conflicts with concurrent writes"))
        })
    }
}
