//! A service with the habits that make copies hard to keep equal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long an entry of the cache lives, by the clock of its node.
const LIFETIME: Duration = Duration::from_secs(6);
/// A link that does something each time that it is followed.
pub(crate) const ACTION: &str = "/invoices/7/send";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    /// Adds a row, and answers with its number.
    Create,
    /// The same, but takes longer than the timeout.
    Import,
    Put(u8),
    Delete(u8),
    /// Changes a note, or gets 404.
    Edit(u8),
    /// Takes a name, or gets 409. No probe can show whether a node has it.
    Claim(u8),
    /// Frees a name, or gets 409.
    Release(u8),
    /// Stores an entry that expires.
    Cache,
    /// Stores a note that can be read only until its user logs out, at one node.
    Private,
    /// A form with a token that only this node knows. The others refuse it, with the same status.
    Form(usize),
    /// Adds a row, and then answers 500.
    FailsLate,
    /// Uses up the id of a row, and then answers 403.
    Forbidden,
    /// The same with 404, as for a row whose parent is missing.
    Orphan,
    /// Makes its handler drop the connection.
    Crashes,
}

/// The last part of a write's path.
#[derive(PartialEq)]
enum Entry {
    None,
    Key(u8),
    /// The write's sequence.
    Own,
}

impl Write {
    pub(crate) fn is_idempotent(self) -> bool {
        self.method() != "POST"
    }

    pub(crate) fn request(self, sequence: u64) -> (&'static str, String) {
        let path = match self.path() {
            (collection, Entry::None) => collection.into(),
            (collection, Entry::Key(key)) => format!("{collection}/{key}"),
            (collection, Entry::Own) => format!("{collection}/{sequence}"),
        };
        (self.method(), path)
    }

    pub(crate) fn shares_path_with(self, other: Self) -> bool {
        self.path() == other.path() && self.path().1 != Entry::Own
    }

