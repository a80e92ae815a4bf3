//! Which of a program's flags a subcommand uses.

/// Flags that take effect before any subcommand of a daemon runs.
const ALWAYS_USED: [&str; 5] = ["config", "check-config", "print-config", "log-level", "log-format"];

/// The program-wide flags that a subcommand uses, by their names without dashes. Its help and its completions show no
/// others, and a call that has another is refused. So a flag that is added to the program later is
/// never dropped in silence.
///
/// This concerns only flags. The file and the environment serve all subcommands at once.
#[derive(Debug, Clone, Copy)]
pub struct Uses {
    used: &'static [&'static [&'static str]],
    refused: &'static [(&'static str, &'static str)],
    rest: Treatment,
}

/// What a subcommand does with a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Treatment {
    Used,
    /// Accepted, and left out of the help.
    Ignored,
    /// A usage error, with this advice.
    Refused(&'static str),
}

impl Treatment {
    pub(crate) const UNUSED: Self = Self::Refused("leave out what has no effect on it");
}

impl Uses {
    /// Every flag, for the subcommand that runs the daemon.
    pub const ALL: Self = Self { rest: Treatment::Used, ..Self::NONE };

    /// Only the flags for the settings file and the log.
    pub const NONE: Self = Self::only(&[]);

    /// These lists of flags, and those for the settings file and the log.
    pub const fn only(used: &'static [&'static [&'static str]]) -> Self {
        Self { used, refused: &[], rest: Treatment::UNUSED }
    }

    /// Gives advice of their own for flags that would make the user expect another result.
    pub const fn refusing(self, refused: &'static [(&'static str, &'static str)]) -> Self {
        Self { refused, ..self }
    }

    /// Gives this advice for every flag that has not been named.
    pub const fn refusing_the_rest(self, advice: &'static str) -> Self {
        Self { rest: Treatment::Refused(advice), ..self }
    }

    /// For a subcommand that users call with the daemon's own command line.
    pub const fn ignoring_the_rest(self) -> Self {
        Self { rest: Treatment::Ignored, ..self }
    }

    pub(crate) fn treatment(&self, flag: &str) -> Treatment {
        if let Some((_, advice)) = self.refused.iter().find(|(refused, _)| *refused == flag) {
            return Treatment::Refused(advice);
        }

        let is_used = ALWAYS_USED.contains(&flag) || self.used.iter().any(|flags| flags.contains(&flag));
        if is_used { Treatment::Used } else { self.rest }
    }

    pub(crate) fn named_flags(&self) -> impl Iterator<Item = &'static str> {
        let used = self.used.iter().copied().flatten().copied();
        used.chain(self.refused.iter().map(|(flag, _)| *flag))
    }
}
