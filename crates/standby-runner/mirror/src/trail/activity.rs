//! The areas that are in use, which a power cut leaves in doubt. DRBD's activity log works alike.
//!
//! The kernel may write a change to the disk before the log's record of it. So an area is synced here before its first
//! change. Areas are coarse and stay while they are used, so few changes have to wait for that.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use serde::{Deserialize, Serialize};

use super::files::{Series, damaged, put, take};
use super::footprint::Footprint;
use super::log::End;
use crate::change::Time;
use crate::path::RelativePath;
use crate::ranges::rounded;
use crate::scope::{EXTENT, Region, Scope};

/// A file is filled with zeros first. Then a record needs no space, and its sync no commit of the file system.
const FILE_SIZE: usize = 128 << 10;
/// Kept free for the record which says that everything is in use.
const LAST_RECORD: usize = 16;
const MOST_AREAS: usize = 2000;
/// A directory with more areas than this counts as one.
const MOST_AREAS_IN_DIRECTORY: u32 = 4;
/// Once changes have waited this long since the last checkpoint, everything counts as in use.
const LONGEST_WAITING: Duration = Duration::from_millis(500);

/// The first record of a file. The others are areas.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The log up to here is on the disk, with its changes, once the earlier files are gone.
    pub(super) log_end: End,
    pub(super) time: Time,
}

pub(super) fn series(directory: &Path) -> Series {
    Series::new(directory, "activity")
}

/// The last complete checkpoint, and the areas that may have changed since.
pub(super) fn read(directory: &Path) -> io::Result<(Checkpoint, Scope)> {
    let series = series(directory);
    let mut oldest = None;
    let mut areas = Scope::default();

    for number in series.numbers()? {
        let content = fs::read(series.path(number))?;
        let mut rest = content.as_slice();
        let checkpoint: Option<Checkpoint> = take(&mut rest);
        oldest.get_or_insert(checkpoint);

        // A record that is torn was not synced, so its change was not made.
        if checkpoint.is_some() {
            areas.extend(std::iter::from_fn(|| take::<Region>(&mut rest)));
        }
    }
    Ok((oldest.flatten().ok_or_else(damaged)?, areas))
}

/// An empty file that is on the disk.
pub(super) struct Blank {
    pub(super) number: u64,
    file: File,
}

impl Blank {
    pub(super) fn create(directory: &Path) -> io::Result<Self> {
        let series = series(directory);
        let number = series.numbers()?.pop().map_or(0, |last| last + 1);
        let file = File::create_new(series.path(number))?;

        let filled = file.write_all_at(&vec![0; FILE_SIZE], 0).and_then(|()| file.sync_all());
        filled.inspect_err(|_| drop(fs::remove_file(series.path(number))))?;
        series.sync_names()?;
        Ok(Self { number, file })
    }
}

/// The areas since one checkpoint.
pub(super) struct Activity {
    file: File,
    length: usize,
    log_end: Option<End>,
    recorded: Scope,
    /// The recorded areas that were really used. They stay for the next checkpoint, since they will probably be used
    /// again.
    used: Scope,
    used_by_directory: HashMap<RelativePath, u32>,
    waited: Duration,
}

impl Activity {
    /// Nothing is synced, so the earlier files must stay until the disk is. They have to cover `kept`.
    pub(super) fn begin(blank: Blank, log_end: End, kept: Scope) -> io::Result<Self> {
        let mut activity = Self {
            file: blank.file,
            length: 0,
            log_end: Some(log_end),
            recorded: Scope::default(),
            used: Scope::default(),
            used_by_directory: HashMap::new(),
            waited: Duration::ZERO,
        };

        let mut bytes = Vec::new();
        put(&mut bytes, &Checkpoint { log_end, time: SystemTime::now().into() });
        let mut areas = Vec::new();
        kept.regions().for_each(|area| put(&mut areas, &area));
        if areas.len() <= FILE_SIZE / 2 {
            bytes.extend(areas);
            activity.recorded = kept;
        }

        activity.write(&bytes)?;
        Ok(activity)
    }

    /// The last runner's files are still there, so the next checkpoint has work to do.
    pub(super) fn after_start(blank: Blank, log_end: End) -> io::Result<Self> {
        Ok(Self { log_end: None, ..Self::begin(blank, log_end, Scope::default())? })
    }

    /// Whether another checkpoint would say the same as the last one.
    pub(super) fn is_idle(&self, log_end: End) -> bool {
        self.recorded.size() == 0 && self.log_end == Some(log_end)
    }

    pub(super) fn take_used(&mut self) -> Scope {
        std::mem::take(&mut self.used)
    }

    /// Returns once the disk knows of an area that has this footprint.
    pub(super) fn enter(&mut self, footprint: &Footprint) -> io::Result<()> {
        let directory = directory_with(footprint);
        let is_directory_used =
            || directory.clone().is_some_and(|path| self.used.covers(&Region::Directory(path)));
        if self.used.covers(&footprint.region) || is_directory_used() {
            return Ok(());
        }

        let area = self.area_for(&footprint.region, directory);
        if !self.recorded.covers(&area) {
            self.record(area.clone())?;
        }
        self.used.add(area);
        Ok(())
    }

    fn area_for(&mut self, region: &Region, directory: Option<RelativePath>) -> Region {
        if self.used.size() >= MOST_AREAS {
            return Region::everything();
        }

        let narrow = match region {
            Region::Bytes(path, range) => Region::Bytes(path.clone(), rounded(range.clone(), EXTENT)),
            other => other.clone(),
        };
        let Some(directory) = directory else { return narrow };

        let areas = self.used_by_directory.entry(directory.clone()).or_default();
        *areas += 1;
        let wide = Region::Directory(directory);
        let saves_a_sync = self.recorded.covers(&wide) && !self.recorded.covers(&narrow);
        if *areas > MOST_AREAS_IN_DIRECTORY || saves_a_sync { wide } else { narrow }
    }

    fn record(&mut self, mut area: Region) -> io::Result<()> {
        let mut bytes = Vec::new();
        put(&mut bytes, &area);
        if self.waited >= LONGEST_WAITING || self.length + bytes.len() + LAST_RECORD > FILE_SIZE {
            area = Region::everything();
            bytes.clear();
            put(&mut bytes, &area);
        }

        let began = Instant::now();
        self.write(&bytes)?;
        self.file.sync_data()?;
        self.waited += began.elapsed();

        self.recorded.add(area);
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.length as u64)?;
        self.length += bytes.len();
        Ok(())
    }
}

/// The directory whose area would do for this footprint.
fn directory_with(footprint: &Footprint) -> Option<RelativePath> {
    match &footprint.region {
        Region::Tree(path) | Region::Bytes(path, _) if footprint.is_shallow => path.parent(),
        _ => None,
    }
}
