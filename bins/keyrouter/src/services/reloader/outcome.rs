//! Outcome of a reload, and status of the services.

use std::fmt;

use daemon::settings::Problems;
use jiff::Timestamp;

use super::super::changes::{Changes, Names};

/// Outcome of a reload. Only `Applied` replaces the current catalog.
#[derive(Debug)]
pub enum ReloadOutcome {
    /// A new catalog was published.
    Applied(Applied),
    /// The file defines the same services as before.
    Unchanged {
        /// Warnings about the file.
        warnings: Vec<String>,
    },
    /// The file is unreadable or invalid.
    Failed(Problems),
}

/// Summary of a newly published catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Sequence number of this load, from 1.
    pub load: u64,
    /// Number of services.
    pub services: usize,
    /// Total number of nodes.
    pub nodes: usize,
    /// Differences from the previous catalog.
    pub changes: Changes,
    /// Warnings about the file.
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
    /// Why the reload failed, in one line; `None` if it succeeded.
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
    /// Why the last reload failed. `None` if it was applied, except for the services in `held`.
    pub problem: Option<String>,
    /// The last read met a file that was being written, so that reload is still due.
    pub awaits_writer: bool,
    /// Services that keep their previous nodes although the file has none for them.
    pub held: Vec<Box<str>>,
    /// Sequence number of the current load; 0 before the first.
    pub load: u64,
    /// When the current catalog was loaded.
    pub loaded_at: Option<Timestamp>,
    /// Number of loaded services.
    pub services: usize,
    /// Total number of nodes.
    pub nodes: usize,
    /// Abbreviated XXH3 hash of the loaded file.
    pub content: Option<String>,
}

impl ServicesStatus {
    /// Whether a catalog has been loaded.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.load > 0
    }

    /// A message that lists the services with held nodes and says what to do; `None` if there are none.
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

/// `3 services, 12 nodes (load 4), content 4af3da69f61e`, followed by any current problem with the file.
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
