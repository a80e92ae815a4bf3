//! Reloads the services file at startup, on SIGHUP and when it changes, and reports the outcome to `/readyz`
//! and `/metrics`.

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use arc_swap::ArcSwapOption;
use daemon::lifecycle::Lifecycle;
use daemon::readiness::ConditionHandle;
use jiff::Timestamp;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::config::Config;
use crate::services::watch::{Change, Interest};
use crate::services::{Catalog, LoadOptions, ReloadOutcome, ServicesReloader};

/// Reloads the services file; sets readiness and metrics.
pub struct ServicesFile {
    reloader: ServicesReloader,
    options: LoadOptions,
    /// `--watch`.
    loads_every_change: bool,
    /// Whether any catalog is loaded. Until then, traffic should go to another instance.
    services: ConditionHandle,
    /// Whether the latest version of the file is fully applied.
    file: ConditionHandle,
    metrics: Metrics,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Label {
    outcome: &'static str,
}

#[derive(Default)]
struct Metrics {
    ok: Gauge<i64, AtomicI64>,
    load: Gauge<i64, AtomicI64>,
    loaded_at: Gauge<f64, AtomicU64>,
    last: Gauge<f64, AtomicU64>,
    reads: Family<Label, Counter>,
}

/// Locks the services file, waiting for any reload in progress.
pub fn lock(services_file: &Mutex<ServicesFile>) -> MutexGuard<'_, ServicesFile> {
    services_file.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ServicesFile {
    /// Registers metrics and readiness conditions. Does not read the file.
    pub fn new(config: &Config, lifecycle: &Lifecycle) -> Self {
        let metrics = Metrics::default();
        lifecycle.metrics.register(|registry| {
            let registry = registry.sub_registry_with_prefix("keyrouter");
            let help = "Whether the last read of the services file was applied in full";
            registry.register("services_file_ok", help, metrics.ok.clone());
            registry.register(
                "services_load",
                "Loads of the services file that changed something",
                metrics.load.clone(),
            );
            let help = "When the current services were loaded, in Unix seconds";
            registry.register("services_loaded_timestamp_seconds", help, metrics.loaded_at.clone());
            let help = "Duration of the last read of the services file, including applying it, in seconds";
            registry.register("services_read_seconds", help, metrics.last.clone());
            registry.register("services_reads", "Reads of the services file", metrics.reads.clone());
        });
        Self {
            reloader: ServicesReloader::new(&config.services),
            options: config.reading,
            loads_every_change: config.watch,
            services: lifecycle.readiness.condition("services", true),
            file: lifecycle.readiness.condition("services-file", false),
            metrics,
        }
    }

    /// The underlying reloader, for its path and status.
    pub fn reloader(&self) -> &ServicesReloader {
        &self.reloader
    }

    /// A handle to the current catalog.
    pub fn catalog(&self) -> Arc<ArcSwapOption<Catalog>> {
        self.reloader.published()
    }

    /// Even without `--watch`, changes are loaded while the start or a reload is still waiting for its file.
    pub fn interest(&self) -> Interest {
        let status = self.reloader.status();
        if self.loads_every_change || !status.is_loaded() || status.awaits_writer {
            Interest::Changes { max_size: self.options.max_size }
        } else {
            Interest::None
        }
    }

    /// Sets the options for future reloads.
    pub fn set_options(&mut self, options: LoadOptions) {
        self.options = options;
    }

    /// Reloads the file and returns whether it was valid. An invalid file is not fatal: a valid one may
    /// follow.
    pub fn read(&mut self) -> bool {
        let begun = Instant::now();
        let outcome = self.reloader.reload(&self.options, Timestamp::now());
        self.report(&outcome, begun);
        !matches!(outcome, ReloadOutcome::Failed(_))
    }

    /// Reloads the file and drops the nodes held for `service`. Returns `None` if none are held.
    pub fn confirm(&mut self, service: &str) -> Option<ReloadOutcome> {
        let begun = Instant::now();
        let outcome = self.reloader.confirm(service, &self.options, Timestamp::now())?;
        self.report(&outcome, begun);
        Some(outcome)
    }

    /// Applies a change that the watcher has read, unless it is stale.
    pub fn take(&mut self, change: Change) {
        let begun = Instant::now();
        let Some(outcome) = self.reloader.take(change, &self.options, Timestamp::now()) else { return };
        self.report(&outcome, begun);
    }

    fn report(&self, outcome: &ReloadOutcome, begun: Instant) {
        self.metrics.last.set(begun.elapsed().as_secs_f64());
        let status = self.reloader.status();
        let label = match outcome {
            ReloadOutcome::Failed(_) => "failed",
            _ if !status.held.is_empty() => "held",
            ReloadOutcome::Applied(_) => "applied",
            ReloadOutcome::Unchanged { .. } => "unchanged",
        };
        self.metrics.reads.get_or_create(&Label { outcome: label }).inc();
        let missing = status.problem.clone().or_else(|| status.held());
        self.metrics.ok.set(i64::from(missing.is_none()));
        self.metrics.load.set(i64::try_from(status.load).unwrap_or(i64::MAX));
        self.metrics.loaded_at.set(status.loaded_at.map_or(0.0, |at| at.as_millisecond() as f64 / 1000.0));
        let path = self.reloader.source().path().display();
        match (&status.problem, missing) {
            (_, None) => self.file.set(true, format!("{path} is in effect")),
            (None, Some(held)) => self.file.set(false, format!("{path} is in effect, except: {held}")),
            (Some(problem), _) => self.file.set(false, format!("{path} is not in effect: {problem}")),
        }
        if status.is_loaded() {
            self.services.set(true, status.to_string());
        } else {
            self.services.set(false, "no valid services file has been loaded yet");
        }
        self.reloader.log(outcome);
    }
}
