//! Reads and checks the child's command line.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use daemon::settings::{Problems, Source, Values, key};

const VARIABLE: &str = "GONE_RUNNER_COMMAND";

/// The command with its arguments.
pub(super) fn words(values: &Values, problems: &mut Problems) -> Option<Vec<String>> {
    let Some(words) = given(values) else {
        let what =
            "has a quote that is not closed: close it, or write a JSON list such as [\"echo\", \"it's\"]";
        problems.report(values, key!("command"), what);
        return None;
    };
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

/// The words as they were meant: quotes in the variable count as in a shell. `None` if they do not match.
fn given(values: &Values) -> Option<Vec<String>> {
    let has_quotes =
        |text: &String| text.contains(['"', '\'']) && serde_json::from_str::<Vec<String>>(text).is_err();
    match std::env::var(VARIABLE).ok().filter(has_quotes) {
        Some(text) if values.source(key!("command")) == Source::Env => shlex::split(&text),
        _ => Some(values.texts(key!("command"))),
    }
}

/// Extra check for `--check-config`: warns if this host cannot run the command. Only a warning, because the
/// service may run on another host.
pub(super) fn check(values: &Values, problems: &mut Problems) {
    if let Some(program) = given(values).unwrap_or_default().first().filter(|program| !is_executable(program))
    {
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
