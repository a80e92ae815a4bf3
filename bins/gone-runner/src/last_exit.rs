//! Records how a run of `once` ended, and lets other hosts wait for that.
//!
//! The note is `TOKEN CODE`. Its remark lists the last run of each of a few commands, newest first, as `TOKEN CODE
//! COMMAND UNTIL HOST,...`: while a new version is rolled out, hosts call two. COMMAND is a hash, because a command
//! line may hold a password. A result also stands for later calls whose token is below UNTIL. Tokens are milliseconds,
//! so this does for late hosts what holding the lease would do, without keeping anybody waiting.
//!
//! The last entry is an [`Ending`], for `status`. Versions that do not know it skip it, since it begins with a word.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use common::Backoff;
use gone::lease::rules::{Standing, View};
use gone::lock::{Id, Lock};
use gone::{LockError, keeper};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::config::{Config, OnceConfig};
use crate::ending::{Cause, Ending};
use crate::last_success::wall_clock;
use crate::note;

/// The first and the longest pause between two requests.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// The most commands whose last run is kept.
const COMMANDS: usize = 8;

/// Reads and writes the note.
#[derive(Clone, Debug)]
pub struct LastExit {
    lock: Arc<dyn Lock>,
    job: Id,
    id: Id,
    host: String,
    command: String,
    /// How long the result of a run here stands for later calls.
    stands_for: Duration,
    /// Whether this call depends on the note, and must not run if it cannot read it.
    is_needed: bool,
    expiry: Duration,
    timeout: Duration,
    /// The note when this host acquired the lease.
    before: Arc<OnceLock<View>>,
    earlier: Arc<OnceLock<OtherRun>>,
}

/// The end of another host's run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OtherRun {
    /// The host that ran it.
    pub host: String,
    /// The exit code; `None` if the lease ended without one.
    pub code: Option<u8>,
    /// Whether it ran another command under the same id.
    pub is_other_command: bool,
}

/// An entry of the note. Version 0.2 wrote no remark, so its command and host are empty.
#[derive(Clone, Debug)]
struct Run {
    token: u64,
    code: u8,
    command: String,
    until: u64,
    host: String,
}

impl Run {
    fn all_in(view: &View) -> Vec<Self> {
        let remark = Some(note::remark(view)).filter(|remark| !remark.is_empty());
        remark.unwrap_or(&view.address).split(',').filter_map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(5, ' ');
        let [token, code, command, until, host] = std::array::from_fn(|_| words.next().unwrap_or_default());
        let (token, code, until) = (token.parse().ok()?, code.parse().ok()?, until.parse().unwrap_or(0));
        Some(Self { token, code, command: command.to_owned(), until, host: host.to_owned() })
    }

    fn text(&self) -> String {
        format!("{} {} {} {} {}", self.token, self.code, self.command, self.until, self.host)
    }

    fn is_of(&self, command: &str) -> bool {
        self.command.is_empty() || self.command == command
    }
}

/// Decides when the run that is waited for has ended. Pure.
#[derive(Debug, Default)]
struct Waiter {
    command: String,
    /// The token of the first lease that was seen. Earlier notes are of earlier runs.
    token: Option<u64>,
    host: String,
    /// When the lease was last seen held.
    held_at: Duration,
}

impl Waiter {
    /// `note` must have been read after `lease`, because a holder writes it before it releases the lease.
    fn update(&mut self, now: Duration, expiry: Duration, lease: &View, note: &View) -> Option<OtherRun> {
        let token = *self.token.get_or_insert(lease.token);
        if !lease.address.is_empty() {
            self.host.clone_from(&lease.address);
        }
        if lease.standing == Standing::Held {
            self.held_at = now;
        }
        let since = Run::all_in(note).into_iter().filter(|run| token > 0 && run.token >= token);
        if let Some(run) = since.min_by_key(|run| !run.is_of(&self.command)) {
            let is_other_command = !run.is_of(&self.command);
            let host = if run.host.is_empty() { self.host.clone() } else { run.host };
            return Some(OtherRun { host, code: Some(run.code), is_other_command });
        }
        // After a restart of the store, a live holder shows again within an expiry.
        let is_over = lease.standing == Standing::Free || now > self.held_at + expiry;
        is_over.then(|| OtherRun { host: self.host.clone(), code: None, is_other_command: false })
    }
}

