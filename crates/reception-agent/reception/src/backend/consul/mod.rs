//! Consul backend: instances are agent services, lists come from the health API, and elections use session
//! locks. See `docs/reference/reception-agent-stores.md` for the limits.
//!
//! | what | where |
//! | --- | --- |
//! | a record | an agent service: id, name, address, port; its first tag is its attributes as JSON, unless another tool registered it |
//! | its check | `service:ID` |
//! | the leader | the key `[PREFIX/]service/NAME/leader`, locked by the leader's session; its value is the candidate as JSON, with the record of the last term |

mod blocking_query;
mod candidate;
mod election;
mod health_server;
mod presence;
mod query_limits;
mod record;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consul_client::blocking::Cursor;
use consul_client::health;
use consul_client::{Consistency, Consul, ConsulError, ConsulUrl, Limits, Query, Reply};
use http_fetch::FetchError;
use tokio::sync::OnceCell;

use self::blocking_query::BlockingQuery;
use self::candidate::Candidate;
use self::health_server::HealthServer;
use self::presence::ConsulRecord;
use self::query_limits::QueryLimits;
use super::connections::Connections;
use super::unreadable::UnreadableRecords;
use super::{
    Backend, BackendFuture, Bounds, Candidacy, Election, Leader, Listed, Names, Source, TermRecord, Waits,
};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::options::{ConsulCheck, Options};
use crate::service::{Name, Scope, Service};

/// Maximum number of concurrent requests for records and elections. Consul allows 200 connections per
/// address; together with the limits for lists, this leaves some for other programs.
const AT_ONCE: usize = 32;
/// The shortest TTL that Consul accepts for a session.
const SHORTEST_TTL: Duration = Duration::from_secs(10);
/// The longest TTL that Consul accepts for a session.
const LONGEST_TTL: Duration = Duration::from_hours(24);
/// The longest lock delay that Consul accepts.
const LONGEST_LOCK_DELAY: Duration = Duration::from_secs(60);
/// Minimum and maximum wait time of a blocking query. The server keeps an abandoned query open for that long,
/// and counts it against the limit of 200 connections per address.
const WAITS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Longest time for a change at the agent to appear in lists, in normal operation.
const SPREAD: Duration = Duration::from_millis(500);

/// Creates a backend for the Consul agent at this URL. Does not connect yet.
///
/// # Errors
/// [`Error::Url`], or [`Error::IllegalHost`] if the health server's advertised host is invalid.
pub fn dial(url: &str, options: &Options) -> Result<Arc<dyn Backend>, Error> {
    let mut parsed =
        ConsulUrl::parse(url, "").map_err(|error| Error::Url { url: error.url, what: error.what })?;
    if let Some(prefix) = &options.prefix {
        parsed.prefix.clone_from(prefix);
    }
    if let ConsulCheck::Own { host, .. } = &options.consul.check
        && (host.is_empty()
            || host.contains(|c: char| c.is_whitespace() || c.is_control() || "/?#@".contains(c)))
    {
        return Err(Error::IllegalHost { host: host.clone() });
    }
    let config = parsed.config(options.timeout, Limits { connect: options.timeout, ..Limits::default() });
    let wrong = |error: ConsulError| Error::Url { url: parsed.to_string(), what: error.to_string() };
    let client = Consul::new(config.clone()).map_err(wrong)?;
    let connections = Connections::new(client, AT_ONCE, Box::new(move || Consul::new(config.clone()).ok()));
    let store = Store {
        connections,
        url: parsed,
        options: options.clone(),
        health: OnceCell::new(),
        query_limits: QueryLimits::new(),
        unreadable: UnreadableRecords::default(),
    };
    Ok(Arc::new(ConsulBackend(Arc::new(store))))
}

struct ConsulBackend(Arc<Store>);

/// State shared by all records, candidates and watches of one store URL.
struct Store {
    connections: Connections<Consul>,
    url: ConsulUrl,
    options: Options,
    /// Shared by all records, because it has a single port.
    health: OnceCell<HealthServer>,
    /// Limits the queries of watches.
    query_limits: QueryLimits,
    unreadable: UnreadableRecords,
}

impl fmt::Debug for ConsulBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConsulBackend({})", self.0.url)
    }
}

impl Backend for ConsulBackend {
    fn address(&self) -> String {
        self.0.url.to_string()
    }

    fn problems(&self) -> Vec<String> {
        let Options { ttl, consul, .. } = &self.0.options;
        let mut problems = Vec::new();
        if *ttl < SHORTEST_TTL {
            problems.push(format!("a ttl of {ttl:?} is too short: Consul requires at least 10s"));
        }
        if *ttl > LONGEST_TTL {
            problems.push(format!("a ttl of {ttl:?} is too long: Consul allows at most 24h"));
        }
        if consul.lock_delay > LONGEST_LOCK_DELAY {
            problems.push(format!(
                "a lock delay of {:?} is too long: Consul allows at most 60s",
                consul.lock_delay
            ));
        }
        problems
    }

