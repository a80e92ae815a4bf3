//! The rules of the store: how each request changes the record.
//!
//! A lease never expires by the store's clock, which can be stepped and changes with a failover. A runner
//! takes over an unreleased lease only after it has seen the record unchanged for one expiry, on its own
//! clock.
//!
//! [`decide`] defines the rules. The file driver and the simulated store call it. The Redis driver has the same rules
//! as Lua scripts, and a test compares the two.

use std::time::Duration;

/// The lease record of one id. It has no TTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The token of the last lease; every new lease has a greater one.
    pub token: u64,
    /// The holder, by a name that is unique to one process. Empty: no holder, the lease is in quarantine.
    pub owner: String,
    /// The owner's address for messages.
    pub address: String,
    /// The expiry that the lease was acquired with, in milliseconds.
    pub expiry_ms: u64,
    /// When the lease is likely to end, by the store's clock, in microseconds since 1970.
    pub end_us: u64,
    /// When the record was last written, by the store's clock, but strictly increasing. Together with the
    /// token, it identifies the record's state.
    pub written_us: u64,
    /// Whether the owner released the lease.
    pub released: bool,
    /// The run id of the server process that wrote the record.
    pub run: String,
}

/// The key for which legacy (go-one) nodes contend: a value with a TTL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LegacyKey {
    /// The address of the node that set it.
    pub value: String,
    /// When it expires, by the store's clock.
    pub end_us: u64,
}

/// Everything stored for one id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// `None` for a new id, or after a data loss.
    pub record: Option<Record>,
    /// The key of legacy nodes; only contenders with `compat` use it.
    pub legacy: Option<LegacyKey>,
}

/// The store's time and run id while it handles a request.
#[derive(Clone, Copy, Debug)]
pub struct Scene<'a> {
    /// Its clock, in microseconds since 1970.
    pub now_us: u64,
    /// Identifies the server process: it changes with each restart, and differs on each replica.
    pub run: &'a str,
}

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
    /// The token and the number of the write, with which the state ends in every store.
    pub(crate) fn token_and_write(&self) -> (u64, u64) {
        let mut numbers = self.0.rsplit('/').map(|number| number.parse().unwrap_or(0));
        let write = numbers.next().unwrap_or(0);
        (numbers.next().unwrap_or(0), write)
    }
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

/// The answer of the store.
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
    /// The answer to [`Request::Read`].
    Shown(View),
}

impl Record {
    /// Identifies this state.
    pub fn seen(&self) -> Seen {
        Seen(format!("{}/{}/{}", self.run, self.token, self.written_us))
    }

    /// A record for a store that may have lost a lease: nobody may hold it until one expiry from now.
    fn quarantine(before: Option<&Self>, floor: u64, expiry_ms: u64, scene: &Scene<'_>) -> Self {
        let expiry_ms = before.map_or(expiry_ms, |before| before.expiry_ms);
        Self {
            token: before.map_or(0, |before| before.token).max(floor),
            owner: String::new(),
            address: String::new(),
            expiry_ms,
            end_us: scene.now_us + expiry_ms * 1000,
            written_us: scene.now_us,
            released: false,
            run: scene.run.to_owned(),
        }
    }
}

impl Kept {
    /// The view for a reply. `foreign`: a legacy node holds the lease.
    pub(crate) fn view(&self, scene: &Scene<'_>, foreign: bool) -> View {
        let record = self.record.as_ref();
        let standing = match record {
            _ if foreign => Standing::Foreign,
            None => Standing::Unknown,
            // Written by another server process, so its end is unknown.
            Some(record) if record.run != scene.run => Standing::Quarantine,
            Some(record) if record.released => Standing::Free,
            Some(record) if record.owner.is_empty() || record.end_us <= scene.now_us => Standing::Quarantine,
            Some(_) => Standing::Held,
        };
        let key = self.legacy.as_ref().filter(|_| foreign);
        let left = |end_us: u64| Duration::from_micros(end_us.saturating_sub(scene.now_us));
        let remaining = match (key, record) {
            (Some(key), _) => left(key.end_us),
            (None, Some(record)) if standing != Standing::Free => match left(record.end_us) {
                Duration::ZERO => Duration::from_millis(record.expiry_ms),
                left => left,
            },
            _ => Duration::ZERO,
        };
        let address = key.map(|key| &key.value).or(record.map(|record| &record.address));
        View {
            standing,
            token: record.map_or(0, |record| record.token),
            owner: record.map(|record| record.owner.clone()).unwrap_or_default(),
            address: address.cloned().unwrap_or_default(),
            expiry: Duration::from_millis(record.map_or(0, |record| record.expiry_ms)),
            remaining,
            seen: record.map_or_else(|| Seen(String::new()), Record::seen),
        }
    }

