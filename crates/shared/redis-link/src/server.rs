//! Server information: the version, the replicas, and whether writes require them.

use std::fmt;

use redis::RedisError;
use redis::aio::MultiplexedConnection;

/// A server as `INFO` describes it. Valkey also reports the Redis version that it is compatible with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// `Redis 7.0.15`, `Valkey 8.1.1`.
    name: String,
    /// Major and minor version of the Redis that it is compatible with.
    pub version: (u32, u32),
    /// `min-replicas-to-write` is set.
    pub wants_replicas: bool,
    pub(crate) run: String,
    /// The address of each, and the seconds since its last confirmation unless it is still being filled.
    pub(crate) replicas: Vec<(String, Option<u64>)>,
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Server {
    /// Reads the server's `INFO`.
    ///
    /// # Errors
    /// When the server denies the query, or does not answer.
    pub async fn query(connection: &mut MultiplexedConnection) -> Result<Self, RedisError> {
        let mut both = redis::pipe();
        both.cmd("INFO").arg("server").cmd("INFO").arg("replication");
        let (server, replication): (String, String) = both.query_async(connection).await?;
        Ok(Self::of(&server, &replication))
    }

    pub(crate) fn of(server: &str, replication: &str) -> Self {
        let field = |name: &str| {
            let value = server.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
            value.unwrap_or_default().trim()
        };
        let redis = field("redis_version");
        let mut numbers = redis.split('.').map(|part| part.parse().unwrap_or(0));
        let version = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        let name = match field("valkey_version") {
            "" => format!("Redis {redis}"),
            valkey => format!("Valkey {valkey}"),
        };
        // Present only if both `min-replicas-to-write` and `min-replicas-max-lag` are set.
        let wants_replicas = replication.lines().any(|line| line.starts_with("min_slaves_good_slaves:"));
        let replicas = replication.lines().filter_map(replica).collect();
        Self { name, version, wants_replicas, run: field("run_id").to_owned(), replicas }
    }
}

/// Reads a line such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0`.
fn replica(line: &str) -> Option<(String, Option<u64>)> {
    let (_, fields) = line.trim().strip_prefix("slave")?.split_once(':')?;
    let field = |name: &str| fields.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    let lag = field("lag").and_then(|lag| lag.parse().ok()).filter(|_| field("state") == Some("online"));
    Some((format!("{}:{}", field("ip")?, field("port")?), lag))
}

#[cfg(test)]
mod tests {
    use super::Server;

    #[test]
    fn versions_are_read_of_either_kind() {
        let redis = Server::of("# Server\r\nredis_version:6.0.16\r\nrun_id:ab\r\n", "role:master\r\n");
        assert_eq!((redis.to_string().as_str(), redis.version), ("Redis 6.0.16", (6, 0)));
        assert!(!redis.wants_replicas && redis.version < (6, 2));
        let valkey = "redis_version:7.2.4\r\nserver_name:valkey\r\nvalkey_version:8.1.1\r\n";
        let valkey = Server::of(valkey, "role:master\r\nmin_slaves_good_slaves:1\r\n");
        assert_eq!((valkey.to_string().as_str(), valkey.version), ("Valkey 8.1.1", (7, 2)));
        assert!(valkey.wants_replicas);
    }
}