    fn read_only(&self) -> Option<String> {
        read_only(&self.0.url)
    }

    fn left_out(&self, name: &Name) -> Option<String> {
        self.0.unreadable.of(name)
    }

    fn unreadable(&self) -> usize {
        self.0.unreadable.count()
    }

    fn bounds(&self) -> Bounds {
        let Options { ttl, consul, .. } = &self.0.options;
        let delay = consul.lock_delay;
        let (check, reason) = match consul.check {
            ConsulCheck::Ttl => (*ttl, format!("its check turns critical {ttl:?} after its last report")),
            ConsulCheck::Http(_) | ConsulCheck::Own { .. } => {
                let (interval, timeout) = (consul.check_interval, consul.check_timeout);
                (
                    interval + timeout,
                    format!("its check runs every {interval:?}, with a timeout of {timeout:?}"),
                )
            }
        };
        Bounds {
            instance: check + SPREAD,
            leader: 2 * *ttl + delay,
            term: Some(*ttl),
            because: format!(
                "an instance: {reason}, and lists show it within {SPREAD:?}; a leader: its session \
                 expires after one to two times the ttl of {ttl:?}, then the lock delay of {delay:?} begins"
            ),
        }
    }

    fn list<'a>(&'a self, name: &'a Name, scope: Scope) -> BackendFuture<'a, Result<Snapshot, Error>> {
        Box::pin(async move {
            let ask =
                async |consul: Consul| consul.health_service(name.as_str(), false, Query::consistent()).await;
            let reply = self.0.fresh(self.0.ask(ask).await?)?;
            self.0.check_is_whole(name, &reply, &AtomicU64::new(0)).await?;
            Ok(self.0.instances(name, scope, reply.value))
        })
    }

    fn names(&self) -> BackendFuture<'_, Result<Names, Error>> {
        Box::pin(async move {
            let ask = async |consul: Consul| consul.catalog_services(Query::consistent()).await;
            let reply = self.0.fresh(self.0.ask(ask).await?)?;
            self.0.names(reply)
        })
    }

    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>> {
        Box::pin(async move { Ok(self.0.election(name).await?.first) })
    }

    fn election<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Election, Error>> {
        Box::pin(self.0.election(name))
    }

    fn record_term<'a>(
        &'a self,
        name: &'a Name,
        version: u64,
        term: &'a TermRecord,
    ) -> BackendFuture<'a, Result<bool, Error>> {
        Box::pin(self.0.record_term(name, version, term))
    }

    fn waits(&self) -> Waits {
        let term = self.0.options.ttl;
        Waits { with_record: term, without_record: term }
    }

    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>> {
        let (store, of) = (self.0.clone(), name.clone());
        let empty_at = Arc::new(AtomicU64::new(0));
        let passing = BlockingQuery::new(self.0.clone(), move |query| {
            let (store, name) = (store.clone(), of.clone());
            let empty_at = empty_at.clone();
            Box::pin(async move {
                let reply = store.connections.client().health_service(name.as_str(), false, query).await;
                let reply = store.fresh(reply.map_err(|error| store.failed(error))?)?;
                store.check_is_whole(&name, &reply, &empty_at).await?;
                Ok((reply.index, store.instances(&name, Scope::Passing, reply.value)))
            })
        });
        self.0.unreadable.clear_on_drop(name, Box::new(passing))
    }

    fn watch_leader(&self, name: &Name) -> Box<dyn Source<Option<Leader>>> {
        let (store, of) = (self.0.clone(), name.clone());
        Box::new(BlockingQuery::new(self.0.clone(), move |query| {
            let (store, name) = (store.clone(), of.clone());
            Box::pin(async move {
                let reply = store.connections.client().kv_get(&store.leader_key(&name), query).await;
                let reply = store.fresh(reply.map_err(|error| store.failed(error))?)?;
                Ok((reply.index, store.leader_in(&name, reply.value.as_ref())?))
            })
        }))
    }

    fn watch_names(&self) -> Box<dyn Source<Names>> {
        let store = self.0.clone();
        let all = BlockingQuery::new(self.0.clone(), move |query| {
            let store = store.clone();
            Box::pin(async move {
                let reply = store.connections.client().catalog_services(query).await;
                let reply = store.fresh(reply.map_err(|error| store.failed(error))?)?;
                Ok((reply.index, store.names(reply)?))
            })
        });
        Box::new(all)
    }

    fn register(&self, service: &Service) -> Box<dyn Listed> {
        Box::new(ConsulRecord::new(self.0.clone(), service))
    }

    fn register_with_heartbeat(&self, service: &Service) -> Box<dyn Listed> {
        Box::new(ConsulRecord::new(self.0.clone(), service).with_heartbeat())
    }

    /// Asks the agent, whose ids are its own. The catalog can show a dead instance as passing for ever, once the token
    /// that it has registered with is no longer valid.
    fn holder_of_id<'a>(
        &'a self,
        service: &'a Service,
    ) -> BackendFuture<'a, Result<Option<(String, u16)>, Error>> {
        Box::pin(async move {
            let id = service.id.as_str();
            let found = self.0.ask(async |consul: Consul| consul.agent_service(id).await).await?;
            let Some(found) = found else { return Ok(None) };

            let is_alive = self.0.ask(async |consul: Consul| consul.has_recent_report(id).await).await?;
            Ok(is_alive.then_some((found.address, found.port)))
        })
    }

    fn candidate(&self, service: &Service) -> Box<dyn Candidacy> {
        Box::new(Candidate::new(self.0.clone(), service))
    }
}

