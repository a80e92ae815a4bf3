//! Where a daemon keeps its state. A daemon that looks in the wrong place begins anew without noticing, so the place
//! must not depend on the working directory.

use std::path::{Path, PathBuf};

use terminal_text::operand;

use crate::Failure;
use crate::settings::{Key, Source, Values};

/// The directory for the state of a program that was given none. It is absolute.
pub fn default_dir(program: &str) -> PathBuf {
    let preferred = default_dirs(program).into_iter().next();
    preferred.unwrap_or_else(|| Path::new("/var/lib").join(program))
}

/// The default directories that the environment offers, of which the first is used. An earlier start with fewer
/// variables may have used another one.
pub fn default_dirs(program: &str) -> Vec<PathBuf> {
    // systemd lists several directories with colons.
    let of_service = std::env::var_os("STATE_DIRECTORY").and_then(|list| std::env::split_paths(&list).next());
    let of_session = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let of_user = std::env::home_dir().map(|home| home.join(".local/state"));

    let bases = [of_service, of_session, of_user].into_iter().flatten();
    bases.filter(|base| base.is_absolute()).map(|base| base.join(program)).collect()
}

/// Makes a path from the setting `key` absolute. One from the configuration file is relative to that file, and one from
/// a flag or a variable to the working directory.
pub fn anchor(values: &Values, key: Key, path: &Path) -> PathBuf {
    let file = values.file().filter(|_| matches!(values.source(key), Source::File { .. }));
    let base = file.and_then(|file| Path::new(file).parent()).unwrap_or(Path::new(""));
    absolute(&base.join(path))
}

/// Refuses to use `chosen` while there is state in `relative`, as seen from the working directory. `flag` is what
/// selects a directory, up to where its path begins.
///
/// # Errors
/// Exit code 78, with what to pass.
pub fn check_none_is_left_in(relative: &Path, chosen: &Path, flag: &str) -> Result<(), Failure> {
    let has_state = std::fs::read_dir(relative).is_ok_and(|mut entries| entries.next().is_some());
    if !has_state || relative.canonicalize().ok() == chosen.canonicalize().ok() {
        return Ok(());
    }

    let found = absolute(relative);
    Err(Failure::configuration(format!(
        "{} has state, but these settings would use {}: pass {flag}{} to go on with that state, or move it away",
        found.display(),
        chosen.display(),
        operand(&found)
    )))
}

fn absolute(path: &Path) -> PathBuf {
    // It fails if the working directory was deleted. Opening the path then fails too, and says so.
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}
