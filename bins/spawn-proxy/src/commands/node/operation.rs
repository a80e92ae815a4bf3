//! What all repairs share: asking the operator, making changes, and waiting for their result.

use std::cell::RefCell;
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

use common::node::NodeId;
use daemon::Failure;
use daemon::settings::{Loaded, format_duration, key};
use daemon::signals::{Request, Signals};
use futures_util::FutureExt;
use replication::api_path;
use serde_json::Value;
use terminal_text::printable;

use super::snapshot::Snapshot;
use crate::commands::client::Client;
use crate::commands::rows;
use crate::commands::shell::Shell;

/// The pause between two looks at the nodes doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Progress that changes all the time is printed at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// A wait outlasts a restart of the proxy, or a change of leader, of up to this length.
const LONGEST_OUTAGE: Duration = Duration::from_secs(60);
/// How long a change may take in a command that has no `--wait`.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ANSWER_BYTES: u64 = 256;

/// One run of a subcommand.
pub(super) struct Operation<'a> {
    loaded: &'a Loaded,
    pub(super) client: Client<'a>,
    pub(super) shell: Shell,
    /// Set from the first change or wait on. A signal then ends only a wait, so that it never parts two calls between
    /// which no node serves.
    signals: RefCell<Option<Signals>>,
}

/// What one look at the nodes means for a wait.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress<T> {
    Done(T),
    /// Says what is going on.
    Waiting(String),
    /// Says what went wrong.
    Failed(String),
}

impl<'a> Operation<'a> {
    pub(super) fn new(loaded: &'a Loaded) -> Self {
        Self { loaded, client: Client::new(loaded), shell: Shell::new(loaded), signals: RefCell::new(None) }
    }

    pub(super) fn look(&self) -> Result<Snapshot, Failure> {
        Snapshot::take(&self.client)
    }

    /// A refusal before the first change, for a node that needs another repair.
    pub(super) fn refusal(&self, reason: &str) -> Failure {
        Failure::running(format!(
            "nothing was changed: {reason}. `{}` shows the choices",
            self.shell.status()
        ))
    }

