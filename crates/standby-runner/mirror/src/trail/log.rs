//! The regions that have changed, in their order, with marks of the copy's position between them.
//!
//! A region is written before its change is applied, and is not synced. So the log survives the death of the runner.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use standby::Span;

use super::files::{Series, damaged, put, take};
use super::{Doubt, Doubts, History, Milestone, Point};
use crate::scope::{Region, Scope};

/// The log is split into this many files, and the oldest is dropped.
const FILES: u64 = 32;
const MOST_SPANS: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Record {
    /// Begins each file, so that a start has to read only the last one.
    Summary(History),
    /// The files are exactly those of the span's last position.
    Mark(Span),
    Region(Region),
    Milestone(Milestone),
    /// Also counts as a region. Version 0.4 takes it for damage, and compares everything.
    Doubt(Doubt),
}

/// The end of the log at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct End {
    file: u64,
    length: u64,
}

pub(super) struct Log {
    series: Series,
    file: File,
    end: End,
    file_size: u64,
    history: History,
    /// The regions since the last mark or milestone, which need not be written again.
    recent: Scope,
}

pub(super) fn series(directory: &Path) -> Series {
    Series::new(directory, "log")
}

impl Log {
    pub(super) fn create(directory: &Path, most_bytes: u64) -> io::Result<Self> {
        Self::begin_file(series(directory), 0, most_bytes / FILES, History::default())
    }

    /// After a power cut, it has to be cut back to an end that is known to be on the disk.
    pub(super) fn open(directory: &Path, most_bytes: u64, cut_to: Option<End>) -> io::Result<Self> {
        let series = series(directory);
        let last = match cut_to {
            Some(end) => cut(&series, end).map(|()| end.file)?,
            None => series.numbers()?.pop().ok_or_else(damaged)?,
        };

        let file = File::options().append(true).open(series.path(last))?;
        let end = End { file: last, length: file.metadata()?.len() };
        let records = read(&series, last, None)?;
        let file_size = most_bytes / FILES;
        let mut log =
            Self { series, file, end, file_size, history: History::default(), recent: Scope::default() };
        records.into_iter().for_each(|record| log.remember(record));
        Ok(log)
    }

    fn begin_file(series: Series, number: u64, file_size: u64, history: History) -> io::Result<Self> {
        let file = File::options().append(true).create_new(true).open(series.path(number))?;
        series.remove(|old| old + FILES <= number)?;

        let end = End { file: number, length: 0 };
        let mut log =
            Self { series, file, end, file_size, history: History::default(), recent: Scope::default() };
        log.write(Record::Summary(history))?;
        Ok(log)
    }

    pub(super) fn append(&mut self, record: Record) -> io::Result<()> {
        if matches!(&record, Record::Region(region) if self.recent.covers(region)) {
            return Ok(());
        }
        if self.end.length >= self.file_size {
            *self = Self::begin_file(
                self.series.clone(),
                self.end.file + 1,
                self.file_size,
                self.history.clone(),
            )?;
        }
        self.write(record)
    }

    fn write(&mut self, record: Record) -> io::Result<()> {
        let mut bytes = Vec::new();
        put(&mut bytes, &record);
        self.file.write_all(&bytes)?;

        self.end.length += bytes.len() as u64;
        self.remember(record);
        Ok(())
    }

    fn remember(&mut self, record: Record) {
        match record {
            Record::Summary(history) => self.history = history,
            Record::Region(region) | Record::Doubt(Doubt { area: region, .. }) => self.recent.add(region),
            Record::Milestone(milestone) => {
                self.history.milestone = Some(milestone);
                self.recent = Scope::default();
            }
            Record::Mark(span) => {
                let spans = &mut self.history.spans;
                spans.pop_if(|last| last.begins_like(&span));
                spans.push(span);
                spans.drain(..spans.len().saturating_sub(MOST_SPANS));

                self.history.milestone = None;
                self.recent = Scope::default();
            }
        }
    }

    pub(super) fn end(&self) -> End {
        self.end
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    /// Every change after [the last write](Self::last_written) lies in these regions.
    pub(super) fn recent(&self) -> &Scope {
        &self.recent
    }

    pub(super) fn last_written(&self) -> io::Result<SystemTime> {
        self.file.metadata()?.modified()
    }

    /// The part after the last mark of this epoch or an earlier one.
    pub(super) fn after_epoch(&self, epoch: u64) -> Tail {
        Tail { series: self.series.clone(), start: Start::EndOfEpoch(epoch), end: self.end }
    }

    /// `None` if the copy has not been at this point.
    pub(super) fn after(&self, point: Point) -> Option<Tail> {
        let start = match point {
            Point::Position(position) => {
                let span = self.history.spans.iter().rfind(|span| span.contains(position))?;
                Start::LastMarkIn(Span { last: position.number, ..*span })
            }
            Point::Milestone => self.history.milestone.as_ref().map(|_| Start::LastMilestone)?,
        };
        Some(Tail { series: self.series.clone(), start, end: self.end })
    }
}

/// A part of the log that can be read while the log grows.
pub(super) struct Tail {
    series: Series,
    start: Start,
    end: End,
}

enum Start {
    LastMarkIn(Span),
    LastMilestone,
    EndOfEpoch(u64),
}

impl Start {
    fn is_at(&self, record: &Record) -> bool {
        match (self, record) {
            (Self::LastMarkIn(span), Record::Mark(mark)) => mark.begins_like(span) && mark.last <= span.last,
            (Self::LastMilestone, Record::Milestone(_)) => true,
            (Self::EndOfEpoch(epoch), Record::Mark(mark)) => mark.epoch <= *epoch,
            _ => false,
        }
    }
}

impl Tail {
    /// Fails if a part of it has been dropped.
    pub(super) fn read(&self) -> io::Result<Scope> {
        let mut scope = Scope::default();
        self.visit_backwards(|record| {
            if let Record::Region(region) | Record::Doubt(Doubt { area: region, .. }) = record {
                scope.add(region);
            }
        })?;
        Ok(scope)
    }

    pub(super) fn doubts(&self) -> Doubts {
        let mut doubts = Doubts::default();
        // The log may not reach its start. A doubt that is missed only makes a refill keep more aside.
        let _ = self.visit_backwards(|record| {
            if let Record::Doubt(doubt) = record {
                doubts.extend([doubt]);
            }
        });
        doubts
    }

    fn visit_backwards(&self, mut visit: impl FnMut(Record)) -> io::Result<()> {
        for number in (0..=self.end.file).rev() {
            let length = (number == self.end.file).then_some(self.end.length);
            for record in read(&self.series, number, length)?.into_iter().rev() {
                if self.start.is_at(&record) {
                    return Ok(());
                }
                visit(record);
            }
        }
        Err(damaged())
    }
}

fn read(series: &Series, number: u64, length: Option<u64>) -> io::Result<Vec<Record>> {
    let content = fs::read(series.path(number))?;
    let mut rest =
        content.get(..length.map_or(content.len(), |length| length as usize)).ok_or_else(damaged)?;

    let records: Vec<Record> = std::iter::from_fn(|| take(&mut rest)).collect();
    let is_whole = rest.is_empty() && matches!(records.first(), Some(Record::Summary(_)));
    if is_whole { Ok(records) } else { Err(damaged()) }
}

fn cut(series: &Series, end: End) -> io::Result<()> {
    series.remove(|number| number > end.file)?;

    let file = File::options().write(true).open(series.path(end.file))?;
    if file.metadata()?.len() < end.length {
        return Err(damaged());
    }
    file.set_len(end.length)
}
