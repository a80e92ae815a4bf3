//! Decides whether a contender may acquire the lease, from one read of the store. It does no I/O.
//!
//! These are the [rules of the store](crate::lease::rules) in a form for compare-and-set. **The lease is granted only
//! if it was released, or if the contender has waited out exactly this record.**

use crate::lease::rules::{Contender, Reply, Request, Seen};

use super::record::LeaseRecord;
use super::state::StoredState;

/// What to do about an acquire request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AcquireDecision {
    /// The store may have lost a lease. Write this record without an owner, which contenders must wait out.
    Quarantine {
        record: LeaseRecord,
        /// The contender asked with `fresh`, so it may acquire the lease as soon as it has written the record.
        skips_wait: bool,
    },
    /// The lease is not available now.
    Refuse(Reply),
    /// The lease is available. Write this record with a new TTL session.
    Take(LeaseRecord),
}

/// Decides an acquire request. `nonce` is random, and becomes the write number of a new record.
pub(super) fn decide_acquire(
    state: &StoredState,
    from: &Contender,
    request: &Request,
    nonce: u32,
) -> AcquireDecision {
    let Request::Acquire { ref observed, floor, fresh } = *request else {
        return AcquireDecision::Refuse(Reply::Shown(state.view()));
    };

    // A new id cannot be told from one whose record was lost while its holder still runs.
    let Some(record) = &state.record else {
        let quarantine = LeaseRecord::unowned(floor, from.expiry_ms, nonce);
        return AcquireDecision::Quarantine { record: quarantine, skips_wait: fresh };
    };
    if is_outdated(record, floor) && !fresh {
        let quarantine = LeaseRecord::unowned(floor, record.expiry_ms, nonce);
        return AcquireDecision::Quarantine { record: quarantine, skips_wait: false };
    }

    if is_available(record, observed.as_ref()) {
        let token = next_token(record, floor, state.clock_ms);
        let lease = LeaseRecord::held(token, &from.owner, &from.address, from.expiry_ms, nonce);
        return AcquireDecision::Take(lease);
    }

    // Only a live holder forces its expiry on others, or the setting could never be changed.
    if state.has_live_holder() && record.expiry_ms != from.expiry_ms {
        return AcquireDecision::Refuse(Reply::OtherExpiry { recorded_ms: record.expiry_ms });
    }
    AcquireDecision::Refuse(Reply::Busy(state.view()))
}

/// Whether the contender has seen a later lease than this record. The store was then restored from an older copy, and
/// the holder of that later lease may still be running.
fn is_outdated(record: &LeaseRecord, floor: u64) -> bool {
    record.token < floor
}

/// Whether no child can be alive under this record: its holder has released it, or the contender has waited out exactly
/// this state.
fn is_available(record: &LeaseRecord, observed: Option<&Seen>) -> bool {
    record.released || observed == Some(&record.seen())
}

