//! The latency and the status classes of clients' requests.
//!
//! Each worker thread counts for itself, so that a request touches no memory of another thread. A scrape adds them up.

use std::fmt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::StatusCode;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

/// The upper bounds of the buckets, in microseconds.
const BOUNDS: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000, 60_000_000,
];
const CLASSES: [&str; 5] = ["1xx", "2xx", "3xx", "4xx", "5xx"];
const KINDS: [(Kind, &str); 3] = [(Kind::Read, "read"), (Kind::Write, "write"), (Kind::Other, "other")];

/// What the proxy has taken a request for.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// It goes to one node.
    Read,
    /// It goes to all nodes.
    Write,
    /// It is malformed, or its method is neither a read nor a write.
    Other,
}

/// The counts of one thread. The alignment keeps them off the cache lines of other threads.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct ThreadStats([Counts; KINDS.len()]);

#[derive(Debug, Default)]
struct Counts {
    by_class: [AtomicU64; CLASSES.len()],
    /// The last one has what is beyond all bounds.
    by_bucket: [AtomicU64; BOUNDS.len() + 1],
    microseconds: AtomicU64,
}

impl ThreadStats {
    /// Counts a request whose response begins after `took`.
    #[inline]
    pub fn count(&self, kind: Kind, status: StatusCode, took: Duration) {
        let counts = &self.0[kind as usize];
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS.iter().position(|bound| microseconds <= *bound).unwrap_or(BOUNDS.len());

        // HTTP says to treat a status beyond 599 as a server error.
        let class = usize::from(status.as_u16() / 100).clamp(1, CLASSES.len()) - 1;

        counts.by_class[class].fetch_add(1, Relaxed);
        counts.by_bucket[bucket].fetch_add(1, Relaxed);
        counts.microseconds.fetch_add(microseconds, Relaxed);
    }
}

/// The counts of all threads.
#[derive(Debug, Default, Clone)]
pub struct RequestStats(Arc<Mutex<Vec<Arc<ThreadStats>>>>);

impl RequestStats {
    /// New counters for one more thread.
    pub fn add_thread(&self) -> Arc<ThreadStats> {
        let own = Arc::<ThreadStats>::default();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(own.clone());
        own
    }

    fn total(&self, kind: Kind, counter: impl Fn(&Counts) -> &AtomicU64) -> u64 {
        let threads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        threads.iter().map(|thread| counter(&thread.0[kind as usize]).load(Relaxed)).sum()
    }

    fn encode_classes(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Responses to clients, by the kind of request and the class of the status";
        let mut metric = encoder.encode_descriptor("responses", help, None, MetricType::Counter)?;

        for (kind, kind_label) in KINDS {
            for (index, class) in CLASSES.into_iter().enumerate() {
                let count = self.total(kind, |counts| &counts.by_class[index]);
                let labels = [("kind", kind_label), ("class", class)];
                ConstCounter::new(count).encode(metric.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn encode_latency(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Time from the head of a client's request to the head of its response";
        let mut metric =
            encoder.encode_descriptor("request_duration_seconds", help, None, MetricType::Histogram)?;
        let seconds = |microseconds| Duration::from_micros(microseconds).as_secs_f64();

        for (kind, kind_label) in [KINDS[Kind::Read as usize], KINDS[Kind::Write as usize]] {
            let bounds = BOUNDS.into_iter().map(seconds).chain([f64::INFINITY]);
            let bucket = |(index, bound)| (bound, self.total(kind, |counts| &counts.by_bucket[index]));
            let buckets: Vec<(f64, u64)> = bounds.enumerate().map(bucket).collect();

            let count = buckets.iter().map(|(_, count)| count).sum();
            let sum = seconds(self.total(kind, |counts| &counts.microseconds));
            let labels = [("kind", kind_label)];
            metric.encode_family(&labels)?.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)?;
        }
        Ok(())
    }
}

impl Collector for RequestStats {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.encode_classes(&mut encoder)?;
        self.encode_latency(&mut encoder)
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn a_scrape_adds_up_the_threads() {
        let stats = RequestStats::default();
        let unknown_status = StatusCode::from_u16(999).unwrap();
        stats.add_thread().count(Kind::Read, StatusCode::OK, Duration::from_millis(1));
        stats.add_thread().count(Kind::Read, StatusCode::NO_CONTENT, Duration::from_secs(100));
        stats.add_thread().count(Kind::Write, unknown_status, Duration::ZERO);

        let mut registry = Registry::default();
        registry.register_collector(Box::new(stats));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();

        for line in [
            r#"responses_total{kind="read",class="2xx"} 2"#,
            r#"responses_total{kind="write",class="5xx"} 1"#,
            r#"request_duration_seconds_bucket{le="0.0005",kind="read"} 0"#,
            r#"request_duration_seconds_bucket{le="0.001",kind="read"} 1"#,
            r#"request_duration_seconds_bucket{le="60.0",kind="read"} 1"#,
            r#"request_duration_seconds_bucket{le="+Inf",kind="read"} 2"#,
            r#"request_duration_seconds_sum{kind="read"} 100.001"#,
            r#"request_duration_seconds_count{kind="read"} 2"#,
        ] {
            assert!(text.lines().any(|have| have == line), "{line} in {text}");
        }
    }
}
