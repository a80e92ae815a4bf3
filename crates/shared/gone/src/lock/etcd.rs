//! Leases in etcd: two keys per id. One is attached to the holder's etcd lease.
//!
//! | key | what |
//! | --- | --- |
//! | `PREFIX/ID/record` | the record as JSON, without a time to live. The id is percent-encoded, the prefix `gone` |
//! | `PREFIX/ID/holder` | the holder's address; it is attached to an etcd lease with the expiry as TTL, and ends with it |
//! | `PREFIX/ID/register` | the text of the register, if it is used |
//!
//! The rules of the lease are in [`cas_store`](super::cas_store), where an etcd lease is called a TTL session. **A write
//! changes both keys in one transaction, on the condition that the record's revision is still the same.**

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use etcd_gateway::{Compare, Entry, Etcd, EtcdError, EtcdUrl, LeaseId, Limits, Put, Txn};
use http_fetch::url;

use crate::error::{LockError, UrlError};
use crate::lease::rules::Contender;
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::{CasSession, CasStore, LeaseRecord, StoredState, WriteMode, millis};
use super::register::{Reconnecting, Register, RegisterStore, Versioned};
use super::{Id, Listener, Lock, LockFuture, Member, Session};

/// etcd's minimum lease TTL with its default election timeout.
const MIN_LEASE_TTL: Duration = Duration::from_secs(2);
/// Maximum response size. A record is far smaller, but a list has all keys.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Interval at which a watch checks that requests still go to its member.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long contenders leave a full etcd alone: it stays full until an operator acts.
const FULL_PAUSE: Duration = Duration::from_secs(5);
const FULL_MESSAGE: &str = "etcd is full (database space exceeded) and refuses writes: compact and defragment it, run \
    `etcdctl alarm disarm`, and start it with --auto-compaction-retention=1h";

/// When etcd last refused a write for lack of space.
type FullAt = Arc<Mutex<Option<Instant>>>;

/// Leases in etcd, over TCP or TLS.
#[derive(Clone)]
pub struct EtcdLock {
    url: EtcdUrl,
    /// Shared by all sessions, so that an endpoint which failed is not tried first again.
    etcd: Etcd,
    full_at: FullAt,
}

impl EtcdLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When a certificate cannot be used.
    pub fn new(url: EtcdUrl) -> Result<Self, UrlError> {
        let limits = Limits { connect: MIN_LEASE_TTL, body: MAX_RESPONSE_BYTES };
        let etcd = Etcd::new(url.config(MIN_LEASE_TTL, limits))
            .map_err(|error| url::UrlError { url: url.to_string(), what: error.to_string() })?;
        Ok(Self { url, etcd, full_at: FullAt::default() })
    }

    /// The keys of one id, with their own connections.
    fn store(&self, id: &Id, address: &str, timeout: Duration) -> Result<EtcdStore, LockError> {
        self.store_in(format!("{}/{}/", self.url.prefix, id.encoded()), address, timeout)
    }

    fn store_in(&self, folder: String, address: &str, timeout: Duration) -> Result<EtcdStore, LockError> {
        let lock = self.address();
        let etcd = self
            .etcd
            .reconnected()
            .map_err(|error| LockError::Unreachable { lock: lock.clone(), what: error.to_string() })?
            .timeout(timeout);
        Ok(EtcdStore { etcd, folder, address: address.to_owned(), lock, full_at: self.full_at.clone() })
    }
}

impl fmt::Debug for EtcdLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EtcdLock({})", self.url)
    }
}

impl Lock for EtcdLock {
    fn address(&self) -> String {
        self.url.to_string()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        Failover::observed("etcd", timing)
    }

    fn problems(&self, timing: &Timing) -> Vec<Unsafe> {
        let expiry = timing.expiry;
        let why = match expiry {
            _ if expiry < MIN_LEASE_TTL => "etcd's minimum lease TTL is 2s",
            _ if expiry.subsec_nanos() != 0 => "etcd requires a whole number of seconds",
            _ => return Vec::new(),
        };
        vec![Unsafe::Store { expiry, why }]
    }

    fn look_every(&self) -> Option<Duration> {
        None
    }

