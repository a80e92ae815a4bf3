//! What a server must offer: its version, its durability, and the permissions of our user.

use std::collections::HashMap;

use redis::RedisError;
use redis::aio::MultiplexedConnection;
use redis_link::{RequiredSetting, Server, server_message};

use super::options::{Durability, RedisOptions, StoreError};
use super::scripts;

/// The first version with permissions for channels, and the oldest that is tested.
const OLDEST: (u32, u32) = (6, 2);

const DURABLE: [(&str, &str, &str); 4] = [
    ("appendonly", "yes", "appendonly yes"),
    ("appendfsync", "always", "appendfsync always"),
    // Otherwise Redis does not sync during an AOF rewrite.
    ("no-appendfsync-on-rewrite", "no", "no-appendfsync-on-rewrite no"),
    ("maxmemory-policy", "noeviction", "maxmemory-policy noeviction"),
];

/// The settings without which [`settings`] refuses a server.
pub(super) fn required_settings(options: &RedisOptions) -> Vec<RequiredSetting> {
    match options.durability {
        Durability::Strict => DURABLE.iter().map(|(setting, required, _)| (*setting, *required)).collect(),
        Durability::Relaxed => Vec::new(),
    }
}

/// Checks the server's version and settings. If the settings cannot be read, only `relaxed` continues.
pub(super) async fn settings(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
) -> Result<(), StoreError> {
    let server = Server::query(connection).await;
    let server = server.map_err(|error| options.failed("reading the server version with INFO", &error))?;
    let log = options.address();
    if server.version < OLDEST {
        return Err(StoreError::TooOld { log, found: server.to_string() });
    }
    for (setting, required, directive) in DURABLE {
        let reply: Result<HashMap<String, String>, RedisError> =
            redis::cmd("CONFIG").arg("GET").arg(setting).query_async(connection).await;
        let found = match reply {
            Ok(settings) => settings.get(setting).cloned().unwrap_or_default(),
            Err(error) if error.is_io_error() || error.is_timeout() => {
                return Err(options.failed(&format!("reading {setting}"), &error));
            }
            Err(error) if options.durability == Durability::Strict => {
                return Err(StoreError::Unchecked { log, reason: server_message(&error) });
            }
            Err(error) => format!("unknown (CONFIG GET was refused: {})", server_message(&error)),
        };
        if found == required {
            continue;
        }
        if options.durability == Durability::Strict {
            return Err(StoreError::Unsafe { log, found: format!("{setting} {found}"), required: directive });
        }
        tracing::warn!(%log, setting, %found, required, "Redis may lose acknowledged writes");
    }
    if options.url.sentinel.is_some() && options.replicas == 0 && !server.wants_replicas {
        tracing::warn!(%log, "a master that is cut off would keep a leader of its own: add replicas=1 to the address, or set min-replicas-to-write in Redis");
    }
    Ok(())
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