    fn method(self) -> &'static str {
        match self {
            Self::Put(_) | Self::Cache | Self::Private => "PUT",
            Self::Delete(_) => "DELETE",
            Self::Edit(_) => "PATCH",
            _ => "POST",
        }
    }

    fn path(self) -> (&'static str, Entry) {
        match self {
            Self::Put(key) | Self::Delete(key) | Self::Edit(key) => ("/notes", Entry::Key(key)),
            Self::Claim(_) | Self::Release(_) => ("/names", Entry::None),
            Self::Cache => ("/cache", Entry::Own),
            Self::Private => ("/private", Entry::Own),
            Self::Form(_) => ("/form", Entry::None),
            Self::Create
            | Self::Import
            | Self::FailsLate
            | Self::Forbidden
            | Self::Orphan
            | Self::Crashes => ("/rows", Entry::None),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Response {
    /// 0 if the connection broke.
    pub(crate) status: u16,
    pub(crate) location: Option<&'static str>,
    pub(crate) body: String,
    /// For the checks: whether the write was carried out, and as which row.
    pub(crate) is_stored: bool,
    pub(crate) row: Option<usize>,
    /// What was wrong with the data that it came from.
    pub(crate) fault: Option<String>,
}

impl Response {
    pub(crate) fn of(status: u16) -> Self {
        Self { status, ..Self::default() }
    }
}

/// What a copy has on its disk. Values are the sequences of their writes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Data {
    pub(crate) rows: Vec<u64>,
    pub(crate) notes: BTreeMap<String, u64>,
    forms: Vec<u64>,
    names: BTreeSet<u8>,
    expiries: BTreeMap<String, Duration>,
    /// Its responses, if it recognizes a repeat.
    remembered: BTreeMap<u64, Response>,
    /// For the checks: the writes that were carried out, and whether a fault has destroyed any.
    pub(crate) applied: BTreeSet<u64>,
    pub(crate) is_damaged: bool,
    pub(crate) applied_twice: Option<u64>,
}

impl Data {
    /// Like [`Self::apply`], for a service that tolerates repeats.
    pub(crate) fn apply_once(
        &mut self,
        node: usize,
        sequence: u64,
        write: Write,
        now: Duration,
        is_upgraded: bool,
    ) -> Response {
        if let Some(response) = self.remembered.get(&sequence) {
            return response.clone();
        }

        let response = self.apply(node, sequence, write, now, is_upgraded);
        if !write.is_idempotent() {
            self.remembered.insert(sequence, response.clone());
        }
        response
    }

    pub(crate) fn apply(
        &mut self,
        node: usize,
        sequence: u64,
        write: Write,
        now: Duration,
        is_upgraded: bool,
    ) -> Response {
        let (path, mut response) =
            (write.request(sequence).1, Response { is_stored: true, ..Response::of(200) });
        match write {
            Write::Create | Write::Import => {
                self.rows.push(sequence);
                let more = match (is_upgraded, write) {
                    (false, _) => r#","version":"one""#,
                    (true, Write::Create) => r#","version":"two""#,
                    (true, _) => r#","version":"two","priority":3"#,
                };
                response.body = format!(r#"{{"id":{},"state":"new"{more}}}"#, self.rows.len());
                (response.status, response.row) = (201, Some(self.rows.len() - 1));
            }
            Write::Put(_) | Write::Private => drop(self.notes.insert(path, sequence)),
            Write::Delete(_) if self.notes.remove(&path).is_none() => return Response::of(404),
            Write::Edit(_) if !self.notes.contains_key(&path) => return Response::of(404),
            Write::Edit(_) => drop(self.notes.insert(path, sequence)),
            Write::Claim(name) if !self.names.insert(name) => return Response::of(409),
            Write::Release(name) if !self.names.remove(&name) => return Response::of(409),
            Write::Delete(_) | Write::Claim(_) | Write::Release(_) => {}
            Write::Cache => drop(self.expiries.insert(path, now + LIFETIME)),
            Write::Form(issuer) if issuer != node => {
                return Response { location: Some("/login"), ..Response::of(302) };
            }
            Write::Form(_) => {
                self.forms.push(sequence);
                (response.status, response.location) = (302, Some(ACTION));
            }
            Write::FailsLate => {
                self.rows.push(sequence);
                return Response::of(500);
            }
            Write::Forbidden | Write::Orphan => {
                self.rows.push(sequence);
                return Response::of(if write == Write::Forbidden { 403 } else { 404 });
            }
            Write::Crashes => return Response::of(0),
        }
        if !self.applied.insert(sequence) && !write.is_idempotent() {
            self.applied_twice = Some(sequence);
        }
        response
    }

    /// Whether a client finds the effect of this write, or of one of the `later` ones that undoes it.
    pub(crate) fn shows(&self, sequence: u64, write: Write, mut later: impl Iterator<Item = Write>) -> bool {
        let note = || self.notes.get(&write.request(sequence).1);

        match write {
            Write::Delete(_) => note().is_none_or(|own| *own > sequence),
            Write::Put(key) | Write::Edit(key) => {
                note().map_or_else(|| later.any(|own| own == Write::Delete(key)), |own| *own >= sequence)
            }
            Write::Claim(name) => self.names.contains(&name) || later.any(|own| own == Write::Release(name)),
            Write::Release(name) => !self.names.contains(&name) || later.any(|own| own == Write::Claim(name)),
            // It may have expired.
            Write::Cache => true,
            _ => self.applied.contains(&sequence),
        }
    }

    pub(crate) fn state(&self) -> String {
        format!("{:?} {:?} {:?} {:?}", self.rows, self.notes, self.forms, self.names)
    }

    /// The body at a target, if there is one.
    pub(crate) fn get(&self, target: &str, now: Duration) -> Option<String> {
        match target.rsplit_once('/')? {
            ("", "state") => Some(self.state()),
            ("/rows", id) => self.rows.get(id.parse::<usize>().ok()? - 1).map(u64::to_string),
            ("/cache", value) => self.expiries.get(target).filter(|end| now < **end).map(|_| value.into()),
            _ => self.notes.get(target).map(u64::to_string),
        }
    }
}
