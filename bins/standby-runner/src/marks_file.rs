//! The file in the state directory that says whose the files are, and whether they are intact.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, ensure};
use daemon::Failure;
use daemon::state_dir::StateDir;
use mirror::{Ending, Time};
use serde::{Deserialize, Serialize};
use standby::{CopyMarks, Id};

pub(crate) const MARKS: &str = "copy.json";
/// The marks fill one sector and are overwritten in place, which works on a full disk too.
const SECTOR: usize = 512;

#[derive(Serialize, Deserialize)]
pub(crate) struct Stored {
    #[serde(flatten)]
    pub(crate) marks: CopyMarks,
    /// The inode and the birth time of the data directory that the marks are about.
    pub(crate) directory: (u64, Option<Time>),
    pub(crate) has_files: bool,
    /// Version 0.3 keeps no trail, and drops this field when it writes.
    #[serde(default)]
    pub(crate) keeps_trail: bool,
    /// After this epoch, something else than a runner may have changed the files. A backup that has seen no later one
    /// keeps its own aside.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) suspect_after: Option<u64>,
}

impl Stored {
    pub(crate) fn read(state_dir: &Path) -> anyhow::Result<Option<Self>> {
        let path = state_dir.join(MARKS);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let damaged = |error| {
            format!(
                "{} is damaged ({error}): move the state directory away, and this machine is refilled",
                path.display()
            )
        };
        Ok(Some(serde_json::from_slice(&bytes).map_err(|error| Failure::configuration(damaged(error)))?))
    }

    /// The marks in a state directory, or new ones if they are not about the files that are there.
    pub(crate) fn of(dir: &StateDir, data: &Path, is_empty: bool) -> anyhow::Result<Self> {
        let found = data.metadata()?;
        let directory = (found.ino(), found.created().ok().map(Time::from));
        let new = CopyMarks::new(Id::of(rand::random()));

        match Self::read(dir.path())? {
            Some(mut stored) if stored.directory == directory && stored.marks.group.is_some() => {
                if stored.has_files && is_empty {
                    tracing::warn!("{} was changed while no runner ran: it is empty now", data.display());
                    stored.marks.doubt();
                    stored.keeps_trail = false;
                }
                Ok(stored)
            }
            Some(Self { mut marks, .. }) if !is_empty && marks.group.is_some() => {
                tracing::warn!("{} was moved or restored: it counts as a new copy", data.display());
                marks.doubt();
                Ok(Self {
                    marks: CopyMarks { copy: new.copy, ..marks },
                    directory,
                    has_files: true,
                    keeps_trail: false,
                    suspect_after: None,
                })
            }
            _ => {
                let why = "has files that belong to no group, and they would be overwritten: delete them if an \
                           interrupted init left them; else move them away, and name them in `init --from`";
                ensure!(is_empty, Failure::configuration(format!("{} {why}", data.display())));

                let stored =
                    Self { marks: new, directory, has_files: false, keeps_trail: false, suspect_after: None };
                dir.write_atomic(MARKS, &stored.sector()?)
                    .with_context(|| format!("cannot write to {}", dir.path().display()))?;
                Ok(stored)
            }
        }
    }

    pub(crate) fn ending(&self, present_boot: &str) -> Ending {
        match &self.marks.boot {
            _ if !self.keeps_trail => Ending::Untraced,
            Some(boot) if boot != present_boot => Ending::PowerCut,
            _ => Ending::Complete,
        }
    }

    pub(crate) fn sector(&self) -> io::Result<Vec<u8>> {
        Ok(format!("{:1$}\n", serde_json::to_string(self)?, SECTOR - 1).into_bytes())
    }
}