    /// Whether a legacy node holds the legacy key. The holder in the record sets that key too.
    fn foreign(&self, from: &Contender) -> bool {
        let ours = |key: &LegacyKey| {
            self.record.as_ref().is_some_and(|record| !record.released && record.address == key.value)
        };
        from.compat && self.legacy.as_ref().is_some_and(|key| !ours(key))
    }
}

/// Applies a request to the stored state. Returns the reply, and whether to announce a release.
pub fn decide(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, request: &Request) -> (Reply, bool) {
    if kept.legacy.as_ref().is_some_and(|key| key.end_us <= scene.now_us) {
        kept.legacy = None;
    }
    match request {
        Request::Acquire { observed, floor, fresh } => {
            (acquire(kept, scene, from, observed.as_ref(), *floor, *fresh), false)
        }
        Request::Renew { token, end_us } => (renew(kept, scene, from, *token, *end_us), false),
        Request::Release { token } => release(kept, scene, from, *token),
        Request::Read => (Reply::Shown(kept.view(scene, kept.foreign(from))), false),
    }
}

fn acquire(
    kept: &mut Kept,
    scene: &Scene<'_>,
    from: &Contender,
    observed: Option<&Seen>,
    floor: u64,
    fresh: bool,
) -> Reply {
    let record = match &kept.record {
        None if fresh => None,
        Some(record) if record.run == scene.run && (record.token >= floor || fresh) => Some(record.clone()),
        // There is no record, or it comes from another server process, or it is older than a lease that the
        // contender has seen. So this store may have lost a lease.
        before => Some(Record::quarantine(before.as_ref(), floor, from.expiry_ms, scene)),
    };
    if let Some(record) = &record {
        kept.record = Some(record.clone());
        if !record.released && observed != Some(&record.seen()) {
            // Only a live holder forces others to use its expiry; a dead one or a quarantine does not.
            let lives = !record.owner.is_empty() && scene.now_us < record.end_us;
            if lives && record.expiry_ms != from.expiry_ms {
                return Reply::OtherExpiry { recorded_ms: record.expiry_ms };
            }
            return Reply::Busy(kept.view(scene, false));
        }
    }
    if from.compat && kept.legacy.is_some() {
        return Reply::Busy(kept.view(scene, true));
    }
    // The clock is a lower bound, so that tokens grow even after the store has lost its data.
    let above = record.map_or(0, |record| record.token).max(floor) + 1;
    let token = above.max(scene.now_us / 1000);
    Reply::Acquired { token, end_us: hold(kept, scene, from, token) }
}

fn renew(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64, end_us: u64) -> Reply {
    let in_time = scene.now_us < end_us;
    let ours = match &kept.record {
        Some(record) if record.run == scene.run && !record.owner.is_empty() => {
            record.token == token && record.owner == from.owner && !record.released
        }
        // The store lost this lease, or knows only an older one. Until this lease expires, no other contender
        // can have one.
        Some(record) => record.token <= token && in_time,
        None => in_time,
    };
    let taken = from.compat && kept.legacy.as_ref().is_some_and(|key| key.value != from.address);
    if !ours || taken {
        return Reply::Lost(kept.view(scene, taken));
    }
    Reply::Renewed { end_us: hold(kept, scene, from, token) }
}

fn release(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64) -> (Reply, bool) {
    let now_us = scene.now_us;
    let Some(record) = kept.record.as_mut().filter(|record| {
        let ours = record.token == token && record.owner == from.owner && !record.released;
        ours && record.run == scene.run
    }) else {
        return (Reply::Lost(kept.view(scene, false)), false);
    };
    (record.released, record.end_us) = (true, now_us);
    record.written_us = now_us.max(record.written_us + 1);
    if from.compat {
        kept.legacy.take_if(|key| key.value == from.address);
    }
    (Reply::Released, true)
}

/// Records that the contender holds the lease for one expiry from now. Returns its end.
fn hold(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64) -> u64 {
    let end_us = scene.now_us + from.expiry_ms * 1000;
    let written_before = kept.record.as_ref().map_or(0, |record| record.written_us);
    kept.record = Some(Record {
        token,
        owner: from.owner.clone(),
        address: from.address.clone(),
        expiry_ms: from.expiry_ms,
        end_us,
        written_us: scene.now_us.max(written_before + 1),
        released: false,
        run: scene.run.to_owned(),
    });
    if from.compat {
        kept.legacy = Some(LegacyKey { value: from.address.clone(), end_us });
    }
    end_us
}
