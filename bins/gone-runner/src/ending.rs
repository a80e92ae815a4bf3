//! When and how a run of `once` ended, as an entry of its note: `ended TOKEN MILLISECONDS CODE CAUSE HOST`.

use gone::lease::rules::View;

use crate::note;

/// What ended a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The command exited by itself.
    Exited,
    /// A signal that did not come from the runner.
    Killed,
    /// `--at-most`.
    TimedOut,
    /// The runner was told to stop, or could not keep its lease.
    Stopped,
    /// The command could not be started.
    NotStarted,
}

impl Cause {
    const ALL: [Self; 5] = [Self::Exited, Self::Killed, Self::TimedOut, Self::Stopped, Self::NotStarted];

    /// Its name in the note.
    pub fn name(self) -> &'static str {
        match self {
            Self::Exited => "exited",
            Self::Killed => "killed",
            Self::TimedOut => "timed-out",
            Self::Stopped => "stopped",
            Self::NotStarted => "not-started",
        }
    }
}

/// The end of the last run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The last lease of which this tells: that of the run, or a later one whose holder started nothing.
    pub token: u64,
    /// Unix time in milliseconds, by the clock of `host`.
    pub at_ms: u64,
    /// The exit code.
    pub code: u8,
    /// What ended the run.
    pub cause: Cause,
    /// Where it ran.
    pub host: String,
}

impl Ending {
    /// The entry for the note.
    pub fn text(&self) -> String {
        format!("ended {} {} {} {} {}", self.token, self.at_ms, self.code, self.cause.name(), self.host)
    }

    /// `None` if an older version wrote the note.
    pub fn in_note(note: &View) -> Option<Self> {
        note::remark(note).split(',').find_map(Self::parse)
    }

    fn parse(entry: &str) -> Option<Self> {
        let mut words = entry.strip_prefix("ended ")?.splitn(5, ' ');
        let [token, at_ms, code, cause, host] = std::array::from_fn(|_| words.next().unwrap_or_default());
        Some(Self {
            token: token.parse().ok()?,
            at_ms: at_ms.parse().ok()?,
            code: code.parse().ok()?,
            cause: Cause::ALL.into_iter().find(|known| known.name() == cause)?,
            host: host.to_owned(),
        })
    }
}
