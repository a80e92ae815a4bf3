//! Leases in etcd: two keys per id. One is attached to the holder's etcd lease.
//!
//! | key | what |
//! | --- | --- |
//! | `PREFIX/ID/record` | the record as JSON, without a time to live. The id is percent-encoded, the prefix `gone` |
//! | `PREFIX/ID/holder` | the holder's address; it is attached to an etcd lease with the expiry as TTL, and ends with it |
//! | `PREFIX/ID/register` | the text of the register, if it is used |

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
const SHORTEST: Duration = Duration::from_secs(2);
/// Maximum response size. A record is far smaller, but a list has all keys.
const LONGEST_ANSWER: usize = 8 << 20;
/// Interval at which a watch checks that requests still go to its member.
const MEMBER_CHECK: Duration = Duration::from_millis(250);
/// How long contenders leave a full etcd alone: it stays full until an operator acts.
const FULL_PAUSE: Duration = Duration::from_secs(5);
const FULL: &str = "etcd is full (database space exceeded) and refuses writes: compact and defragment it, run \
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
        let limits = Limits { connect: SHORTEST, body: LONGEST_ANSWER };
        let etcd = Etcd::new(url.config(SHORTEST, limits))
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
            _ if expiry < SHORTEST => "etcd's minimum lease TTL is 2s",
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
            let was_full = *self.full_at.lock().unwrap_or_else(PoisonError::into_inner);
            if !from.owner.is_empty() && was_full.is_some_and(|at| at.elapsed() < FULL_PAUSE) {
                return Err(LockError::unreachable(&self.address(), FULL));
            }
            let store = self.store(id, &from.address, timeout)?;
            CasSession::open(store, from.clone(), timeout, listener).await
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let (lock, id) = (self.clone(), id.clone());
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

    fn failed(&self, error: &EtcdError) -> LockError {
        let text = error.to_string();
        let what = match error {
            EtcdError::Refused { what, .. } if what.contains("database space exceeded") => {
                *self.full_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
                FULL
            }
            // Each failure begins with its endpoint, which the lock's address already names if it is the only one.
            EtcdError::NoAnswer { what, .. } if !self.lock.contains(',') && what.starts_with("http") => {
                what.split_once(": ").map_or(what.as_str(), |(_, cause)| cause)
            }
            _ => text.strip_prefix("etcd: ").unwrap_or(&text),
        };
        LockError::unreachable(&self.lock, what)
    }

    fn lease(&self, ttl_session: &str) -> Result<LeaseId, LockError> {
        let what = || format!("{ttl_session:?} is not an etcd lease id");
        let read = ttl_session.parse().map(LeaseId);
        read.map_err(|_| LockError::Answer { lock: self.lock.clone(), what: what() })
    }
}

impl CasStore for EtcdStore {
    async fn read(&self) -> Result<StoredState, LockError> {
        let found = self.etcd.range(self.folder.as_bytes()).await.map_err(|error| self.failed(&error))?;
        let entry = |key: &[u8]| found.entries.iter().find(|entry| entry.key == key);
        let (index, clock_ms) = (found.revision.unsigned_abs(), millis(found.date));
        let mut state = StoredState { index, clock_ms, ..StoredState::default() };
        let leased = |entry: &Entry| (entry.lease != 0).then(|| entry.lease.to_string());
        state.ttl_session = entry(&self.holder_key()).and_then(leased);
        if let Some(entry) = entry(&self.record_key()) {
            let record = LeaseRecord::from_json(&String::from_utf8_lossy(&entry.key), &entry.value);
            state.record = Some(record.map_err(|what| LockError::Answer { lock: self.lock.clone(), what })?);
            state.version = entry.mod_revision.unsigned_abs();
        }
        Ok(state)
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        hold: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        let key = self.record_key();
        let mut txn = Txn { when: vec![has_version(&key, version)], ..Txn::default() };
        txn.put.push(Put { key, value: record.to_json(), lease: None });
        match hold {
            WriteMode::Held(ttl_session) => txn.put.push(Put {
                key: self.holder_key(),
                value: self.address.clone().into_bytes(),
                lease: Some(self.lease(ttl_session)?),
            }),
            WriteMode::Released(_) => txn.delete.push(self.holder_key()),
            WriteMode::Unowned => {}
        }
        let made = self.etcd.commit(&txn).await.map_err(|error| self.failed(&error))?;
        // The record was written at the revision of the change itself.
        Ok(made.succeeded.then_some(made.revision.unsigned_abs()))
    }

    async fn create_ttl_session(&self, expiry: Duration) -> Result<String, LockError> {
        // etcd counts whole seconds. Round up, so that its lease does not end before ours.
        let whole = Duration::from_secs(expiry.as_millis().div_ceil(1000).try_into().unwrap_or(u64::MAX));
        let (lease, _) = self.etcd.grant(whole).await.map_err(|error| self.failed(&error))?;
        Ok(lease.0.to_string())
    }

    async fn renew_ttl_session(&self, ttl_session: &str) -> Result<bool, LockError> {
        self.etcd.keep_alive(self.lease(ttl_session)?).await.map_err(|error| self.failed(&error))
    }

    async fn end_ttl_session(&self, ttl_session: &str) -> Result<(), LockError> {
        self.etcd.revoke(self.lease(ttl_session)?).await.map_err(|error| self.failed(&error))
    }

    async fn follow(&self, index: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let mut from = i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1);
        loop {
            // A watch on a member that is cut off stays silent, so it moves when the requests have moved.
            let member = self.etcd.preferred_endpoint();
            let mut watch = match self.etcd.watch(self.folder.as_bytes(), from).await {
                Ok(watch) => watch,
                Err(error) => return self.failed(&error),
            };
            while self.etcd.preferred_endpoint() == member {
                match tokio::time::timeout(MEMBER_CHECK, watch.next()).await {
                    Ok(Ok(events)) => {
                        if let Some(last) = events.changes.last() {
                            from = last.revision() + 1;
                            notify();
                        }
                    }
                    Ok(Err(error)) => return self.failed(&error),
                    Err(_) => {}
                }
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
        let made = self.etcd.without_retries().commit(&txn).await.map_err(|error| self.failed(&error))?;
        Ok(made.succeeded.then_some(made.revision.unsigned_abs()))
    }
}

fn has_version(key: &[u8], version: u64) -> Compare {
    match version {
        0 => Compare::Missing(key.to_vec()),
        _ => Compare::Unchanged(key.to_vec(), version.cast_signed()),
    }
}
