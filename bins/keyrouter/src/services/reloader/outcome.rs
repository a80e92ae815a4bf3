//! Outcome of a reload, and status of the services.

use std::fmt;

use daemon::settings::Problems;
use jiff::Timestamp;

use super::super::changes::{Changes, Names};

/// Outcome of a reload. In every case but `Applied` the catalog in force stays.
#[derive(Debug)]
pub enum ReloadOutcome {
    /// A new catalog is in force.
    Applied(Applied),
    /// The file defines the same services as before.
    Unchanged {
        /// What is noteworthy in the file.
        warnings: Vec<String>,
    },
    /// The file cannot be read, or is wrong.
    Failed(Problems),
}

/// A catalog that came into force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The number of this load.
    pub load: u64,
    /// How many services there are.
    pub services: usize,
    /// How many nodes they have together.
    pub nodes: usize,
    /// What is different from before.
    pub changes: Changes,
    /// What is noteworthy in the file.
    pub warnings: Vec<String>,
}

/// `3 services, 12 nodes (load 4): added "a"`.
impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", Size(self), self.changes)
    }
}

struct Size<'a>(&'a Applied);

impl fmt::Display for Size<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        counts(f, self.0.services, self.0.nodes, self.0.load)
    }
}

fn counts(f: &mut fmt::Formatter<'_>, services: usize, nodes: usize, load: u64) -> fmt::Result {
    let plural = |count| if count == 1 { "" } else { "s" };
    write!(f, "{services} service{}, {nodes} node{} (load {load})", plural(services), plural(nodes))
}

impl ReloadOutcome {
    /// Why the file is not in force, in one sentence.
    #[must_use]
    pub fn reason(&self) -> Option<String> {
        match self {
            Self::Applied(_) | Self::Unchanged { .. } => None,
            Self::Failed(problems) => {
                let mut lines = problems.iter();
                let first = lines.next().map(ToString::to_string).unwrap_or_default();
                let more = lines.count();
                Some(if more == 0 { first } else { format!("{first} (and {more} more)") })
            }
        }
    }
}

/// Status of the services, for readiness and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServicesStatus {
    /// Why the file as last read is not in force. `None`: it is, but for what is `held`.
    pub problem: Option<String>,
    /// The services that keep their nodes although the file in force has none for them.
    pub held: Vec<Box<str>>,
    /// The number of the load in force; 0 before the first.
    pub load: u64,
    /// When that was.
    pub loaded_at: Option<Timestamp>,
    /// How many services are in force.
    pub services: usize,
    /// How many nodes they have together.
    pub nodes: usize,
    /// The first digits of the XXH3 of the content in force.
    pub content: Option<String>,
}

impl ServicesStatus {
    /// Whether a catalog is in force.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.load > 0
    }

    /// Which services keep their nodes against the file, and what to do about it. `None`: none do.
    #[must_use]
    pub fn held(&self) -> Option<String> {
        let held = || {
            format!(
                "no nodes for {}: keeping the previous nodes until the file lists some again, or until you \
                 run keyrouter confirm-empty SERVICE",
                Names(&self.held)
            )
        };
        (!self.held.is_empty()).then(held)
    }
}

/// `3 services, 12 nodes (load 4), content 4af3da69f61e`, and what is wrong with the file now.
impl fmt::Display for ServicesStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_loaded() {
            counts(f, self.services, self.nodes, self.load)?;
            if let Some(content) = &self.content {
                write!(f, ", content {content}")?;
            }
        } else {
            f.write_str("no valid file yet")?;
        }
        match &self.problem {
            Some(problem) if self.is_loaded() => write!(f, "; kept after a failed reload: {problem}"),
            Some(problem) => write!(f, ": {problem}"),
            None => self.held().map_or(Ok(()), |held| write!(f, "; {held}")),
        }
    }
}