impl Store {
    fn address(&self) -> String {
        self.url.to_string()
    }

    /// Fails if the store URL is read-only.
    fn writable(&self) -> Result<(), Error> {
        match read_only(&self.url) {
            None => Ok(()),
            Some(what) => Err(Error::Refused { backend: self.address(), what }),
        }
    }

    /// Fails if the list is empty only because ACLs hide all services.
    fn names(&self, reply: Reply<BTreeMap<String, Vec<String>>>) -> Result<Names, Error> {
        // Every catalog has Consul's own service, so an empty one is filtered, even if Consul does not say so.
        let is_filtered = reply.hidden || reply.value.is_empty();
        let names = record::names(reply.value);

        if is_filtered && names.names.is_empty() {
            let what =
                "ACLs hide all services: give a token with service:read in CONSUL_HTTP_TOKEN or token-file";
            return Err(Error::Refused { backend: self.address(), what: what.to_owned() });
        }
        Ok(names)
    }

    /// Fails if ACLs have hidden instances from this list. `empty_at` keeps the index at which the list was last
    /// found to be really empty, which saves asking again.
    async fn check_is_whole(
        &self,
        name: &Name,
        reply: &Reply<Vec<health::Instance>>,
        empty_at: &AtomicU64,
    ) -> Result<(), Error> {
        if reply.hidden {
            let what = format!("ACLs hide some instances of {name}: give the token node:read on all nodes");
            return Err(Error::Refused { backend: self.address(), what });
        }

        let known_empty_at = empty_at.swap(0, Ordering::Relaxed);
        if !reply.value.is_empty() {
            return Ok(());
        }
        if known_empty_at != reply.index {
            self.ask(async |consul: Consul| consul.check_may_see(name.as_str()).await).await?;
        }
        empty_at.store(reply.index, Ordering::Relaxed);
        Ok(())
    }

    fn instances(&self, name: &Name, scope: Scope, mut found: Vec<health::Instance>) -> Snapshot {
        found.retain(|instance| record::is_in(scope, instance));
        let (list, left_out) = record::snapshot(name, found);
        self.unreadable.set(name, &left_out);
        list
    }

    /// Sends a non-blocking request.
    async fn ask<T>(&self, request: impl AsyncFnOnce(Consul) -> Result<T, ConsulError>) -> Result<T, Error> {
        let result = self.connections.ask(request, is_silent).await;
        result.map_err(|error| self.failed(error))
    }

    /// Turns a stale reply into an error. Stale data must never be used, least of all an empty list.
    fn fresh<T>(&self, reply: Reply<T>) -> Result<Reply<T>, Error> {
        if !reply.is_stale() {
            return Ok(reply);
        }
        let what = "stale response: the server has lost contact with its datacenter's leader".to_owned();
        Err(Error::Disconnected { backend: self.address(), what })
    }

    fn failed(&self, error: ConsulError) -> Error {
        let backend = self.address();
        match error {
            ConsulError::NoAnswer { source: FetchError::Silent { within }, .. } => {
                Error::Silent { backend, within }
            }
            ConsulError::Answer { .. } => Error::BadResponse { backend, what: error.to_string() },
            ConsulError::Denied { .. } | ConsulError::Refused { status: 400, .. } => {
                Error::Refused { backend, what: error.to_string() }
            }
            ConsulError::Config(what) => Error::Url { url: backend, what },
            ConsulError::Name(_) => Error::Illegal(error.to_string()),
            // Includes a server without a leader, which returns 500.
            ConsulError::NoAnswer { .. } | ConsulError::Refused { .. } => {
                Error::Disconnected { backend, what: error.to_string() }
            }
        }
    }

    /// The cursor for a series of blocking queries. A dead connection is detected within the ttl, provided
    /// the ttl exceeds the timeout.
    fn cursor(&self) -> Cursor {
        let Options { ttl, timeout, .. } = &self.options;
        // The server adds up to 1/16 as jitter.
        let wait = ttl.saturating_sub(*timeout) * 15 / 16;
        Cursor::new(wait.clamp(WAITS.0, WAITS.1)).consistency(Consistency::Consistent)
    }
}

fn read_only(url: &ConsulUrl) -> Option<String> {
    let name = url.datacenter.as_ref()?;
    Some(format!(
        "a Consul agent registers in its own datacenter only: remove dc={name} and use an agent there"
    ))
}

fn is_silent(error: &ConsulError) -> bool {
    matches!(error, ConsulError::NoAnswer { source: FetchError::Silent { .. }, .. })
}
