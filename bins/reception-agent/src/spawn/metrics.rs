//! The metrics of `[[spawn]]`.

use std::time::SystemTime;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::plan::Action;
use crate::last_good_list::HoldReason;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Proxy {
    service: String,
    api: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Change {
    service: String,
    api: String,
    change: &'static str,
}

/// Metrics of all `[[spawn]]` tables. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    changes: Family<Change, Counter>,
    conflicts: Family<Proxy, Counter>,
    failures: Family<Proxy, Counter>,
    nodes: Family<Proxy, Gauge>,
    foreign: Family<Proxy, Gauge>,
    held: Family<Proxy, Gauge>,
    last_success: Family<Proxy, Gauge>,
}

impl Counters {
    /// Adds the metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Changes made to a spawn-proxy's nodes: add, activate, prioritize, rest (put in \
                    maintenance), remove";
        registry.register("spawn_changes", help, self.changes.clone());
        let help = "Removals that the proxy refused because of undelivered writes";
        registry.register("spawn_conflicts", help, self.conflicts.clone());
        registry.register(
            "spawn_failures",
            "Failed attempts to sync the proxy's nodes",
            self.failures.clone(),
        );
        registry.register("spawn_nodes", "Nodes that this agent added", self.nodes.clone());
        let help = "Instances whose node this agent did not add and leaves alone";
        registry.register("spawn_foreign_nodes", help, self.foreign.clone());
        let help =
            "Whether the service's latest list is ignored because it is unconfirmed, empty or too short";
        registry.register("spawn_held", help, self.held.clone());
        let help = "When the proxy was last known to be in sync, in Unix seconds";
        registry.register("spawn_last_success_seconds", help, self.last_success.clone());
    }

    /// The metrics of one service at one proxy. Counters start at 0, so that a rate includes the first event.
    pub fn of(&self, service: &str, api: &str) -> ProxyMetrics {
        let proxy = Proxy { service: service.to_owned(), api: api.to_owned() };
        for counter in [&self.conflicts, &self.failures] {
            drop(counter.get_or_create(&proxy));
        }
        ProxyMetrics { counters: self.clone(), proxy }
    }
}

/// The metrics of one service at one proxy.
#[derive(Clone, Debug)]
pub struct ProxyMetrics {
    counters: Counters,
    proxy: Proxy,
}

impl ProxyMetrics {
    /// Counts a change.
    pub fn changed(&self, action: Action) {
        let Proxy { service, api } = self.proxy.clone();
        self.counters.changes.get_or_create(&Change { service, api, change: action.word() }).inc();
    }

    /// Counts a removal that the proxy refused.
    pub fn refused(&self) {
        self.counters.conflicts.get_or_create(&self.proxy).inc();
    }

    /// Counts a failed round.
    pub fn failed(&self) {
        self.counters.failures.get_or_create(&self.proxy).inc();
    }

    /// Records a successful round, with the number of owned nodes and of desired nodes that others added.
    pub fn up_to_date(&self, nodes: usize, foreign: usize) {
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        self.counters.nodes.get_or_create(&self.proxy).set(number(nodes));
        self.counters.foreign.get_or_create(&self.proxy).set(number(foreign));
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.counters.last_success.get_or_create(&self.proxy).set(i64::try_from(now).unwrap_or(i64::MAX));
    }

    /// Records whether the latest list is ignored.
    pub fn held(&self, why: Option<HoldReason>) {
        self.counters.held.get_or_create(&self.proxy).set(i64::from(why.is_some()));
    }

    /// Removes the gauges of a proxy that is no longer managed.
    pub fn remove(&self) {
        let Counters { nodes, foreign, held, last_success, .. } = &self.counters;
        for gauge in [nodes, foreign, held, last_success] {
            gauge.remove(&self.proxy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_proxy_leaves_no_time_of_last_success() {
        let proxy = Proxy { service: "web".to_owned(), api: "http://h:1".to_owned() };
        let metrics = ProxyMetrics { counters: Counters::default(), proxy };
        metrics.up_to_date(1, 0);
        assert!(metrics.counters.last_success.get(&metrics.proxy).is_some());
        metrics.remove();
        assert!(metrics.counters.last_success.get(&metrics.proxy).is_none());
    }
}