impl LastExit {
    /// For this call; `None` if the job's id leaves no room for the note's.
    pub fn new(config: &Config, job: &Id, once: &OnceConfig, host: &str) -> Option<Self> {
        Some(Self {
            lock: config.lock.clone(),
            job: job.clone(),
            id: note::exit_id(job)?,
            host: host.to_owned(),
            command: fingerprint(&once.command),
            stands_for: if once.leaves_early { once.at_least } else { Duration::ZERO },
            is_needed: once.wait,
            expiry: once.timing.expiry,
            timeout: config.timeout,
            before: Arc::default(),
            earlier: Arc::default(),
        })
    }

    /// Records the exit code of the run with this token. Returns whether the note now stands for late hosts, so that
    /// the lease may be released.
    pub async fn record(&self, token: u64, code: u8, cause: Cause) -> bool {
        // These say nothing about how the command would end on a late host.
        let is_about_this_host = matches!(cause, Cause::NotStarted | Cause::Stopped);
        let stands_for = if is_about_this_host { Duration::ZERO } else { self.stands_for };
        let until = token.saturating_add(millis(stands_for));
        let run = Run { token, code, command: self.command.clone(), until, host: self.host.clone() };
        let ending = Ending { token, at_ms: millis(wall_clock()), code, cause, host: self.host.clone() };

        self.write(&self.runs_with(run), Some(ending)).await && until > token
    }

    /// Records that the holder of the lease with this token has started nothing, so that `status` does not take
    /// it for a run without a result.
    pub async fn record_skip(&self, token: u64) {
        let Ok(note) = keeper::look(self.lock.as_ref(), &self.id, false, self.timeout).await else { return };
        if let Some(ending) = Ending::in_note(&note) {
            self.write(&Run::all_in(&note), Some(Ending { token, ..ending })).await;
        }
    }

    /// `run`, and then the last runs of other commands.
    fn runs_with(&self, run: Run) -> Vec<Run> {
        let mut runs = self.before.get().map(Run::all_in).unwrap_or_default();
        runs.retain(|other| !other.is_of(&run.command));
        runs.insert(0, run);
        runs.truncate(COMMANDS);
        runs
    }

    /// Retries until the timeout.
    async fn write(&self, runs: &[Run], ending: Option<Ending>) -> bool {
        let text = runs.first().map(|run| format!("{} {}", run.token, run.code)).unwrap_or_default();
        let entries: Vec<_> = runs.iter().map(Run::text).chain(ending.as_ref().map(Ending::text)).collect();
        let remark = entries.join(",");

        let attempt =
            || note::write(self.lock.as_ref(), &self.id, (&text, &remark), self.expiry, self.timeout);
        let recording = async {
            while attempt().await.is_err() {
                tokio::time::sleep(PAUSES.0).await;
            }
        };
        let is_written = tokio::time::timeout(self.timeout, recording).await.is_ok();
        if !is_written {
            tracing::warn!(
                target: "setup",
                "the exit code was not recorded: hosts that wait for this run will fail; check that this login may \
                 write the lease {}",
                self.id
            );
        }
        is_written
    }

    /// Whether the holder of the lease with this token has to run the command. If an earlier result still stands,
    /// [`Self::earlier`] returns it.
    pub async fn is_due(&self, token: u64) -> bool {
        let view = match keeper::look(self.lock.as_ref(), &self.id, false, self.timeout).await {
            Ok(view) => view,
            Err(error) if self.is_needed => {
                tracing::error!(%error, "cannot read whether another host has just run the command");
                return false;
            }
            Err(_) => return true,
        };
        let note = self.before.get_or_init(|| view);
        let Some(run) =
            Run::all_in(note).into_iter().find(|run| token < run.until && run.is_of(&self.command))
        else {
            return true;
        };
        // Hosts that have seen this lease wait for a note with its token.
        let ending = Ending::in_note(note).map(|ending| Ending { token, ..ending });
        self.write(&self.runs_with(Run { token, ..run.clone() }), ending).await;
        self.earlier.get_or_init(|| OtherRun {
            host: run.host.clone(),
            code: Some(run.code),
            is_other_command: false,
        });
        false
    }