    fn open<'a>(
        &'a self,
        id: &'a Id,
        from: &'a Contender,
        timeout: Duration,
        listener: Listener,
    ) -> LockFuture<'a, Box<dyn Session>> {
        Box::pin(async move {
            // A full etcd still serves reads.
            let full_at = *self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
            let is_reader = from.owner.is_empty();
            if !is_reader && full_at.is_some_and(|at| at.elapsed() < FULL_PAUSE) {
                return Err(LockError::unreachable(&self.address(), FULL_MESSAGE));
            }

            let store = self.store(id, &from.address, timeout)?;
            CasSession::open(store, from.clone(), timeout, listener).await
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let lock = self.clone();
        let id = id.clone();
        Some(Reconnecting::boxed(self.address(), timeout, move || {
            std::future::ready(lock.store(&id, "", timeout))
        }))
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(async move {
            let store = self.store_in(format!("{}/", self.url.prefix), "", timeout)?;
            let found =
                store.etcd.range_keys(store.folder.as_bytes()).await.map_err(|error| store.failed(&error))?;

            let id_of = |entry: &Entry| {
                let key = std::str::from_utf8(&entry.key).ok()?;
                Id::decode(key.strip_prefix(&store.folder)?.strip_suffix("/record")?)
            };
            Ok(found.entries.iter().filter_map(id_of).collect())
        }))
    }

    fn members<'a>(&'a self, id: &'a Id, timeout: Duration) -> Option<LockFuture<'a, Vec<Member>>> {
        Some(Box::pin(async move {
            let store = self.store(id, "", timeout)?;
            let members =
                store.etcd.members(&store.record_key()).await.map_err(|error| store.failed(&error))?;

            let convert = |etcd_gateway::Member { name, host, is_healthy, is_endpoint }| Member {
                name,
                host,
                is_healthy,
                is_in_address: is_endpoint,
            };
            Ok(members.into_iter().map(convert).collect())
        }))
    }

    fn move_leader<'a>(
        &'a self,
        from: &'a str,
        to: &'a str,
        timeout: Duration,
    ) -> Option<LockFuture<'a, bool>> {
        Some(Box::pin(async move {
            let store = self.store_in(String::new(), "", timeout)?;
            store.etcd.move_leader(from, to).await.map_err(|error| store.failed(&error))
        }))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

/// The keys of one id.
struct EtcdStore {
    etcd: Etcd,
    /// Prefix of all keys.
    folder: String,
    /// The value of the holder's key.
    address: String,
    /// The lock's address, for errors.
    lock: String,
    full_at: FullAt,
}

impl EtcdStore {
    fn record_key(&self) -> Vec<u8> {
        format!("{}record", self.folder).into_bytes()
    }

    fn holder_key(&self) -> Vec<u8> {
        format!("{}holder", self.folder).into_bytes()
    }

    fn register_key(&self) -> String {
        format!("{}register", self.folder)
    }

    /// Converts an error of the client, and remembers it if etcd is full.
    fn failed(&self, error: &EtcdError) -> LockError {
        let text = error.to_string();
        let what = match error {
            EtcdError::Refused { what, .. } if what.contains("database space exceeded") => {
                *self.full_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                FULL_MESSAGE
            }
            // Each failure begins with its endpoint, which the lock's address already names if it is the only one.
            EtcdError::NoAnswer { what, .. } if !self.lock.contains(',') && what.starts_with("http") => {
                what.split_once(": ").map_or(what.as_str(), |(_, cause)| cause)
            }
            _ => text.strip_prefix("etcd: ").unwrap_or(&text),
        };
        LockError::unreachable(&self.lock, what)
    }

    fn unexpected(&self, what: String) -> LockError {
        LockError::Answer { lock: self.lock.clone(), what }
    }

    fn lease_id(&self, ttl_session: &str) -> Result<LeaseId, LockError> {
        let parsed = ttl_session.parse().map(LeaseId);
        parsed.map_err(|_| self.unexpected(format!("{ttl_session:?} is not an etcd lease id")))
    }

    fn parse_record(&self, entry: &Entry) -> Result<LeaseRecord, LockError> {
        let key = String::from_utf8_lossy(&entry.key);
        LeaseRecord::from_json(&key, &entry.value).map_err(|what| self.unexpected(what))
    }

    /// Calls `notify` for each change from `next_revision` on, and advances that. It returns when requests have moved
    /// to another member, because a watch on a member that is cut off would just stay silent.
    async fn watch_current_member(
        &self,
        next_revision: &mut i64,
        notify: &(dyn Fn() + Send + Sync),
    ) -> Result<(), LockError> {
        let member = self.etcd.preferred_endpoint();
        let mut watch = self
            .etcd
            .watch(self.folder.as_bytes(), *next_revision)
            .await
            .map_err(|error| self.failed(&error))?;

        while self.etcd.preferred_endpoint() == member {
            match tokio::time::timeout(MEMBER_CHECK_INTERVAL, watch.next()).await {
                Ok(Ok(events)) => {
                    if let Some(last) = events.changes.last() {
                        *next_revision = last.revision() + 1;
                        notify();
                    }
                }
                Ok(Err(error)) => return Err(self.failed(&error)),
                Err(_elapsed) => {}
            }
        }
        Ok(())
    }
}

