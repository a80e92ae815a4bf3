//! Parses and validates the services file.
//!
//! ```toml
//! Algorithm = "ring"
//!
//! [[Services]]
//! Name = "sessions"
//! Nodes = ["10.0.0.1:80", { Name = "b", Address = "10.0.0.2:80", Weight = 2 }]
//! ```
//!
//! Keys are case-insensitive, as in keyrouter 0.2.

mod document;
mod findings;
mod nodes;
mod reader;
mod sections;
mod table;
#[cfg(test)]
mod tests;
mod types;

use common::ring::Algorithm;
use daemon::settings::Problems;

use findings::Findings;
use reader::Reader;
pub use sections::Sections;
pub use types::{ServiceSpec, Spec, implied_name};

impl Spec {
    /// Parses `content`. `file` is its name in messages; `default` is the algorithm for services that do not
    /// set one.
    ///
    /// On failure, adds the errors to `problems` with their line numbers and returns `None`. Only the first
    /// 100 are listed; the rest are counted, up to 1,000 in total.
    pub fn parse(file: &str, content: &[u8], default: Algorithm, problems: &mut Problems) -> Option<Self> {
        Self::parse_again(file, content, default, &mut Sections::default(), problems)
    }

    /// Like `parse`, but reuses unchanged sections from `sections`.
    pub fn parse_again(
        file: &str,
        content: &[u8],
        default: Algorithm,
        sections: &mut Sections,
        problems: &mut Problems,
    ) -> Option<Self> {
        let mut findings = Findings::default();
        let spec = Reader::new(content, &mut findings)
            .and_then(|reader| sections.read(reader.text, default).or_else(|| reader.read(default)));
        findings.report(file, problems).then_some(spec).flatten()
    }
}
