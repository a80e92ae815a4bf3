//! Collects a file's errors and warnings by line, up to a limit.

use daemon::settings::{Place, Problems};

/// Maximum number of errors reported, and likewise of warnings.
const MAX_REPORTED: usize = 100;

/// Maximum number stored; more than are reported, so that the earliest lines can be picked. Validation stops
/// at this many errors.
const MAX_STORED: usize = 1000;

/// Problems and warnings of one file.
#[derive(Debug, Default)]
pub(super) struct Findings {
    errors: List,
    warnings: List,
    /// Lines with syntax errors, sorted. Values recovered from them are meaningless.
    broken: Vec<usize>,
}

#[derive(Debug, Default)]
struct List {
    stored: Vec<(usize, String)>,
    /// Whether there were more than [`MAX_STORED`].
    is_truncated: bool,
}

impl Findings {
    /// Records a TOML syntax error.
    pub(super) fn syntax(&mut self, line: usize, message: &str) {
        let message = message.split('\n').map(str::trim).collect::<Vec<_>>().join(", ");
        self.errors.add(line, message);
        if let Err(at) = self.broken.binary_search(&line) {
            self.broken.insert(at, line);
        }
    }

    /// Records a validation error, unless the line has a syntax error.
    pub(super) fn error(&mut self, line: usize, message: String) {
        if self.broken.binary_search(&line).is_err() {
            self.errors.add(line, message);
        }
    }

    /// Records a warning: the line is valid but may be a mistake.
    pub(super) fn warning(&mut self, line: usize, message: String) {
        self.warnings.add(line, message);
    }

    /// Whether there were syntax errors, so that parts of the file may be missing from the parse.
    pub(super) fn has_syntax_errors(&self) -> bool {
        !self.broken.is_empty()
    }

    /// Whether the error limit has been reached.
    pub(super) fn is_full(&self) -> bool {
        self.errors.is_truncated
    }

    /// Whether there is nothing to report.
    pub(super) fn is_empty(&self) -> bool {
        self.errors.stored.is_empty() && self.warnings.stored.is_empty()
    }

    /// Moves all findings to `problems`. Returns true if there were no errors.
    pub(super) fn report(self, file: &str, problems: &mut Problems) -> bool {
        let good = self.errors.stored.is_empty();
        self.errors.report(|line, message| problems.at(&Place::line_of(file, line), message));
        self.warnings.report(|line, message| problems.warn_at(&Place::line_of(file, line), message));
        good
    }
}

impl List {
    fn add(&mut self, line: usize, message: String) {
        if self.stored.len() < MAX_STORED {
            self.stored.push((line, message));
        } else {
            self.is_truncated = true;
        }
    }

    fn report(mut self, mut to: impl FnMut(usize, String)) {
        self.stored.sort_by_key(|(line, _)| *line);
        let more = self.stored.len().saturating_sub(MAX_REPORTED);
        let at_least = if self.is_truncated { "at least " } else { "" };
        let mut from_here = 0;
        for (line, message) in self.stored.into_iter().take(MAX_REPORTED) {
            to(line, message);
            from_here = line;
        }
        if more > 0 {
            to(from_here, format!("and {at_least}{more} more from here on"));
        }
    }
}
