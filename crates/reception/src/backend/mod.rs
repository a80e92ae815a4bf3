//! The traits that a store implements, as single requests. A task sends them in the order that [`crate::registration_state`] decides.
//!
//! A driver has no time-outs besides [`crate::Options::timeout`] per request, never retries, and returns errors unchanged.
//! After an error, or when its future was dropped half-way, the same call may be repeated on the same value.

mod candidate_queue;
mod connections;
pub mod consul;
pub mod etcd;
pub mod file;
mod indexed_list;
mod unreadable;
pub mod zookeeper;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use supervise::Boottime;

use crate::error::Error;
use crate::service::{Name, Scope, Service, Snapshot};

/// A future that a driver returns.
pub type BackendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A store of services. One value serves any number of names, records and watches.
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// Its address for display, without secrets.
    fn address(&self) -> String;

    /// Problems of its options, one sentence each.
    fn problems(&self) -> Vec<String>;

    /// Why nothing can be registered or elected here, where it can only be read.
    fn read_only(&self) -> Option<String> {
        None
    }

    /// Which instances of a name the last list left out, and why.
    fn left_out(&self, _: &Name) -> Option<String> {
        None
    }

    /// How many records the last lists of all names left out, because they cannot be read as instances.
    fn unreadable(&self) -> usize {
        0
    }

    /// Whether the last list of names was empty because this client may see none: there may be some.
    fn hides_names(&self) -> bool {
        false
    }

    /// How long a dead process can remain visible, at most, and why.
    fn bounds(&self) -> Bounds;

    /// Reads the list of a name once, from the server and not from a cache. A name that nobody registered is empty.
    fn list<'a>(&'a self, name: &'a Name, scope: Scope) -> BackendFuture<'a, Result<Snapshot, Error>>;

    /// Reads all names that have instances, in order.
    fn names(&self) -> BackendFuture<'_, Result<Names, Error>>;

    /// The leader of a name.
    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>>;

    /// A source of the lists of a name, passing instances only.
    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>>;

    /// A source of the names that have instances.
    fn watch_names(&self) -> Box<dyn Source<Names>>;

    /// The same, for a caller that calls [`Source::next`] without a pause: other watches may share its stream.
    fn follow_names(&self) -> Box<dyn Source<Names>> {
        self.watch_names()
    }

    /// A record to hold; nothing is sent yet.
    fn register(&self, service: &Service) -> Box<dyn Listed>;

    /// A candidate for the leadership of the service's name; nothing is sent yet.
    fn candidate(&self, service: &Service) -> Box<dyn Candidacy>;
}

/// Watches a value that changes.
pub trait Source<T>: Send {
    /// The first call, and the first one after an error, reads the whole value at once. Every other call waits until the value
    /// has changed, or may have. A change between two calls is not lost: the next call returns at once. Cancel safe.
    fn next(&mut self) -> BackendFuture<'_, Result<T, Error>>;

    /// When the store last confirmed the value; `None` if it was valid until the failure.
    fn confirmed_at(&self) -> Option<Boottime> {
        None
    }
}

/// A record in the store that lasts as long as it is renewed. Dropped without [`Presence::leave`], it expires as if the
/// process had died.
///
/// An abandoned request may reach the server late, and must not change newer records. So every write
/// names its exact record, session or lease.
pub trait Presence: Send {
    /// Creates the record. A record that an earlier session of this value left is adopted or replaced. If another
    /// process has an instance with this id, its record is replaced in stores that keep one record for each id. The record of
    /// another process's candidate never is.
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>>;

    /// Checks on the server that the record and its session exist, and renews them.
    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>>;

    /// Interval between renewals.
    fn renew_every(&self) -> Duration;

    /// Resolves when the store reports the loss of the record, session or connection. Check the record then.
    /// Never resolves for stores that report nothing. Cancel safe.
    fn alarm(&mut self) -> BackendFuture<'_, ()>;

    /// Removes the record. Succeeds too if there is none.
    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>>;

    /// A descriptor that keeps the record alive while it is open: for a child's guard, which exits last.
    fn kept(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

/// A record that is shown in lists, and whose values can change while it exists.
pub trait Listed: Presence {
    /// Sets the values that the record shall have from now on; its name and id stay. The next [`Presence::enter`] writes them,
    /// also into a record that it adopts.
    fn set(&mut self, service: &Service);

    /// Writes the values of the last [`Listed::set`] into the existing record, atomically: readers see the old values or the new
    /// ones, and the record keeps its number and its place in lists. Fails if there is no record; [`Presence::renew`] tells
    /// whether that is the reason.
    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>>;
}

/// A candidate's place in the queue.
pub trait Candidacy: Presence {
    /// Reads from the server whether this candidate leads. To be called between [`Presence::enter`] and the loss of that record.
    fn standing(&mut self) -> BackendFuture<'_, Result<Standing, Error>>;

    /// Waits until the leader may have changed, or [`Presence::alarm`] would resolve. Changes since the last
    /// [`Candidacy::standing`] are not lost. Cancel safe.
    fn turned(&mut self) -> BackendFuture<'_, Result<Turn, Error>>;
}

/// Why a wait in the queue is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The leader may have changed.
    Moved,
    /// As [`Presence::alarm`].
    Alarm,
}

/// A record that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// As in [`crate::Instance::created`].
    pub created: u64,
    /// The earliest time at which the record may expire without a renewal, counted from the sending of the request.
    /// [`Boottime::NEVER`] for stores in which the kernel detects the end of the process (`file:`).
    pub until: Boottime,
}

/// The old name of [`StoredRecord`].
#[deprecated(note = "renamed to `StoredRecord`")]
pub type Tenure = StoredRecord;

/// Result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The record exists, and does so at least until this time, which is counted as in [`StoredRecord::until`].
    Kept(Boottime),
    /// The server reported that the record is gone, for this reason.
    Lost(String),
}

/// Whether this candidate leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It leads, with this fencing token, which is larger than that of every leader before.
    Leads(u64),
    /// Another one leads, or nobody yet.
    Waits,
}

/// The leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// As it was registered for the election.
    pub service: Service,
    /// The token of its term.
    pub token: u64,
}

/// The names that have instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// In order.
    pub names: Vec<Name>,
    /// As in [`Snapshot::index`].
    pub index: u64,
}

/// How long a dead instance or leader can remain visible, at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// A dead instance is gone from lists.
    pub instance: Duration,
    /// A dead leader is replaced, counted from the end of the fault.
    pub leader: Duration,
    /// How long a term lasts after the sending of its last renewal; `None` for stores in which the kernel detects the end of a process.
    pub term: Option<Duration>,
    /// The arithmetic, in one line.
    pub because: String,
}
