//! The file in a backup's directory that says which group it follows, and where that group's machines are.

use std::path::Path;
use std::{fs, io};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use standby::Id;

pub(crate) const FILE_NAME: &str = "group.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Known {
    pub(super) group: Id,
    pub(super) machines: Vec<String>,
}

impl Known {
    /// `None` until the first primary has answered. The backup then follows whichever group has its name and secret.
    pub(super) fn read(directory: &Path) -> anyhow::Result<Option<Self>> {
        let path = directory.join(FILE_NAME);
        let failed = || format!("cannot read {}: delete that file to continue without it", path.display());

        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.with_context(failed)?).map(Some).with_context(failed),
        }
    }

    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        standby_backup::write_durably(&directory.join(FILE_NAME), &serde_json::to_vec(self)?)
    }
}

/// Lets the backup go on with another group of its name.
pub(crate) fn forget_group(directory: &Path) -> io::Result<()> {
    match fs::remove_file(directory.join(FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
