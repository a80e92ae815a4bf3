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

impl Write {
    pub(crate) fn request(self, sequence: u64) -> (&'static str, String) {
        match self {
            Self::Put(key) => ("PUT", format!("/notes/{key}")),
            Self::Delete(key) => ("DELETE", format!("/notes/{key}")),
            Self::Edit(key) => ("PATCH", format!("/notes/{key}")),
            Self::Claim(_) | Self::Release(_) => ("POST", "/names".into()),
            Self::Cache => ("PUT", format!("/cache/{sequence}")),
            Self::Private => ("PUT", format!("/private/{sequence}")),
            Self::Form(_) => ("POST", "/form".into()),
            Self::Create
            | Self::Import
            | Self::FailsLate
            | Self::Forbidden
            | Self::Orphan
            | Self::Crashes => ("POST", "/rows".into()),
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
    /// For the checks: the writes that were carried out, and whether a fault has destroyed any.
    pub(crate) applied: BTreeSet<u64>,
    pub(crate) is_damaged: bool,
    pub(crate) applied_twice: Option<u64>,
}

impl Data {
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
        if !self.applied.insert(sequence) {
            self.applied_twice = Some(sequence);
        }
        response
    }

    /// Whether a client finds the effect of this write. That of a DELETE is that no older note is left, even if an
    /// earlier DELETE has removed it.
    pub(crate) fn shows(&self, sequence: u64, write: Write) -> bool {
        let has_older_note = || self.notes.get(&write.request(sequence).1).is_some_and(|own| *own < sequence);
        self.applied.contains(&sequence) || matches!(write, Write::Delete(_)) && !has_older_note()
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
