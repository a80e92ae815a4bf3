//! The metrics of `serve`.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The counters of `serve`. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Instances and candidates that were not kept alive by their callers.
    pub expired: Counter,
    /// Requests that were refused because a limit was reached.
    pub refused: Counter,
    /// Requests that the store could not answer in time.
    pub unanswered: Counter,
    /// Changes that were requested and not allowed.
    pub forbidden: Counter,
    /// Times at which the store stopped answering.
    pub outages: Counter,
    /// 1 while it answers.
    pub reachable: Gauge,
    /// Event streams now.
    pub streams: Gauge,
    /// Long polls that wait now.
    pub polls: Gauge,
    /// Instances held now.
    pub instances: Gauge,
    /// Candidates held now.
    pub candidates: Gauge,
    /// Lists watched now.
    pub watches: Gauge,
    /// Of those, not confirmed by the store.
    pub stale: Gauge,
    /// Records in lists that cannot be read as instances.
    pub unreadable: Gauge,
}

impl Counters {
    /// Registers them.
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            (
                "expired",
                "Instances and candidates that expired because their callers did not renew them",
                &self.expired,
            ),
            ("refused", "Requests rejected because a limit was reached", &self.refused),
            ("unanswered", "Requests that the store did not answer in time", &self.unanswered),
            ("forbidden", "Change requests that were not allowed", &self.forbidden),
            ("store_outages", "Number of times the store became unreachable", &self.outages),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let gauges = [
            ("store_reachable", "Whether the store is reachable", &self.reachable),
            ("streams", "Event streams", &self.streams),
            ("polls", "Pending long polls", &self.polls),
            ("instances", "Instances held for callers", &self.instances),
            ("candidates", "Election candidates held for callers", &self.candidates),
            ("watches", "Watched lists", &self.watches),
            ("stale_watches", "Watched lists that are stale", &self.stale),
            ("unreadable_records", "Records left out of lists because they cannot be read", &self.unreadable),
        ];
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
    }
}

/// Counts in a gauge until it is dropped.
#[derive(Debug)]
pub struct Counted(Gauge);

impl Counted {
    /// Counts.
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
