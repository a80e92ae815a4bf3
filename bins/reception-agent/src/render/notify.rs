//! Notifies the readers of a file that it has changed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use proc_info::Process;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::check::FILE;
use super::command;

/// The variable with the file's path.
const PATH_VARIABLE: &str = "RENDER_PATH";
/// A larger file is not taken for a script.
const LONGEST_SCRIPT: u64 = 256 << 10;

/// How the readers of a file are notified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnChange {
    /// No notification: they watch the file themselves.
    None,
    /// Send a signal.
    Signal {
        /// The file in which the reader writes its process id.
        pid_file: PathBuf,
        /// One of [`SIGNALS`](crate::settings::SIGNALS).
        signal: &'static str,
    },
    /// Run a command.
    Command {
        /// The program and its arguments.
        words: Vec<String>,
        /// The command is killed after this time.
        timeout: Duration,
    },
}

impl OnChange {
    /// Notifies the readers. Dropping the future kills the command.
    ///
    /// # Errors
    /// Why they may not have been notified.
    pub async fn notify(&self, path: &Path) -> Result<(), String> {
        match self {
            Self::None => Ok(()),
            Self::Signal { pid_file, signal } => send(pid_file, signal),
            Self::Command { words, timeout } => run(words, *timeout, path).await,
        }
    }

    /// Whether the command depends on the file: it has the placeholder, or it or a script among its words
    /// names the variable.
    pub fn uses_path(&self) -> bool {
        let Self::Command { words, .. } = self else { return false };
        let is_small = |word: &&String| {
            std::fs::metadata(word).is_ok_and(|found| found.is_file() && found.len() <= LONGEST_SCRIPT)
        };
        let scripts = words.iter().filter(is_small).filter_map(|word| std::fs::read_to_string(word).ok());
        with_path(words, Path::new("/")) != *words
            || words.iter().cloned().chain(scripts).any(|text| text.contains(PATH_VARIABLE))
    }
}

/// Puts the path where the placeholder stands alone or after `=`, quoted in a word that is a shell's line.
/// `date +%s` and the formats of `printf` stay as they are.
fn with_path(words: &[String], path: &Path) -> Vec<String> {
    if words.iter().any(|word| word.contains("printf")) {
        return words.to_vec();
    }
    let replace = |word: &String| {
        let path = if word.contains(' ') { terminal_text::word(path) } else { path.display().to_string() };
        let mut text = word.clone();
        for (at, _) in word.rmatch_indices(FILE) {
            let (before, after) = (word[..at].chars().next_back(), word[at + FILE.len()..].chars().next());
            if matches!(before, None | Some(' ' | '=' | '<')) && matches!(after, None | Some(' ' | ';' | ')'))
            {
                text.replace_range(at..at + FILE.len(), &path);
            }
        }
        text
    };
    words.iter().map(replace).collect()
}

/// Signals each process in the pid file. Succeeds if at least one received the signal.
fn send(pid_file: &Path, name: &str) -> Result<(), String> {
    let shown = pid_file.display();
    let text = std::fs::read_to_string(pid_file)
        .map_err(|error| format!("cannot read the pid file {shown}: {error}"))?;
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let results: Vec<_> = lines.iter().map(|line| send_one(line, &shown.to_string(), name)).collect();
    if results.iter().any(Result::is_ok) {
        for problem in results.into_iter().filter_map(Result::err) {
            tracing::info!("{problem}");
        }
        return Ok(());
    }
    results.into_iter().next().unwrap_or_else(|| Err(format!("the pid file {shown} is empty")))
}

/// Sends HUP, USR1 and USR2 only to a process that handles them: the pid file may be stale, and they would
/// kill a process that is still starting.
fn send_one(line: &str, shown: &str, name: &str) -> Result<(), String> {
    let number = line.parse().ok().filter(|number| *number > 0).and_then(Pid::from_raw);
    let Some(pid) = number else {
        return Err(format!("the pid file {shown} contains no process id"));
    };
    if pid == rustix::process::getpid() {
        return Err(format!("the pid file {shown} contains the process id of this agent"));
    }
    let failed = |error: rustix::io::Errno| match error {
        rustix::io::Errno::SRCH => format!("process {pid} from {shown} is not running"),
        error => format!("cannot signal process {pid} from {shown}: {error}"),
    };
    // The pidfd protects against pid reuse from here on.
    let process = pidfd_open(pid, PidfdFlags::empty()).map_err(failed)?;
    let signal = number_of(name).ok_or_else(|| format!("{name} is not a signal"))?;
    if matches!(signal, Signal::HUP | Signal::USR1 | Signal::USR2) && !handles(pid, signal) {
        return Err(format!(
            "process {pid} from {shown} does not handle SIG{name}, which would terminate it; signal not sent"
        ));
    }
    pidfd_send_signal(process, signal).map_err(failed)
}

