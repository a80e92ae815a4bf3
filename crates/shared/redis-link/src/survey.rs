//! Asks each replica and each Sentinel for what a failover depends on. The master's own view does not show that.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use redis::RedisError;
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::connect::{ask_sentinel, connect};
use crate::{RedisUrl, Server, server_message};

/// For all questions to one server. All servers are asked at once.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The name of a setting, and the value that a server needs to be used as the master.
pub type RequiredSetting = (&'static str, &'static str);

type Fields = HashMap<String, String>;

/// The responses by address, or why there is none.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) replicas: HashMap<String, Result<ReplicaView, String>>,
    pub(crate) sentinels: HashMap<String, Result<SentinelView, String>>,
    /// The master's `min-replicas-to-write`.
    pub(crate) min_replicas: usize,
    /// What is wrong with the master's settings, which may have changed since the proxy connected.
    pub(crate) master_problem: Option<String>,
}

/// What a replica says of itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReplicaView {
    /// Why it must not or cannot become the master.
    pub(crate) misconfiguration: Option<String>,
    /// Its `min-replicas-to-write`.
    pub(crate) min_replicas: usize,
}

/// Whom a Sentinel knows and reaches.
#[derive(Debug, Clone, Default)]
pub(crate) struct SentinelView {
    /// Sentinels with its own `myid` are not among them, because it takes their messages for its own.
    pub(crate) other_sentinels: usize,
    pub(crate) replicas: usize,
}

impl Survey {
    /// Without Sentinels there is no failover, and nothing is asked.
    pub(crate) async fn take(
        url: &RedisUrl,
        master: &Server,
        connection: &mut MultiplexedConnection,
        required: &[RequiredSetting],
    ) -> Self {
        let Some(name) = &url.sentinel else { return Self::default() };

        let mut replicas = JoinSet::new();
        for (address, _) in &master.replicas {
            let view = ask_replica(url.clone(), address.clone(), required.to_vec());
            replicas.spawn(in_time(address.clone(), view));
        }

        let mut sentinels = JoinSet::new();
        for (host, port) in &url.hosts {
            let view = ask_one_sentinel(url.clone(), host.clone(), *port, name.clone());
            sentinels.spawn(in_time(format!("{host}:{port}"), view));
        }

        Self {
            min_replicas: min_replicas(connection).await,
            master_problem: wrong_setting(connection, required)
                .await
                .unwrap_or_else(|error| Some(server_message(&error))),
            replicas: replicas.join_all().await.into_iter().collect(),
            sentinels: sentinels.join_all().await.into_iter().collect(),
        }
    }
}

async fn in_time<T>(
    address: String,
    view: impl Future<Output = Result<T, String>>,
) -> (String, Result<T, String>) {
    let view = timeout(TIMEOUT, view).await.unwrap_or_else(|_| Err("it did not respond in time".to_owned()));
    (address, view)
}

async fn ask_replica(
    url: RedisUrl,
    address: String,
    required: Vec<RequiredSetting>,
) -> Result<ReplicaView, String> {
    let host_and_port =
        address.rsplit_once(':').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    let host_and_port = host_and_port.ok_or("its address is invalid")?;
    let mut connection =
        connect(&url, host_and_port, TIMEOUT, Arc::new(drop)).await.map_err(|error| error.what)?;

    let misconfiguration =
        misconfiguration(&mut connection, &required).await.map_err(|error| server_message(&error))?;
    Ok(ReplicaView { misconfiguration, min_replicas: min_replicas(&mut connection).await })
}

/// A setting that a server needs on either side of a failover, and lacks.
async fn wrong_setting(
    connection: &mut MultiplexedConnection,
    required: &[RequiredSetting],
) -> Result<Option<String>, RedisError> {
    for (name, value) in required {
        let found = setting(connection, name).await?;
        if found != *value {
            return Ok(Some(format!(
                "it has `{name} {found}`, so it could not be used as the master: set `{name} {value}`"
            )));
        }
    }

    // `CONFIG` may be forbidden, which an operator may have accepted.
    let mut read = async |name| setting(connection, name).await.unwrap_or_default();
    let user = read("masteruser").await;
    let sent = read("masterauth").await;
    let demanded = read("requirepass").await;

    // A link that is up outlasts a change of password, so nothing else shows this before the failover.
    let is_stale = user.is_empty() && !demanded.is_empty() && sent != demanded;
    Ok(is_stale.then(|| {
        "its `masterauth` is not its `requirepass`, so it could not follow a new master: set both alike"
            .to_owned()
    }))
}

async fn misconfiguration(
    connection: &mut MultiplexedConnection,
    required: &[RequiredSetting],
) -> Result<Option<String>, RedisError> {
    if let Some(problem) = wrong_setting(connection, required).await? {
        return Ok(Some(problem));
    }

    let replication: String = redis::cmd("INFO").arg("replication").query_async(connection).await?;
    let is_never_promoted = replication.lines().any(|line| line.trim() == "slave_priority:0");
    Ok(is_never_promoted.then(|| {
        "it has `replica-priority 0`, so a failover would lose the writes that only it has confirmed: raise that".to_owned()
    }))
}

/// 0 also where `CONFIG` is forbidden, which an operator may have accepted.
async fn min_replicas(connection: &mut MultiplexedConnection) -> usize {
    let value = setting(connection, "min-replicas-to-write").await;
    value.ok().and_then(|value| value.parse().ok()).unwrap_or(0)
}

async fn setting(connection: &mut MultiplexedConnection, name: &str) -> Result<String, RedisError> {
    let mut settings: Fields = redis::cmd("CONFIG").arg("GET").arg(name).query_async(connection).await?;
    Ok(settings.remove(name).unwrap_or_default())
}

async fn ask_one_sentinel(
    url: RedisUrl,
    host: String,
    port: u16,
    name: String,
) -> Result<SentinelView, String> {
    let question = |subject: &str| redis::cmd("SENTINEL").arg(subject).arg(&name).clone();
    let (others, mut connection): (Vec<Fields>, _) =
        ask_sentinel(&url, &host, port, &question("sentinels"), TIMEOUT).await?;
    let replicas: Vec<Fields> =
        question("replicas").query_async(&mut connection).await.map_err(|error| server_message(&error))?;

    Ok(SentinelView { other_sentinels: count_reachable(&others), replicas: count_reachable(&replicas) })
}

fn count_reachable(servers: &[Fields]) -> usize {
    let is_reachable = |flags: &&String| !flags.contains("_down") && !flags.contains("disconnected");
    servers.iter().filter_map(|server| server.get("flags")).filter(is_reachable).count()
}