impl CasStore for EtcdStore {
    async fn read(&self) -> Result<StoredState, LockError> {
        // One request for both keys, so that they are from the same revision.
        let found = self.etcd.range(self.folder.as_bytes()).await.map_err(|error| self.failed(&error))?;
        let find = |key: &[u8]| found.entries.iter().find(|entry| entry.key == key);
        let holder_entry = find(&self.holder_key());
        let record_entry = find(&self.record_key());

        Ok(StoredState {
            record: record_entry.map(|entry| self.parse_record(entry)).transpose()?,
            version: record_entry.map_or(0, |entry| entry.mod_revision.unsigned_abs()),
            ttl_session: holder_entry.filter(|entry| entry.lease != 0).map(|entry| entry.lease.to_string()),
            index: found.revision.unsigned_abs(),
            clock_ms: millis(found.date),
        })
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        mode: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        let key = self.record_key();
        let mut txn = Txn { when: vec![has_version(&key, version)], ..Txn::default() };
        txn.put.push(Put { key, value: record.to_json(), lease: None });

        match mode {
            WriteMode::Held(ttl_session) => txn.put.push(Put {
                key: self.holder_key(),
                value: self.address.clone().into_bytes(),
                lease: Some(self.lease_id(ttl_session)?),
            }),
            WriteMode::Released(_) => txn.delete.push(self.holder_key()),
            WriteMode::Unowned => {}
        }

        let outcome = self.etcd.commit(&txn).await.map_err(|error| self.failed(&error))?;
        // The record's new version is the revision of the transaction itself.
        Ok(outcome.succeeded.then_some(outcome.revision.unsigned_abs()))
    }

    async fn create_ttl_session(&self, expiry: Duration) -> Result<String, LockError> {
        // etcd counts whole seconds. Round up, so that its lease does not end before ours.
        let ttl = Duration::from_secs(expiry.as_millis().div_ceil(1000).try_into().unwrap_or(u64::MAX));

        let (lease, _) = self.etcd.grant(ttl).await.map_err(|error| self.failed(&error))?;
        Ok(lease.0.to_string())
    }

    async fn renew_ttl_session(&self, ttl_session: &str) -> Result<bool, LockError> {
        self.etcd.keep_alive(self.lease_id(ttl_session)?).await.map_err(|error| self.failed(&error))
    }

    async fn end_ttl_session(&self, ttl_session: &str) -> Result<(), LockError> {
        self.etcd.revoke(self.lease_id(ttl_session)?).await.map_err(|error| self.failed(&error))
    }

    async fn follow(&self, index: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let mut next_revision = i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1);
        loop {
            if let Err(error) = self.watch_current_member(&mut next_revision, notify).await {
                return error;
            }
        }
    }

    fn silent(&self, within: Duration) -> LockError {
        LockError::Silent { lock: self.lock.clone(), within }
    }
}

impl RegisterStore for EtcdStore {
    async fn get(&self) -> Result<Option<Versioned>, LockError> {
        let key = self.register_key();
        let found = self.etcd.range(key.as_bytes()).await.map_err(|error| self.failed(&error))?;

        // The range has every key that begins with this one.
        let Some(entry) = found.entries.into_iter().find(|entry| entry.key == key.as_bytes()) else {
            return Ok(None);
        };
        Versioned::decode(&self.lock, &key, entry.value, entry.mod_revision.unsigned_abs()).map(Some)
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        let key = self.register_key().into_bytes();
        let mut txn = Txn { when: vec![has_version(&key, version)], ..Txn::default() };
        txn.put.push(Put { key, value: text.into(), lease: None });

        // A retry at another member could conflict with the first attempt, and report that nothing was written.
        let outcome = self.etcd.without_retries().commit(&txn).await.map_err(|error| self.failed(&error))?;
        Ok(outcome.succeeded.then_some(outcome.revision.unsigned_abs()))
    }
}

/// The condition of a compare-and-set. Version zero means that the key does not exist.
fn has_version(key: &[u8], version: u64) -> Compare {
    match version {
        0 => Compare::Missing(key.to_vec()),
        _ => Compare::Unchanged(key.to_vec(), version.cast_signed()),
    }
}