    /// Shows what is about to be lost. Fails unless the operator agrees, with `--yes` or on standard input.
    pub(super) fn confirm(&self, consequences: &str) -> Result<(), Failure> {
        let cannot_ask =
            |error| Failure::running(format!("nothing was changed: cannot ask for confirmation: {error}"));
        io::stdout().write_all(consequences.as_bytes()).map_err(cannot_ask)?;
        if self.loaded.values().switch(key!("yes")) {
            return Ok(());
        }

        let answer = read_answer("Go on? [y/N] ").map_err(cannot_ask)?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ if answer.is_empty() => Err(Failure::running(
                "nothing was changed, because no answer came: add --yes to go on without one",
            )),
            _ => Err(Failure::running("nothing was changed")),
        }
    }

    /// Makes one call of the API. `purpose` completes "cannot ...".
    pub(super) fn change(
        &self,
        purpose: &str,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<Value, Failure> {
        self.catch_signals()?;
        self.client.change(purpose, method, path, body, self.limit())
    }

    /// Changes the keys of a node that `patch` has.
    pub(super) fn patch(&self, purpose: &str, id: &NodeId, patch: &str) -> Result<(), Failure> {
        self.change(purpose, "PUT", &api_path(id), patch).map(drop)
    }

    /// Calls one of a node's actions, such as `in-sync`.
    pub(super) fn act(&self, purpose: &str, id: &NodeId, action: &str) -> Result<(), Failure> {
        self.change(purpose, "POST", &format!("{}/{action}", api_path(id)), "").map(drop)
    }

    /// Looks at the nodes until `judge` has a result, and prints its progress. It also gets the time since the wait began.
    /// `goal` completes "waiting for ...".
    pub(super) fn wait<T>(
        &self,
        goal: &str,
        mut judge: impl FnMut(&Snapshot, Duration) -> Result<Progress<T>, Failure>,
    ) -> Result<T, Failure> {
        self.catch_signals()?;
        let began = Instant::now();
        let mut last_seen = began;
        let mut pause = FIRST_PAUSE;
        let mut progress = ProgressLines::default();

        while !self.is_interrupted() {
            match self.judge_surely(began, &mut judge) {
                Ok(Progress::Done(result)) => return Ok(result),
                Ok(Progress::Failed(why)) => return Err(Failure::running(why)),
                Ok(Progress::Waiting(state)) => {
                    last_seen = Instant::now();
                    progress.show(state);
                }
                Err(failure) if last_seen.elapsed() < LONGEST_OUTAGE => {
                    progress.show(format!("Retrying: {failure}"))
                }
                Err(failure) => return Err(failure),
            }

            if began.elapsed() >= self.limit() {
                let limit = format_duration(self.limit());
                return Err(Failure::running(format!(
                    "gave up waiting for {goal} after {limit} (--wait), but the proxy goes on with what it has begun"
                )));
            }
            std::thread::sleep(pause);
            pause = LONGEST_PAUSE.min(pause * 2);
        }
        Err(Failure::running(format!(
            "interrupted while waiting for {goal}, but the proxy goes on with what it has begun"
        )))
    }

    /// A snapshot takes several calls, so it can show a change half made: a clone that has ended, for example, with a
    /// target that is not active yet. So a failure counts only if a second look shows it too.
    fn judge_surely<T>(
        &self,
        began: Instant,
        judge: &mut impl FnMut(&Snapshot, Duration) -> Result<Progress<T>, Failure>,
    ) -> Result<Progress<T>, Failure> {
        let mut look_and_judge = || {
            let waited = began.elapsed();
            judge(&self.look()?, waited)
        };

        let progress = look_and_judge()?;
        if !matches!(progress, Progress::Failed(_)) {
            return Ok(progress);
        }

        // The proxy makes one change at a time, so an empty one returns when the one under way is complete.
        // Its own result says nothing about the repair.
        let _ = self.change("reach the list of nodes", "PUT", "/nodes", "[]");
        look_and_judge()
    }

    /// After a failure, shows where that leaves the nodes, and what can be done about each.
    pub(super) fn show_nodes_if_begun(&self) {
        if self.signals.borrow().is_none() {
            return;
        }

        match self.look() {
            Ok(snapshot) => {
                let parts: Vec<_> = snapshot.nodes.into_iter().map(|node| node.row).collect();
                // The failure that follows matters more than this one.
                let _ = write!(io::stdout(), "\n{}", rows::with_advice(&parts, &self.shell));
            }
            Err(_) => say(&format!(
                "The state of the nodes is not known, and the last step may have been made. `{}` shows it once the proxy responds.",
                self.shell.status()
            )),
        }
    }

    fn limit(&self) -> Duration {
        let values = self.loaded.values();
        if values.knows(key!("wait")) { values.duration(key!("wait")) } else { CHANGE_TIMEOUT }
    }

    fn catch_signals(&self) -> Result<(), Failure> {
        let mut signals = self.signals.borrow_mut();
        if signals.is_none() {
            let installed = Signals::install().map_err(|error| {
                Failure::running(format!("nothing was changed: cannot catch signals: {error}"))
            })?;
            *signals = Some(installed);
        }
        Ok(())
    }

    /// SIGHUP does not count, so that a repair outlasts a broken connection to its terminal.
    fn is_interrupted(&self) -> bool {
        let request = self.signals.borrow_mut().as_mut().and_then(|signals| signals.next().now_or_never());
        request == Some(Request::Drain)
    }
}

/// Prints a line. A repair goes on even if nobody reads its output any more.
pub(super) fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{}", printable(line));
}

/// The line that the operator has typed or piped in; empty at the end of the input.
fn read_answer(question: &str) -> io::Result<String> {
    let mut out = io::stdout();
    out.write_all(question.as_bytes())?;
    out.flush()?;

    let mut answer = String::new();
    io::stdin().lock().take(MAX_ANSWER_BYTES).read_line(&mut answer)?;

    // Only a terminal echoes the end of the line.
    if !io::stdin().is_terminal() || answer.is_empty() {
        writeln!(out)?;
    }
    Ok(answer)
}

/// Prints progress when it has changed, but not too often.
#[derive(Default)]
struct ProgressLines {
    last_line: String,
    last_time: Option<Instant>,
}

impl ProgressLines {
    fn show(&mut self, line: String) {
        let is_due = self.last_time.is_none_or(|time| time.elapsed() >= PROGRESS_INTERVAL);
        if is_due && line != self.last_line {
            say(&format!("  {line}"));
            self.last_line = line;
            self.last_time = Some(Instant::now());
        }
    }
}
