//! Batching: queued operations are sent together, and resent until their result is known.

use std::time::{Duration, Instant};

use redis::aio::MultiplexedConnection;

use super::driver::Driver;
use super::op::{Batch, OnResult, Op};
use crate::LogError;

/// Maximum number and size of the requests in a batch.
const BATCH_OPS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;
/// Maximum number of delivery records in a batch, which get their own `BATCH_BYTES`. Every append of any
/// process produces one per node; if they piled up here, the log would look full.
const BATCH_RECORDS: usize = 16 * BATCH_OPS;
/// Pause after a failover, while the processes report the last sequence that they know.
const GATHERING: Duration = Duration::from_millis(50);

/// The batch script's reply: status, next sequence or reason, nodes, results.
pub(super) type BatchReply = (String, String, Vec<String>, Vec<Vec<String>>);

impl Driver {
    /// Builds a batch: queued records first, then requests.
    pub(super) fn collect(&mut self) {
        if self.inflight.is_some() {
            return;
        }
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while requests.len() < BATCH_OPS && bytes < BATCH_BYTES {
            let Some(op) = self.deferred.take().or_else(|| self.commands.try_recv().ok()) else { break };
            let alone = op.is_alone();
            if alone && !requests.is_empty() {
                self.deferred = Some(op);
                break;
            }
            bytes += op.bytes();
            requests.push(op);
            if alone {
                break;
            }
        }
        // Records have their own budget: large writes must not keep deliveries from being recorded.
        let (mut ops, mut bytes) = (Vec::new(), 0);
        let mut core = self.inner.core();
        let due = core.records_since.is_some_and(|since| since.elapsed() >= self.inner.options.outcome_delay);
        if due || !requests.is_empty() || *self.inner.stop.borrow() {
            while ops.len() < BATCH_RECORDS
                && bytes < BATCH_BYTES
                && let Some(op) = core.queued_records.pop_front()
            {
                bytes += op.bytes();
                ops.push(op);
            }
            if core.queued_records.is_empty() {
                core.records_since = None;
            }
        }
        drop(core);
        ops.extend(requests);
        if ops.is_empty() {
            return;
        }
        let numbered = ops.into_iter().map(|op| {
            self.next_id += 1;
            (self.next_id, op)
        });
        self.inflight = Some(Batch { number: self.known.acknowledged + 1, ops: numbered.collect() });
    }

    /// Sends or resends the batch; the script executes it only once.
    pub(super) async fn send(&mut self, connection: &mut MultiplexedConnection) -> Result<(), String> {
        let Some(batch) = &mut self.inflight else { return Ok(()) };
        let options = &self.inner.options;
        let appends = batch.to_send().any(|(_, op)| matches!(op.then, OnResult::Append(_)));
        let mut call = self.inner.scripts.batch.prepare_invoke();
        call.key(options.key("meta")).arg(&self.inner.instance).arg(self.known.epoch).arg(batch.number);
        call.arg(options.max_pending_bytes).arg(options.max_keys).arg(options.remember.as_millis() as u64);
        call.arg(u8::from(appends));
        for (id, op) in batch.to_send() {
            call.arg(*id).arg(op.kind);
            for arg in &op.args {
                call.arg(arg.as_slice());
            }
        }
        let (status, detail, nodes, results) = match call.invoke_async::<BatchReply>(connection).await {
            Ok(reply) => reply,
            // The server refused the batch, so none of it was applied.
            Err(error) if error.code().is_some() => {
                let what = error.to_string();
                // Before Redis 7 this is a script error with the OOM error in its text.
                let is_out_of_it = error.code() == Some("OOM") || what.contains("OOM command not allowed");
                let without_memory = appends && is_out_of_it;
                self.refuse_batch(&what, without_memory);
                return if without_memory { Ok(()) } else { Err(what) };
            }
            Err(error) => return Err(error.to_string()),
        };
        match status.as_str() {
            "ok" => {}
            "gathering" => {
                tokio::time::sleep(GATHERING).await;
                return Ok(());
            }
            _ => return Err(format!("the log has changed ({status} {detail})")),
        }
        let missing_replicas = self.replicated(connection).await?;
        let next = detail.parse().map_err(|_| format!("invalid next sequence {detail:?}"))?;
        let Some(batch) = self.inflight.take() else { return Ok(()) };
        self.known.acknowledged = batch.number;
        if batch.ops.iter().any(|(_, op)| matches!(op.then, OnResult::Record { .. })) {
            self.last_recording = batch.number;
        }
        self.known.next = self.known.next.max(next);
        self.stale_view = true;
        // First, so that a caller whose append succeeds can also read.
        self.end_outage();
        super::apply::apply(&self.inner, batch, next, &nodes, &results, missing_replicas.as_deref());
        Ok(())
    }

    /// Waits for enough replicas to acknowledge the batch; returns a message if they do not in time.
    async fn replicated(&self, connection: &mut MultiplexedConnection) -> Result<Option<String>, String> {
        let required = self.inner.options.replicas;
        if required == 0 {
            return Ok(None);
        }
        // Shorter than the connection's own timeout.
        let within = self.inner.options.timeout.as_millis() as u64 * 3 / 4;
        let reply = redis::cmd("WAIT").arg(required).arg(within).query_async::<u32>(connection).await;
        let have = reply.map_err(|error| error.to_string())?;
        Ok((have < required)
            .then(|| format!("Redis has it, but only {have} of {required} replicas have acknowledged it")))
    }

    /// Handles a batch that Redis refused as a whole: callers get an error, and records are kept for the next
    /// batch. If Redis is only out of memory, everything but appends is kept.
    fn refuse_batch(&mut self, what: &str, without_memory: bool) {
        let Some(batch) = &mut self.inflight else { return };
        let log = self.inner.options.address();
        if without_memory && self.short.replace(Instant::now()).is_none() {
            tracing::error!(%log, error = what, "Redis is out of memory: writes are refused until \
                 pending writes are delivered or maxmemory is raised");
        }
        let error = LogError::Unavailable { log, what: what.to_owned() };
        let keeps = |op: &Op| match op.then {
            OnResult::Append(_) => false,
            OnResult::Reply(_) => without_memory,
            OnResult::Record { .. } => true,
        };
        let (kept, refused): (Vec<_>, Vec<_>) =
            std::mem::take(&mut batch.ops).into_iter().partition(|(_, op)| keeps(op));
        refused.into_iter().for_each(|(_, op)| op.refuse(&error));
        batch.ops = kept;
        if batch.ops.is_empty() {
            self.inflight = None;
        }
    }
}
