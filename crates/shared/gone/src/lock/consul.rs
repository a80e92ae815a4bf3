//! Leases in Consul: one key per id, locked by a session without checks.
//!
//! | key | what |
//! | --- | --- |
//! | `PREFIX/ID` | the record as JSON; locked by the holder's session. The id is percent-encoded, the prefix `gone` |
//! | `PREFIX/ID-register` | the text of the register, if it is used. No encoded id has a hyphen |
//!
//! The rules of the lease are in [`cas_store`](super::cas_store), where Consul's session is called a TTL session.
//! **Every write is conditional on the key's index, and Consul's lock on the key alone grants nothing.**
//!
//! The session has the expiry as its TTL. Consul accepts none below 10 s, and may take twice the TTL to end a session.
//! The key is then unlocked, but not deleted. There is no lock delay, because a runner that takes over an unreleased
//! lease has already waited for a whole expiry on its own clock.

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
const MIN_SESSION_TTL: Duration = Duration::from_secs(10);
/// Wait time of a blocking query. The server keeps an abandoned query open for this long, and counts it
/// against its limit of 200 connections per address.
const BLOCKING_QUERY_WAIT: Duration = Duration::from_secs(10);
/// Maximum response size. A record is far smaller, but a list has all keys.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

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
        lock.client(MIN_SESSION_TTL)
            .map_err(|error| url::UrlError { url: lock.address(), what: error.to_string() })?;
        Ok(lock)
    }

    fn store(&self, id: &Id, timeout: Duration) -> Result<ConsulStore, LockError> {
        let lock = self.address();
        let consul = self
            .client(timeout)
            .map_err(|error| LockError::Unreachable { lock: lock.clone(), what: error.to_string() })?;

        let encoded_id = id.encoded();
        let key = format!("{}/{encoded_id}", self.url.prefix);
        Ok(ConsulStore { consul, session_name: format!("gone {encoded_id}"), key, lock })
    }

    /// A client with its own connections, which close with the session.
    fn client(&self, timeout: Duration) -> Result<Consul, ConsulError> {
        Consul::new(self.url.config(timeout, Limits { connect: timeout, body: MAX_RESPONSE_BYTES }))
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

        let expiry_problem = match expiry {
            _ if expiry < MIN_SESSION_TTL => Some("Consul's minimum session TTL is 10s"),
            _ if !expiry.subsec_nanos().is_multiple_of(1_000_000) => {
                Some("it must be a whole number of milliseconds")
            }
            _ => None,
        };
        problems.extend(expiry_problem.map(|why| Unsafe::Store { expiry, why }));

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
        let lock = self.clone();
        let id = id.clone();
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

/// The keys of one id.
struct ConsulStore {
    consul: Consul,
    key: String,
    /// Shown to operators.
    session_name: String,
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

    /// Writes a record that no session locks.
    async fn write_unowned(&self, version: u64, record: &LeaseRecord) -> Result<Option<u64>, LockError> {
        let outcome = self.consul.kv_put(&self.key, record.to_json(), Put::Cas(version)).await;
        let is_written = outcome.map_err(|error| self.failed(&error))?;
        if !is_written {
            return Ok(None);
        }

        // Consul does not return the index of such a write, so it is read. It counts only if nobody has written since.
        let current = self.read().await?;
        Ok((current.record.as_ref() == Some(record)).then_some(current.version))
    }
}

/// Converts an error of the client. The server's address is left out, because the lock's address names it already.
fn failed(lock: &str, consul: &Consul, error: &ConsulError) -> LockError {
    let what = match error {
        ConsulError::NoAnswer { source, .. } => source.to_string(),
        error => error.to_string().replace(&format!("Consul at {}: ", consul.server()), ""),
    };
    LockError::unreachable(lock, &what)
}

impl CasStore for ConsulStore {
    async fn read(&self) -> Result<StoredState, LockError> {
        let outcome = self.consul.kv_get(&self.key, Query::consistent()).await;
        let response = outcome.map_err(|error| self.failed(&error))?;

        let index = response.index;
        let clock_ms = millis(response.date);
        let Some(entry) = response.value else {
            return Ok(StoredState { index, clock_ms, ..StoredState::default() });
        };

        let record = LeaseRecord::from_json(&self.key, &entry.value)
            .map_err(|what| LockError::Answer { lock: self.lock.clone(), what })?;
        Ok(StoredState {
            record: Some(record),
            version: entry.modify_index,
            // Consul removes an ended session from the key, so this one is alive.
            ttl_session: entry.session,
            index,
            clock_ms,
        })
    }

    async fn write(
        &self,
        version: u64,
        record: &LeaseRecord,
        mode: WriteMode<'_>,
    ) -> Result<Option<u64>, LockError> {
        let key = self.key.clone();
        let change = match mode {
            WriteMode::Held(session) => {
                Change::Lock { key, value: record.to_json(), session: session.to_owned() }
            }
            WriteMode::Released(session) => {
                Change::Unlock { key, value: record.to_json(), session: session.to_owned() }
            }
            WriteMode::Unowned => return self.write_unowned(version, record).await,
        };

        // Locking and unlocking take no index of their own, so the check goes into the same transaction.
        let transaction = [Change::CheckIndex { key: self.key.clone(), index: version }, change];
        let written = self.consul.change(&transaction).await.map_err(|error| self.failed(&error))?;
        Ok(written.and_then(|entries| entries.last().map(|entry| entry.modify_index)))
    }

    async fn create_ttl_session(&self, expiry: Duration) -> Result<String, LockError> {
        let session = NewSession {
            name: self.session_name.clone(),
            ttl: expiry.max(MIN_SESSION_TTL),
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
        let mut cursor = Cursor::new(BLOCKING_QUERY_WAIT).after(index);
        loop {
            match self.consul.kv_get(&self.key, cursor.query(rand::random())).await {
                Ok(response) => {
                    if cursor.update(response.index) == IndexChange::Changed {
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
        let response =
            self.consul.kv_get(&key, Query::consistent()).await.map_err(|error| self.failed(&error))?;
        response
            .value
            .map(|entry| Versioned::decode(&self.lock, &key, entry.value, entry.modify_index))
            .transpose()
    }

    async fn set(&self, version: u64, text: &str) -> Result<Option<u64>, LockError> {
        let change = Change::Cas { key: self.register_key(), value: text.into(), index: version };
        let written = self.consul.change(&[change]).await.map_err(|error| self.failed(&error))?;

        // Consul skips a write of the same value, and may then report the index as zero.
        Ok(written.and_then(|entries| entries.last().map(|entry| entry.modify_index.max(version))))
    }
}
