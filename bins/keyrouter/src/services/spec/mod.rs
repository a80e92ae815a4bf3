//! What a file of services says, typed, and everything that is wrong with it.
//!
//! ```toml
//! Algorithm = "ring"
//!
//! [[Services]]
//! Name = "sessions"
//! Nodes = ["10.0.0.1:80", { Name = "b", Address = "10.0.0.2:80", Weight = 2 }]
//! ```
//!
//! Upper and lower case make no difference in keys, as in keyrouter 0.2.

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
pub use types::{ServiceSpec, Spec};

impl Spec {
    /// Reads the content of a file, which messages call `file`. `default` is the algorithm of services
    /// for which the file names none.
    ///
    /// All that is wrong goes into `problems`, with lines, and then there is no spec; of more than a
    /// hundred problems the first hundred and the number of the others, which stops at a thousand.
    pub fn parse(file: &str, content: &[u8], default: Algorithm, problems: &mut Problems) -> Option<Self> {
        Self::parse_again(file, content, default, &mut Sections::default(), problems)
    }

    /// The same, and sections that are as they were are not read again.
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
