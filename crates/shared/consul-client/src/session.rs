//! Sessions, which hold locks on keys.

use std::time::Duration;

use http::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::client::{Consul, part};
use crate::error::ConsulError;
use crate::query::{Query, Reply, millis};

/// How to treat a session's locked keys when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Behavior {
    /// Unlock the keys and keep them.
    #[default]
    Release,
    /// Delete the keys.
    Delete,
}

/// A session to create. It has no health checks: it ends only when its TTL expires, it is destroyed, or its
/// node leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSession {
    /// Display name.
    pub name: String,
    /// 10 s to 24 h. The server ends the session no sooner than this after the last renewal, and in practice
    /// after twice as long.
    pub ttl: Duration,
    /// How long its keys cannot be locked after it ends without unlocking them; up to 60 s.
    pub lock_delay: Duration,
    /// What happens to its keys.
    pub behavior: Behavior,
}

/// A session as the server knows it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Session {
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Display name.
    #[serde(default)]
    pub name: String,
    /// The node through which it was created.
    pub node: String,
    /// The requested TTL, in Consul's duration format.
    #[serde(rename = "TTL", default)]
    pub ttl: String,
    /// What happens to its keys.
    pub behavior: Behavior,
    /// The Raft index at which it was created.
    pub create_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Body<'a> {
    name: &'a str,
    #[serde(rename = "TTL")]
    ttl: String,
    lock_delay: String,
    behavior: Behavior,
    // If omitted, Consul adds the node's own check. Servers before 1.7 use the second field name.
    node_checks: [&'a str; 0],
    checks: [&'a str; 0],
}

#[derive(Deserialize)]
struct Made {
    #[serde(rename = "ID")]
    id: String,
}

impl Consul {
    /// Creates a session and returns its id.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn create_session(&self, session: &NewSession) -> Result<String, ConsulError> {
        let NewSession { name, ttl, lock_delay, behavior } = session;
        let (ttl, lock_delay) = (millis(*ttl), millis(*lock_delay));
        let body = Body { name, ttl, lock_delay, behavior: *behavior, node_checks: [], checks: [] };
        let body = serde_json::to_vec(&body).map_err(|error| ConsulError::Config(error.to_string()))?;
        let call = self.call(Method::PUT, "creating a session", "/v1/session/create").body(body);
        Ok(self.read::<Made>(call).await?.id)
    }

    /// Renews a session for another TTL. Returns false if it has ended.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn renew_session(&self, id: &str) -> Result<bool, ConsulError> {
        let path = format!("/v1/session/renew/{}", part(id)?);
        let response = self.send(self.call(Method::PUT, "renewing a session", path)).await?;
        Ok(response.status != StatusCode::NOT_FOUND)
    }

    /// Destroys a session. One that has already ended is not an error.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn destroy_session(&self, id: &str) -> Result<(), ConsulError> {
        let path = format!("/v1/session/destroy/{}", part(id)?);
        self.send_found(self.call(Method::PUT, "destroying a session", path)).await.map(drop)
    }

    /// Looks up a session; `None` if the id is unknown.
    ///
    /// # Errors
    /// [`ConsulError`].
    pub async fn session_info(&self, id: &str, query: Query) -> Result<Reply<Option<Session>>, ConsulError> {
        let path = format!("/v1/session/info/{}", part(id)?);
        let call = self.call(Method::GET, "reading a session", path);
        let Reply { value, index, known_leader, hidden, last_contact, date } =
            self.list::<Option<Vec<Session>>>(call, query).await?;
        let value = value.unwrap_or_default().into_iter().next();
        Ok(Reply { value, index, known_leader, hidden, last_contact, date })
    }
}
