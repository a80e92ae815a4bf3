//! Reloads the services file and publishes the current catalog.

mod hold_empty;
mod outcome;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use daemon::settings::{Problem, Problems};
use jiff::Timestamp;

pub use outcome::{Applied, ReloadOutcome, ServicesStatus};

use super::catalog::Catalog;
use super::changes::Changes;
use super::cut::check_is_whole;
use super::error::Error;
use super::file::{self, Content, Observed, SharedLastRead, Source};
use super::load::{LoadOptions, interpret, report};
use super::spec::{Sections, Spec};
use super::watch::Change;

/// Reads the services file and keeps the last good catalog published.
///
/// A reload can be slow, depending on the file's size and the rings that changed, so it must not run on a
/// worker thread. Lookups use the previous catalog meanwhile.
#[derive(Debug)]
pub struct ServicesReloader {
    source: Source,
    published: Arc<ArcSwapOption<Catalog>>,
    last_read: SharedLastRead,
    sections: Sections,
    status: ServicesStatus,
}

/// The parsed file.
struct Parsed {
    observed: Observed,
    /// `None` if the file is invalid.
    spec: Option<Spec>,
    problems: Problems,
}

impl ServicesReloader {
    /// Creates a reloader without reading the file.
    #[must_use]
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            source: Source::new(path),
            published: Arc::default(),
            last_read: SharedLastRead::default(),
            sections: Sections::default(),
            status: ServicesStatus::default(),
        }
    }

    /// A handle to the current catalog; empty until a valid file has been loaded.
    #[must_use]
    pub fn published(&self) -> Arc<ArcSwapOption<Catalog>> {
        Arc::clone(&self.published)
    }

    /// The most recent read, for [`watch`](super::watch::watch).
    #[must_use]
    pub fn last_read(&self) -> SharedLastRead {
        self.last_read.clone()
    }

    /// The services file.
    #[must_use]
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Status of the services.
    #[must_use]
    pub fn status(&self) -> &ServicesStatus {
        &self.status
    }

    /// Reads the file and applies it if it is valid.
    pub fn reload(&mut self, options: &LoadOptions, now: Timestamp) -> ReloadOutcome {
        self.read(None, options, now)
    }

    /// Reloads and drops the nodes held for `service`, which an operator has confirmed as empty. Returns
    /// `None` if none are held.
    pub fn confirm(&mut self, service: &str, options: &LoadOptions, now: Timestamp) -> Option<ReloadOutcome> {
        let held = self.status.held.iter().any(|held| **held == *service);
        held.then(|| self.read(Some(service), options, now))
    }

    fn read(&mut self, confirmed: Option<&str>, options: &LoadOptions, now: Timestamp) -> ReloadOutcome {
        let parsed = self.parse(self.source.read(options.max_size), options);
        self.apply_parsed(parsed, confirmed, options, now)
    }

    /// Applies a change read by [`watch`](super::watch::watch). Returns `None` if the change is stale.
    pub fn take(&mut self, change: Change, options: &LoadOptions, now: Timestamp) -> Option<ReloadOutcome> {
        if change.after != self.last_read.get().number {
            return None;
        }
        let parsed = self.parse(change.read, options);
        Some(self.apply_parsed(parsed, None, options, now))
    }

    fn parse(&mut self, read: Result<Content, Error>, options: &LoadOptions) -> Parsed {
        let mut problems = Problems::default();
        let mut spec =
            interpret(self.source.path(), &read, options.algorithm, &mut self.sections, &mut problems);

        let in_force = self.published.load();
        // That keeps whatever such a file lacks, and lets an operator confirm that it is gone.
        let is_holding = options.hold_empty && in_force.is_some();
        if !is_holding
            && let Some(Err(error)) = spec.as_ref().map(|spec| check_is_whole(spec, in_force.as_deref()))
        {
            report(self.source.path(), &error, &mut problems);
            spec = None;
        }

        self.status.awaits_writer = matches!(read, Err(Error::BeingWritten));
        Parsed { observed: Observed::of(&read), spec, problems }
    }

    fn apply_parsed(
        &mut self,
        parsed: Parsed,
        confirmed: Option<&str>,
        options: &LoadOptions,
        now: Timestamp,
    ) -> ReloadOutcome {
        self.last_read.set(parsed.observed);
        let mut held = Vec::new();
        let outcome = match parsed.spec {
            Some(mut spec) => {
                if let (true, Some(in_force)) = (options.hold_empty, &*self.published.load()) {
                    held = hold_empty::hold_nodes(&mut spec, in_force, confirmed);
                }
                self.apply(&spec, options, now, parsed.problems)
            }
            None => ReloadOutcome::Failed(parsed.problems),
        };
        self.update_status(&outcome, held, parsed.observed, now);
        outcome
    }

    fn apply(
        &mut self,
        spec: &Spec,
        options: &LoadOptions,
        now: Timestamp,
        mut problems: Problems,
    ) -> ReloadOutcome {
        let before = self.published.load_full();
        let load = self.status.load + 1;
        let catalog = match Catalog::build(spec, options.algorithm, before.as_deref(), now) {
            Ok(catalog) => catalog,
            Err(error) => {
                report(self.source.path(), &error, &mut problems);
                return ReloadOutcome::Failed(problems);
            }
        };
        let warnings = problems.warnings().map(Problem::to_string).collect();
        let changes = Changes::between(before.as_deref(), &catalog);
        if before.is_some() && changes.is_empty() {
            return ReloadOutcome::Unchanged { warnings };
        }
        let (services, nodes) = (catalog.services().len(), catalog.node_count());
        self.published.store(Some(Arc::new(catalog)));
        ReloadOutcome::Applied(Applied { load, services, nodes, changes, warnings })
    }

    fn update_status(
        &mut self,
        outcome: &ReloadOutcome,
        held: Vec<Box<str>>,
        observed: Observed,
        now: Timestamp,
    ) {
        let status = &mut self.status;
        status.problem = outcome.reason();
        if status.problem.is_none() {
            status.held = held;
            status.content = match observed {
                Observed::Content(hash) | Observed::Replaced(hash) => Some(file::short(hash)),
                Observed::Unreadable => None,
            };
        }
        if let ReloadOutcome::Applied(applied) = outcome {
            status.load = applied.load;
            status.loaded_at = Some(now);
            (status.services, status.nodes) = (applied.services, applied.nodes);
        }
    }

    /// Logs the outcome of a reload.
    pub fn log(&self, outcome: &ReloadOutcome) {
        let path = self.source.path().display();
        let kept = if self.status.is_loaded() {
            "keeping the current services"
        } else {
            "serving no services until it is fixed"
        };
        match outcome {
            ReloadOutcome::Applied(applied) => {
                tracing::info!("services loaded from {path}: {applied}");
                applied.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            }
            ReloadOutcome::Unchanged { warnings } => {
                tracing::info!("services in {path} are unchanged (load {})", self.status.load);
                warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            }
            ReloadOutcome::Failed(problems) => {
                tracing::error!("services not loaded from {path}: {kept}. Problems:");
                problems.iter().for_each(|problem| tracing::error!("{problem}"));
                return;
            }
        }
        if let Some(held) = self.status.held() {
            tracing::warn!("{path}: {held}");
        }
    }
}
