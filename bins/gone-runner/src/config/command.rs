//! Reads and checks the child's command line.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use daemon::settings::{Problems, Values, key};

/// The command with its arguments.
pub(super) fn words(values: &Values, problems: &mut Problems) -> Option<Vec<String>> {
    let words = values.texts(key!("command"));
    if words.is_empty() {
        let what = format!(
            "is required: put it after `--`, as in `-- CMD ARGS`, or set command = [\"CMD\", \"ARG\"] in {}",
            values.file().unwrap_or("a --config file")
        );
        problems.report(values, key!("command"), what);
        return None;
    }
    Some(words)
}

/// Extra check for `--check-config`: warns if this host cannot run the command. Only a warning, because the
/// service may run on another host.
pub(super) fn check(values: &Values, problems: &mut Problems) {
    if let Some(program) = values.texts(key!("command")).first().filter(|program| !is_executable(program)) {
        let what = format!(
            "there is no executable {program:?} on this host: correct its path or mode, unless the service runs elsewhere"
        );
        problems.warn(values, key!("command"), what);
    }
}

fn is_executable(program: &str) -> bool {
    // Any execute bit will do, because the service may run as a different user.
    let is_program =
        |path: &Path| path.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o111 != 0);
    if program.contains('/') {
        return is_program(Path::new(program));
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| is_program(&folder.join(program)))
}
