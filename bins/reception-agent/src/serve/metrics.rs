//! The metrics of `serve`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The counters of `serve`. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Instances and candidates that their callers did not renew.
    pub expired: Counter,
    /// Requests that were refused because a limit was reached.
    pub refused: Counter,
    /// Requests that the store could not answer in time.
    pub unanswered: Counter,
    /// Change requests that were not allowed.
    pub forbidden: Counter,
    /// Number of times the store became unreachable.
    pub outages: Counter,
    /// 1 while the store is reachable.
    pub reachable: Gauge,
    /// Open event streams.
    pub streams: Gauge,
    /// Pending long polls.
    pub polls: Gauge,
    /// Instances held for callers.
    pub instances: Gauge,
    /// Candidates held for callers.
    pub candidates: Gauge,
    /// Watched lists.
    pub watches: Gauge,
    /// Watched lists that are stale.
    pub stale: Gauge,
    /// Records in lists that cannot be read as instances.
    pub unreadable: Gauge,
}

impl Counters {
    /// Adds the metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            (
                "expired",
                "Instances and candidates that expired because their callers did not renew them",
                &self.expired,
            ),
            ("refused", "Requests rejected because a limit was reached", &self.refused),
            ("unanswered", "Requests to which the store did not respond in time", &self.unanswered),
            ("forbidden", "Change requests that were not allowed", &self.forbidden),
            ("store_outages", "Number of times the store became unreachable", &self.outages),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let gauges = [
            ("store_reachable", "Whether the store is reachable", &self.reachable),
            ("streams", "Open event streams", &self.streams),
            ("polls", "Pending long polls", &self.polls),
            ("instances", "Instances registered through the API", &self.instances),
            ("candidates", "Election candidates registered through the API", &self.candidates),
            ("watches", "Lists of instances that the agent watches", &self.watches),
            ("stale_watches", "Watched lists that are stale", &self.stale),
            ("unreadable_records", "Records left out of lists because they cannot be read", &self.unreadable),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
    }
}

/// Adds 1 to a gauge until dropped.
#[derive(Debug)]
pub struct Counted(Gauge);

impl Counted {
    /// Increments `gauge`.
    pub fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}
