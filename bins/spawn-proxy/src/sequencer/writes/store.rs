//! Appends writes to the log, from which they go to every node.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use common::queue::Sequence;
use daemon::http::{Intake, Parts, Reserved};
use http::{HeaderMap, StatusCode};
use http1::fields::is;
use http1::server::Request;
use http1::{Fields, Incoming};
use rand::RngExt;
use sha2::{Digest as _, Sha256};
use tokio::sync::RwLockReadGuard;
use tokio::time::Instant;
use update_log::{AppendError, Appended, Digest, NewWrite, Spool, WriteBody};

use super::ack::RequiredAcks;
use super::answer::{AwaitedTracker, StoredWrite};
use super::client_key;
use crate::config::{Ack, Mode, ReloadableConfig};
use crate::refusal::Refusal;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::Nodes;
use crate::upstream::headers::{IDEMPOTENCY_KEY, prepare_trailers};
use crate::upstream::table::NodeEntry;
use crate::upstream::trailers;

/// Bodies up to this size stay in memory; larger ones are spooled to the data directory.
const MAX_BUFFERED_BODY: u64 = 64 * 1024;
/// Maximum number of nodes parked to make space for one write.
const MAX_PARKED: usize = 8;
/// Maximum length of an `Idempotency-Key`.
const MAX_KEY: usize = 256;
/// A write without a client's key that another proxy has given an id.
#[derive(Debug)]
pub struct Forwarded {
    pub(super) id: Arc<str>,
    /// If it may have been stored already: no earlier than here.
    pub(super) since: Option<Sequence>,
}

/// Stores a write. Its headers must already be prepared for the nodes. `certificate` is the client's, or empty.
///
/// # Errors
/// If the write was not stored, so that no node gets it, or if that is not known.
pub async fn store(
    nodes: &Nodes,
    request: Request,
    certificate: &[u8],
    forwarded: Option<Forwarded>,
) -> Result<StoredWrite, Refusal> {
    let sequencer = &nodes.sequencer;
    let config = sequencer.shared.config.load_full();
    let Request { head, body, early } = request;
    let (id, own_key) =
        forwarded.as_ref().map_or_else(|| identify(&head.fields), |own| Ok((own.id.clone(), false)))?;
    let takes_202 = config.mode == Mode::Broadcast
        || config.writes.ack == Ack::Queued
        || head.fields.list("prefer").any(|preference| preference.eq_ignore_ascii_case("respond-async"));
    if let Some(since) = forwarded.and_then(|own| own.since)
        && let Some(Appended::Known { sequence, answer, tracker }) =
            sequencer.log.find(&id, since).await.map_err(|error| {
                Refusal::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "It is not known whether the write was stored",
                    error.to_string(),
                )
            })?
    {
        let required = RequiredAcks::new(sequencer, &config);
        let tracker = tracker.map(AwaitedTracker);
        return Ok(StoredWrite {
            config,
            sequence,
            answer,
            tracker,
            required,
            repeated: false,
            takes_202,
            early,
        });
    }
    // The nodes may be restarted during a pause.
    let end_of_patience = Instant::now() + config.timeout;
    if nodes.pause.is_on() {
        drop(pass_pause(nodes, end_of_patience).await?);
    }
    if !takes_202 {
        await_serving_node(sequencer, &config).await?;
    }
    let mut reserved = sequencer.shared.buffer.reserve();
    let received = receive(nodes, &config, body, own_key, &mut reserved).await?;
    let key = received.digest.map(|body| client_key::of(&head, &id, body, certificate));
    let write = NewWrite {
        id,
        key,
        received_ms: unix_ms(SystemTime::now()),
        method: head.method,
        target: head.target,
        headers: to_store(head.fields, received.trailers),
        body: received.body,
    };
    let required = RequiredAcks::new(sequencer, &config);
    let size = size(&write);
    let pass = pass_pause(nodes, end_of_patience).await?;
    let appended = append(nodes, write).await;
    drop(pass);
    sequencer.log_health.note(!matches!(appended, Err(AppendError::Log(_))));
    let (sequence, answer, tracker, repeated) = match appended.map_err(|error| not_appended(error, size))? {
        Appended::New { sequence, tracker } => (sequence, None, Some(tracker), false),
        Appended::Known { sequence, answer, tracker } => {
            sequencer.shared.metrics.replayed.inc();
            (sequence, answer, tracker, true)
        }
        // The sender may be a stranger, so the refusal says neither which write it was nor what differs.
        Appended::KeyReused { .. } => {
            return Err(Refusal::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "This Idempotency-Key was used with another body",
                "The first request had another body or other credentials. Repeat it unchanged to get its \
                 response, or use a new key for a new write",
            ));
        }
    };
    Ok(StoredWrite {
        config,
        sequence,
        answer,
        tracker: tracker.map(AwaitedTracker),
        required,
        repeated,
        takes_202,
        early,
    })
}