    /// The run that made this call unnecessary.
    pub fn earlier(&self) -> Option<OtherRun> {
        self.earlier.get().cloned()
    }

    /// Waits for the end of the current run, for as long as its lease is renewed.
    ///
    /// # Errors
    /// When the store has not answered for an expiry and the timeout.
    pub async fn wait(&self) -> Result<OtherRun, LockError> {
        let began = Instant::now();
        let mut waiter = Waiter { command: self.command.clone(), ..Waiter::default() };
        let (mut answered, mut pauses) = (began, Backoff::new(PAUSES.0, PAUSES.1));
        let look = |id| keeper::look(self.lock.as_ref(), id, false, self.timeout);
        loop {
            match async { Ok((look(&self.job).await?, look(&self.id).await?)) }.await {
                Ok((lease, note)) => {
                    if let Some(run) = waiter.update(began.elapsed(), self.expiry, &lease, &note) {
                        return Ok(run);
                    }
                    answered = Instant::now();
                }
                Err(error) if answered.elapsed() > self.expiry + self.timeout => return Err(error),
                Err(_) => {}
            }
            tokio::time::sleep(pauses.next(1.0)).await;
        }
    }
}

/// The token, exit code and host of the newest run in the note. The host is empty if the note has none.
pub fn newest_run(note: &View) -> Option<(u64, u8, String)> {
    Run::all_in(note).into_iter().next().map(|run| (run.token, run.code, run.host))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn fingerprint(words: &[String]) -> String {
    let hash = words.iter().fold(Sha256::new(), |hash, word| hash.chain_update(word).chain_update([0]));
    hash.finalize()[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use gone::lease::rules::Seen;

    use super::*;

    #[test]
    fn a_run_ends_with_its_own_note_or_with_its_lease() {
        let at = Duration::from_secs;
        let view = |standing, owner: &str, address: &str| View {
            standing,
            token: 7,
            owner: owner.to_owned(),
            address: address.to_owned(),
            expiry: at(10),
            remaining: at(1),
            seen: Seen(String::new()),
        };
        for (now, standing, (text, owner), expected) in [
            (900, Standing::Held, ("6 0", "x"), None),
            (1, Standing::Held, ("7 0", "x"), Some(("h", Some(0), false))),
            (1, Standing::Free, ("8 3", "x"), Some(("h", Some(3), false))),
            (1, Standing::Free, ("7 0", "x 7 0 mine 9 first"), Some(("first", Some(0), false))),
            (1, Standing::Free, ("7 0", "x 7 0 other 9 h,6 0 mine 9 h"), Some(("h", Some(0), true))),
            (1, Standing::Free, ("8 0", "x 8 0 other 9 h,7 3 mine 9 h"), Some(("h", Some(3), false))),
            (1, Standing::Free, ("6 0", "x"), Some(("h", None, false))),
            (10, Standing::Quarantine, ("", ""), None),
            (11, Standing::Quarantine, ("6 0", "x"), Some(("h", None, false))),
        ] {
            let mut waiter = Waiter { command: "mine".to_owned(), ..Waiter::default() };
            let no_note = view(Standing::Unknown, "", "");
            assert_eq!(waiter.update(at(0), at(10), &view(Standing::Held, "", "h"), &no_note), None);
            let note = view(Standing::Free, owner, text);
            let run = waiter.update(at(now), at(10), &view(standing, "", "h"), &note);
            let found = run.as_ref().map(|run| (run.host.as_str(), run.code, run.is_other_command));
            assert_eq!(found, expected, "{now} {standing:?} {text} {owner}");
        }
    }
}
