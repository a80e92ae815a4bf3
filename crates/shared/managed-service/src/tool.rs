//! Runs the command-line tools of systemd and Docker.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use rustix::fs::{MemfdFlags, memfd_create};

/// An engine that is still starting may take long for its first response.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const LARGEST_OUTPUT: u64 = 16 << 20;
const LINES_OF_AN_ERROR: usize = 3;

/// A program with its first arguments, such as `docker --context home`.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Tool(pub(crate) Vec<String>);

impl Tool {
    /// A program, by its path or its name.
    pub fn new(program: &str) -> Self {
        Self(vec![program.to_owned()])
    }

    /// The same tool with more arguments.
    pub fn with(&self, arguments: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let arguments = arguments.into_iter().map(|argument| argument.as_ref().to_owned());
        Self(self.0.iter().cloned().chain(arguments).collect())
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.0[0]);
        // The runner's unit must not take what these programs report for the runner's own state.
        command.args(&self.0[1..]).env_remove("NOTIFY_SOCKET");
        command
    }

    /// Returns its standard output.
    ///
    /// # Errors
    /// If it fails, with the last lines that it printed, or takes more than a minute.
    pub fn output(&self) -> anyhow::Result<String> {
        self.run(Some(TIMEOUT))
    }

    /// Like [`Self::output`], with another time limit.
    ///
    /// # Errors
    /// If it fails, or takes longer.
    pub fn output_within(&self, timeout: Duration) -> anyhow::Result<String> {
        self.run(Some(timeout))
    }

    /// Like [`Self::output`], for a start or a stop that systemd or a guard limits.
    ///
    /// # Errors
    /// If it fails.
    pub fn output_without_timeout(&self) -> anyhow::Result<String> {
        self.run(None)
    }

    /// Like [`Self::output`], for a program that prints more than most.
    ///
    /// # Errors
    /// If it fails, or takes more than a minute.
    pub fn output_up_to(&self, most_bytes: u64) -> anyhow::Result<String> {
        self.run_as(self.command(), Some(TIMEOUT), most_bytes)
    }

    /// Runs it with these variables in place of this process's.
    pub(crate) fn output_in(
        &self,
        environment: &BTreeMap<String, String>,
        timeout: Duration,
    ) -> anyhow::Result<String> {
        let mut command = self.command();
        command.env_clear().envs(environment);
        self.run_as(command, Some(timeout), LARGEST_OUTPUT)
    }

    fn run(&self, timeout: Option<Duration>) -> anyhow::Result<String> {
        self.run_as(self.command(), timeout, LARGEST_OUTPUT)
    }

    fn run_as(
        &self,
        mut command: Command,
        timeout: Option<Duration>,
        most_bytes: u64,
    ) -> anyhow::Result<String> {
        // Files, because a pipe that nobody reads would block the program.
        let stdout = File::from(memfd_create("stdout", MemfdFlags::CLOEXEC)?);
        let stderr = File::from(memfd_create("stderr", MemfdFlags::CLOEXEC)?);

        command.stdin(Stdio::null()).stdout(stdout.try_clone()?).stderr(stderr.try_clone()?);
        let child = command.spawn().map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => anyhow!("the program {} is not installed", self.0[0]),
            _ => anyhow!("cannot run {}: {error}", self.0[0]),
        })?;

        let line = self.0.iter().map(terminal_text::word).collect::<Vec<_>>().join(" ");
        let status = wait(child, timeout).with_context(|| format!("`{line}` has not finished"))?;
        if !status.success() {
            bail!("`{line}` failed: {}", last_lines(&read(stderr, LARGEST_OUTPUT)?));
        }
        Ok(read(stdout, most_bytes)?)
    }
}

fn wait(mut child: Child, timeout: Option<Duration>) -> io::Result<ExitStatus> {
    let Some(timeout) = timeout else { return child.wait() };

    let began = Instant::now();
    while began.elapsed() < timeout {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }

    child.kill()?;
    child.wait()?;
    Err(io::ErrorKind::TimedOut.into())
}

fn read(mut file: File, most_bytes: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(most_bytes).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn last_lines(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(LINES_OF_AN_ERROR)..].join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_has_the_last_words_of_the_program() {
        let shell = |line: &str| Tool::new("sh").with(["-c", line]);
        assert_eq!(shell("echo out; echo noise >&2").output().unwrap(), "out\n");

        let failed = shell("seq 9 >&2; exit 1").output().unwrap_err().to_string();
        assert!(failed.ends_with("failed: 7 8 9"), "{failed}");

        let missing = Tool::new("no-such-program").output().unwrap_err().to_string();
        assert_eq!(missing, "the program no-such-program is not installed");

        let slow = shell("exec sleep 60").run(Some(POLL_INTERVAL)).unwrap_err().to_string();
        assert!(slow.contains("has not finished"), "{slow}");
    }
}
