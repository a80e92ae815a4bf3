//! Chooses the data directory, and refuses a choice that would forget stored members.
//!
//! By default, each listening port has a directory of its own, because two clusters on one host often use the same names.

use std::path::{Path, PathBuf};

use daemon::Failure;
use daemon::settings::{Values, key};
use daemon::state_path;

use crate::members;
use crate::settings::PROGRAM;

/// The default up to version 0.6.
const IN_WORKING_DIRECTORY: &str = "cluster-data";

/// The absolute path of the data directory.
pub fn choose(values: &Values) -> PathBuf {
    if let Some(given) = values.opt_path(key!("data-dir")) {
        return state_path::anchor(values, key!("data-dir"), &given);
    }

    let listen = values.text(key!("listen"));
    let port = listen.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
    state_path::default_dir(PROGRAM.name).join(port.unwrap_or_default().to_string())
}

/// Refuses to start without stored members, if an earlier start of this node may have left some elsewhere.
///
/// # Errors
/// Exit code 78, with what to pass.
pub fn check_no_members_are_left_behind(values: &Values, chosen: &Path, node: &str) -> Result<(), Failure> {
    if members::directory(chosen, node).exists() {
        return Ok(());
    }

    let earlier_places = match values.opt_path(key!("data-dir")) {
        Some(given) => vec![given],
        None => defaults_of_all_ports().chain([IN_WORKING_DIRECTORY.into()]).collect(),
    };
    let mut with_members = earlier_places.iter().filter(|place| members::directory(place, node).exists());
    with_members.try_for_each(|place| state_path::check_none_is_left_in(place, chosen, "--data-dir "))
}

fn defaults_of_all_ports() -> impl Iterator<Item = PathBuf> {
    let parents = state_path::default_dirs(PROGRAM.name).into_iter();
    parents.flat_map(std::fs::read_dir).flatten().flatten().map(|entry| entry.path())
}
