//! The cron jobs of a service.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use service_needs::cron::{self, TABLES_OF_USERS};
use service_needs::mentions::{active_lines, paths_in};

use super::machine::Machine;
use super::packages::Family;
use super::users::User;

/// A job that asks for this leaves its work to a timer.
const SIGN_OF_SYSTEMD: &str = "/run/systemd/system";

/// The files of the jobs that work on the service, each with the reason.
pub(super) fn jobs(
    machine: &Machine<'_>,
    families: &BTreeSet<Family>,
    users: &[&User],
    directories: &[PathBuf],
) -> Vec<(PathBuf, String)> {
    let reason = |file: &Path| {
        let text = machine.files.text(file)?;
        active_lines(&text).find(|line| !line.is_empty())?;
        if active_lines(&text).any(|line| line.contains(SIGN_OF_SYSTEMD)) && machine.packages.has(file) {
            return None;
        }

        let named = paths_in(&text);
        let is_named = |directory: &&PathBuf| named.iter().any(|mention| mention.path.starts_with(directory));
        let directory = directories.iter().find(is_named);
        let user = users.iter().find(|user| Path::new(TABLES_OF_USERS).join(&user.name) == file);
        let family = machine.packages.families_of(file).find(|family| families.contains(*family));

        (directory.map(|directory| format!("names {}", directory.display())))
            .or(user.map(|user| format!("runs as {}", user.name)))
            .or(family.map(|family| format!("of the package {family}")))
    };

    let files =
        cron::places().flat_map(|place| [vec![place.to_owned()], machine.files.children(place)]).flatten();
    files.filter_map(|file| Some((file.clone(), reason(&file)?))).collect()
}
