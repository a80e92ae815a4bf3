//! Checks a new file before it replaces the old one.

use std::path::Path;
use std::time::Duration;

use terminal_text::word;

use super::command;

/// Placeholder for the new file's path in the command.
pub const FILE: &str = "%s";

/// A shell command that fails if a file is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The command for `sh -c`, with [`FILE`] in place of the new file's path.
    pub line: String,
    /// The check is killed and fails after this time.
    pub timeout: Duration,
}

impl Check {
    /// Checks the file `new`, which holds the new content for `path`.
    ///
    /// # Errors
    /// How the command failed. That names neither its line nor its output, which may have secrets.
    pub async fn run(&self, new: &Path, path: &Path) -> Result<(), String> {
        let line = self.line.replace(FILE, &word(new));
        let words = ["sh", "-c", &line].map(str::to_owned);
        let ran = command::run(&words, self.timeout, &[("RENDER_PATH", path.into())]).await?;
        ran.result.map_err(|how| {
            format!("the check {how}; to see why, run it on the output of `reception-agent render --dry-run`")
        })
    }
}
