//! Watches under churn: many instances join and leave.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use reception::backend::Backend;
use reception::{Scope, Service, Snapshot};
use testkit::Rng;

use super::drive::{HeldRecord, Observed, ids, name, service};
use super::stores::{LIMIT, Store};

/// Number of sequential joins and leaves.
const SEQUENTIAL: u64 = 200;
/// Number of joins and leaves per concurrent task.
const AT_ONCE: u64 = 50;
const TASKS: u64 = 4;
/// Number of changes in the cancellation test.
const DROPS: u64 = 30;
/// Number of distinct instance ids in the sequential test.
const PLACES: usize = 40;

/// A record's id and creation number, which together are unique.
type RecordKey = (String, u64);
type RecordKeys = BTreeSet<RecordKey>;

fn record_keys(snapshot: &Snapshot) -> RecordKeys {
    snapshot.instances.iter().map(|one| (one.service.id.clone(), one.created)).collect()
}

pub(crate) async fn watch_shows_only_real_states_and_misses_nothing<S: Store>() {
    let store = S::start().await;
    let mut rng = Rng::from_env();
    sequential(&store, &mut rng).await;
    at_once(&store, &mut rng).await;
}

/// Every observed list must be one of the known states, in the right order.
async fn sequential<S: Store>(store: &S, rng: &mut Rng) {
    let (own, other) = (store.dial(), store.dial());
    let web = name(&store.unique("sequential"));
    let watch = Observed::of(other.watch(&web));
    watch.until("an empty list", LIMIT, |observed| observed.instances.is_empty()).await;
    let mut places: Vec<Option<HeldRecord>> = (0..PLACES).map(|_| None).collect();
    let mut states = vec![RecordKeys::new()];
    for _ in 0..SEQUENTIAL {
        let at = usize::try_from(rng.within(0..PLACES as u64)).unwrap();
        let mut state = states.last().unwrap().clone();
        match places[at].take() {
            Some(record) => {
                state.remove(&(record.service.id.clone(), record.created()));
                record.leave().await;
            }
            None => {
                // An id may be reused, with a new creation number.
                let id = store.unique(&format!("place-{at}"));
                let record = HeldRecord::register(&own, &service(web.as_str(), &id)).await;
                assert!(state.insert((record.service.id.clone(), record.created())), "a number came twice");
                places[at] = Some(record);
            }
        }
        states.push(state);
        if rng.percent(5) {
            tokio::time::sleep(Duration::from_millis(rng.within(0..40))).await;
        }
    }
    let truth = states.last().unwrap().clone();
    let last = watch.until("the final list", LIMIT, |observed| record_keys(observed) == truth).await;
    assert_eq!(last.instances, other.list(&web, Scope::Passing).await.unwrap().instances);
    assert_eq!(watch.errors(), [""; 0]);
    let mut at = 0;
    let observed = watch.all();
    for (nth, list) in observed.iter().enumerate() {
        let list = record_keys(list);
        let found = states[at..].iter().position(|state| *state == list);
        let Some(further) = found else {
            panic!(
                "list {nth} of {}: {list:?} is none of the states since the {at}th: {:?}",
                observed.len(),
                states[at]
            );
        };
        at += further;
    }
    for record in places.into_iter().flatten() {
        record.leave().await;
    }
}

/// Only each task's own steps are ordered. No record may appear before it is created, or reappear after it
/// was gone.
async fn at_once<S: Store>(store: &S, rng: &mut Rng) {
    let other = store.dial();
    let web = name(&store.unique("at-once"));
    let watch = Observed::of(other.watch(&web));
    watch.until("an empty list", LIMIT, |observed| observed.instances.is_empty()).await;
    let instance = |task| service(web.as_str(), &store.unique(&format!("task-{task}")));
    let tasks: Vec<_> =
        (0..TASKS).map(|task| tokio::spawn(come_and_go(store.dial(), instance(task), rng.fork()))).collect();
    let (mut ever, mut left) = (RecordKeys::new(), Vec::new());
    for task in tasks {
        let (keys, record) = task.await.unwrap();
        ever.extend(keys);
        left.extend(record);
    }
    let truth: RecordKeys = left.iter().map(|record| (record.service.id.clone(), record.created())).collect();
    watch.until("the final list", LIMIT, |observed| record_keys(observed) == truth).await;
    assert_eq!(watch.errors(), [""; 0]);
    let (mut before, mut gone) = (RecordKeys::new(), RecordKeys::new());
    for list in watch.all() {
        let now = record_keys(&list);
        assert!(now.is_subset(&ever), "never there: {:?}", now.difference(&ever));
        assert!(now.is_disjoint(&gone), "came back: {:?}", now.intersection(&gone));
        let ids: BTreeSet<_> = ids(&list).into_iter().collect();
        assert_eq!(ids.len(), now.len(), "one id twice: {list:?}");
        gone.extend(before.difference(&now).cloned());
        before = now;
    }
    for record in left {
        record.leave().await;
    }
}

/// Returns the keys of all records that it created, and the record that remains at the end.
async fn come_and_go(own: Arc<dyn Backend>, one: Service, mut rng: Rng) -> (RecordKeys, Option<HeldRecord>) {
    let (mut ever, mut record) = (RecordKeys::new(), None::<HeldRecord>);
    for _ in 0..AT_ONCE {
        match record.take() {
            Some(record) => record.leave().await,
            None => {
                let held = HeldRecord::register(&own, &one).await;
                ever.insert((one.id.clone(), held.created()));
                record = Some(held);
            }
        }
        if rng.percent(20) {
            tokio::time::sleep(Duration::from_millis(rng.within(0..10))).await;
        }
    }
    (ever, record)
}

pub(crate) async fn a_dropped_wait_loses_nothing<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let mut rng = Rng::from_env();
    let web = name("web");
    let (mut lists, mut names) = (other.watch(&web), other.watch_names());
    let mut record = None::<HeldRecord>;
    for _ in 0..DROPS {
        let truth: Vec<_> = match record.take() {
            Some(record) => {
                record.leave().await;
                Vec::new()
            }
            None => {
                let held = HeldRecord::register(&own, &service("web", "one")).await;
                let truth = vec![(held.service.id.clone(), held.created())];
                record = Some(held);
                truth
            }
        };
        let truth: RecordKeys = truth.into_iter().collect();
        until_with_drops(
            &mut rng,
            "list",
            async || lists.next().await.unwrap(),
            |list| record_keys(list) == truth,
        )
        .await;
        until_with_drops(
            &mut rng,
            "names",
            async || names.next().await.unwrap(),
            |observed| observed.names.is_empty() == truth.is_empty(),
        )
        .await;
    }
    if let Some(record) = record {
        record.leave().await;
    }
}

/// Waits for the expected value, repeatedly cancelling the wait.
async fn until_with_drops<T: std::fmt::Debug>(
    rng: &mut Rng,
    what: &str,
    mut next: impl AsyncFnMut() -> T,
    is_expected: impl Fn(&T) -> bool,
) {
    let start = tokio::time::Instant::now();
    let limit = testkit::scaled(LIMIT);
    loop {
        // Most waits are cancelled before a response can arrive, or just as it arrives.
        let timeout = async {
            if rng.percent(60) {
                for _ in 0..rng.within(0..30) {
                    tokio::task::yield_now().await;
                }
            } else {
                tokio::time::sleep(Duration::from_millis(rng.within(1..100))).await;
            }
        };
        tokio::select! {
            biased;
            observed = next() => if is_expected(&observed) {
                return;
            },
            () = timeout => {}
        }
        assert!(start.elapsed() < limit, "a dropped wait took a change of the {what} with it");
    }
}
