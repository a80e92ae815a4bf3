//! Registration in Consul: an agent service with a health check.

use std::sync::Arc;
use std::time::Duration;

use consul_client::agent::{self, Check, Probe, Status};
use consul_client::blocking::{Cursor, IndexChange};
use consul_client::{Consistency, Consul};
use supervise::Boottime;

use super::{HealthServer, Store, record};
use crate::backend::{BackendFuture, Listed, Presence, Renewal, StoredRecord};
use crate::error::Error;
use crate::options::ConsulCheck;
use crate::service::Service;

/// Without a health check for this long, [`Error::NoHealthCheck`] is returned, as in the legacy library.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// Metadata key with a random id of the process that last registered the service.
const OWNER: &str = "muster-owner";

pub(super) struct ConsulRecord {
    store: Arc<Store>,
    service: Service,
    owner: String,
    /// When the health server began waiting for the agent's checks.
    entered: Boottime,
    /// The id of the check that we have to report to within each ttl, if there is one.
    heartbeat: Option<String>,
}

/// The check id that both the legacy library and Consul itself use.
fn main_check_id(service: &Service) -> String {
    format!("service:{}", service.id)
}

impl ConsulRecord {
    pub(super) fn new(store: Arc<Store>, service: &Service) -> Self {
        let owner = format!("{:032x}", rand::random::<u128>());
        let heartbeat = (store.options.consul.check == ConsulCheck::Ttl).then(|| main_check_id(service));
        Self { store, service: service.clone(), owner, entered: Boottime::now(), heartbeat }
    }

    /// Adds a heartbeat beside a check that polls a URL.
    pub(super) fn with_heartbeat(mut self) -> Self {
        self.heartbeat.get_or_insert_with(|| format!("{}:heartbeat", main_check_id(&self.service)));
        self
    }

    async fn health(&self) -> Result<Option<&HealthServer>, Error> {
        let ConsulCheck::Own { listen, host } = &self.store.options.consul.check else { return Ok(None) };
        let started = self.store.health.get_or_try_init(|| HealthServer::start(*listen, host)).await;
        let failed = |error| Error::Disconnected {
            backend: self.store.address(),
            what: format!("the health server cannot listen on {listen}: {error}"),
        };
        started.map(Some).map_err(failed)
    }

    /// The service that the agent has under our id, if any.
    async fn found(&self) -> Result<Option<agent::Registered>, Error> {
        let id = self.service.id.as_str();
        self.store.ask(async |consul: Consul| consul.agent_service(id).await).await
    }

    /// Registers the record with its current values, and returns the time of registration.
    async fn put(&self) -> Result<Boottime, Error> {
        let body = self.body(self.health().await?);
        self.store.ask(async |consul: Consul| consul.register_service(&body).await).await?;
        let reported = Boottime::now();
        // If a service with this id was critical, it still is: the agent keeps the status.
        if !self.pass().await? {
            let what = format!("the agent does not know {}, which was just registered", self.service.id);
            return Err(Error::Disconnected { backend: self.store.address(), what });
        }
        Ok(reported)
    }

    /// Whether the agent has the current values.
    fn is_current(&self, found: &agent::Registered) -> bool {
        let Service { address, port, .. } = &self.service;
        (&found.address, &found.port) == (address, port)
            && found.tags.first() == Some(&record::tag(&self.service))
    }

    fn owns(&self, found: &agent::Registered) -> bool {
        found.meta.get(OWNER) == Some(&self.owner)
    }

    /// Ids are unique per agent, across service names. Without this check, two records would silently replace
    /// each other.
    async fn id_is_free(&self) -> Result<(), Error> {
        let (id, name) = (self.service.id.as_str(), self.service.name.as_str());
        let Some(other) = self.found().await?.filter(|found| found.name != name) else { return Ok(()) };
        let other = other.name;
        let what =
            format!("the agent already has an instance {id} of {other}, so {name} needs a different id");
        Err(Error::Refused { backend: self.store.address(), what })
    }

