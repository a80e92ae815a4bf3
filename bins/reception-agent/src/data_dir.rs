//! Chooses the directory in which `serve` records the nodes that it has added to proxies.

use std::path::PathBuf;

use daemon::settings::{Values, key};
use daemon::{Failure, state_path};

use crate::settings::PROGRAM;

/// The default of versions up to 0.6.
const IN_WORKING_DIRECTORY: &str = "reception-data";

/// The data directory.
#[derive(Clone, Debug)]
pub struct DataDir {
    /// Its absolute path.
    pub path: PathBuf,
    /// What the same settings meant up to 0.6, as seen from the working directory.
    earlier: PathBuf,
}

impl DataDir {
    /// Reads the setting.
    pub fn choose(values: &Values) -> Self {
        match values.opt_path(key!("data-dir")) {
            Some(given) => {
                Self { path: state_path::anchor(values, key!("data-dir"), &given), earlier: given }
            }
            None => {
                Self { path: state_path::default_dir(PROGRAM.name), earlier: IN_WORKING_DIRECTORY.into() }
            }
        }
    }

    /// Refuses to overlook records in the working directory. Their nodes would never be removed.
    ///
    /// # Errors
    /// Exit code 78, with what to pass.
    pub fn check_none_is_left_behind(&self) -> Result<(), Failure> {
        state_path::check_none_is_left_in(&self.earlier, &self.path, "--data-dir ")
    }
}
