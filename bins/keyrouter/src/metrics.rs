//! Prometheus metrics for requests and services.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use common::ring::Router as _;
use daemon::http::Buffer;
use http::StatusCode;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::services::Catalog;

/// Maximum number of services with their own series, to keep scrapes small. Totals include all services.
const LISTED: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabel {
    status: u16,
}

/// Request counters.
#[derive(Debug, Default, Clone)]
pub struct Metrics {
    /// Successful lookups.
    pub lookups: Counter,
    /// Successful batch requests.
    pub batches: Counter,
    /// Keys in successful batch requests.
    pub batch_keys: Counter,
    refused: Family<StatusLabel, Counter>,
}

impl Metrics {
    /// Counts an error response, by status.
    pub fn refused(&self, status: StatusCode) {
        self.refused.get_or_create(&StatusLabel { status: status.as_u16() }).inc();
    }

    /// Registers the counters, and a collector for the services and buffer usage.
    pub fn register(&self, registry: &mut Registry, catalog: Arc<ArcSwapOption<Catalog>>, buffer: Buffer) {
        registry.register("lookups", "Lookups served", self.lookups.clone());
        registry.register("batches", "Batches served", self.batches.clone());
        registry.register("batch_keys", "Keys in the batches that were served", self.batch_keys.clone());
        registry.register("requests_refused", "Requests that got an error response", self.refused.clone());
        registry.register_collector(Box::new(ServicesCollector { catalog, buffer }));
    }
}

/// Metrics of the services and the memory in use, read at each scrape.
#[derive(Debug)]
struct ServicesCollector {
    catalog: Arc<ArcSwapOption<Catalog>>,
    buffer: Buffer,
}

impl Collector for ServicesCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let catalog = self.catalog.load();
        let services = || catalog.iter().flat_map(|catalog| catalog.services());
        let mut put = |name: &str, help: &str, value: f64| {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
        };
        let held = self.buffer.used();
        put("buffer_bytes", "Memory used by in-flight request bodies and large responses", held as f64)?;
        put("services", "Services loaded", services().count() as f64)?;
        let nodes: usize = services().map(|service| service.rings.len()).sum();
        put("service_nodes", "Total nodes across all services", nodes as f64)?;
        // Services with identical nodes share their rings; count those once.
        let rings: HashMap<_, _> =
            services().map(|service| (Arc::as_ptr(&service.rings), &service.rings)).collect();
        let bytes: usize = rings.values().map(|rings| rings.memory()).sum();
        put("rings_bytes", "Memory used by all rings", bytes as f64)?;
        let gauge = ConstGauge::new(0.0);
        let mut family =
            encoder.encode_descriptor("nodes", "Nodes per service", None, gauge.metric_type())?;
        for service in services().take(LISTED) {
            let labels = [("service", &*service.name)];
            ConstGauge::new(service.rings.len() as f64).encode(family.encode_family(&labels)?)?;
        }
        let mut family = encoder.encode_descriptor(
            "generation",
            "Fingerprint of the service's nodes; changes when they change",
            None,
            gauge.metric_type(),
        )?;
        for service in services().take(LISTED) {
            let labels = [("service", &*service.name)];
            ConstGauge::new(service.generation as f64).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
