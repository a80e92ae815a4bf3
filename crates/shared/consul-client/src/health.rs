//! Instances of a service, with their health.

use std::collections::BTreeMap;

use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::agent::Status;
use crate::catalog::or_default;
use crate::client::{Consul, part};
use crate::error::ConsulError;
use crate::query::{Query, Reply};

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Unique on its agent.
    pub id: String,
    /// The service's name.
    pub name: String,
    /// The instance's address, or its node's if it has none.
    pub address: String,
    /// The port. Consul accepts any integer.
    pub port: i64,
    /// The tags, in order.
    pub tags: Vec<String>,
    /// The metadata.
    pub meta: BTreeMap<String, String>,
    /// The agent that it is registered with.
    pub node: String,
    /// The worst status of its own checks and its node's; passing if there are none.
    pub status: Status,
    /// Its weight in this status; `None` if it has the default weights.
    pub weight: Option<u64>,
    /// The Raft index at which it was registered.
    pub created: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    node: Node,
    service: ServicePart,
    #[serde(default, deserialize_with = "or_default")]
    checks: Vec<CheckPart>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    node: String,
    #[serde(default)]
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServicePart {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Service")]
    name: String,
    #[serde(default)]
    address: String,
    #[serde(default)]
    port: i64,
    #[serde(default, deserialize_with = "or_default")]
    tags: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    meta: BTreeMap<String, String>,
    weights: Option<Weights>,
    #[serde(default)]
    create_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u64,
    warning: u64,
}

impl Weights {
    fn in_status(&self, status: Status) -> Option<u64> {
        // Consul demands a passing weight above 0, so 0 means that none was set.
        let is_default = self.passing == 0 || (self.passing, self.warning) == (1, 1);
        let weight = if status == Status::Warning { self.warning } else { self.passing };
        (!is_default).then_some(weight)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CheckPart {
    status: Status,
}

impl From<Entry> for Instance {
    fn from(entry: Entry) -> Self {
        let Entry { node, service, checks } = entry;
        let status = checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing);
        Self {
            id: service.id,
            name: service.name,
            address: if service.address.is_empty() { node.address } else { service.address },
            port: service.port,
            tags: service.tags,
            meta: service.meta,
            node: node.node,
            status,
            weight: service.weights.and_then(|weights| weights.in_status(status)),
            created: service.create_index,
        }
    }
}

impl Consul {
    /// Lists a service's instances: all, or only those whose checks all pass. An unknown name gives an empty
    /// list.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn health_service(
        &self,
        name: &str,
        passing_only: bool,
        query: Query,
    ) -> Result<Reply<Vec<Instance>>, ConsulError> {
        let path = format!("/v1/health/service/{}", part(name)?);
        let mut call = self.call(Method::GET, "listing a service's instances", path);
        if passing_only {
            call = call.parameter("passing", "true");
        }
        if query.wait.is_some() {
            // Since 1.10 an agent answers blocking queries from its streaming cache, whatever consistency is
            // requested, and reports no known leader. Sorting by distance makes it forward the query to the
            // servers.
            call = call.parameter("near", "_agent");
        }
        let Reply { value, index, known_leader, hidden, last_contact, date } =
            self.list::<Vec<Entry>>(call, query).await?;
        let value = value.into_iter().map(Instance::from).collect();
        Ok(Reply { value, index, known_leader, hidden, last_contact, date })
    }

    /// Checks that the token could see instances of this service. Before 1.11, Consul answers with an empty
    /// list if it cannot, and does not say so.
    ///
    /// # Errors
    /// [`ConsulError::Denied`] if it may not read the service or any node, and any other failure to find out.
    pub async fn check_may_see(&self, name: &str) -> Result<(), ConsulError> {
        const DOING: &str = "checking the permission to list a service's instances";

        // Every datacenter has the nodes of its servers.
        let nodes = self.call(Method::GET, DOING, "/v1/catalog/nodes");
        if self.list::<Vec<IgnoredAny>>(nodes, Query::consistent()).await?.value.is_empty() {
            return Err(self.denied(DOING, "the token may not read any node: give it node:read".to_owned()));
        }

        // Unlike the list, this route refuses a token that may not read the service. Its other statuses tell
        // the health of the agent's own instances.
        let path = format!("/v1/agent/health/service/name/{}", part(name)?);
        match self.send(self.call(Method::GET, DOING, path)).await {
            Ok(_) | Err(ConsulError::Refused { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
