//! Prometheus metrics for nodes, queues and the log, collected at each scrape.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use common::node::Node;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use replication::Role;
use update_log::{LogUsage, NodeQueue};

use super::nodes_json::oldest_seconds;
use super::timestamps::unix_ms;
use crate::frontend::Frontend;
use crate::upstream::state::RequestCounts;
use crate::upstream::table::NodeEntry;

/// The collector for nodes, queues, the log and the body buffer.
pub fn collector(frontend: Arc<Frontend>) -> impl Collector {
    Observer(frontend)
}

struct Observer(Arc<Frontend>);

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}

impl Collector for Observer {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Frontend { shared, sequencer, .. } = &*self.0;
        let table = shared.table.load();
        let row = |entry: &NodeEntry| NodeRow {
            entry: entry.clone(),
            queue: sequencer.queue(&entry.node.id),
            is_missing: table.is_missing(&entry.node.id),
        };
        let rows: Vec<NodeRow> = table.entries().iter().map(row).collect();
        let now_ms = unix_ms(SystemTime::now());
        membership(&mut encoder, &rows, &Vec::from_iter(table.unlisted()))?;
        nodes(&mut encoder, &rows)?;
        queues(&mut encoder, &rows, now_ms)?;
        if let Some(peers) = self.0.leader() {
            let held =
                |row: &NodeRow| row.queue.as_ref().map(|_| f64::from(u8::from(peers.leads.load(Relaxed))));
            per_node(&mut encoder, ("queue_held", "Whether this proxy delivers to the node"), &rows, held)?;
        }
        log(&mut encoder, &sequencer.usage(), self.0.leader().map_or(0, |peers| peers.lost.load(Relaxed)))?;
        let max_ids = shared.config.load().translate.limits.ids as u64;
        single(
            &mut encoder,
            "translations_max_ids",
            "Maximum number of ids in each node's translation table",
            max_ids,
        )?;
        single(&mut encoder, "buffer_bytes", "Memory used by request bodies", shared.buffer.used())
    }
}

struct NodeRow {
    entry: NodeEntry,
    queue: Option<NodeQueue>,
    is_missing: bool,
}

/// A node's address, its name if it has one, and `more`.
fn labels<'a>(node: &'a Node, more: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
    let address = ("node", node.id.as_str());
    let name = node.name.as_ref().map(|name| ("name", name.as_str()));

    [address].into_iter().chain(name).chain(more.iter().copied()).collect()
}

/// Encodes a per-node gauge, skipping nodes that have no value.
fn per_node(
    encoder: &mut DescriptorEncoder<'_>,
    description: (&str, &str),
    rows: &[NodeRow],
    value: impl Fn(&NodeRow) -> Option<f64>,
) -> fmt::Result {
    gauges(encoder, description, rows.iter().filter_map(|row| Some((&row.entry.node, value(row)?))))
}

fn gauges<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): (&str, &str),
    values: impl Iterator<Item = (&'a Node, f64)>,
) -> fmt::Result {
    let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (node, value) in values {
        ConstGauge::new(value).encode(metric.encode_family(&labels(node, &[]))?)?;
    }
    Ok(())
}

/// The gauges that a missing node keeps after it has left the list, so that the alerts for a node that is down fire.
fn membership(encoder: &mut DescriptorEncoder<'_>, rows: &[NodeRow], unlisted: &[&Node]) -> fmt::Result {
    let mut flags = |description, of_listed: fn(&NodeRow) -> Option<bool>, of_unlisted: fn(&Node) -> bool| {
        let listed = rows.iter().filter_map(|row| Some((&row.entry.node, of_listed(row)?)));
        let all = listed.chain(unlisted.iter().map(|node| (*node, of_unlisted(node))));
        gauges(encoder, description, all.map(|(node, is_on)| (node, f64::from(u8::from(is_on)))))
    };

    let help = "Whether an active node passed its last health check and responds; 0 for a missing node";
    flags(("node_up", help), is_up, |_| false)?;
    flags(("node_active", "Whether the node is active"), |row| Some(row.entry.node.active), |_| false)?;

    let help = "Whether the node is in maintenance";
    flags(("node_maintenance", help), |row| Some(row.entry.node.maintenance), |node| node.maintenance)?;

    let help = "Whether a named or wrapped node has left the configuration, and is not forgotten";
    flags(("node_missing", help), |row| Some(row.is_missing), |_| true)
}

