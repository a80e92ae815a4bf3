//! Checks a new file before it replaces the old one.

use std::path::Path;
use std::time::Duration;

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
    /// How the command failed, with its output.
    pub async fn run(&self, new: &Path, path: &Path) -> Result<(), String> {
        let line = self.line.replace(FILE, &word(new));
        let words = ["sh", "-c", &line].map(str::to_owned);
        let ran = command::run(&words, self.timeout, &[("RENDER_PATH", path.into())]).await?;
        ran.result.map_err(|how| {
            let output = ran
                .output
                .iter()
                .flat_map(|text| text.lines())
                .map(str::trim)
                .filter(|line| !line.is_empty());
            let output = output.collect::<Vec<_>>().join("; ");
            format!("the check `{line}` {how}{}{output}", if output.is_empty() { "" } else { ": " })
        })
    }
}

/// Quotes a path for a shell. A plain path stays unchanged, so that it can also be used within quotes.
pub(super) fn word(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+:@,=".contains(c);
    if text.chars().all(is_plain) { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_word() {
        assert_eq!(word(Path::new("/etc/nginx/.web.conf.new")), "/etc/nginx/.web.conf.new");
        assert_eq!(word(Path::new("/a b/'c'")), r"'/a b/'\''c'\'''");
    }

    #[test]
    fn any_path_reaches_the_check_as_it_is() {
        let mut rng = testkit::Rng::from_env();
        let paths: Vec<String> = (0..300).map(|_| format!("/{}", rng.text())).collect();
        let words: String = paths.iter().map(|path| format!(" {}", word(Path::new(path)))).collect();
        let line = format!("printf '%s\\0'{words}");
        let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
        let given = String::from_utf8(output.stdout).unwrap();
        assert!(given.split_terminator('\0').eq(paths.iter()), "{given:?}");
    }
}
