//! The metrics of `[[render]]`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use daemon::readiness::ConditionHandle;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::last_good_list::HoldReason;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct File {
    path: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Reason {
    path: String,
    why: &'static str,
}

/// Metrics of all files. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    written: Family<File, Counter>,
    failures: Family<File, Counter>,
    notified: Family<File, Counter>,
    notify_failures: Family<File, Counter>,
    held: Family<Reason, Gauge>,
    behind: Family<File, Gauge>,
    last_success: Family<File, Gauge>,
    problems: Arc<Mutex<FileProblems>>,
}

/// Current errors by file, for `/readyz`.
#[derive(Debug, Default)]
struct FileProblems {
    condition: Option<ConditionHandle>,
    by_path: BTreeMap<String, String>,
}

impl FileProblems {
    fn publish(&self) {
        let Some(condition) = &self.condition else { return };
        let all: Vec<String> = self.by_path.iter().map(|(path, why)| format!("{path}: {why}")).collect();
        let detail = if all.is_empty() { "all files are up to date".to_owned() } else { all.join("; ") };
        condition.set(all.is_empty(), detail);
    }
}

impl Counters {
    /// Reports file errors through this `/readyz` condition.
    pub fn report_to(&self, condition: ConditionHandle) {
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        problems.condition = Some(condition);
        problems.publish();
    }

    /// Adds the metrics to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let counters = [
            ("render_written", "Files written because their content changed", &self.written),
            ("render_failures", "Files that could not be rendered or written", &self.failures),
            ("render_actions", "Notifications sent to a file's readers", &self.notified),
            ("render_action_failures", "Failed attempts to notify a file's readers", &self.notify_failures),
        ];
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        let help = "Services whose latest list is ignored, by reason: unconfirmed, empty, few or partial";
        registry.register("render_held_services", help, self.held.clone());
        let help = "Whether a file or its readers are out of date";
        registry.register("render_behind", help, self.behind.clone());
        let help = "When the file was last known to be up to date, in Unix seconds";
        registry.register("render_last_success_seconds", help, self.last_success.clone());
    }

    /// The metrics of one file. Counters start at 0, so that a rate includes the first event.
    pub fn of(&self, path: &Path) -> FileMetrics {
        let file = File { path: path.display().to_string() };
        for counter in [&self.written, &self.failures, &self.notified, &self.notify_failures] {
            drop(counter.get_or_create(&file));
        }
        FileMetrics { counters: self.clone(), file }
    }
}

/// The metrics of one file.
#[derive(Clone, Debug)]
pub struct FileMetrics {
    counters: Counters,
    file: File,
}

impl FileMetrics {
    /// Counts a write.
    pub fn written(&self) {
        self.counters.written.get_or_create(&self.file).inc();
    }

    /// Records that the file is up to date now.
    pub fn up_to_date(&self) {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        self.counters.last_success.get_or_create(&self.file).set(i64::try_from(now).unwrap_or(i64::MAX));
    }

    /// Counts a failure to render or write.
    pub fn failed(&self) {
        self.counters.failures.get_or_create(&self.file).inc();
    }

    /// Counts a successful or failed notification.
    pub fn notified(&self, worked: bool) {
        let family = if worked { &self.counters.notified } else { &self.counters.notify_failures };
        family.get_or_create(&self.file).inc();
    }

    /// Sets the number of held-back services by reason, and whether the file is out of date.
    pub fn set_status(&self, held: impl Iterator<Item = HoldReason> + Clone, behind: bool) {
        for why in HoldReason::ALL {
            let reason = Reason { path: self.file.path.clone(), why: why.word() };
            let count = held.clone().filter(|other| *other == why).count();
            self.counters.held.get_or_create(&reason).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
        self.counters.behind.get_or_create(&self.file).set(i64::from(behind));
    }

    /// Sets or clears the error that keeps the file or its readers out of date.
    pub fn set_problem(&self, why: Option<&str>) {
        let mut problems = self.counters.problems.lock().unwrap_or_else(PoisonError::into_inner);
        if problems.by_path.get(&self.file.path).map(String::as_str) != why {
            match why {
                Some(why) => problems.by_path.insert(self.file.path.clone(), why.to_owned()),
                None => problems.by_path.remove(&self.file.path),
            };
            problems.publish();
        }
    }

    /// Removes the gauges of a file that is no longer managed.
    pub fn remove(&self) {
        self.set_problem(None);
        for why in HoldReason::ALL {
            self.counters.held.remove(&Reason { path: self.file.path.clone(), why: why.word() });
        }
        self.counters.behind.remove(&self.file);
        self.counters.last_success.remove(&self.file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_file_leaves_no_time_of_last_success() {
        let metrics = Counters::default().of(Path::new("/f"));
        metrics.up_to_date();
        assert!(metrics.counters.last_success.get(&metrics.file).is_some());
        metrics.remove();
        assert!(metrics.counters.last_success.get(&metrics.file).is_none());
    }
}
