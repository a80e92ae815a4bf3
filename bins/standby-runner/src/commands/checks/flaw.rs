//! What a check finds.

/// One thing that is wrong, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    impact: Impact,
    text: String,
}

/// What a flaw means for the service. It decides how its sentence begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impact {
    /// The text says so itself.
    Stated,
    /// The service would not survive a fault as it should.
    NotProtected,
    /// It could not run on another machine.
    CannotMove,
}

impl Flaw {
    /// `text` is a whole sentence, or the step that a warning asks for.
    pub(super) fn stated(text: impl Into<String>) -> Self {
        Self { impact: Impact::Stated, text: text.into() }
    }

    /// `clause` has its own subject, and follows "The service runs, but".
    pub(super) fn not_protected(clause: impl Into<String>) -> Self {
        Self { impact: Impact::NotProtected, text: clause.into() }
    }

    /// `reason` follows "because", and ends without a full stop.
    pub(super) fn cannot_start(machine: &str, reason: &str) -> Self {
        Self { impact: Impact::CannotMove, text: format!("could not start on {machine}, because {reason}.") }
    }

    /// A flaw may say that the service runs only if it `is_first`, so that all checks before it have passed.
    pub(super) fn sentence(&self, is_first: bool) -> String {
        let opening = match (self.impact, is_first) {
            (Impact::Stated, _) => "",
            (Impact::NotProtected | Impact::CannotMove, true) => "The service runs, but ",
            (Impact::NotProtected, false) => "Also, ",
            (Impact::CannotMove, false) => "Also, the service ",
        };
        format!("{opening}{}", self.text)
    }
}
