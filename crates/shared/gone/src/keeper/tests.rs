//! Contenders on a paused clock, against both kinds of store: everything that takes an expiry.

use std::sync::Mutex;

use tokio::time::{sleep, timeout};

use super::*;
use crate::lease::rules::Standing;
use crate::lease::{End, State};
use crate::lock::memory::{Kind, Link, Memory};

const KINDS: [Kind; 2] = [Kind::Rules, Kind::Cas];
const EXPIRY: Duration = Duration::from_secs(30);
/// How much longer than the expiry a failover may take.
const SLACK: Duration = Duration::from_millis(100);

fn contend_with(store: &Memory, expiry: Duration, fresh: bool) -> Handle {
    let options = Options { timing: Timing::of(expiry), fresh, ..Options::default() };
    Keeper::new(Arc::new(store.clone()), "it", options).unwrap().start().unwrap()
}

fn contend(store: &Memory) -> Handle {
    contend_with(store, EXPIRY, true)
}

async fn until(handle: &Handle, condition: impl Fn(&State) -> bool) -> State {
    let mut states = handle.watch();
    let state = timeout(EXPIRY * 3, states.wait_for(condition)).await;
    state.unwrap_or_else(|_| panic!("still {:?}", *handle.watch().borrow())).unwrap().clone()
}

/// Waits until the lease is held, and returns its token.
async fn held(handle: &Handle) -> u64 {
    until(handle, |state| matches!(state, State::Held { .. })).await;
    handle.held().unwrap().0
}

/// Waits until the child has to stop, and returns when it is dead at the latest.
async fn stopping(handle: &Handle) -> Duration {
    let State::Stopping { deadline, .. } =
        until(handle, |state| matches!(state, State::Stopping { .. })).await
    else {
        unreachable!()
    };
    assert_eq!(handle.held(), None, "nothing is acknowledged any more");
    deadline
}

async fn waits(handle: &Handle, behind: Standing) {
    until(handle, |state| matches!(state, State::Waiting { standing, .. } if *standing == Some(behind)))
        .await;
}

