//! What a server must offer: its version, its durability, and the permissions of our user.

use std::collections::HashMap;

use redis::RedisError;
use redis::aio::MultiplexedConnection;
use redis_link::{RequiredSetting, Server, server_message};

use super::options::{Durability, RedisOptions, StoreError};
use super::scripts;

/// The first version with permissions for channels, and the oldest that is tested.
const OLDEST: (u32, u32) = (6, 2);

/// A setting without which Redis may lose what it has acknowledged.
struct DurabilitySetting {
    name: &'static str,
    required: &'static str,
    /// Both, as a line of `redis.conf`.
    directive: &'static str,
}

const DURABLE: [DurabilitySetting; 4] = [
    DurabilitySetting { name: "appendonly", required: "yes", directive: "appendonly yes" },
    DurabilitySetting { name: "appendfsync", required: "always", directive: "appendfsync always" },
    // Otherwise Redis does not sync during an AOF rewrite.
    DurabilitySetting {
        name: "no-appendfsync-on-rewrite",
        required: "no",
        directive: "no-appendfsync-on-rewrite no",
    },
    DurabilitySetting {
        name: "maxmemory-policy",
        required: "noeviction",
        directive: "maxmemory-policy noeviction",
    },
];

/// The settings without which [`settings`] refuses a server.
pub(super) fn required_settings(options: &RedisOptions) -> Vec<RequiredSetting> {
    match options.durability {
        Durability::Strict => DURABLE.iter().map(|setting| (setting.name, setting.required)).collect(),
        Durability::Relaxed => Vec::new(),
    }
}

/// Checks the server's version and settings. If the settings cannot be read, only `relaxed` continues.
pub(super) async fn settings(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
) -> Result<(), StoreError> {
    let reply = Server::query(connection).await;
    let server = reply.map_err(|error| options.failed("reading the server version with INFO", &error))?;
    let log = options.address();
    if server.version < OLDEST {
        return Err(StoreError::TooOld { log, found: server.to_string() });
    }

    for DurabilitySetting { name: setting, required, directive } in DURABLE {
        let found = read_setting(options, connection, setting).await?;
        if found == required {
            continue;
        }
        if options.durability == Durability::Strict {
            return Err(StoreError::Unsafe { log, found: format!("{setting} {found}"), required: directive });
        }
        tracing::warn!(%log, setting, %found, required, "Redis may lose acknowledged writes");
    }
    Ok(())
}

/// The value of a setting. If the server refuses to show it and durability is relaxed, a text that says so.
async fn read_setting(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
    setting: &str,
) -> Result<String, StoreError> {
    let reply: Result<HashMap<String, String>, RedisError> =
        redis::cmd("CONFIG").arg("GET").arg(setting).query_async(connection).await;

    match reply {
        Ok(settings) => Ok(settings.get(setting).cloned().unwrap_or_default()),
        Err(error) if error.is_io_error() || error.is_timeout() => {
            Err(options.failed(&format!("reading {setting}"), &error))
        }
        Err(error) if options.durability == Durability::Strict => {
            Err(StoreError::Unchecked { log: options.address(), reason: server_message(&error) })
        }
        Err(error) => Ok(format!("unknown (CONFIG GET was refused: {})", server_message(&error))),
    }
}

/// Tries every command, so that a missing permission shows now, and not when this process has to lead.
pub(super) async fn permissions(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
) -> Result<(), StoreError> {
    let refused: Option<(String, String)> = scripts::call(options, scripts::PERMISSIONS)
        .query_async(connection)
        .await
        .map_err(|error| options.failed("running a script with EVAL", &error))?;
    if let Some((what, reason)) = refused {
        return Err(options.forbidden(what, reason));
    }

    if options.replicas > 0 {
        let waited = redis::cmd("WAIT").arg(0).arg(1).exec_async(connection).await;
        waited.map_err(|error| options.failed("waiting for replicas with WAIT", &error))?;
    }
    Ok(())
}
