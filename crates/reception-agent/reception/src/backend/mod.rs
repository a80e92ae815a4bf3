//! The traits that a store's driver implements, one operation per method. A task calls them in the order that
//! [`crate::registration_state`] decides.
//!
//! A driver has no timeouts other than [`crate::Options::timeout`] per request, never retries, and returns
//! errors unchanged. Any call may be repeated on the same value after an error or cancellation.

mod candidate_queue;
mod connections;
pub mod consul;
mod election;
pub mod etcd;
pub mod file;
pub(crate) mod indexed_list;
mod unreadable;
pub mod zookeeper;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use supervise::Boottime;

pub(crate) use self::election::unix_micros;
pub use self::election::{Election, TermRecord, Waits};
use crate::error::Error;
use crate::instances::Snapshot;
use crate::service::{Name, Scope, Service};

/// A future that a driver returns.
pub type BackendFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A service registry. One value handles any number of names, records and watches.
pub trait Backend: fmt::Debug + Send + Sync + 'static {
    /// The store's address for display, without secrets.
    fn address(&self) -> String;

    /// Problems with the options, one sentence each.
    fn problems(&self) -> Vec<String>;

    /// Why the store is read-only; `None` if it supports registration and elections.
    fn read_only(&self) -> Option<String> {
        None
    }

    /// A message that says which instances the last list of this name omitted, and why.
    fn left_out(&self, _: &Name) -> Option<String> {
        None
    }

    /// Number of unreadable records omitted from the latest lists of all names.
    fn unreadable(&self) -> usize {
        0
    }

    /// Upper bounds on how long a dead process stays visible, with an explanation.
    fn bounds(&self) -> Bounds;

    /// Reads a name's list once, from the server and not from a cache. An unknown name has an empty list.
    fn list<'a>(&'a self, name: &'a Name, scope: Scope) -> BackendFuture<'a, Result<Snapshot, Error>>;

    /// Reads the sorted names of all services that have instances.
    fn names(&self) -> BackendFuture<'_, Result<Names, Error>>;

    /// Reads which candidate of a name is first. [`crate::Client::leader`] tells whether its term has begun.
    fn leader<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Option<Leader>, Error>>;

    /// Reads the state of a name's election.
    fn election<'a>(&'a self, name: &'a Name) -> BackendFuture<'a, Result<Election, Error>>;

    /// Replaces the record of the last term. Returns false if its [`Election::version`] is no longer `version`.
    fn record_term<'a>(
        &'a self,
        name: &'a Name,
        version: u64,
        term: &'a TermRecord,
    ) -> BackendFuture<'a, Result<bool, Error>>;

    /// How long a candidate waits for a leader that the store may have forgotten.
    fn waits(&self) -> Waits;

    /// Watches a name's passing instances.
    fn watch(&self, name: &Name) -> Box<dyn Source<Snapshot>>;

    /// Watches a name's leader. By default, that is the oldest in the name's queue of candidates.
    fn watch_leader(&self, name: &Name) -> Box<dyn Source<Option<Leader>>> {
        candidate_queue::watch_leader(name, self.watch(&name.candidate_queue()))
    }

    /// Watches the names that have instances.
    fn watch_names(&self) -> Box<dyn Source<Names>>;

    /// Like `watch_names`, for a caller that polls [`Source::next`] continuously. Other watches may share its
    /// stream.
    fn follow_names(&self) -> Box<dyn Source<Names>> {
        self.watch_names()
    }

    /// Prepares a record for the service; nothing is sent yet.
    fn register(&self, service: &Service) -> Box<dyn Listed>;

    /// Like `register`, for a record that `holder_of_id` reports while this process lives. Only Consul has others, whose
    /// checks say nothing about the process.
    fn register_with_heartbeat(&self, service: &Service) -> Box<dyn Listed> {
        self.register(service)
    }

    /// The address and port in the record that registering `service` would replace, unless its process is known to
    /// have died.
    fn holder_of_id<'a>(
        &'a self,
        service: &'a Service,
    ) -> BackendFuture<'a, Result<Option<(String, u16)>, Error>> {
        Box::pin(async move {
            let list = self.list(&service.name, Scope::Passing).await?;
            let holder = list.instances.iter().find(|listed| listed.service.id == service.id);
            Ok(holder.map(|holder| (holder.service.address.clone(), holder.service.port)))
        })
    }

    /// Prepares a candidate for leader of the service's name; nothing is sent yet.
    fn candidate(&self, service: &Service) -> Box<dyn Candidacy>;
}