/// A holder that uses this link and has renewed a few times, its token, and a waiter on another link.
async fn holder_and_waiter(store: &Memory) -> (Handle, u64, Handle) {
    let holder = contend(store);
    let token = held(&holder).await;
    let waiter = contend(&store.other_link());
    sleep(EXPIRY * 2 + Duration::from_secs(1)).await;
    assert_eq!(holder.held().unwrap().0, token);
    waits(&waiter, Standing::Held).await;
    (holder, token, waiter)
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_is_cut_off_stops_before_another_starts() {
    for (kind, fault) in KINDS.into_iter().flat_map(|kind| [(kind, Link::Silent), (kind, Link::Cut)]) {
        let store = Memory::new(kind);
        let (a, first, b) = holder_and_waiter(&store).await;
        let ((_, deadline), cut) = (a.held().unwrap(), clock::now());
        store.set(fault);
        assert_eq!(stopping(&a).await, deadline, "{kind:?}");
        assert!(clock::now() < deadline, "{kind:?}: its child has no time to stop");
        let second = held(&b).await;
        assert!(second > first, "{kind:?}");
        assert!((deadline..cut + EXPIRY + SLACK).contains(&clock::now()), "{kind:?}, {fault:?}");
        a.child_dead();
        store.set(Link::Up);
        waits(&a, Standing::Held).await;
        drop(b);
        assert!(held(&a).await > second, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_store_is_waited_out_unless_fresh_is_set() {
    for kind in KINDS {
        for (fresh, wait) in [(true, Duration::ZERO), (false, EXPIRY)] {
            let began = clock::now();
            held(&contend_with(&Memory::new(kind), EXPIRY, fresh)).await;
            let took = clock::now() - began;
            assert!((wait..wait + SLACK).contains(&took), "{kind:?}: {took:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn lost_data_is_waited_out_by_those_who_saw_a_holder() {
    for kind in KINDS {
        let store = Memory::new(kind);
        let (_a, first, b) = holder_and_waiter(&store).await;
        let lost = clock::now();
        store.set(Link::Cut);
        store.lose_data();
        assert!(held(&b).await > first, "{kind:?}: the store forgot the token, the waiter did not");
        assert!(clock::now() - lost >= EXPIRY, "{kind:?}: an empty store was trusted");
    }
}

#[tokio::test(start_paused = true)]
async fn an_ended_ttl_session_is_no_overlap() {
    let store = Memory::new(Kind::Cas);
    let (a, first, b) = holder_and_waiter(&store).await;
    let ((_, deadline), ended) = (a.held().unwrap(), clock::now());
    store.end_ttl_sessions();
    stopping(&a).await;
    assert!(clock::now() - ended <= Timing::of(EXPIRY).extend_every, "lost at the next renewal");
    assert!(held(&b).await > first);
    assert!(clock::now() >= deadline, "a's child may still run");
    a.child_dead();
    waits(&a, Standing::Held).await;
}

#[tokio::test(start_paused = true)]
async fn another_expiry_is_refused_only_while_the_holder_lives() {
    for kind in KINDS {
        let store = Memory::new(kind);
        let a = contend(&store);
        let first = held(&a).await;
        let other = || contend_with(&store.other_link(), EXPIRY * 2, true);
        until(&other(), |state| *state == State::Ended(End::OtherExpiry { recorded: EXPIRY })).await;
        store.set(Link::Cut);
        sleep(EXPIRY).await;
        assert!(held(&other()).await > first, "{kind:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_does_not_end_is_dropped_at_the_deadline() {
    let store = Memory::new(Kind::Rules);
    let a = contend(&store);
    held(&a).await;
    let (_, deadline) = a.held().unwrap();
    store.set(Link::Silent);
    let (alive, mut dropped) = mpsc::channel::<()>(1);
    let mut alive = Some(alive);
    tokio::spawn(a.run_while_held(move |_| {
        let alive = alive.take();
        async move {
            let _alive = alive;
            std::future::pending().await
        }
    }));
    timeout(EXPIRY, dropped.recv()).await.unwrap();
    assert!(clock::now().abs_diff(deadline) <= Duration::from_millis(1));
}

#[tokio::test(start_paused = true)]
async fn work_runs_one_at_a_time_while_links_break() {
    let mut rng = testkit::Rng::from_env();
    for kind in KINDS {
        let store = Memory::new(kind);
        let links = [(); 3].map(|()| store.other_link());
        // The token of each start and of each end.
        let events = Arc::new(Mutex::new(Vec::new()));
        let tasks = links.each_ref().map(|link| {
            let events = events.clone();
            tokio::spawn(contend(link).run_while_held(move |turn| {
                let events = events.clone();
                async move {
                    events.lock().unwrap().push(turn.token);
                    turn.stopping().await;
                    assert!(!turn.is_held());
                    events.lock().unwrap().push(turn.token);
                }
            }))
        });
        for _ in 0..200 {
            let link = rng.pick(&links);
            link.set(*rng.pick(&[Link::Cut, Link::Silent]));
            sleep(EXPIRY * rng.within(1..150) as u32 / 100).await;
            link.set(Link::Up);
        }
        sleep(EXPIRY * 2).await;
        let events = events.lock().unwrap();
        let terms: Vec<&[u64]> = events.chunks(2).collect();
        let grow = terms.windows(2).all(|pair| pair[0][0] == pair[0][1] && pair[0][1] < pair[1][0]);
        assert!(grow, "{kind:?}: two at once, or a token that did not grow: {events:?}");
        assert!(
            terms.len() > 5 && events.len() % 2 == 1,
            "{kind:?}: somebody holds it in the end: {events:?}"
        );
        assert!(tasks.iter().all(|task| !task.is_finished()), "{kind:?}: a contender ended");
    }
}
