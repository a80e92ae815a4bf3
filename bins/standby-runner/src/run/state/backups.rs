//! What the primary has heard from the backups that follow it. No I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use standby::Record;

use crate::protocol::{Backup, BackupReport};

/// A backup reports every second or two.
const SILENT_AFTER: Duration = Duration::from_secs(15);
/// The record tells the next primary how old each backup is. It need not be exact, and each write costs.
const RECORD_EVERY_SECONDS: u64 = 300;
const SILENT: &str = "it does not report: check that its machine is up, and reaches this one; after `recover`, run \
                      `standby-runner token`, and there the line that it prints, with `--backup DIR`";

#[derive(Default)]
pub(crate) struct BackupReports(BTreeMap<String, (BackupReport, Instant)>);

impl BackupReports {
    pub(crate) fn hear(&mut self, report: BackupReport, record: &Record) {
        self.0.retain(|name, _| record.backups.contains_key(name));
        self.0.insert(report.name.clone(), (report, Instant::now()));
    }

    /// `now` is in seconds since 1970.
    pub(crate) fn describe(&self, record: &Record, now: u64) -> Vec<Backup> {
        let describe = |(name, recorded): (&String, &Option<u64>)| {
            let heard = self.0.get(name);
            let time = heard.map_or(*recorded, |(report, _)| seconds_of(report));
            let problem = match heard.filter(|(_, at)| at.elapsed() < SILENT_AFTER) {
                Some((report, _)) => report.problem.clone(),
                None => Some(SILENT.to_owned()),
            };

            // If this machine's clock was set back, the last state of a silent backup lies in the future.
            let silence = heard.map_or(0, |(_, at)| at.elapsed().as_secs());
            let age_seconds = time.map(|time| now.abs_diff(time).max(silence));
            let faults = heard.map(|(report, _)| report.faults.clone()).unwrap_or_default();
            Backup { name: name.clone(), age_seconds, problem, faults }
        };
        record.backups.iter().map(describe).collect()
    }
}

pub(crate) fn seconds_of(report: &BackupReport) -> Option<u64> {
    report.time.map(|milliseconds| milliseconds.unsigned_abs().div_ceil(1000))
}

pub(crate) fn is_worth_recording(report: &BackupReport, record: &Record) -> bool {
    match (record.backups.get(&report.name), seconds_of(report)) {
        (None, _) => true,
        (Some(Some(recorded)), Some(time)) => recorded.abs_diff(time) >= RECORD_EVERY_SECONDS,
        (Some(recorded), time) => *recorded != time,
    }
}

#[cfg(test)]
mod tests {
    use standby::Id;

    use super::*;

    fn report(seconds: Option<i64>) -> BackupReport {
        BackupReport {
            group: None,
            name: "far:/b".into(),
            time: seconds.map(|seconds| seconds * 1000),
            problem: None,
            faults: Vec::new(),
        }
    }

    fn record(time: Option<u64>) -> Record {
        Record { backups: [("far:/b".to_owned(), time)].into(), ..Record::new(Id(1), Id(2), 1) }
    }

    #[test]
    fn a_new_primary_goes_by_the_record_until_it_hears_from_the_backup() {
        let mut reports = BackupReports::default();
        let unheard = &reports.describe(&record(Some(100)), 2000)[0];
        assert!(unheard.age_seconds == Some(1900) && unheard.problem.is_some());

        reports.hear(report(Some(1999)), &record(Some(100)));
        let heard = &reports.describe(&record(Some(100)), 2000)[0];
        assert!(heard.age_seconds == Some(1) && heard.problem.is_none());
    }

    #[test]
    fn a_clock_that_was_set_back_makes_no_backup_current() {
        let described = BackupReports::default().describe(&record(Some(9000)), 2000);
        assert_eq!(described[0].age_seconds, Some(7000));
    }

    #[test]
    fn the_record_is_written_for_news_and_every_five_minutes() {
        assert!(is_worth_recording(&report(None), &Record::new(Id(1), Id(2), 1)));
        assert!(is_worth_recording(&report(Some(100)), &record(None)));
        assert!(is_worth_recording(&report(None), &record(Some(100))));
        assert!(is_worth_recording(&report(Some(400)), &record(Some(100))));
        assert!(!is_worth_recording(&report(Some(399)), &record(Some(100))));
        assert!(!is_worth_recording(&report(None), &record(None)));
    }
}
