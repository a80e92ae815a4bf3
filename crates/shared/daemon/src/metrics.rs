//! The Prometheus registry, with the process and reload metrics that every daemon has.
use std::fmt;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::readiness::{ConditionHandle, Readiness};
use crate::settings::Program;

/// The registry that `/metrics` shows. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Metrics {
    registry: Arc<Mutex<Registry>>,
}

impl Metrics {
    /// A registry with the metrics of the process and the build.
    pub fn new(program: &Program) -> Self {
        let mut registry = Registry::default();
        let labels = vec![("name", program.name), ("version", program.version)];
        registry.register("build", "Name and version of the daemon", Info::new(labels));
        registry.register_collector(Box::new(Process::new()));
        Self { registry: Arc::new(Mutex::new(registry)) }
    }

    /// Adds a daemon's own metrics.
    pub fn register(&self, add: impl FnOnce(&mut Registry)) {
        add(&mut self.registry.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Encodes all metrics in the Prometheus text format.
    pub fn encode(&self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        let registry = self.registry.lock().unwrap_or_else(PoisonError::into_inner);
        prometheus_client::encoding::text::encode_registry(&mut text, &registry)?;
        Ok(classic(&text))
    }
}

/// Converts OpenMetrics to the classic Prometheus text format, which more tools read and browsers display. In
/// that format a counter is named like its samples, and there are no units.
fn classic(text: &str) -> String {
    let mut classic = String::with_capacity(text.len());
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let mut words = line.splitn(4, ' ');
        let (Some("#"), Some(word), Some(name)) = (words.next(), words.next(), words.next()) else {
            classic.extend([line, "\n"]);
            continue;
        };
        // The TYPE line follows the HELP line.
        let typed = if word == "HELP" { lines.peek().copied().unwrap_or_default() } else { line };
        let (kind, ending) = match typed.rsplit(' ').next().unwrap_or_default() {
            "counter" => ("counter", "_total"),
            "info" => ("gauge", "_info"),
            "unknown" => ("untyped", ""),
            kind => (kind, ""),
        };
        let rest = match word {
            "HELP" => words.next().unwrap_or_default(),
            "TYPE" => kind,
            _ => continue,
        };
        classic.extend(["# ", word, " ", name, ending, " ", rest, "\n"]);
    }
    classic
}

/// Reports reload results as metrics, and as a non-blocking readiness condition.
#[derive(Debug, Clone)]
pub struct ReloadState {
    last_ok: Gauge<i64, AtomicI64>,
    reloads: Counter,
    failures: Counter,
    condition: ConditionHandle,
}

impl ReloadState {
    /// Registers the metrics and the condition.
    pub fn new(metrics: &Metrics, readiness: &Readiness) -> Self {
        let state = Self {
            last_ok: Gauge::default(),
            reloads: Counter::default(),
            failures: Counter::default(),
            condition: readiness.condition("configuration", false),
        };
        state.last_ok.set(1);
        state.condition.set(true, "loaded at startup");
        metrics.register(|registry| {
            let last_ok = state.last_ok.clone();
            registry.register("config_last_reload_ok", "Whether the last reload was applied", last_ok);
            registry.register("config_reloads", "Reloads", state.reloads.clone());
            let failures = state.failures.clone();
            registry.register("config_reload_failures", "Reloads that failed and changed nothing", failures);
        });
        state
    }

    /// Records a successful reload.
    pub fn succeeded(&self) {
        self.last_ok.set(1);
        self.condition.set(true, "the last reload was applied");
        // Counted last: a caller that waits for the counter then reads the outcome of this reload.
        self.reloads.inc();
    }

    /// Records a failed reload and its reason.
    pub fn failed(&self, why: &str) {
        self.last_ok.set(0);
        self.condition
            .set(false, format!("the last reload failed, keeping the previous configuration: {why}"));
        self.failures.inc();
        self.reloads.inc();
    }
}

/// Process metrics, read from the kernel at each scrape.
#[derive(Debug)]
struct Process {
    started: f64,
}

impl Process {
    fn new() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { started: now.as_secs_f64() }
    }
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let mut put = |name: &str, help: &str, value: f64| {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)
        };
        put(
            "process_start_time_seconds",
            "Start time of the process, in seconds since the Unix epoch",
            self.started,
        )?;
        if let Some(bytes) = resident_bytes() {
            put("process_resident_memory_bytes", "Resident memory, in bytes", bytes as f64)?;
        }
        if let Some(count) = open_files() {
            put("process_open_fds", "Open file descriptors", count as f64)?;
        }
        if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
            put("process_max_fds", "Maximum number of open file descriptors", limit as f64)?;
        }
        if let Some(seconds) = cpu_seconds() {
            let (used, help) = (ConstCounter::new(seconds), "User and system CPU time, in seconds");
            used.encode(encoder.encode_descriptor("process_cpu_seconds", help, None, used.metric_type())?)?;
        }
        Ok(())
    }
}

fn resident_bytes() -> Option<u64> {
    Some(proc_info::Process::Own.status()?.vmrss? * 1024)
}

fn open_files() -> Option<usize> {
    // Do not count the descriptor of the listing itself.
    Some(std::fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1))
}

fn cpu_seconds() -> Option<f64> {
    let stat = proc_info::Process::Own.stat()?;
    Some((stat.utime + stat.stime) as f64 / proc_info::ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_process_build_and_reloads() {
        static PROGRAM: Program = Program::new("demo", "", "1.2.3");
        let metrics = Metrics::new(&PROGRAM);
        let readiness = Readiness::new();
        let reloads = ReloadState::new(&metrics, &readiness);
        reloads.failed("demo.toml:3: unknown key 'x'");
        let text = metrics.encode().unwrap();
        for line in [
            "build_info{name=\"demo\",version=\"1.2.3\"} 1",
            "config_last_reload_ok 0",
            "config_reloads_total 1",
            "config_reload_failures_total 1",
        ] {
            assert!(text.contains(line), "{line} in {text}");
        }
        for name in ["process_start_time_seconds", "process_resident_memory_bytes", "process_open_fds"] {
            assert!(text.contains(&format!("\n{name} ")), "{name} in {text}");
        }
        for line in [
            "# HELP config_reloads_total Reloads.",
            "# TYPE config_reloads_total counter",
            "# TYPE build_info gauge",
            "# TYPE process_cpu_seconds_total counter",
            "# TYPE process_open_fds gauge",
        ] {
            assert!(text.lines().any(|have| have == line), "{line} in {text}");
        }
        assert!(text.ends_with('\n') && !text.contains("# EOF") && !text.contains("\n\n"), "{text}");
        readiness.started();
        let detail = readiness.report().1["conditions"][0]["detail"].to_string();
        assert!(detail.contains("demo.toml:3"), "{detail}");
    }
}
