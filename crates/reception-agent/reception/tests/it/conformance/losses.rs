//! Dead owners, lost records, servers that fail.

use std::time::Duration;

use reception::Scope;

use super::drive::{HeldRecord, Observed, Runner, ids, name, service};
use super::stores::{LIMIT, OwnStore, Store};

/// Allowance on top of a bound, for a busy machine.
pub(crate) const NOISE: Duration = Duration::from_secs(5);

pub(crate) async fn dead_instances_are_removed_within_the_bounds<S: Store>(store: &S) {
    let (own, doomed, other) = (store.dial_for(S::TTL), store.dial_for(S::TTL), store.dial());
    let web = name(&store.unique("web"));
    let both = ["lives", "dies"].map(|id| store.unique(id));
    let [living, dying] = both.each_ref().map(String::as_str);
    let bounds = own.bounds();
    let lives = HeldRecord::register(&own, &service(web.as_str(), living)).await;
    let watch = Observed::of(other.watch(&web));
    watch.until("the one that lives", LIMIT, |observed| ids(observed) == [living]).await;
    let dies = HeldRecord::register(&doomed, &service(web.as_str(), dying)).await;
    watch.until("both", LIMIT, |observed| ids(observed) == [living, dying]).await;
    let leader = Runner::start(&doomed, &service("job", "leader")).await;
    let first = leader.led(LIMIT).await;
    let next = Runner::start(&own, &service("job", "next")).await;
    // Longer than a record lasts without renewal.
    tokio::time::sleep(S::TTL * 3 / 2).await;
    assert_eq!((leader.leads(), next.leads()), (Some(first), None));
    assert_eq!(ids(&other.list(&web, Scope::Passing).await.unwrap()), [living, dying]);

    dies.die().await;
    leader.die().await;
    drop(doomed);
    let (gone, led) = tokio::join!(
        watch.until("the dead to be gone", bounds.instance + NOISE, |observed| ids(observed) == [living]),
        next.led(bounds.leader + NOISE),
    );
    assert!(led > first, "{led} after {first}");
    assert_eq!(gone.instances[0].created, lives.created(), "the living has its first record still");
    assert_eq!(other.list(&web, Scope::Passing).await.unwrap().instances, gone.instances);
    for list in watch.all() {
        assert!(ids(&list).contains(&living), "the living was taken for dead: {:?}", watch.all());
    }
    next.leave().await;
    lives.leave().await;
}

pub(crate) async fn recovers_from_lost_records_and_server_restarts<S: OwnStore>() {
    let mut store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let web = name("web");
    let record = HeldRecord::register(&own, &service("web", "lost")).await;
    let before = record.created();
    let watch = Observed::of(other.watch(&web));
    watch.until("the first record", LIMIT, |observed| ids(observed) == ["lost"]).await;

    // The record is removed externally; its owner notices and registers again.
    store.lose(&record.service).await;
    let after = record.created_after(before).await;
    watch
        .until("the second record", LIMIT, |observed| {
            observed.instances.iter().any(|one| one.created == after)
        })
        .await;
    assert_eq!(ids(&other.list(&web, Scope::Passing).await.unwrap()), ["lost"], "one id, one record");

    let known = watch.all().len();
    let while_down = async || {
        if S::KEEPS {
            let answer = other.list(&web, Scope::Passing).await;
            assert!(answer.is_err(), "a server that is down says nothing, and not {answer:?}");
            // Long enough that every part has noticed.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    store.restart(while_down).await;
    let more = HeldRecord::register(&own, &service("web", "more")).await;
    let both = watch.until("both after the restart", LIMIT, |observed| {
        let mut ids = ids(observed);
        ids.sort_unstable();
        ids == ["lost", "more"]
    });
    both.await;
    if S::KEEPS {
        for list in &watch.all()[known..] {
            assert!(ids(list).contains(&"lost"), "an outage was taken for an empty list: {:?}", watch.all());
        }
    }
    record.leave().await;
    more.leave().await;
    watch.until("an empty list", LIMIT, |observed| observed.instances.is_empty()).await;
    assert!(other.names().await.unwrap().names.is_empty());
}
