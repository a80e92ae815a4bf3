//! What every process does with Redis, whether it leads or not: it looks at the log, and exchanges messages.
//!
//! Each look is compared with the one before. So a process notices if Redis has lost commits, or the whole log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use redis::aio::MultiplexedConnection;
use redis::{PushInfo, PushKind, Value};
use redis_link::Redundancy;

use super::options::{RedisOptions, StoreError};
use super::{checks, convert, scripts};
use crate::engine::journal::random;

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
        self.term == 0 && self.position == 0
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
/// The format of the keys in Redis that this version uses.
const FORMAT: &str = "2";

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
        let base_address = (random() >> 12 | 2) & !OWN_CHANNEL;
        let on_push = move |push| {
            if let Some(message) = message_for(base_address, push) {
                on_message(message);
            }
        };

        let dialed = redis_link::dial(&options.url, options.timeout, on_push).await;
        let mut connection = dialed.map_err(|error| options.unavailable(error.to_string()))?;
        checks::settings(&options, &mut connection).await?;
        checks::permissions(&options, &mut connection).await?;

        let address = subscribe(&options, &mut connection, base_address).await?;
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
        let mut observation = self.read_usable(before).await?;
        let Some(before) = before else { return Ok(observation) };

        if before.id != observation.id {
            return Err(self.options.unavailable(
                "the log was replaced by a different one: restart this process to use that one",
            ));
        }
        if self.has_lost_commits(before, &observation) {
            self.report_loss(before).await?;
            observation.is_continuous = false;
        }
        Ok(observation)
    }

    /// Reads the state, after creating or converting the log if necessary.
    async fn read_usable(&self, before: Option<&Observation>) -> Result<Observation, StoreError> {
        let options = &*self.options;
        let (found_format, observation) = self.read().await?;

        match found_format.as_str() {
            FORMAT => return Ok(observation),
            // Creating it anew would hide that acknowledged writes are lost.
            "" if before.is_some() => {
                return Err(options.unavailable(
                    "the log is not in this Redis any more (flushed, or an empty server took its place): restore it, \
                     or restart this process to start with an empty log",
                ));
            }
            "" => self.create().await?,
            "1" | "converting" => {
                convert::convert(&mut self.connection.clone(), options, &observation.run).await?
            }
            _ => return Err(StoreError::Newer { log: options.address(), found: found_format }),
        }

        let (new_format, observation) = self.read().await?;
        if new_format != FORMAT {
            return Err(options.unavailable("the log is being converted from format 1"));
        }
        Ok(observation)
    }

    async fn create(&self) -> Result<(), StoreError> {
        let mut call = scripts::call(&self.options, scripts::CREATE);
        call.arg(format!("{:016x}", random()));

        let created = call.exec_async(&mut self.connection.clone()).await;
        created.map_err(|error| self.options.failed("creating the log", &error))
    }

    /// Whether Redis lacks a commit that counted. The leader sends one only when the replicas have the one before. So
    /// with replicas, the last one seen may not have counted yet.
    fn has_lost_commits(&self, before: &Observation, now: &Observation) -> bool {
        let unconfirmed = u64::from(self.options.replicas > 0);
        before.position > now.position + unconfirmed
    }

    /// Ends the term, and leaves the lost view for the next leader.
    async fn report_loss(&self, lost: &Observation) -> Result<(), StoreError> {
        let mut call = scripts::call(&self.options, scripts::REPORT_LOSS);
        call.arg(lost.position).arg(lost.term).arg(&lost.view[..]);

        let reported = call.exec_async(&mut self.connection.clone()).await;
        reported.map_err(|error| self.options.failed("reporting a loss", &error))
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

    /// The log's format, which is empty if there is no log, and its state.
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

/// Listens on a channel of its own or, if the user may not, on the common one. Returns the address, which says which.
async fn subscribe(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
    base_address: u64,
) -> Result<u64, StoreError> {
    let own_address = base_address | OWN_CHANNEL;
    if connection.subscribe(channel(options, own_address)).await.is_ok() {
        return Ok(own_address);
    }

    let subscribed = connection.subscribe(channel(options, base_address)).await;
    subscribed.map_err(|error| options.failed("listening with SUBSCRIBE", &error))?;
    Ok(base_address)
}

/// The content of a message, if it is for this address. It begins with that, since a channel may be shared.
fn message_for(base_address: u64, push: PushInfo) -> Option<Bytes> {
    if push.kind != PushKind::Message {
        return None;
    }
    let Some(Value::BulkString(message)) = push.data.into_iter().nth(1) else { return None };

    let to = u64::from_le_bytes(*message.first_chunk()?);
    (to & !OWN_CHANNEL == base_address).then(|| Bytes::from(message).split_off(size_of::<u64>()))
}

fn channel(options: &RedisOptions, address: u64) -> String {
    match address & OWN_CHANNEL {
        0 => options.key("news"),
        _ => options.key(&format!("news:{address}")),
    }
}
