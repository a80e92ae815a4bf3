//! Tracks and reports which lines of `--each-line` were delivered.

use std::fmt::Write;

use gone::message::SendError;

/// Which lines were delivered and which not.
#[derive(Debug, Default)]
pub(super) struct LineOutcomes {
    /// Lines whose outcome is known; they come in order.
    lines: u64,
    delivered: u64,
    /// The lines that failed, as ranges.
    failed: Vec<(u64, u64)>,
    /// How many of these may have been delivered anyway.
    maybe_delivered: u64,
    /// The first that failed, and why.
    first: Option<(u64, anyhow::Error)>,
}

impl LineOutcomes {
    /// Adds the outcome of the next line.
    pub(super) fn add(&mut self, outcome: anyhow::Result<()>) {
        self.lines += 1;
        let line = self.lines;
        let Err(error) = outcome else {
            self.delivered += 1;
            return;
        };
        self.maybe_delivered += u64::from(error.downcast_ref().is_some_and(SendError::maybe_taken));
        match self.failed.last_mut().filter(|(_, last)| last + 1 == line) {
            Some((_, last)) => *last = line,
            None => self.failed.push((line, line)),
        }
        self.first.get_or_insert((line, error));
    }

    pub(super) fn has_failed(&self) -> bool {
        self.first.is_some()
    }

    /// # Errors
    /// A message that lists the undelivered lines, and says why the first one failed.
    pub(super) fn finish(self) -> anyhow::Result<()> {
        let Some((line, error)) = self.first else { return Ok(()) };
        let mut ranges = String::new();
        for (first, last) in &self.failed {
            let comma = if ranges.is_empty() { "" } else { ", " };
            // Writing into memory does not fail.
            let _ = match first == last {
                true => write!(ranges, "{comma}{first}"),
                false => write!(ranges, "{comma}{first} to {last}"),
            };
        }
        let uncertain = match self.maybe_delivered {
            0 => String::new(),
            count => format!(" ({count} of these may have been delivered anyway)"),
        };
        anyhow::bail!(
            "line {line} was not delivered: {error:#}; in all {} delivered, not delivered {ranges}{uncertain}, nothing sent \
             after line {}",
            self.delivered,
            self.lines
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_text(outcomes: &str) -> String {
        let mut result = LineOutcomes::default();
        for outcome in outcomes.chars() {
            result.add(match outcome {
                '+' => Ok(()),
                '?' => Err(SendError::NoHolder { id: "job".into(), maybe_taken: true }.into()),
                other => Err(anyhow::anyhow!("it is {other}")),
            });
        }
        result.finish().err().map_or(String::new(), |error| error.to_string())
    }

    #[test]
    fn the_sentence_says_which_lines_were_delivered_and_which_not() {
        assert_eq!((error_text(""), error_text("+++")), (String::new(), String::new()));
        assert_eq!(
            error_text("++a+bc++"),
            "line 3 was not delivered: it is a; in all 5 delivered, not delivered 3, 5 to 6, nothing sent after line 8"
        );
        let error = error_text("+??");
        assert!(error.starts_with("line 2 was not delivered: nobody holds job now"), "{error}");
        let end = "in all 1 delivered, not delivered 2 to 3 (2 of these may have been delivered anyway), nothing sent \
                   after line 3";
        assert!(error.ends_with(end), "{error}");
    }
}