/// Waits for the end of a pause, if there is one. No other begins while the result lives.
async fn pass_pause(nodes: &Nodes, deadline: Instant) -> Result<RwLockReadGuard<'_, ()>, Refusal> {
    loop {
        if let Some(pass) = nodes.pause.pass().await {
            return Ok(pass);
        }

        let info = "An operator has paused all writes: try again later";
        let refusal =
            |_| Refusal::unavailable("The write was not stored, and no node got it", info).closing();
        Box::pin(tokio::time::timeout_at(deadline, nodes.pause.until_off())).await.map_err(refusal)?;
    }
}

/// A write that no node can take is better refused than stored, since its client then knows that nothing was done.
async fn await_serving_node(sequencer: &Sequencer, config: &ReloadableConfig) -> Result<(), Refusal> {
    let any = |test: fn(&NodeEntry) -> bool| {
        let is_up = |entry: &&NodeEntry| {
            let NodeEntry { node, node_state, .. } = entry;
            node.active && !node.maintenance && node_state.is_usable() && !node_state.is_parked()
        };
        sequencer.shared.table.load().entries().iter().filter(is_up).any(test)
    };
    let has_serving_node = || any(|entry| entry.node_state.role.is_trusted());
    let has_hope = || {
        any(|entry| !entry.node_state.role.is_out_of_sync())
            || sequencer.shared.table.load().has_resting_node()
    };
    if has_serving_node() {
        return Ok(());
    }

    if has_hope() || Box::pin(sequencer.shared.table.load_full().has_node_returned(&[])).await {
        let deadline = Instant::now() + config.timeout;
        Box::pin(sequencer.shared.signals.wait(deadline, || has_serving_node() || !has_hope())).await;
    }

    let info = "No node can be primary: each is inactive, in maintenance, down, or not known to be in sync";
    has_serving_node()
        .then_some(())
        .ok_or_else(|| Refusal::unavailable("The write was not stored, and no node got it", info).closing())
}

/// The key of a write, and whether the client chose it.
pub(crate) fn identify(fields: &Fields) -> Result<(Arc<str>, bool), Refusal> {
    let mut values = fields.all(IDEMPOTENCY_KEY);
    let Some(value) = values.next() else {
        return Ok((format!("{:032x}", rand::rng().random::<u128>()).into(), false));
    };
    let bad = |what: &str| {
        Refusal::new(StatusCode::BAD_REQUEST, "The Idempotency-Key cannot be used", what).closing()
    };
    if values.next().is_some() {
        return Err(bad("It was sent more than once"));
    }
    let text =
        std::str::from_utf8(value).ok().filter(|text| text.bytes().all(|byte| (b' '..0x7f).contains(&byte)));
    let text = text.ok_or_else(|| bad("It contains characters other than visible ASCII"))?;
    if text.is_empty() || text.len() > MAX_KEY {
        return Err(bad("Use 1 to 256 characters"));
    }
    Ok((text.into(), true))
}

/// The header fields to store, with the trailers. Hop-by-hop fields are set at each delivery.
fn to_store(mut fields: Fields, trailers: Option<HeaderMap>) -> Fields {
    const LEFT_OUT: [&str; 3] = ["connection", "te", IDEMPOTENCY_KEY];
    fields.retain(|name, _| !LEFT_OUT.iter().any(|left_out| is(name, left_out)));
    match trailers {
        Some(trailers) => trailers::store(&trailers, &mut fields),
        None => fields.remove("trailer"),
    }
    fields
}

struct Received {
    body: WriteBody,
    /// The digest of the body, if the client sent a key.
    digest: Option<Digest>,
    trailers: Option<HeaderMap>,
}