/// A token above the record's and above all that the contender has seen. The server's clock is a lower bound too, so
/// that tokens still grow when both have forgotten the last one.
fn next_token(record: &LeaseRecord, floor: u64, clock_ms: u64) -> u64 {
    let highest_known = record.token.max(floor);
    (highest_known + 1).max(clock_ms)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::lease::rules::Standing;
    use crate::lock::cas_store::record::Rewrite;

    fn contender(owner: &str, expiry_ms: u64) -> Contender {
        Contender { owner: owner.into(), address: String::new(), expiry_ms, compat: false }
    }

    fn ask(observed: Option<Seen>, floor: u64, fresh: bool) -> Request {
        Request::Acquire { observed, floor, fresh }
    }

    fn state(record: LeaseRecord, ttl_session: bool) -> StoredState {
        let ttl_session = ttl_session.then(|| "session".to_owned());
        StoredState { record: Some(record), version: 7, ttl_session, index: 9, clock_ms: 1000 }
    }

    #[test]
    fn an_unreleased_lease_must_stay_unchanged_for_an_expiry_with_or_without_a_ttl_session() {
        let record = LeaseRecord::held(5, "a", "", 10_000, 1);
        for has_ttl_session in [true, false] {
            let state = state(record.clone(), has_ttl_session);
            let Refuse(Reply::Busy(view)) =
                decide_acquire(&state, &contender("b", 10_000), &ask(None, 0, false), 2)
            else {
                panic!("taken from a holder that may live")
            };
            let standing = if has_ttl_session { Standing::Held } else { Standing::Quarantine };
            assert_eq!((view.standing, view.remaining), (standing, Duration::from_secs(10)));
            let mut renewed = state.clone();
            renewed.record.as_mut().unwrap().written += 1;
            let request = ask(Some(view.seen), 0, false);
            assert!(matches!(
                decide_acquire(&renewed, &contender("b", 10_000), &request, 2),
                Refuse(Reply::Busy(_))
            ));
            let AcquireDecision::Take(taken) = decide_acquire(&state, &contender("b", 10_000), &request, 2)
            else {
                panic!()
            };
            assert_eq!((taken.token, taken.owner.as_str()), (1000, "b"), "not below the server's clock");
        }
    }

    #[test]
    fn another_server_shows_the_same_write_as_a_new_state_and_repeats_no_lost_write() {
        let kept = LeaseRecord::held(5, "a", "", 10_000, 1);
        let lost = kept.clone().rewritten(Rewrite::Renewal);
        let doubted = kept.clone().doubted(77);
        assert_ne!(doubted.seen(), kept.seen());
        let position = doubted.seen().position();
        assert_eq!((position.token, position.write), (5, 1));
        let renewed = doubted.rewritten(Rewrite::Renewal);
        assert_eq!(LeaseRecord::from_json("job", &renewed.to_json()).unwrap(), renewed);
        for earlier in [kept, lost] {
            assert_ne!(renewed.seen(), earlier.seen());
        }
    }

    #[test]
    fn another_expiry_is_refused_only_while_the_holder_lives() {
        let record = LeaseRecord::held(5, "a", "", 10_000, 1);
        let other = contender("b", 20_000);
        let refused = Refuse(Reply::OtherExpiry { recorded_ms: 10_000 });
        assert_eq!(decide_acquire(&state(record.clone(), true), &other, &ask(None, 0, false), 2), refused);
        assert!(matches!(
            decide_acquire(&state(record.clone(), false), &other, &ask(None, 0, false), 2),
            Refuse(Reply::Busy(_))
        ));
        let free = state(record.rewritten(Rewrite::Release), false);
        assert!(matches!(decide_acquire(&free, &other, &ask(None, 0, false), 2), AcquireDecision::Take(_)));
    }

    #[test]
    fn a_store_that_lost_a_known_lease_is_quarantined() {
        let from = contender("b", 10_000);
        let AcquireDecision::Quarantine { record, skips_wait: false } =
            decide_acquire(&StoredState::default(), &from, &ask(None, 40, false), 2)
        else {
            panic!("an empty store is trusted")
        };
        assert_eq!((record.token, record.expiry_ms, record.owner.as_str()), (40, 10_000, ""));
        // A released record that is older than the contender's last lease is not trusted.
        let old = state(LeaseRecord::held(5, "a", "", 10_000, 1).rewritten(Rewrite::Release), false);
        assert!(matches!(
            decide_acquire(&old, &from, &ask(None, 6, false), 2),
            AcquireDecision::Quarantine { skips_wait: false, .. }
        ));
        assert!(matches!(decide_acquire(&old, &from, &ask(None, 5, false), 2), AcquireDecision::Take(_)));
        // With `fresh`, the contender accepts the risk.
        let fresh = decide_acquire(&StoredState::default(), &from, &ask(None, 0, true), 2);
        assert!(matches!(fresh, AcquireDecision::Quarantine { skips_wait: true, .. }));
    }

    #[test]
    fn tokens_grow_above_the_record_the_contender_and_the_clock() {
        let free = |token| LeaseRecord::held(token, "a", "", 10_000, 1).rewritten(Rewrite::Release);
        for (token, floor, above) in [(5, 0, 999), (2000, 0, 2000), (5, 5, 5), (3000, 3000, 3000)] {
            let verdict =
                decide_acquire(&state(free(token), false), &contender("b", 1), &ask(None, floor, false), 2);
            let AcquireDecision::Take(taken) = verdict else { panic!() };
            assert!(taken.token > above, "{} after {token}", taken.token);
        }
    }

    use AcquireDecision::Refuse;
}
