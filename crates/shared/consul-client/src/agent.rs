//! Services of the local agent, and their checks.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::client::{Consul, part};
use crate::error::ConsulError;
use crate::query::millis;

/// Status of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// Healthy.
    Passing,
    /// Degraded.
    Warning,
    /// Unhealthy.
    Critical,
}

/// How a service's health is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    /// A client must call [`Consul::check_update`] at least this often.
    Ttl(Duration),
    /// The agent sends requests: 2xx is passing, 429 warning, all else critical.
    Http {
        /// The URL to poll.
        url: String,
        /// Time between requests.
        interval: Duration,
        /// Timeout for each request.
        timeout: Duration,
    },
}

/// A check of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// Unique on the agent. If empty, Consul generates `service:ID`.
    pub id: String,
    /// Display name. If empty, Consul generates one.
    pub name: String,
    /// The kind of check.
    pub probe: Probe,
    /// The initial status; `None` means critical.
    pub status: Option<Status>,
    /// Consul deregisters the service once this check has been critical for this long. The minimum is a
    /// minute, and Consul checks every 30 s.
    pub deregister_after: Option<Duration>,
}

/// A service to be registered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// Unique on the agent; replaces any service with the same id.
    pub id: String,
    /// The service name that clients look up.
    pub name: String,
    /// The host; empty means the agent's own.
    pub address: String,
    /// Its port.
    pub port: u16,
    /// Tags, in order.
    pub tags: Vec<String>,
    /// Metadata. Keys may contain letters, digits, `-` and `_`.
    pub meta: BTreeMap<String, String>,
    /// Health checks, all of which must pass.
    pub checks: Vec<Check>,
}

/// A service as the agent knows it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Registered {
    /// Unique on the agent.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name.
    #[serde(rename = "Service")]
    pub name: String,
    /// The host; empty for the agent's own.
    #[serde(default)]
    pub address: String,
    /// The port.
    #[serde(default)]
    pub port: u16,
    /// The tags.
    #[serde(default, deserialize_with = "crate::catalog::or_default")]
    pub tags: Vec<String>,
    /// The metadata.
    #[serde(default, deserialize_with = "crate::catalog::or_default")]
    pub meta: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct CheckState {
    #[serde(rename = "ServiceID")]
    service_id: String,
    #[serde(rename = "Type", default)]
    kind: String,
    #[serde(rename = "Status")]
    status: Status,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceBody<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    address: &'a str,
    port: u16,
    tags: &'a [String],
    meta: &'a BTreeMap<String, String>,
    checks: Vec<CheckBody<'a>>,
}

#[derive(Serialize, Default)]
#[serde(rename_all = "PascalCase")]
struct CheckBody<'a> {
    #[serde(rename = "CheckID", skip_serializing_if = "str::is_empty")]
    id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    http: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deregister_critical_service_after: Option<String>,
}

impl<'a> CheckBody<'a> {
    fn of(check: &'a Check) -> Self {
        let common = Self {
            id: &check.id,
            name: &check.name,
            status: check.status,
            deregister_critical_service_after: check.deregister_after.map(millis),
            ..Self::default()
        };
        match &check.probe {
            Probe::Ttl(ttl) => Self { ttl: Some(millis(*ttl)), ..common },
            Probe::Http { url, interval, timeout } => Self {
                http: Some(url),
                interval: Some(millis(*interval)),
                timeout: Some(millis(*timeout)),
                ..common
            },
        }
    }
}

impl Consul {
    /// Registers a service with the agent. Replaces any service with the same id, including its checks.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn register_service(&self, service: &Service) -> Result<(), ConsulError> {
        let doing = "registering a service";
        let Service { id, name, address, port, tags, meta, checks } = service;
        let checks = checks.iter().map(CheckBody::of).collect();
        let body = ServiceBody { id, name, address, port: *port, tags, meta, checks };
        let body = serde_json::to_vec(&body).map_err(|error| ConsulError::Config(error.to_string()))?;
        // Otherwise, old checks that a restarted agent restored from disk would remain.
        let call = self.call(Method::PUT, doing, "/v1/agent/service/register");
        let call = call.parameter("replace-existing-checks", "true").body(body);
        self.send_found(call).await.map(drop)
    }

    /// Deregisters a service from the agent. An unknown id is not an error.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn deregister_service(&self, id: &str) -> Result<(), ConsulError> {
        let path = format!("/v1/agent/service/deregister/{}", part(id)?);
        let call = self.call(Method::PUT, "deregistering a service", path);
        // Newer versions answer 404 for an unknown id, which is fine too.
        self.send(call).await.map(drop)
    }

    /// Looks up one of the agent's services; `None` if the id is unknown.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn agent_service(&self, id: &str) -> Result<Option<Registered>, ConsulError> {
        let doing = "reading one of the agent's services";
        let response =
            self.send(self.call(Method::GET, doing, format!("/v1/agent/service/{}", part(id)?))).await?;
        if response.status == StatusCode::NOT_FOUND {
            Ok(None)
        } else {
            self.json(doing, &response).map(Some)
        }
    }

    /// Whether one of the agent's services has a TTL check that has not run out. The catalog may lag behind this.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn has_recent_report(&self, service_id: &str) -> Result<bool, ConsulError> {
        let doing = "reading the agent's checks";
        let response = self.send_found(self.call(Method::GET, doing, "/v1/agent/checks")).await?;
        let checks: BTreeMap<String, CheckState> = self.json(doing, &response)?;

        Ok(checks.values().any(|check| {
            check.service_id == service_id && check.kind == "ttl" && check.status != Status::Critical
        }))
    }

    /// Reports the status of a TTL check, with a human-readable note. Returns false if the agent does not
    /// have the check, in which case the service must be registered again.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn check_update(
        &self,
        check_id: &str,
        status: Status,
        note: &str,
    ) -> Result<bool, ConsulError> {
        let verb = match status {
            Status::Passing => "pass",
            Status::Warning => "warn",
            Status::Critical => "fail",
        };
        let path = format!("/v1/agent/check/{verb}/{}", part(check_id)?);
        let mut call = self.call(Method::PUT, "updating a check", path);
        if !note.is_empty() {
            call = call.parameter("note", note);
        }
        match self.send(call).await {
            Ok(response) => Ok(response.status.is_success()),
            // Consul 1.8 answers 500 where later versions answer 404, and words it differently when ACLs are
            // on.
            Err(ConsulError::Refused { what, .. })
                if what.contains("does not have associated TTL") || what.contains("Unknown check") =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