    fn body(&self, health: Option<&HealthServer>) -> agent::Service {
        let options = &self.store.options;
        let asks = |url: &str| Probe::Http {
            url: url.to_owned(),
            interval: options.consul.check_interval,
            timeout: options.consul.check_timeout,
        };
        let check = |id, probe, status| Check {
            id,
            name: String::new(),
            probe,
            status: Some(status),
            deregister_after: Some(options.consul.deregister_after),
        };

        let polled = match (&options.consul.check, health) {
            (_, Some(health)) => Some((health.url(), Status::Passing)),
            // We do not know whether an external URL responds. The agent keeps the status of an existing check.
            (ConsulCheck::Http(url), None) => Some((url.as_str(), Status::Critical)),
            (ConsulCheck::Ttl | ConsulCheck::Own { .. }, None) => None,
        };
        let polled = polled.map(|(url, status)| check(main_check_id(&self.service), asks(url), status));
        let heartbeat = self.heartbeat.clone().map(|id| check(id, Probe::Ttl(options.ttl), Status::Passing));

        let Service { name, id, address, port, .. } = &self.service;
        agent::Service {
            id: id.clone(),
            name: name.to_string(),
            address: address.clone(),
            port: *port,
            tags: record::all_tags(&self.service),
            meta: [(OWNER.to_owned(), self.owner.clone())].into(),
            checks: polled.into_iter().chain(heartbeat).collect(),
        }
    }

    /// Sends the heartbeat, if the record has one; false when the agent does not know it.
    async fn pass(&self) -> Result<bool, Error> {
        let Some(id) = &self.heartbeat else { return Ok(true) };
        self.store.ask(async |consul: Consul| consul.check_update(id, Status::Passing, "").await).await
    }

    /// The earliest time at which the instance may be considered dead; `reported` is when it was last
    /// reported healthy. Fails if the agent does not query the health server.
    fn until(&self, reported: Boottime) -> Result<Boottime, Error> {
        let options = &self.store.options;
        let expiry = if self.heartbeat.is_some() { reported + options.ttl } else { Boottime::NEVER };
        let health = match &options.consul.check {
            ConsulCheck::Ttl | ConsulCheck::Http(_) => return Ok(expiry),
            ConsulCheck::Own { .. } => self.store.health.get(),
        };
        let Some(health) = health else { return Ok(reported) };
        let within =
            HEALTH_CHECK_TIMEOUT.max(2 * options.consul.check_interval + options.consul.check_timeout);
        let until = health.probed().max(self.entered) + within;
        if until <= Boottime::now() {
            let (backend, url) = (self.store.address(), health.url().to_owned());
            return Err(Error::NoHealthCheck { backend, within, url });
        }
        Ok(until.min(expiry))
    }

    /// Waits until the servers list the record, or no longer do: the agent forwards changes asynchronously.
    async fn shown(&self, there: bool) -> Result<u64, Error> {
        let store = &self.store;
        let name = self.service.name.as_str();
        let mut cursor = Cursor::new(store.options.timeout).consistency(Consistency::Consistent);
        let looks = async {
            loop {
                let query = cursor.query(0.0);
                let ask = async |consul: Consul| consul.health_service(name, false, query).await;
                let reply = store.fresh(store.ask(ask).await?)?;
                let change = cursor.update(reply.index);
                let found = reply.value.iter().find(|found| record::shows(found, &self.service));
                match found {
                    Some(found) if there => return Ok(found.created),
                    None if !there => return Ok(0),
                    _ if change == IndexChange::Changed => tokio::time::sleep(cursor.pause()).await,
                    _ => {}
                }
            }
        };
        // Stay within the timeout of the whole registration.
        let within = store.options.timeout / 2;
        tokio::time::timeout(within, looks).await.map_err(|_| Error::Disconnected {
            backend: store.address(),
            what: format!("the agent did not sync {} to its servers within {within:?}", self.service.id),
        })?
    }
}