/// Watches a value that changes.
pub trait Source<T>: Send {
    /// The first call, and the first after an error, reads the whole value immediately. Other calls wait
    /// until the value may have changed. A change between two calls is not lost: the next call returns
    /// immediately. Cancel safe.
    fn next(&mut self) -> BackendFuture<'_, Result<T, Error>>;

    /// When the store last confirmed the value; `None` if it was valid until the failure.
    fn confirmed_at(&self) -> Option<Boottime> {
        None
    }

    /// Whether this read fails while others succeed, so that a quick retry is unlikely to help.
    fn fails_alone(&self) -> bool {
        false
    }
}

/// A record in the store that lasts as long as it is renewed. Dropped without [`Presence::leave`], it expires
/// as if the process had died.
///
/// An abandoned request may reach the server late, and must not affect newer records. So every write names
/// its exact record, session or lease.
pub trait Presence: Send {
    /// Creates the record, adopting or replacing one left by an earlier session of this value. In stores that
    /// keep one record per id, it also replaces another process's instance with the same id, but never
    /// another process's candidate.
    fn enter(&mut self) -> BackendFuture<'_, Result<StoredRecord, Error>>;

    /// Checks on the server that the record and its session exist, and renews them.
    fn renew(&mut self) -> BackendFuture<'_, Result<Renewal, Error>>;

    /// Interval between renewals. It is a fraction of the ttl, which leaves time to retry one that fails.
    fn renew_every(&self) -> Duration;

    /// Resolves when the store reports the loss of the record, session or connection. Check the record then.
    /// Never resolves for stores that report nothing. Cancel safe.
    fn alarm(&mut self) -> BackendFuture<'_, ()>;

    /// Removes the record. Also succeeds if it does not exist.
    fn leave(&mut self) -> BackendFuture<'_, Result<(), Error>>;

    /// A descriptor that keeps the record alive while open. Meant for a child's guard, which exits last.
    fn kept(&self) -> Option<std::os::fd::OwnedFd> {
        None
    }
}

/// A record that is shown in lists, and whose values can change while it exists.
pub trait Listed: Presence {
    /// Sets the record's new values; name and id do not change. The next [`Presence::enter`] writes them,
    /// even to a record that it adopts.
    fn set(&mut self, service: &Service);

    /// Writes the values of the last [`Listed::set`] into the existing record, atomically: readers see the
    /// old values or the new ones, and the record keeps its number and its place in lists. Fails if there is
    /// no record; [`Presence::renew`] tells whether that is the reason.
    fn update(&mut self) -> BackendFuture<'_, Result<(), Error>>;
}

/// A candidate's place in the queue.
pub trait Candidacy: Presence {
    /// Asks the server whether this candidate leads. Call it after [`Presence::enter`], until the record is
    /// lost.
    fn standing(&mut self) -> BackendFuture<'_, Result<Standing, Error>>;

    /// Waits until the leader may have changed, or [`Presence::alarm`] would resolve. Changes since the last
    /// [`Candidacy::standing`] are not lost. Cancel safe.
    fn turned(&mut self) -> BackendFuture<'_, Result<Turn, Error>>;
}

/// Why a candidate's wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The leader may have changed.
    Moved,
    /// The record may be lost; see [`Presence::alarm`].
    Alarm,
}

/// A record that the store has accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// Its creation number; see [`crate::Instance::created`].
    pub created: u64,
    /// The earliest time at which the record may expire without a renewal, measured from when the request was
    /// sent. [`Boottime::NEVER`] if the kernel detects the process's exit (`file:`).
    pub until: Boottime,
}

/// Result of a renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The record exists and will last at least until this time, measured as in [`StoredRecord::until`].
    Kept(Boottime),
    /// The server reported that the record is gone, for this reason.
    Lost(String),
}

/// Whether this candidate leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It leads, with this number, which is larger than any earlier leader's while the store keeps its data.
    Leads(u64),
    /// Another candidate leads, or none does yet.
    Waits,
}

/// The current leader of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The leader's service, as registered for the election.
    pub service: Service,
    /// The fencing token of its term.
    pub token: u64,
}

/// The names that have instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    /// Sorted, without duplicates.
    pub names: Vec<Name>,
    /// Changes whenever the names do; see [`Snapshot::index`].
    pub index: u64,
}

/// Upper bounds on how long a dead instance or leader stays visible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Time until a dead instance disappears from lists.
    pub instance: Duration,
    /// Time until a dead leader is replaced, measured from the end of the fault.
    pub leader: Duration,
    /// How long a term lasts after its last renewal was sent; `None` if the kernel detects the process's
    /// exit.
    pub term: Option<Duration>,
    /// A one-line explanation of these bounds.
    pub because: String,
}
