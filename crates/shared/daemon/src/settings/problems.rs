//! Collects all problems of a configuration, to report them one per line.
use std::fmt;

use terminal_text::printable;

use super::key::Key;
use super::place::Place;
use super::values::Values;

/// One error or warning, with its location.
#[derive(Debug, Clone)]
pub struct Problem {
    place: Place,
    message: String,
    syntax: bool,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", printable(&self.place.text), printable(&self.message))
    }
}

/// Maximum number of problems that are reported. With more, the file is probably not a settings file.
const MAX_REPORTED: usize = 200;

/// All problems of a configuration. It is valid if there are none.
#[derive(Debug, Clone, Default)]
pub struct Problems {
    found: Vec<Problem>,
    warnings: Vec<Problem>,
    refused_secret: bool,
}

impl Problems {
    /// Reports a problem with the value of `key`. The message names the value, not the place, which is added.
    pub fn report(&mut self, values: &Values, key: Key, message: impl Into<String>) {
        // If the value was already rejected, this check saw only the default.
        if !values.broken.contains(key.name()) {
            self.at(&values.place(key), message);
        }
    }

    /// Reports that the value of `key` conflicts with others. This is an error of the configuration (exit 78), even if
    /// the value came from a flag.
    pub fn report_combination(&mut self, values: &Values, key: Key, message: impl Into<String>) {
        if !values.broken.contains(key.name()) {
            self.at(&Place { usage: false, ..values.place(key) }, message);
        }
    }

    /// Reports a problem at a place, such as that of a row.
    pub fn at(&mut self, place: &Place, message: impl Into<String>) {
        self.push(place.clone(), message.into(), false);
    }

    /// Adds a warning about the value of `key`.
    pub fn warn(&mut self, values: &Values, key: Key, message: impl Into<String>) {
        self.warn_at(&values.place(key), message);
    }

    /// Adds a warning about a place.
    pub fn warn_at(&mut self, place: &Place, message: impl Into<String>) {
        if self.warnings.len() < MAX_REPORTED {
            self.warnings.push(Problem { place: place.clone(), message: message.into(), syntax: false });
        }
    }

    /// Whether there are no problems. Warnings do not count.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// The problems, in the order of the lines of the file.
    pub fn iter(&self) -> impl Iterator<Item = &Problem> {
        self.found.iter()
    }

    /// The warnings.
    pub fn warnings(&self) -> impl Iterator<Item = &Problem> {
        self.warnings.iter()
    }

    /// Whether further problems are ignored.
    pub(crate) fn is_full(&self) -> bool {
        self.found.len() > MAX_REPORTED || self.warnings.len() >= MAX_REPORTED
    }

    /// Whether this is a usage error and not a configuration error: all problems are in flags, or a flag
    /// contains a secret.
    pub(crate) fn is_usage(&self) -> bool {
        self.refused_secret || (!self.is_empty() && self.found.iter().all(|problem| problem.place.usage))
    }

    pub(crate) fn syntax(&mut self, place: Place, message: &str) {
        // The messages of parsers have several lines, but each problem is reported on one.
        let message = message.split('\n').map(str::trim).collect::<Vec<_>>().join(", ");
        self.push(place, message, true);
    }

    pub(crate) fn refuse_secret(&mut self, place: Place, message: String) {
        self.refused_secret = true;
        self.push(place, message, false);
    }

    fn push(&mut self, place: Place, message: String, syntax: bool) {
        // After a syntax error in a line, further errors in that line are noise.
        let spoilt = |old: &Problem| old.syntax && old.place == place && place.line > 0;
        // Two settings may name the same file, whose errors are reported once.
        let known = |old: &Problem| old.place == place && old.message == message;
        if self.found.iter().any(|old| known(old) || (!syntax && spoilt(old))) {
            return;
        }
        if self.found.len() >= MAX_REPORTED {
            if !self.is_full() {
                let message = format!("only the first {MAX_REPORTED} problems are shown");
                self.found.push(Problem {
                    place: Place { line: usize::MAX, ..place },
                    message,
                    syntax: false,
                });
            }
            return;
        }
        let at = self.found.partition_point(|old| old.place.line <= place.line);
        self.found.insert(at, Problem { place, message, syntax });
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = self.found.iter();
        if let Some(first) = lines.next() {
            write!(f, "{first}")?;
        }
        lines.try_for_each(|problem| write!(f, "\n{problem}"))
    }
}

impl std::error::Error for Problems {}
