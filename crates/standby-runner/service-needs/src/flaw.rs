//! What a check finds.

use crate::finding::Remedy;

/// One thing that is wrong, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    impact: Impact,
    text: String,
    /// The steps with which `protect` settles it. There are none if that takes a person.
    pub remedies: Vec<Remedy>,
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
    fn new(impact: Impact, text: String) -> Self {
        Self { impact, text, remedies: Vec::new() }
    }

    /// `text` is a whole sentence, or the step that a warning asks for.
    pub fn stated(text: impl Into<String>) -> Self {
        Self::new(Impact::Stated, text.into())
    }

    /// `clause` has its own subject, and follows "The service runs, but".
    pub fn not_protected(clause: impl Into<String>) -> Self {
        Self::new(Impact::NotProtected, clause.into())
    }

    /// `reason` follows "because", and ends without a full stop.
    pub fn cannot_start(machine: &str, reason: &str) -> Self {
        Self::new(Impact::CannotMove, format!("could not start on {machine}, because {reason}."))
    }

    /// With these further remedies.
    pub fn settled_by(mut self, remedies: impl IntoIterator<Item = Remedy>) -> Self {
        self.remedies.extend(remedies);
        self
    }

    /// The first of them, and one that stands for the rest.
    pub fn at_most(most: usize, mut flaws: Vec<Self>) -> Vec<Self> {
        if flaws.len() > most {
            let rest = flaws.split_off(most);
            let summary = Self::stated(format!("There are {} more of that kind.", rest.len()));
            flaws.push(summary.settled_by(rest.into_iter().flat_map(|flaw| flaw.remedies)));
        }
        flaws
    }

    /// A flaw may say that the service runs only if it `is_first`, so that all checks before it have passed.
    pub fn sentence(&self, is_first: bool) -> String {
        let opening = match (self.impact, is_first) {
            (Impact::Stated, _) => "",
            (Impact::NotProtected | Impact::CannotMove, true) => "The service runs, but ",
            (Impact::NotProtected, false) => "Also, ",
            (Impact::CannotMove, false) => "Also, the service ",
        };
        format!("{opening}{}", self.text)
    }
}
