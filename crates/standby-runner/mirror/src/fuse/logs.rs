//! Finds files to which the service appends line after line, as it does to an access log.
//!
//! Each line is a call to the mount, which can cost a web server most of its rate. A database's own log looks similar,
//! but it is binary or has other line ends, or it is synced.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::path::RelativePath;

const MOST_FILES: usize = 64;
/// A longer write has many lines, so the service buffers its log already.
const LONGEST_LINE: usize = 2048;
/// A file is busy if it gets so many lines within that time.
const BUSY_LINES: u32 = 5000;
const BUSY_WITHIN: Duration = Duration::from_secs(60);
const REPORTED_FOR: Duration = Duration::from_secs(3600);

#[derive(Debug, Default)]
pub(super) struct Logs(BTreeMap<RelativePath, Log>);

#[derive(Debug)]
struct Log {
    /// Where the next line would begin.
    end: u64,
    lines: u32,
    counted_since: Instant,
    busy_at: Option<Instant>,
    is_synced: bool,
}

pub(super) fn is_line(data: &[u8]) -> bool {
    data.len() <= LONGEST_LINE && data.ends_with(b"\n") && !data.ends_with(b"\r\n")
}

impl Logs {
    pub(super) fn line_written(&mut self, path: &RelativePath, offset: u64, length: usize, now: Instant) {
        let end = offset + length as u64;
        let Some(log) = self.0.get_mut(path) else { return self.begin(path, end, now) };

        // The kernel splits a line at the end of a page, and its first part does not come here.
        let is_appended = std::mem::replace(&mut log.end, end) <= offset;
        if !is_appended || now >= log.counted_since + BUSY_WITHIN {
            log.lines = 0;
            log.counted_since = now;
        }

        log.lines += 1;
        if log.lines >= BUSY_LINES {
            log.busy_at = Some(now);
        }
    }

    fn begin(&mut self, path: &RelativePath, end: u64, now: Instant) {
        if self.0.len() >= MOST_FILES {
            let idlest = self.0.iter().min_by_key(|(_, log)| (log.busy_at, log.lines));
            if let Some(idlest) = idlest.map(|(path, _)| path.clone()) {
                self.0.remove(&idlest);
            }
        }
        self.0
            .insert(path.clone(), Log { end, lines: 1, counted_since: now, busy_at: None, is_synced: false });
    }

    pub(super) fn synced(&mut self, path: &RelativePath) {
        if let Some(log) = self.0.get_mut(path) {
            log.is_synced = true;
        }
    }

    pub(super) fn removed(&mut self, path: &RelativePath) {
        self.0.remove(path);
    }

    pub(super) fn busy(&self, now: Instant) -> Vec<RelativePath> {
        let is_busy = |log: &Log| !log.is_synced && log.busy_at.is_some_and(|at| now < at + REPORTED_FOR);
        self.0.iter().filter(|(_, log)| is_busy(log)).map(|(path, _)| path.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(name: &str) -> RelativePath {
        RelativePath::new(name.as_bytes()).unwrap()
    }

    #[test]
    fn only_a_file_with_many_appended_lines_and_no_sync_is_busy() {
        let start = Instant::now();
        let mut logs = Logs::default();

        for line in 0..u64::from(BUSY_LINES) {
            logs.line_written(&path("access.log"), line * 80, 80, start);
            logs.line_written(&path("journal"), line * 80, 80, start);
            logs.line_written(&path("counter"), 0, 80, start);
            logs.line_written(&path("quiet.log"), line * 80, 80, start + Duration::from_secs(line));
            // Many other files must not push these out.
            if line > 2 {
                logs.line_written(&path(&format!("session-{line}")), 0, 80, start);
            }
        }
        logs.synced(&path("journal"));

        assert_eq!(logs.busy(start), [path("access.log")]);
        assert_eq!(logs.busy(start + REPORTED_FOR), []);
        assert_eq!(logs.0.len(), MOST_FILES);

        logs.removed(&path("access.log"));
        assert_eq!(logs.busy(start), []);
    }

    #[test]
    fn the_records_of_databases_and_buffered_logs_are_no_lines() {
        assert!(is_line(b"GET / 200\n"));
        for other in [&b"*1\r\n$4\r\nPING\r\n"[..], &[0; 100], &b"GET / 200\n".repeat(400)] {
            assert!(!is_line(other));
        }
    }
}