fn number_of(name: &str) -> Option<Signal> {
    Some(match name {
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "TERM" => Signal::TERM,
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        "WINCH" => Signal::WINCH,
        _ => return None,
    })
}

/// Whether the process catches the signal, or blocks it in order to wait for it. True if unknown.
fn handles(pid: Pid, signal: Signal) -> bool {
    let Some(status) = Process::Pid(pid.as_raw_pid()).status() else { return true };
    (status.sigcgt | status.sigblk) & 1 << (signal.as_raw() - 1) != 0
}

async fn run(words: &[String], timeout: Duration, path: &Path) -> Result<(), String> {
    let words = with_path(words, path);
    let ran = command::run(&words, timeout, &[(PATH_VARIABLE, path.into())]).await?;
    if ran.left > 0 && std::env::var_os("INVOCATION_ID").is_some() {
        tracing::warn!(
            path = %path.display(),
            processes = ran.left,
            "the command left processes running, which systemd will kill when this service stops; reload \
             the reader's own service instead, for example with `systemctl reload haproxy`"
        );
    }
    ran.result.map_err(|how| format!("the command {how}; to see why, run it as the agent's user"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_placeholder_is_the_path_unless_it_is_a_format() {
        for (word, expected) in [
            ("%s", "/a b"),
            ("--config=%s", "--config=/a b"),
            ("cp %s x; wc <%s", "cp '/a b' x; wc <'/a b'"),
            ("date +%s", "date +%s"),
            ("printf %s x", "printf %s x"),
        ] {
            assert_eq!(with_path(&[word.to_owned()], Path::new("/a b")), [expected]);
        }
    }

    #[test]
    fn a_command_that_is_told_the_path_is_recognized() {
        let dir = testkit::TempDir::new();
        let script = dir.write("copy.sh", "cp $RENDER_PATH x").display().to_string();
        for (word, uses) in [("%s", true), ("cat $RENDER_PATH", true), (&script, true), ("reload", false)] {
            let command = OnChange::Command { words: vec![word.to_owned()], timeout: Duration::ZERO };
            assert_eq!(command.uses_path(), uses, "{word}");
        }
    }

    #[test]
    fn every_signal_has_a_number() {
        assert!(crate::settings::SIGNALS.iter().all(|name| number_of(name).is_some()));
        assert!(number_of("KILL").is_none());
    }

    #[test]
    fn a_pid_file_that_names_nobody_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pid");
        assert!(send(&path, "HUP").unwrap_err().contains("No such file"));
        std::fs::write(&path, "\n").unwrap();
        assert!(send(&path, "HUP").unwrap_err().contains("is empty"));
        for text in ["x", "0", "-1", "99999999999"] {
            std::fs::write(&path, text).unwrap();
            assert!(send(&path, "HUP").unwrap_err().contains("contains no process id"), "{text}");
        }
        std::fs::write(&path, format!("{}\n", std::process::id())).unwrap();
        assert!(send(&path, "HUP").unwrap_err().contains("of this agent"));
    }

    #[test]
    fn a_process_that_would_die_of_it_or_is_gone_is_not_signalled() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pid");
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        std::fs::write(&path, child.id().to_string()).unwrap();
        assert!(send(&path, "HUP").unwrap_err().contains("does not handle SIGHUP"));
        assert!(child.try_wait().unwrap().is_none(), "it lives");
        send(&path, "TERM").unwrap();
        child.wait().unwrap();
        assert!(send(&path, "HUP").unwrap_err().contains("is not running"));
        // One line for each process.
        let mut other = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        std::fs::write(&path, format!("{}\n{}\n", child.id(), other.id())).unwrap();
        send(&path, "TERM").unwrap();
        other.wait().unwrap();
    }
}
