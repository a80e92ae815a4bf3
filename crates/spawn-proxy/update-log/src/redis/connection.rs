//! What every process does with Redis, whether it leads or not: it looks at the log, and exchanges messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redis::aio::MultiplexedConnection;
use redis::{PushInfo, PushKind, Value};
use redis_link::Redundancy;

use super::options::{RedisOptions, StoreError};
use super::{checks, convert, scripts};
use crate::file::journal::random;

/// The state of a log in Redis at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Observation {
    /// Tells this log from another one of the same name.
    pub id: String,
    /// The server's run id.
    pub run: String,
    /// Whether the last term began on this run of the server, and no loss was reported since.
    pub is_continuous: bool,
    /// The number of the last term; 0 before the first.
    pub term: u64,
    /// The number of the last commit.
    pub position: u64,
    /// The lease of the last term; zero if it was released.
    pub lease: Duration,
    /// The address of the process that the lease was released to; 0 for any.
    pub successor: u64,
    /// What the leader stored for the others with its last commit.
    pub view: Bytes,
}

impl Observation {
    /// Whether the log is still as it was created.
    pub fn is_unused(&self) -> bool {
        (self.term, self.position) == (0, 0)
    }
}

/// A connection to the server of a log. Clones share it. After an error, open a new one.
#[derive(Debug, Clone)]
pub struct RedisConnection {
    pub(super) options: Arc<RedisOptions>,
    pub(super) connection: MultiplexedConnection,
    address: u64,
}

/// Set in the address of a process that listens on a channel of its own.
const OWN_CHANNEL: u64 = 1;

impl RedisConnection {
    /// Connects, and checks the server. `on_message` gets what is [sent](Self::send) to this connection's
    /// [address](Self::address), and must not block.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn open(
        options: Arc<RedisOptions>,
        on_message: impl Fn(Bytes) + Send + Sync + 'static,
    ) -> Result<Self, StoreError> {
        redis_link::check(&options.url)?;
        if options.replicas > 0 {
            options.sentinels.watch(&options.url);
        }
        // Small enough for Lua and JSON, and never 0.
        let shared = (random() >> 12 | 2) & !OWN_CHANNEL;
        let on_push = move |info: PushInfo| {
            if info.kind == PushKind::Message
                && let Some(Value::BulkString(message)) = info.data.into_iter().nth(1)
                && message.first_chunk().is_some_and(|to| u64::from_le_bytes(*to) & !OWN_CHANNEL == shared)
            {
                on_message(Bytes::from(message).split_off(8));
            }
        };
        let dialed = redis_link::dial(&options.url, options.timeout, on_push).await;
        let mut connection = dialed.map_err(|error| options.unavailable(error.to_string()))?;
        checks::settings(&options, &mut connection).await?;
        checks::permissions(&options, &mut connection).await?;
        let mut address = shared | OWN_CHANNEL;
        if connection.subscribe(channel(&options, address)).await.is_err() {
            address = shared;
            let subscribed = connection.subscribe(channel(&options, address)).await;
            subscribed.map_err(|error| options.failed("listening with SUBSCRIBE", &error))?;
        }
        Ok(Self { options, connection, address })
    }

    /// Where other processes send messages to this connection. Each connection has a new one, so a sender never
    /// takes a stream with a gap for a whole one.
    pub fn address(&self) -> u64 {
        self.address
    }

    /// Sends messages, each to its address, in order. One is lost if nobody listens there.
    ///
    /// # Errors
    /// If the connection is broken.
    pub async fn send(&self, messages: &[(u64, Vec<u8>)]) -> Result<(), StoreError> {
        let mut pipeline = redis::pipe();
        for (to, message) in messages {
            let addressed = [&to.to_le_bytes()[..], message].concat();
            pipeline.cmd("PUBLISH").arg(channel(&self.options, *to)).arg(addressed).ignore();
        }
        let sent = pipeline.exec_async(&mut self.connection.clone()).await;
        sent.map_err(|error| self.options.failed("sending a message with PUBLISH", &error))
    }

    /// The state of the log. It creates or converts the log if necessary, and reports the commits of `before`, the
    /// last observation of this process, that Redis has lost.
    ///
    /// # Errors
    /// [`StoreError`], also while a conversion has to wait, and if the log is not that of `before`.
    pub async fn look(&self, before: Option<&Observation>) -> Result<Observation, StoreError> {
        let (options, mut connection) = (&*self.options, self.connection.clone());
        let (mut format, mut observation) = self.read().await?;
        if format != "2" {
            match (format.as_str(), before) {
                ("", Some(_)) => return Err(options.unavailable(
                    "the log is not in this Redis any more (flushed, or an empty server took its place): restore it, \
                     or restart this process to start with an empty log",
                )),
                ("", None) => {
                    let mut create = scripts::call(options, scripts::CREATE);
                    let created = create.arg(format!("{:016x}", random())).exec_async(&mut connection).await;
                    created.map_err(|error| options.failed("creating the log", &error))?;
                }
                ("1" | "converting", _) => convert::convert(&mut connection, options, &observation.run).await?,
                _ => return Err(StoreError::Newer { log: options.address(), found: format }),
            }
            (format, observation) = self.read().await?;
        }
        if format != "2" {
            return Err(options.unavailable("the log is being converted from format 1"));
        }
        let Some(before) = before else { return Ok(observation) };
        if before.id != observation.id {
            return Err(options.unavailable(
                "the log was replaced by a different one: restart this process to use that one",
            ));
        }
        // The leader sends a commit only when the replicas have the one before, so the last may not have counted.
        if before.position > observation.position + u64::from(options.replicas > 0) {
            let mut report = scripts::call(options, scripts::REPORT_LOSS);
            report.arg(before.position).arg(before.term).arg(&before.view[..]);
            report
                .exec_async(&mut connection)
                .await
                .map_err(|error| options.failed("reporting a loss", &error))?;
            observation.is_continuous = false;
        }
        Ok(observation)
    }

    /// The servers and Sentinels of the log, and whether one of each can be lost.
    ///
    /// # Errors
    /// If the connection is broken.
    pub async fn redundancy(&self) -> Result<Redundancy, StoreError> {
        let RedisOptions { url, sentinels, replicas, .. } = &*self.options;
        let required = checks::required_settings(&self.options);
        let redundancy =
            Redundancy::query(url, &mut self.connection.clone(), sentinels, *replicas, &required).await;
        redundancy.map_err(|error| self.options.failed("asking for its replicas with INFO", &error))
    }

    async fn read(&self) -> Result<(String, Observation), StoreError> {
        let (run, fields): (String, [Option<Vec<u8>>; 8]) = scripts::call(&self.options, scripts::LOOK)
            .query_async(&mut self.connection.clone())
            .await
            .map_err(|error| self.options.failed("reading the log's state", &error))?;
        let [format, id, term_run, term, position, lease, successor, view] =
            fields.map(Option::unwrap_or_default);
        let text = |bytes| String::from_utf8(bytes).unwrap_or_default();
        let number = |bytes| text(bytes).parse().unwrap_or_default();
        let observation = Observation {
            id: text(id),
            is_continuous: term_run == run.as_bytes(),
            run,
            term: number(term),
            position: number(position),
            lease: Duration::from_millis(number(lease)),
            successor: number(successor),
            view: view.into(),
        };
        Ok((text(format), observation))
    }
}

fn channel(options: &RedisOptions, address: u64) -> String {
    match address & OWN_CHANNEL {
        0 => options.key("news"),
        _ => options.key(&format!("news:{address}")),
    }
}
