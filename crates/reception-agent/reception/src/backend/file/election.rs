//! Reads an election with the record of its last term, and writes that record.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::PoisonError;

use super::tree::{Tree, file_of_record, is_held, open_record};
use crate::backend::{Election, TermRecord, candidate_queue};
use crate::error::Error;
use crate::service::{Instance, Name};

impl Tree {
    /// Hidden, so it is not mistaken for a candidate.
    fn term_file(&self, name: &Name) -> PathBuf {
        self.folder(&name.candidate_queue()).join(".term")
    }

    pub(super) fn election(&self, name: &Name) -> Result<Election, Error> {
        let queue = self.snapshot(&name.candidate_queue())?;
        let has_unlisted_leader = self.has_unlisted_leader(name, queue.instances.first());
        let first = candidate_queue::oldest(name, queue);

        let path = self.term_file(name);
        let last_term = match fs::read(&path) {
            Ok(value) => TermRecord::decode(&value),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
            Err(error) => return Err(self.error("reading", &path, &error)),
        };

        // The numbers of a directory follow the time themselves, so they serve as tokens for every version.
        Ok(Election {
            first,
            first_records_terms: false,
            needs_store_numbers: true,
            has_unlisted_leader,
            last_term,
            version: 0,
        })
    }

    /// `rm -r` may delete the leader's record before the others, which looks like its end. But the lock outlasts the
    /// name, so the record of the first candidate is kept open until that lock is free.
    fn has_unlisted_leader(&self, name: &Name, first: Option<&Instance>) -> bool {
        let mut leaders = self.leaders.lock().unwrap_or_else(PoisonError::into_inner);
        leaders.retain(|_, (_, record)| is_held(record).unwrap_or(false));

        let Some(first) = first else { return leaders.contains_key(name) };
        if let Some((created, _)) = leaders.get(name) {
            return *created != first.created;
        }

        let file = file_of_record(first.created, &first.service.id);
        if let Ok(Some(record)) = open_record(&self.folder(&name.candidate_queue()).join(file)) {
            leaders.insert(name.clone(), (first.created, record));
        }
        false
    }

    /// Needs no version: a write that comes late only makes the record older, which the next token survives.
    pub(super) fn record_term(&self, name: &Name, term: &TermRecord) -> Result<(), Error> {
        let path = self.term_file(name);
        let fresh = path.with_extension("fresh");

        let written = fs::write(&fresh, term.encode()).and_then(|()| fs::rename(&fresh, &path));
        written.map_err(|error| self.error("writing", &path, &error))
    }
}
