//! Source locations of values, for error messages.
use std::fmt;

/// Where a value came from, as error messages show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// `FILE:LINE`, `--flag`, the variable, or the key.
    pub(super) text: String,
    /// The line, by which the problems of one file are sorted.
    pub(super) line: usize,
    pub(super) usage: bool,
}

impl Place {
    /// A line (1-based) of a file other than the configuration file. 0 means the whole file.
    #[must_use]
    pub fn line_of(file: &str, line: usize) -> Self {
        Self::file(file, line)
    }

    pub(crate) fn file(name: &str, line: usize) -> Self {
        let text = if line == 0 { name.to_owned() } else { format!("{name}:{line}") };
        Self { text, line, usage: false }
    }

    pub(crate) fn flag(flag: &str) -> Self {
        Self { text: format!("--{flag}"), line: 0, usage: true }
    }

    pub(crate) fn named(name: &str) -> Self {
        Self { text: name.to_owned(), line: 0, usage: false }
    }

    /// A positional argument.
    pub(crate) fn word(name: &str) -> Self {
        Self { usage: true, ..Self::named(name) }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
