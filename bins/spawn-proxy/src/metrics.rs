//! Data path counters that are not per node.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use crate::request_stats::RequestStats;

/// Counters of the data path.
#[derive(Debug, Default, Clone)]
pub struct Metrics {
    /// Writes answered with the answer of a node.
    pub answered: Counter,
    /// Writes answered with 202, for any reason.
    pub accepted: Counter,
    /// Writes whose `Idempotency-Key` was already known.
    pub replayed: Counter,
    /// Requests that the proxy refused.
    pub refused: Counter,
    /// Writes that every node refused.
    pub rejected: Counter,
    /// Reads that were compared with another node's answer.
    pub reads_verified: Counter,
    /// Comparisons without a result.
    pub reads_unverified: Counter,
    /// Reads that nodes answered differently although they had the same writes.
    pub read_divergences: Counter,
    /// 4xx answers to repeated attempts: the node may have applied the write at an earlier attempt.
    pub maybe_duplicates: Counter,
    /// Differences between nodes that show different data.
    pub conflicts: Counter,
    /// Attempts that a node may have applied without answering.
    pub doubts: Counter,
    /// Answers to writes that had not ended when their connections were closed.
    pub answers_cut: Counter,
    /// Cookies and validators that were dropped from a node's table.
    pub forgotten: Counter,
    /// The latency and the status classes of clients' requests.
    pub requests: RequestStats,
}

impl Metrics {
    /// Adds the counters to `/metrics`.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(self.requests.clone()));
        registry.register(
            "updates_answered",
            "Writes whose client got a node's response",
            self.answered.clone(),
        );
        registry.register(
            "updates_accepted",
            "Writes whose client got 202, because no node responded in time or updates.ack is queued",
            self.accepted.clone(),
        );
        registry.register(
            "updates_replayed",
            "Writes that got the response of an earlier write with the same Idempotency-Key",
            self.replayed.clone(),
        );
        registry.register(
            "requests_refused",
            "Requests to which the proxy itself responded with an error",
            self.refused.clone(),
        );
        registry.register("updates_rejected", "Writes that every node refused", self.rejected.clone());
        registry.register(
            "reads_verified",
            "Reads whose responses from several nodes were compared",
            self.reads_verified.clone(),
        );
        registry.register(
            "reads_unverified",
            "Reads that could not be compared: writes were in flight, or a response was missing",
            self.reads_unverified.clone(),
        );
        registry.register(
            "read_divergences",
            "Reads that got different responses from nodes with the same writes",
            self.read_divergences.clone(),
        );
        registry.register(
            "conflicts",
            "Times that a node's data was found to differ from that of the others",
            self.conflicts.clone(),
        );
        registry.register(
            "doubts",
            "Writes that a node may have applied without responding",
            self.doubts.clone(),
        );
        registry.register(
            "answers_cut",
            "Responses to writes that were cut off because they did not end",
            self.answers_cut.clone(),
        );
        registry.register(
            "translations_forgotten",
            "Cookies and validators dropped from a translation table because of their age or number",
            self.forgotten.clone(),
        );
        registry.register(
            "maybe_duplicates",
            "Repeated deliveries that got a 4xx, so the node may have had the write already",
            self.maybe_duplicates.clone(),
        );
    }
}