/// Receives a body: a small one into memory, a large one onto disk.
async fn receive(
    nodes: &Nodes,
    config: &ReloadableConfig,
    body: Incoming,
    keyed: bool,
    reserved: &mut Reserved,
) -> Result<Received, Refusal> {
    let mut intake = Intake::new(body, config.body_limits())?;
    let declared = intake.left().unwrap_or_default();
    let mut hash = keyed.then(Sha256::new);
    let mut held = Parts::default();
    let mut spool: Option<Box<dyn Spool>> = None;
    let mut length = 0u64;
    while let Some(chunk) = intake.next().await? {
        length += chunk.len() as u64;
        if let Some(hash) = &mut hash {
            hash.update(&chunk);
        }
        if length <= MAX_BUFFERED_BODY {
            // Not for larger bodies: the buffers for writing them to disk take about as much as this limit.
            reserved.grow(chunk.len() as u64, config.max_buffer)?;
        }
        let whole = length.max(declared);
        if let Some(spool) = &mut spool {
            spool_part(nodes, &mut **spool, chunk, whole).await?;
        } else if whole > MAX_BUFFERED_BODY {
            let mut begun = begin(nodes, whole).await?;
            for part in [held.join(), chunk].into_iter().filter(|part| !part.is_empty()) {
                spool_part(nodes, &mut *begun, part, whole).await?;
            }
            spool = Some(begun);
        } else {
            held.push(chunk);
        }
    }
    let body = match spool {
        Some(spool) => WriteBody::Spooled(spool.finish().await.map_err(|error| not_appended(error, length))?),
        None => WriteBody::Memory(Bytes::copy_from_slice(&held.join())),
    };
    let trailers = intake.take_trailers().as_ref().map(prepare_trailers);
    Ok(Received { body, digest: hash.map(client_key::short), trailers })
}

/// Appends a write to the log. While the log is full, parks the nodes that block it one by one, and tries
/// again.
async fn append(nodes: &Nodes, write: NewWrite) -> Result<Appended, AppendError> {
    let log = &nodes.sequencer.log;
    // Copied only if the log may be full, to save memory.
    let copy = nodes.pressure.is_high().then(|| copy_of(&write));
    let mut appended = log.append(write).await;
    let Some(copy) = copy else { return appended };
    for _ in 0..MAX_PARKED {
        let Err(AppendError::Full { limit, .. }) = appended else { break };
        if !nodes.free_log_space(size(&copy), limit).await {
            break;
        }
        appended = log.append(copy_of(&copy)).await;
    }
    appended
}

/// The approximate size of a write in the log.
fn size(write: &NewWrite) -> u64 {
    let headers: usize = write.headers.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
    write.body.len() + (headers + write.target.len() + write.id.len() + 128) as u64
}

fn copy_of(write: &NewWrite) -> NewWrite {
    let NewWrite { id, key, received_ms, method, target, headers, body } = write;
    let (id, target, headers, body) = (id.clone(), target.clone(), headers.clone(), body.clone());
    NewWrite { id, key: *key, received_ms: *received_ms, method: method.clone(), target, headers, body }
}

/// Begins to store a body on disk. If the log is full, tries once more when there is space.
async fn begin(nodes: &Nodes, length: u64) -> Result<Box<dyn Spool>, Refusal> {
    let mut begun = nodes.sequencer.log.spool().await;
    if let Err(AppendError::Full { limit, .. }) = begun
        && nodes.free_log_space(length, limit).await
    {
        begun = nodes.sequencer.log.spool().await;
    }
    begun.map_err(|error| not_appended(error, length))
}

async fn spool_part(nodes: &Nodes, spool: &mut dyn Spool, chunk: Bytes, length: u64) -> Result<(), Refusal> {
    let mut written = spool.write(chunk.clone()).await;
    if let Err(AppendError::Full { limit, .. }) = written
        && nodes.free_log_space(length, limit).await
    {
        written = spool.write(chunk).await;
    }
    written.map_err(|error| not_appended(error, length))
}

/// The error for a write of about `size` bytes that was not stored.
fn not_appended(error: AppendError, size: u64) -> Refusal {
    let refusal = Refusal::unavailable("The write was not stored, and no node got it", error.to_string());
    match error {
        AppendError::Full { limit, .. } if size > limit => Refusal::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "The write is larger than the log, and no node got it",
            format!("It has {size} bytes; pending writes are limited to {limit} (max-pending-bytes)"),
        )
        .closing(),
        AppendError::Full { .. } | AppendError::TooManyKeys { .. } => {
            Refusal { retry_after: Some(5), ..refusal }
        }
        AppendError::NoNodes | AppendError::Log(_) => refusal,
    }
}

fn unix_ms(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH)
        .map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
