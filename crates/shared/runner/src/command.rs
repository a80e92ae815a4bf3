//! Reads and checks the child's command line, and prepares its start.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use daemon::settings::{Problems, Source, Values, key};
use rustix::process::{Resource, getrlimit};
use supervise::Spec;

pub use crate::settings::COMMAND;

/// The command with its arguments. `variable` is the environment variable of [`COMMAND`].
pub fn words(values: &Values, problems: &mut Problems, variable: &str) -> Option<Vec<String>> {
    let Some(words) = given(values, variable) else {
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
fn given(values: &Values, variable: &str) -> Option<Vec<String>> {
    let has_quotes =
        |text: &String| text.contains(['"', '\'']) && serde_json::from_str::<Vec<String>>(text).is_err();
    match std::env::var(variable).ok().filter(has_quotes) {
        Some(text) if values.source(key!("command")) == Source::Env => shlex::split(&text),
        _ => Some(values.texts(key!("command"))),
    }
}

/// Extra check for `--check-config`: warns if this host cannot run the command. Only a warning, because the
/// service may run on another host.
pub fn check(values: &Values, problems: &mut Problems, variable: &str) {
    if let Some(program) =
        given(values, variable).unwrap_or_default().first().filter(|program| !is_executable(program))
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
        |path: &PathBuf| path.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o111 != 0);
    places_of(program).iter().any(is_program)
}

/// The paths at which a child's start looks for `program`.
pub fn places_of(program: &str) -> Vec<PathBuf> {
    if program.contains('/') {
        return vec![program.into()];
    }
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    std::env::split_paths(&path).map(|folder| folder.join(program)).collect()
}

/// Raises the limit of open files, for one connection per client. Returns the old limit for the child, because many
/// programs loop over all descriptors up to the limit.
pub fn raise_open_files() -> Option<u64> {
    let given = getrlimit(Resource::Nofile).current;
    daemon::files::raise_limit();
    given
}

/// The specification of a child that runs `words`. `lock_variable` is the environment variable with the lock URL.
pub fn spec(words: &[String], lock_variable: &str) -> Spec {
    let mut spec = Spec::new(words.first().map_or("", String::as_str)).args(words.iter().skip(1));
    // The child must not talk to systemd in place of the runner.
    for variable in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"] {
        spec = spec.env_remove(variable);
    }
    // Do not leak the store's password to the child.
    if std::env::var(lock_variable).is_ok_and(|url| gone::lock::has_password(&url)) {
        spec = spec.env_remove(lock_variable);
    }
    spec
}
