//! Leases in Consul: one key per id, locked by a session without checks.
//!
//! | key | what |
//! | --- | --- |
//! | `PREFIX/ID` | the record as JSON; locked by the holder's session. The id is percent-encoded, the prefix `gone` |
//! | `PREFIX/ID-register` | the text of the register, if it is used. No encoded id has a hyphen |
//!
//! The session has the expiry as its TTL (Consul's shortest is 10 s, and it takes up to twice as long to end one),
//! releases its key when it ends, and has no lock delay: a runner that takes over an unreleased lease has already
//! waited longer than any delay, on its own clock.

use std::fmt;
use std::time::Duration;

use consul_client::blocking::{Cursor, IndexChange};
use consul_client::kv::{Change, Put};
use consul_client::session::{Behavior, NewSession};
use consul_client::{Consul, ConsulError, ConsulUrl, Limits, Query};
use http_fetch::url;

use crate::error::{LockError, UrlError};
use crate::lease::rules::Contender;
use crate::lease::{Failover, Timing, Unsafe};

use super::cas_store::{CasSession, CasStore, LeaseRecord, StoredState, WriteMode, millis};
use super::register::{Reconnecting, Register, RegisterStore, Versioned};
use super::{Id, Listener, Lock, LockFuture, Session};

/// Consul's minimum session TTL.
const SHORTEST: Duration = Duration::from_secs(10);
/// Wait time of a blocking query. The server keeps an abandoned query open for this long, and counts it
/// against its limit of 200 connections per address.
const WAIT: Duration = Duration::from_secs(10);
/// Maximum response size. A record is far smaller, but a list has all keys.
const LONGEST_ANSWER: usize = 8 << 20;

/// Leases in Consul, over TCP or TLS.
#[derive(Clone)]
pub struct ConsulLock {
    url: ConsulUrl,
}

impl ConsulLock {
    /// A lock at this address; nothing is connected yet.
    ///
    /// # Errors
    /// When the token or a certificate cannot be used.
    pub fn new(url: ConsulUrl) -> Result<Self, UrlError> {
        let lock = Self { url };
        lock.client(SHORTEST)
            .map_err(|error| url::UrlError { url: lock.address(), what: error.to_string() })?;
        Ok(lock)
    }

    fn store(&self, id: &Id, timeout: Duration) -> Result<ConsulStore, LockError> {
        let lock = self.address();
        let consul = self
            .client(timeout)
            .map_err(|error| LockError::Unreachable { lock: lock.clone(), what: error.to_string() })?;
        let id = id.encoded();
        let key = format!("{}/{id}", self.url.prefix);
        Ok(ConsulStore { consul, name: format!("gone {id}"), key, lock })
    }

    /// A client with its own connections, which close with the session.
    fn client(&self, timeout: Duration) -> Result<Consul, ConsulError> {
        Consul::new(self.url.config(timeout, Limits { connect: timeout, body: LONGEST_ANSWER }))
    }
}

impl fmt::Debug for ConsulLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConsulLock({})", self.url)
    }
}

impl Lock for ConsulLock {
    fn address(&self) -> String {
        self.url.to_string()
    }

    fn failover(&self, timing: &Timing) -> Failover {
        Failover::observed("consul", timing)
    }

    fn problems(&self, timing: &Timing) -> Vec<Unsafe> {
        let expiry = timing.expiry;
        let mut problems = Vec::new();
        if self.url.datacenter.is_some() {
            let why = "Consul creates sessions only in the agent's own datacenter: remove dc= and use \
                an agent in that datacenter";
            problems.push(Unsafe::Place { why });
        }
        let why = match expiry {
            _ if expiry < SHORTEST => Some("Consul's minimum session TTL is 10s"),
            _ if !expiry.subsec_nanos().is_multiple_of(1_000_000) => {
                Some("it must be a whole number of milliseconds")
            }
            _ => None,
        };
        problems.extend(why.map(|why| Unsafe::Store { expiry, why }));
        problems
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
            let store = self.store(id, timeout)?;
            CasSession::open(store, from.clone(), timeout, listener).await
        })
    }

    fn register(&self, id: &Id, timeout: Duration) -> Option<Box<dyn Register>> {
        let (lock, id) = (self.clone(), id.clone());
        Some(Reconnecting::boxed(self.address(), timeout, move || {
            std::future::ready(lock.store(&id, timeout))
        }))
    }

    fn ids(&self, timeout: Duration) -> Option<LockFuture<'_, Vec<Id>>> {
        Some(Box::pin(async move {
            let lock = self.address();
            let consul =
                self.client(timeout).map_err(|error| LockError::unreachable(&lock, &error.to_string()))?;
            let names =
                consul.kv_names(&self.url.prefix).await.map_err(|error| failed(&lock, &consul, &error))?;
            Ok(names.iter().filter_map(|name| Id::decode(name)).collect())
        }))
    }

    fn descriptor(&self, _: &Id) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

