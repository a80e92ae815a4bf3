//! The requests that a contender sends to the store, and the store's responses. They are the same for every store.
//!
//! A request that has timed out may still arrive, at any later time. So **each request that changes a lease says which
//! one it means,** by its token or by the exact state of the record.

use std::time::Duration;

/// The contender that sends a request. The same for all requests of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contender {
    /// Unique to this process and id; empty for a reader.
    pub owner: String,
    /// Its address for messages.
    pub address: String,
    /// Its expiry in milliseconds.
    pub expiry_ms: u64,
    /// Legacy nodes contend too.
    pub compat: bool,
}

/// Identifies an observed state of a record. Equal only if nothing was written since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen(pub String);

impl Seen {
    /// Which write this is. In every store, the state ends with `/TOKEN/WRITE`.
    pub(crate) fn position(&self) -> WritePosition {
        let mut numbers_from_end = self.0.rsplit('/').map(|number| number.parse().unwrap_or(0));
        let write = numbers_from_end.next().unwrap_or(0);
        let token = numbers_from_end.next().unwrap_or(0);

        WritePosition { token, write }
    }
}

/// The place of a write in the history of a record. Positions are ordered by token, and then by write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WritePosition {
    pub(crate) token: u64,
    /// The number of the write, which each renewal and release changes.
    pub(crate) write: u64,
}

/// A request to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Acquires the lease if it is free.
    Acquire {
        /// The record had this state for a whole expiry on the contender's own clock, so it may be taken over.
        observed: Option<Seen>,
        /// The highest token that the contender has seen.
        floor: u64,
        /// Acquire the lease immediately if there is no record.
        fresh: bool,
    },
    /// Extends the lease to one expiry from now.
    Renew {
        /// The fencing token of the lease to renew.
        token: u64,
        /// The lease's end, as the store last reported it.
        end_us: u64,
    },
    /// Releases the lease.
    Release {
        /// The fencing token of the lease to release.
        token: u64,
    },
    /// Reads the record.
    Read,
}

/// Status of the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// There is no record: a new id, or a store that lost it.
    Unknown,
    /// Any contender may acquire it.
    Free,
    /// A runner holds it.
    Held,
    /// It cannot be acquired until the record has been unchanged for its expiry. The holder did not renew it
    /// in time, or there may be a lease that the store does not know of.
    Quarantine,
    /// A legacy node holds its key.
    Foreign,
}

/// A snapshot of the record, as returned in a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// Status of the lease.
    pub standing: Standing,
    /// The last token.
    pub token: u64,
    /// The owner; empty when there is none.
    pub owner: String,
    /// The holder's address for messages; empty when there is none.
    pub address: String,
    /// The recorded expiry; zero when there is no record.
    pub expiry: Duration,
    /// Time until the lease ends by the store's clock; zero when it is free. The whole expiry if the store does not
    /// say, or if that end has passed.
    pub remaining: Duration,
    /// Identifies this state in a later request.
    pub seen: Seen,
}

/// The store's response to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The contender holds the lease.
    Acquired {
        /// Greater than every earlier token.
        token: u64,
        /// When the lease ends, by the store's clock.
        end_us: u64,
    },
    /// The lease is not available now.
    Busy(View),
    /// The lease is held, or quarantined, with a different expiry.
    OtherExpiry {
        /// That expiry, in milliseconds.
        recorded_ms: u64,
    },
    /// The lease was renewed.
    Renewed {
        /// The new end of the lease, by the store's clock.
        end_us: u64,
    },
    /// The contender does not hold the lease any more, and must stop.
    Lost(View),
    /// The lease was released.
    Released,
    /// The response to [`Request::Read`].
    Shown(View),
}
