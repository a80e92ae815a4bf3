//! The rules of the store: how each request changes the record.
//!
//! **The store grants a lease only if the last one was released, or if the contender has watched the record stay
//! unchanged for a whole expiry.** The contender measures that on its own clock. The store's clock never frees a
//! lease, because it can be stepped, and changes with a failover.
//!
//! A store that may have lost a lease first writes a *quarantine*: a record without an owner, which contenders wait
//! out like any other. That gives a holder which the store does not know of the time to renew or to stop. Only a
//! contender that asks with `fresh` can skip it.
//!
//! [`decide`] defines the rules. The file driver and the simulated store call it. The Redis driver has the same rules
//! as Lua scripts, and a test compares the two.

pub use super::protocol::{Contender, Reply, Request, Seen, Standing, View};
pub(crate) use super::record::ViewOf;
pub use super::record::{Kept, LegacyKey, Record, Scene};

/// The fields of [`Request::Acquire`].
#[derive(Clone, Copy)]
struct AcquireRequest<'a> {
    observed: Option<&'a Seen>,
    floor: u64,
    fresh: bool,
}

/// Applies a request to the stored state. Returns the response, and whether to announce a release.
pub fn decide(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, request: &Request) -> (Reply, bool) {
    // Unlike the record, the legacy key has a TTL.
    kept.legacy.take_if(|key| key.end_us <= scene.now_us);

    let reply = match *request {
        Request::Acquire { ref observed, floor, fresh } => {
            acquire(kept, scene, from, AcquireRequest { observed: observed.as_ref(), floor, fresh })
        }
        Request::Renew { token, end_us } => renew(kept, scene, from, token, end_us),
        Request::Release { token } => release(kept, scene, from, token),
        Request::Read => read(kept, scene, from),
    };

    let announces_release = reply == Reply::Released;
    (reply, announces_release)
}

fn acquire(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, request: AcquireRequest<'_>) -> Reply {
    if may_have_lost_a_lease(kept, scene, request) {
        write_quarantine(kept, scene, from, request.floor);
    }

    if let Some(record) = &kept.record
        && !is_available(record, request.observed)
    {
        return if has_conflicting_expiry(record, scene, from) {
            Reply::OtherExpiry { recorded_ms: record.expiry_ms }
        } else {
            Reply::Busy(kept.view(scene, ViewOf::Record))
        };
    }
    if from.compat && kept.legacy.is_some() {
        return Reply::Busy(kept.view(scene, ViewOf::LegacyKey));
    }

    let token = next_token(kept, scene, request.floor);
    let end_us = write_lease(kept, scene, from, token);
    Reply::Acquired { token, end_us }
}

/// Whether a runner may hold a lease that the record does not show.
///
/// That is so if the record is missing, if it is older than a lease that the contender has seen, or if another server
/// process wrote it. With `fresh`, the contender accepts the risk of the first two.
fn may_have_lost_a_lease(kept: &Kept, scene: &Scene<'_>, request: AcquireRequest<'_>) -> bool {
    let Some(record) = &kept.record else { return !request.fresh };

    let is_outdated = record.token < request.floor;
    !record.is_from_this_server(scene) || (is_outdated && !request.fresh)
}

/// Whether no child can be alive under this record: its holder has released it, or the contender has waited out exactly
/// this state.
fn is_available(record: &Record, observed: Option<&Seen>) -> bool {
    record.released || observed == Some(&record.seen())
}

/// Whether the contender is refused for its expiry. Waiting for one expiry is safe only if all runners mean the same
/// time by it. But only a live holder forces its expiry on others, or the setting could never be changed.
fn has_conflicting_expiry(record: &Record, scene: &Scene<'_>, from: &Contender) -> bool {
    record.has_live_owner(scene) && record.expiry_ms != from.expiry_ms
}

/// A token above the record's and above all that the contender has seen. The store's time in milliseconds is a lower
/// bound too, so that tokens still grow when both have forgotten the last one.
fn next_token(kept: &Kept, scene: &Scene<'_>, floor: u64) -> u64 {
    let highest_known = kept.last_token().max(floor);
    (highest_known + 1).max(scene.now_us / 1000)
}