struct ConsulStore {
    consul: Consul,
    key: String,
    /// The session's name, shown to operators.
    name: String,
    /// The lock's address, for errors.
    lock: String,
}

impl ConsulStore {
    fn register_key(&self) -> String {
        format!("{}-register", self.key)
    }

    fn failed(&self, error: &ConsulError) -> LockError {
        failed(&self.lock, &self.consul, error)
    }
}

fn failed(lock: &str, consul: &Consul, error: &ConsulError) -> LockError {
    let what = match error {
        ConsulError::NoAnswer { source, .. } => source.to_string(),
        error => error.to_string().replace(&format!("Consul at {}: ", consul.server()), ""),
    };
    LockError::unreachable(lock, &what)
}

impl CasStore for ConsulStore {
    async fn read(&self) -> Result<StoredState, LockError> {
        let read = self.consul.kv_get(&self.key, Query::consistent()).await;
        let reply = read.map_err(|error| self.failed(&error))?;
        let (index, clock_ms) = (reply.index, millis(reply.date));
        let Some(entry) = reply.value else {
            return Ok(StoredState { index, clock_ms, ..StoredState::default() });
        };
        let record = LeaseRecord::from_json(&self.key, &entry.value)
            .map_err(|what| LockError::Answer { lock: self.lock.clone(), what })?;
        // Consul removes an ended session from the key.
        let (version, ttl_session) = (entry.modify_index, entry.session);
        Ok(StoredState { record: Some(record), version, ttl_session, index, clock_ms })
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        hold: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        let (key, value) = (self.key.clone(), record.to_json());
        let change = match hold {
            WriteMode::Held(session) => Change::Lock { key, value, session: session.to_owned() },
            WriteMode::Released(session) => Change::Unlock { key, value, session: session.to_owned() },
            WriteMode::Unowned => {
                let put = self.consul.kv_put(&self.key, value, Put::Cas(version)).await;
                let done = put.map_err(|error| self.failed(&error))?;
                // Consul does not return the index of such a write.
                let now = if done { self.read().await? } else { return Ok(None) };
                return Ok((now.record.as_ref() == Some(record)).then_some(now.version));
            }
        };
        let changes = [Change::CheckIndex { key: self.key.clone(), index: version }, change];
        let made = self.consul.change(&changes).await.map_err(|error| self.failed(&error))?;
        Ok(made.and_then(|entries| entries.last().map(|entry| entry.modify_index)))
    }

    async fn create_ttl_session(&self, expiry: Duration) -> Result<String, LockError> {
        let session = NewSession {
            name: self.name.clone(),
            ttl: expiry.max(SHORTEST),
            lock_delay: Duration::ZERO,
            behavior: Behavior::Release,
        };
        self.consul.create_session(&session).await.map_err(|error| self.failed(&error))
    }

    async fn renew_ttl_session(&self, ttl_session: &str) -> Result<bool, LockError> {
        self.consul.renew_session(ttl_session).await.map_err(|error| self.failed(&error))
    }

    async fn end_ttl_session(&self, ttl_session: &str) -> Result<(), LockError> {
        self.consul.destroy_session(ttl_session).await.map_err(|error| self.failed(&error))
    }

    async fn follow(&self, index: u64, notify: &(dyn Fn() + Send + Sync)) -> LockError {
        let mut cursor = Cursor::new(WAIT).after(index);
        loop {
            match self.consul.kv_get(&self.key, cursor.query(rand::random())).await {
                Ok(reply) => {
                    if cursor.update(reply.index) == IndexChange::Changed {
                        notify();
                    }
                }
                Err(error) => return self.failed(&error),
            }
            tokio::time::sleep(cursor.pause()).await;
        }
    }

    fn silent(&self, within: Duration) -> LockError {
        LockError::Silent { lock: self.lock.clone(), within }
    }
}

impl RegisterStore for ConsulStore {
    async fn get(&self) -> Result<Option<Versioned>, LockError> {
        let key = self.register_key();
        let reply =
            self.consul.kv_get(&key, Query::consistent()).await.map_err(|error| self.failed(&error))?;
        reply
            .value
            .map(|entry| Versioned::decode(&self.lock, &key, entry.value, entry.modify_index))
            .transpose()
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        let change = Change::Cas { key: self.register_key(), value: text.into(), index: version };
        let made = self.consul.change(&[change]).await.map_err(|error| self.failed(&error))?;
        // Consul skips a write of the same value, and may then report the index as zero.
        Ok(made.and_then(|entries| entries.last().map(|entry| entry.modify_index.max(version))))
    }
}