/// Inactive nodes are not checked, so it is not known whether they are up.
fn is_up(row: &NodeRow) -> Option<bool> {
    row.entry.node.active.then(|| row.entry.node_state.is_healthy())
}

fn nodes(encoder: &mut DescriptorEncoder<'_>, rows: &[NodeRow]) -> fmt::Result {
    let flag = |on: bool| Some(f64::from(u8::from(on)));
    per_node(encoder, ("node_draining", "Whether the node is being drained"), rows, |row| {
        flag(row.entry.draining)
    })?;
    let role = |row: &NodeRow, is: fn(&Role) -> bool| {
        row.entry.node.active.then(|| f64::from(u8::from(is(&row.entry.node_state.role))))
    };
    let help = "Whether the node differs from the others, and so serves no clients";
    per_node(encoder, ("node_out_of_sync", help), rows, |row| role(row, Role::is_out_of_sync))?;
    let help =
        "Whether clients may get the node's responses: it is not out of sync, in doubt or on probation";
    per_node(encoder, ("node_trusted", help), rows, |row| role(row, Role::is_trusted))?;
    per_node(encoder, ("node_primary", "Whether the node is the primary"), rows, |row| {
        role(row, Role::is_primary)
    })?;
    let help = "Pairs in the node's table of translated values, by kind: id, validator or cookie";
    let mut metric = encoder.encode_descriptor("node_translations", help, None, MetricType::Gauge)?;
    for NodeRow { entry, .. } in rows.iter().filter(|row| row.entry.node.active) {
        for (kind, count) in entry.node_state.dictionary.table().counts() {
            let labels = labels(&entry.node, &[("kind", kind.as_str())]);
            ConstGauge::new(count as u64).encode(metric.encode_family(&labels)?)?;
        }
    }
    let lag = |row: &NodeRow| {
        let known = row.entry.node.active && row.entry.node_state.has_position();
        known
            .then(|| row.entry.node_state.lag())
            .filter(|lag| *lag != Duration::MAX)
            .map(|lag| lag.as_secs_f64())
    };
    per_node(encoder, ("node_lag_seconds", "Lag of the node, as used for routing reads"), rows, lag)?;
    let help =
        "Requests to the node, by result and kind: get counts reads, and set counts writes other than DELETE";
    let mut metric = encoder.encode_descriptor("node_requests", help, None, MetricType::Counter)?;
    for row in rows {
        let node_state = &row.entry.node_state;
        for (result, kinds) in [("success", &node_state.success), ("failure", &node_state.failure)] {
            for (kind, count) in by_kind(kinds) {
                let labels = labels(&row.entry.node, &[("kind", kind), ("result", result)]);
                ConstCounter::new(count).encode(metric.encode_family(&labels)?)?;
            }
        }
    }
    Ok(())
}