impl Presence for ConsulRecord {
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>> {
        Box::pin(async move {
            self.entered = Boottime::now();
            self.store.writable()?;
            self.id_is_free().await?;
            let reported = self.put().await?;
            let created = self.shown(true).await?;
            Ok(StoredRecord { created, until: self.until(reported)? })
        })
    }

    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>> {
        Box::pin(async move {
            let reported = Boottime::now();
            let id = self.service.id.as_str();
            let found = self.found().await?;
            if found.as_ref().is_some_and(|found| !self.owns(found)) {
                return Ok(Renewal::Lost(format!("another process registered as {id} with this agent")));
            }
            // A delayed older update may have overwritten the values: the agent does not order requests.
            if found.as_ref().is_some_and(|found| !self.is_current(found)) {
                self.put().await?;
            }
            if found.is_none() || !self.pass().await? {
                return Ok(Renewal::Lost(format!("Consul's agent does not know {id} any more")));
            }
            Ok(Renewal::Kept(self.until(reported)?))
        })
    }

    fn renew_every(&self) -> Duration {
        self.store.options.ttl / 3
    }

    fn alarm(&mut self) -> BackendFuture<'_, ()> {
        // The agent sends no notification when it loses a service.
        Box::pin(std::future::pending())
    }

    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            // If another process has taken over the id, leave its record alone.
            if !self.found().await?.is_some_and(|found| self.owns(&found)) {
                return Ok(());
            }
            let id = self.service.id.as_str();
            self.store.ask(async |consul: Consul| consul.deregister_service(id).await).await?;
            // The agent will sync the removal to its servers, so a timeout here is not a failure.
            let _ = self.shown(false).await;
            Ok(())
        })
    }
}

impl Listed for ConsulRecord {
    fn set(&mut self, service: &Service) {
        self.service = service.clone();
    }

    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if !self.found().await?.is_some_and(|found| self.owns(&found)) {
                let what = format!("the agent does not have our record of {}", self.service.id);
                return Err(Error::Disconnected { backend: self.store.address(), what });
            }
            self.put().await?;
            self.shown(true).await.map(drop)
        })
    }
}

#[cfg(test)]
mod tests {

    use consul_client::{ConsulUrl, Limits};
    use tokio::sync::OnceCell;

    use super::super::QueryLimits;
    use super::*;
    use crate::backend::connections::Connections;
    use crate::backend::unreadable::UnreadableRecords;
    use crate::options::{ConsulOptions, Options};

    /// A store whose agent checks an address on which the health server does not listen.
    fn store(url: &str) -> Arc<Store> {
        let check = ConsulCheck::Own { listen: ([127, 0, 0, 1], 0).into(), host: "127.0.0.2".to_owned() };
        let consul =
            ConsulOptions { check, check_interval: Duration::from_secs(1), ..ConsulOptions::default() };
        let options = Options { consul, ..Options::default() };
        let url = ConsulUrl::parse(url, "").unwrap();
        let client = Consul::new(url.config(options.timeout, Limits::default())).unwrap();
        Arc::new(Store {
            connections: Connections::new(client, 1, Box::new(|| None)),
            url,
            options,
            health: OnceCell::new(),
            query_limits: QueryLimits::new(),
            unreadable: UnreadableRecords::default(),
        })
    }

    #[tokio::test]
    async fn an_unqueried_health_server_is_an_error() {
        let consul = testkit::Store::Consul.share().await;
        let service = Service::new(consul.prefix(), "h", 1).unwrap().with_id(consul.prefix()).unwrap();
        let mut record = ConsulRecord::new(store(&consul.url()), &service);
        let until = record.enter().await.unwrap().until;
        assert_eq!(until, record.entered + HEALTH_CHECK_TIMEOUT);

        record.entered = record.entered.earlier(HEALTH_CHECK_TIMEOUT);
        let url = record.health().await.unwrap().unwrap().url().to_owned();
        assert!(url.starts_with("http://127.0.0.2:") && url.ends_with("/health"), "{url}");
        let (backend, within) = (record.store.address(), HEALTH_CHECK_TIMEOUT);
        assert_eq!(record.renew().await.unwrap_err(), Error::NoHealthCheck { backend, within, url });
        record.leave().await.unwrap();
    }
}
