//! Parses the file section by section, so that reloads skip unchanged services and large files need little
//! memory.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use common::ring::Algorithm;
use foldhash::quality::RandomState;

use super::findings::Findings;
use super::reader::Reader;
use super::types::{ServiceSpec, Spec};

/// Starts a section when it appears at the start of a line.
const HEADER: &str = "[[Services]]";

/// Cache of the services from the last parse, keyed by the hash of each section's text.
#[derive(Debug, Default)]
pub struct Sections {
    hasher: RandomState,
    /// The default algorithm that the cached services were validated against.
    default: Algorithm,
    known: HashMap<u64, Arc<ServiceSpec>>,
}

impl Sections {
    /// Parses `text` by sections; `None` unless each parses on its own with no errors or warnings. A header
    /// inside a string or list leaves the previous section unterminated, so that gives `None` too.
    pub(super) fn read(&mut self, text: &str, default: Algorithm) -> Option<Spec> {
        let found = memchr::memmem::find_iter(text.as_bytes(), HEADER);
        let begins_line = |at: &usize| *at == 0 || text.as_bytes()[at - 1] == b'\n';
        let mut starts: Vec<usize> = found.filter(begins_line).collect();
        let top = &text[..*starts.first()?];
        starts.push(text.len());
        // Append a header, so that any other definition of `Services` is an error.
        let top = clean(&format!("{top}{HEADER}\nName = \"\"\n"), default)?;
        let default = top.algorithm.unwrap_or(default);
        if default != self.default {
            self.known.clear();
            self.default = default;
        }
        let mut read = HashMap::with_capacity(starts.len());
        let mut services = Vec::with_capacity(starts.len());
        for section in starts.windows(2).map(|ends| &text[ends[0]..ends[1]]) {
            let hash = self.hasher.hash_one(section);
            let service = match self.known.get(&hash) {
                Some(service) => Arc::clone(service),
                None => only(clean(section, default)?.services)?,
            };
            read.insert(hash, Arc::clone(&service));
            services.push(service);
        }
        let mut names = HashSet::with_capacity(services.len());
        if !services.iter().all(|service| names.insert(&*service.name)) {
            return None;
        }
        self.known = read;
        Some(Spec { algorithm: top.algorithm, services, omits_services: false })
    }
}

/// Parses `text`; `None` if there are any errors or warnings.
fn clean(text: &str, default: Algorithm) -> Option<Spec> {
    let mut findings = Findings::default();
    let spec = Reader::of(text, &mut findings).read(default);
    spec.filter(|_| findings.is_empty())
}

fn only(services: Vec<Arc<ServiceSpec>>) -> Option<Arc<ServiceSpec>> {
    let [service] = <[_; 1]>::try_from(services).ok()?;
    Some(service)
}