fn by_kind(kinds: &RequestCounts) -> [(&'static str, u64); 3] {
    [
        ("get", kinds.get.load(Relaxed)),
        ("set", kinds.set.load(Relaxed)),
        ("delete", kinds.delete.load(Relaxed)),
    ]
}

#[expect(clippy::cast_precision_loss, reason = "what Prometheus stores is a float anyway")]
fn queues(encoder: &mut DescriptorEncoder<'_>, rows: &[NodeRow], now_ms: u64) -> fmt::Result {
    let pending = |row: &NodeRow| row.queue.as_ref().map(|queue| queue.pending as f64);
    per_node(encoder, ("queue_pending_updates", "Pending writes of the node"), rows, pending)?;
    let bytes = |row: &NodeRow| row.queue.as_ref().map(|queue| queue.bytes as f64);
    per_node(encoder, ("queue_pending_bytes", "Size of the node's pending writes"), rows, bytes)?;
    let oldest = |row: &NodeRow| row.queue.as_ref().map(|queue| oldest_seconds(queue, now_ms));
    per_node(encoder, ("queue_oldest_seconds", "Age of the node's oldest pending write"), rows, oldest)?;
    let waiting =
        |row: &NodeRow| row.queue.as_ref().map(|_| f64::from(u8::from(row.entry.node_state.is_waiting())));
    let parked =
        |row: &NodeRow| row.queue.as_ref().map(|_| f64::from(u8::from(row.entry.node_state.is_parked())));
    per_node(
        encoder,
        (
            "queue_parked",
            "Whether the node is parked: no writes are kept for it until it is synced or its queue is \
             discarded",
        ),
        rows,
        parked,
    )?;
    let limited = |row: &NodeRow| {
        row.queue.as_ref().map(|_| f64::from(u8::from(row.entry.node_state.is_limited_by_order())))
    };
    let help = "Whether the node's writes wait for each other because of their order, and not for the node";
    per_node(encoder, ("queue_limited_by_order", help), rows, limited)?;
    per_node(encoder, ("queue_waiting", "Whether the queue waits for the node to be healthy"), rows, waiting)
}

fn log(encoder: &mut DescriptorEncoder<'_>, usage: &LogUsage, lost: u64) -> fmt::Result {
    single(
        encoder,
        "log_pending_bytes",
        "Bytes of the log that a node still needs, each counted once",
        usage.pending_bytes,
    )?;
    single(encoder, "log_disk_bytes", "Bytes of the log on disk", usage.disk_bytes)?;
    single(encoder, "log_segments", "Files that hold writes", usage.segments)?;
    single(encoder, "log_keys", "Idempotency keys remembered", usage.keys)?;
    single(encoder, "log_dead_letters", "Dead letters in the log", usage.dead_letters)?;
    let counters = [
        ("log_appends", "Writes appended", usage.appends),
        ("log_commits", "Durable commits to the log, each of which can hold many writes", usage.commits),
        (
            "divergences",
            "Responses to the first attempt at a write that differed from another node's response",
            usage.divergences,
        ),
        (
            "log_refused",
            "Writes refused: log full, disk failed, too many keys, or no active node",
            usage.refused,
        ),
        ("log_lost", "Writes that Redis acknowledged and lost, as far as is known", lost),
    ];
    for (name, help, count) in counters {
        ConstCounter::new(count).encode(encoder.encode_descriptor(
            name,
            help,
            None,
            MetricType::Counter,
        )?)?;
    }
    Ok(())
}

fn single(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::state::{NodeState, RequestKind};
    use common::queue::{Cursor, Sequence};
    use prometheus_client::registry::Registry;

    #[derive(Debug)]
    struct Fixed;

    impl Collector for Fixed {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
            let row = |port: u16, active| {
                let node = Node { active, ..Node::new(format!("h:{port}").parse().unwrap()) };
                let node_state = NodeState::new(node.id.clone(), std::time::Instant::now());
                node_state.answered(RequestKind::Get);
                let queue = NodeQueue {
                    cursor: Cursor::new(Sequence(1)),
                    pending: 2,
                    deletes: 0,
                    bytes: 9,
                    oldest_ms: Some(1_000),
                };
                NodeRow {
                    entry: NodeEntry { node, node_state: Arc::new(node_state), draining: false },
                    queue: active.then_some(queue),
                    is_missing: false,
                }
            };
            let rows = [row(1, true), row(2, false)];
            let missing = Node { name: r#"a"b\c"#.parse().ok(), ..Node::new("h:3".parse().unwrap()) };
            membership(&mut encoder, &rows, &[&missing])?;
            nodes(&mut encoder, &rows)?;
            queues(&mut encoder, &rows, 2_500)?;
            log(&mut encoder, &LogUsage { commits: 3, ..LogUsage::default() }, 0)
        }
    }

    #[test]
    fn names_carry_units_and_inactive_nodes_have_no_queue() {
        let mut registry = Registry::with_prefix("spawn_proxy");
        registry.register_collector(Box::new(Fixed));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "spawn_proxy_node_up{node=\"h:1\"} 1.0",
            "spawn_proxy_node_active{node=\"h:2\"} 0.0",
            "spawn_proxy_node_requests_total{node=\"h:1\",kind=\"get\",result=\"success\"} 1",
            "spawn_proxy_queue_pending_updates{node=\"h:1\"} 2.0",
            "spawn_proxy_queue_pending_bytes{node=\"h:1\"} 9.0",
            "spawn_proxy_queue_oldest_seconds{node=\"h:1\"} 1.5",
            "spawn_proxy_log_commits_total 3",
            r#"spawn_proxy_node_up{node="h:3",name="a\"b\\c"} 0.0"#,
        ] {
            assert!(text.lines().any(|have| have == line), "{line} in {text}");
        }
        assert!(
            !text.contains("node_up{node=\"h:2\"}") && !text.contains("queue_pending_updates{node=\"h:2\"}")
        );
        // The node's position is not known yet.
        assert!(!text.contains("node_lag_seconds{"));
    }
}