fn renew(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64, end_us: u64) -> Reply {
    let is_taken_by_legacy_node =
        from.compat && kept.legacy.as_ref().is_some_and(|key| key.value != from.address);
    if is_taken_by_legacy_node {
        return Reply::Lost(kept.view(scene, ViewOf::LegacyKey));
    }
    if !may_renew(kept, scene, from, token, end_us) {
        return Reply::Lost(kept.view(scene, ViewOf::Record));
    }

    Reply::Renewed { end_us: write_lease(kept, scene, from, token) }
}

/// Whether the contender still holds the lease with this token, which the store last said would end at `end_us`.
///
/// A record with an owner that this server wrote decides that. With any other record, or none, the store has lost track
/// of the holder. It then takes the contender's word, so that a restart of the store does not stop the job. That is
/// safe until the lease ends, because no other contender can have waited out a quarantine before then.
fn may_renew(kept: &Kept, scene: &Scene<'_>, from: &Contender, token: u64, end_us: u64) -> bool {
    let is_in_time = scene.now_us < end_us;

    match &kept.record {
        Some(record) if record.is_from_this_server(scene) && record.has_owner() => {
            record.is_lease_of(&from.owner, token)
        }
        // A greater token shows that there has been a later lease.
        Some(record) => record.token <= token && is_in_time,
        None => is_in_time,
    }
}

/// Unlike a renewal, a release is never taken on trust. It lets a successor start at once, and a record from another
/// server may hide a later lease.
fn release(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64) -> Reply {
    let own_record = kept
        .record
        .as_mut()
        .filter(|record| record.is_lease_of(&from.owner, token) && record.is_from_this_server(scene));
    let Some(record) = own_record else {
        return Reply::Lost(kept.view(scene, ViewOf::Record));
    };

    record.released = true;
    record.end_us = scene.now_us;
    record.written_us = next_write_time(record.written_us, scene);

    if from.compat {
        kept.legacy.take_if(|key| key.value == from.address);
    }
    Reply::Released
}

fn read(kept: &Kept, scene: &Scene<'_>, from: &Contender) -> Reply {
    let subject =
        if from.compat && is_held_by_legacy_node(kept) { ViewOf::LegacyKey } else { ViewOf::Record };
    Reply::Shown(kept.view(scene, subject))
}

/// Whether a legacy node has set the legacy key. The holder in the record sets that key too, to its own address.
fn is_held_by_legacy_node(kept: &Kept) -> bool {
    let Some(key) = &kept.legacy else { return false };

    let is_set_by_holder =
        kept.record.as_ref().is_some_and(|record| !record.released && record.address == key.value);
    !is_set_by_holder
}

/// Replaces the record with a quarantine. It keeps the highest known token, and the expiry of the old record, since
/// the unknown holder probably uses that one.
///
/// A quarantine begins again whenever a contender names a newer token than the one in it, so a job can pause for
/// longer than one expiry.
fn write_quarantine(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, floor: u64) {
    let expiry_ms = kept.record.as_ref().map_or(from.expiry_ms, |record| record.expiry_ms);

    kept.record = Some(Record {
        token: kept.last_token().max(floor),
        owner: String::new(),
        address: String::new(),
        expiry_ms,
        end_us: scene.now_us + expiry_ms * 1000,
        written_us: scene.now_us,
        released: false,
        run: scene.run.to_owned(),
    });
}

/// Records that the contender holds the lease for one expiry from now. Returns its end.
fn write_lease(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, token: u64) -> u64 {
    let end_us = scene.now_us + from.expiry_ms * 1000;
    let last_written_us = kept.record.as_ref().map_or(0, |record| record.written_us);

    kept.record = Some(Record {
        token,
        owner: from.owner.clone(),
        address: from.address.clone(),
        expiry_ms: from.expiry_ms,
        end_us,
        written_us: next_write_time(last_written_us, scene),
        released: false,
        run: scene.run.to_owned(),
    });

    // Legacy nodes know nothing of the record. Only their key keeps them from starting.
    if from.compat {
        kept.legacy = Some(LegacyKey { value: from.address.clone(), end_us });
    }
    end_us
}

/// The time to record for a write. It is later than the last one even if the store's clock stands still or was set
/// back, because a renewal that left the record unchanged would not make the waiting runners start over.
fn next_write_time(last_written_us: u64, scene: &Scene<'_>) -> u64 {
    scene.now_us.max(last_written_us + 1)
}
