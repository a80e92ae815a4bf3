//! Connects to Redis, checks that it is durable enough, and finds the log.

use std::collections::HashMap;

use redis::aio::MultiplexedConnection;
use redis::{PushInfo, PushKind, RedisError, Value};
use redis_link::{Server, server_message};

use super::options::{Durability, RedisLogOptions, RedisOpenError};
use super::shared::Inner;

/// A push message from Redis.
pub(super) enum Push {
    /// Notifications of other processes.
    Notification(Vec<u8>),
    /// The connection is broken.
    Broken,
}

/// What this process knows of the log, for [`hello`].
#[derive(Debug, Clone, Default)]
pub(super) struct KnownLog {
    /// The log's identity; empty at first.
    pub(super) id: String,
    /// Incremented whenever the log is found on a restarted or different server.
    pub(super) epoch: u64,
    /// The last batch whose results are known.
    pub(super) acknowledged: u64,
    /// The next sequence.
    pub(super) next: u64,
}

/// The log's answer to [`hello`].
#[derive(Debug, Clone)]
pub(super) struct HelloReply {
    pub(super) id: String,
    pub(super) epoch: u64,
    pub(super) next: u64,
    /// The first lost sequence among those that this process knew; equal to its `next` if none was lost.
    pub(super) lost_from: u64,
    /// Batches of this process that were acknowledged, and lost.
    pub(super) lost_batches: u64,
}

/// Connects and subscribes to the notifications.
pub(super) async fn open(
    inner: &Inner,
    push: impl Fn(Push) + Send + Sync + 'static,
) -> Result<MultiplexedConnection, RedisOpenError> {
    let options = &inner.options;
    let opening = async {
        let on_push = move |info: PushInfo| match info.kind {
            PushKind::Message => {
                if let Some(Value::BulkString(message)) = info.data.into_iter().nth(1) {
                    push(Push::Notification(message));
                }
            }
            PushKind::Disconnection => push(Push::Broken),
            _ => {}
        };
        let dialed = redis_link::dial(&options.url, options.timeout, on_push).await;
        let mut connection = dialed.map_err(|error| unavailable(options, error.to_string()))?;
        check(options, &mut connection).await?;
        let subscribed = connection.subscribe(options.key("news")).await;
        subscribed.map_err(|error| failed(options, "subscribing", &error))?;
        Ok(connection)
    };
    let opened = tokio::time::timeout(options.timeout, opening).await;
    opened.unwrap_or_else(|_| Err(unavailable(options, format!("no answer within {:?}", options.timeout))))
}

/// The first version that can trim a stream by id.
const OLDEST: (u32, u32) = (6, 2);

/// Checks the server's version and durability settings. If the settings cannot be read, only `relaxed`
/// continues.
async fn check(
    options: &RedisLogOptions,
    connection: &mut MultiplexedConnection,
) -> Result<(), RedisOpenError> {
    let server = Server::query(connection).await;
    let server = server.map_err(|error| failed(options, "reading the server version", &error))?;
    if server.version < OLDEST {
        return Err(RedisOpenError::TooOld { log: options.address(), found: server.to_string() });
    }
    for (setting, required, directive) in [
        ("appendonly", "yes", "appendonly yes"),
        ("appendfsync", "always", "appendfsync always"),
        // Otherwise Redis does not sync during an AOF rewrite.
        ("no-appendfsync-on-rewrite", "no", "no-appendfsync-on-rewrite no"),
        ("maxmemory-policy", "noeviction", "maxmemory-policy noeviction"),
    ] {
        let reply: Result<HashMap<String, String>, RedisError> =
            redis::cmd("CONFIG").arg("GET").arg(setting).query_async(connection).await;
        let found = match reply {
            Ok(settings) => settings.get(setting).cloned().unwrap_or_default(),
            Err(error) if error.is_io_error() || error.is_timeout() => {
                return Err(failed(options, &format!("reading {setting}"), &error));
            }
            Err(error) => format!("unknown (CONFIG GET was refused: {})", server_message(&error)),
        };
        if found == required {
            continue;
        }
        let log = options.address();
        if options.durability == Durability::Strict {
            return Err(RedisOpenError::Unsafe {
                log,
                found: format!("{setting} {found}"),
                required: directive,
            });
        }
        tracing::warn!(%log, setting, %found, required, "Redis may lose acknowledged writes");
    }
    Ok(())
}

/// Opens or creates the log, and learns what was lost since the last connection.
pub(super) async fn hello(
    inner: &Inner,
    connection: &mut MultiplexedConnection,
    known: &KnownLog,
) -> Result<HelloReply, RedisOpenError> {
    let options = &inner.options;
    let mut call = inner.scripts.hello.prepare_invoke();
    call.key(options.key("meta")).arg(&inner.instance).arg(&known.id).arg(known.epoch);
    call.arg(known.acknowledged).arg(known.next).arg(super::random());
    let answer: Vec<String> =
        call.invoke_async(connection).await.map_err(|error| failed(options, "opening the log", &error))?;
    let field = |index: usize| answer.get(index).cloned().unwrap_or_default();
    let number = |index: usize| field(index).parse().unwrap_or_default();
    let log = options.address();
    match field(0).as_str() {
        "ok" => Ok(HelloReply {
            id: field(1),
            epoch: number(2),
            next: number(3),
            lost_from: number(4),
            lost_batches: number(6),
        }),
        "format" => Err(RedisOpenError::Newer { log, found: field(1) }),
        "vanished" => Err(RedisOpenError::Unavailable {
            log,
            what: "the log is not in this Redis any more (flushed, or an empty server took its place): restore it, \
                   or restart this process to start with an empty log"
                .into(),
        }),
        "another" => Err(RedisOpenError::Unavailable {
            log,
            what: "the log was replaced by a different one: restart this process to use that one".into(),
        }),
        other => Err(RedisOpenError::Unavailable { log, what: format!("unexpected reply {other:?}") }),
    }
}

pub(super) fn unavailable(options: &RedisLogOptions, what: String) -> RedisOpenError {
    RedisOpenError::Unavailable { log: options.address(), what }
}

fn failed(options: &RedisLogOptions, doing: &str, error: &RedisError) -> RedisOpenError {
    unavailable(options, format!("{doing}: {}", server_message(error)))
}
