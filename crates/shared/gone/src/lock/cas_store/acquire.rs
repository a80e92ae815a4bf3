//! Decides whether a contender may acquire the lease. No I/O.

use std::time::Duration;

use crate::lease::rules::{Contender, Reply, Request, Seen, Standing, View};

use super::record::LeaseRecord;

/// Everything stored for one id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoredState {
    pub(crate) record: Option<LeaseRecord>,
    /// The record's version, for compare-and-set; zero when there is none.
    pub(crate) version: u64,
    /// The TTL session of the holder, while it lives.
    pub(crate) ttl_session: Option<String>,
    /// Index of the store, to watch for later changes.
    pub(crate) index: u64,
    /// The server's clock in milliseconds, a lower bound for tokens; zero when unknown.
    pub(crate) clock_ms: u64,
}

/// The outcome of an acquire request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AcquireDecision {
    /// The store lost data. Write this record without an owner; others must wait until it has been unchanged
    /// for its expiry.
    Quarantine {
        /// The record to write.
        record: LeaseRecord,
        /// Acquire the lease immediately (`fresh`).
        take: bool,
    },
    /// The lease is not available now.
    Refuse(Reply),
    /// The lease is free. Write this record with a new TTL session.
    Take(LeaseRecord),
}

/// Decides an acquire request; `nonce` is random.
pub(crate) fn decide_acquire(
    state: &StoredState,
    from: &Contender,
    request: &Request,
    nonce: u32,
) -> AcquireDecision {
    let Request::Acquire { observed, floor, fresh } = request else {
        return AcquireDecision::Refuse(Reply::Shown(state.view()));
    };
    let Some(record) = &state.record else {
        return AcquireDecision::Quarantine {
            record: LeaseRecord::unowned(*floor, from.expiry_ms, nonce),
            take: *fresh,
        };
    };
    // The contender has seen a later lease than this record, so the store was restored from an older copy.
    if record.token < *floor && !fresh {
        return AcquireDecision::Quarantine {
            record: LeaseRecord::unowned(*floor, record.expiry_ms, nonce),
            take: false,
        };
    }
    if record.released || observed.as_ref() == Some(&state_id(record)) {
        // Greater than every known token, and not below the server's clock.
        let token = (record.token.max(*floor) + 1).max(state.clock_ms);
        return AcquireDecision::Take(LeaseRecord::held(
            token,
            &from.owner,
            &from.address,
            from.expiry_ms,
            nonce,
        ));
    }
    if state.is_held() && record.expiry_ms != from.expiry_ms {
        return AcquireDecision::Refuse(Reply::OtherExpiry { recorded_ms: record.expiry_ms });
    }
    AcquireDecision::Refuse(Reply::Busy(state.view()))
}

/// Identifies a record's state. Excludes the version, which also changes when a TTL session ends.
fn state_id(record: &LeaseRecord) -> Seen {
    let LeaseRecord { doubted_by, released, token, written, .. } = record;
    Seen(format!("{doubted_by:?}/{released}/{token}/{written}"))
}

impl StoredState {
    /// Whether there is a holder with a live TTL session.
    fn is_held(&self) -> bool {
        let record = self.record.as_ref();
        self.ttl_session.is_some()
            && record.is_some_and(|record| !record.owner.is_empty() && !record.released)
    }

    /// The view for a reply.
    pub(crate) fn view(&self) -> View {
        let Some(record) = &self.record else {
            return View {
                standing: Standing::Unknown,
                token: 0,
                owner: String::new(),
                address: String::new(),
                expiry: Duration::ZERO,
                remaining: Duration::ZERO,
                seen: Seen(String::new()),
            };
        };
        let expiry = Duration::from_millis(record.expiry_ms);
        let standing = match record {
            record if record.released => Standing::Free,
            // The holder's TTL session has ended, but its lease may still run.
            _ if !self.is_held() => Standing::Quarantine,
            _ => Standing::Held,
        };
        View {
            standing,
            token: record.token,
            owner: record.owner.clone(),
            address: record.address.clone(),
            expiry,
            remaining: if record.released { Duration::ZERO } else { expiry },
            seen: state_id(record),
        }
    }

    /// The same request from a contender that has observed this state for a whole expiry.
    pub(crate) fn as_if_observed(&self, request: &Request) -> Request {
        match (request, &self.record) {
            (Request::Acquire { floor, fresh, .. }, Some(record)) => {
                Request::Acquire { observed: Some(state_id(record)), floor: *floor, fresh: *fresh }
            }
            _ => request.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let lost = kept.clone().rewritten(false);
        let doubted = kept.clone().doubted(77);
        assert_ne!(state_id(&doubted), state_id(&kept));
        let position = state_id(&doubted).position();
        assert_eq!((position.token, position.write), (5, 1));
        let renewed = doubted.rewritten(false);
        assert_eq!(LeaseRecord::from_json("job", &renewed.to_json()).unwrap(), renewed);
        for earlier in [kept, lost] {
            assert_ne!(state_id(&renewed), state_id(&earlier));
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
        let free = state(record.rewritten(true), false);
        assert!(matches!(decide_acquire(&free, &other, &ask(None, 0, false), 2), AcquireDecision::Take(_)));
    }

    #[test]
    fn a_store_that_lost_a_known_lease_is_quarantined() {
        let from = contender("b", 10_000);
        let AcquireDecision::Quarantine { record, take: false } =
            decide_acquire(&StoredState::default(), &from, &ask(None, 40, false), 2)
        else {
            panic!("an empty store is trusted")
        };
        assert_eq!((record.token, record.expiry_ms, record.owner.as_str()), (40, 10_000, ""));
        // A released record that is older than the contender's last lease is not trusted.
        let old = state(LeaseRecord::held(5, "a", "", 10_000, 1).rewritten(true), false);
        assert!(matches!(
            decide_acquire(&old, &from, &ask(None, 6, false), 2),
            AcquireDecision::Quarantine { take: false, .. }
        ));
        assert!(matches!(decide_acquire(&old, &from, &ask(None, 5, false), 2), AcquireDecision::Take(_)));
        // With `fresh`, the contender accepts the risk.
        let fresh = decide_acquire(&StoredState::default(), &from, &ask(None, 0, true), 2);
        assert!(matches!(fresh, AcquireDecision::Quarantine { take: true, .. }));
    }

    #[test]
    fn tokens_grow_above_the_record_the_contender_and_the_clock() {
        let free = |token| LeaseRecord::held(token, "a", "", 10_000, 1).rewritten(true);
        for (token, floor, above) in [(5, 0, 999), (2000, 0, 2000), (5, 5, 5), (3000, 3000, 3000)] {
            let verdict =
                decide_acquire(&state(free(token), false), &contender("b", 1), &ask(None, floor, false), 2);
            let AcquireDecision::Take(taken) = verdict else { panic!() };
            assert!(taken.token > above, "{} after {token}", taken.token);
        }
    }

    use AcquireDecision::Refuse;
}
