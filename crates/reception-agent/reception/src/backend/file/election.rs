//! Reads an election with the record of its last term, and writes that record.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use super::tree::Tree;
use crate::backend::{Election, TermRecord, candidate_queue};
use crate::error::Error;
use crate::service::Name;

impl Tree {
    /// Hidden, so it is not mistaken for a candidate.
    fn term_file(&self, name: &Name) -> PathBuf {
        self.folder(&name.candidate_queue()).join(".term")
    }

    pub(super) fn election(&self, name: &Name) -> Result<Election, Error> {
        let first = candidate_queue::oldest(name, self.snapshot(&name.candidate_queue())?);

        let path = self.term_file(name);
        let last_term = match fs::read(&path) {
            Ok(value) => TermRecord::decode(&value),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
            Err(error) => return Err(self.error("reading", &path, &error)),
        };

        // The numbers of a directory follow the time themselves, so they serve as tokens for every version.
        Ok(Election { first, first_records_terms: false, needs_store_numbers: true, last_term, version: 0 })
    }

    /// Needs no version: a write that comes late only makes the record older, which the next token survives.
    pub(super) fn record_term(&self, name: &Name, term: &TermRecord) -> Result<(), Error> {
        let path = self.term_file(name);
        let fresh = path.with_extension("fresh");

        let written = fs::write(&fresh, term.encode()).and_then(|()| fs::rename(&fresh, &path));
        written.map_err(|error| self.error("writing", &path, &error))
    }
}
