//! Lists, watches and service names.

use std::time::Duration;

use reception::backend::Renewal;
use reception::{Attributes, Scope, Service};

use super::drive::{HeldRecord, Observed, Runner, ids, name, service};
use super::stores::{LIMIT, Store};

/// Timeout for changes that must arrive by an event, not by polling.
const AT_ONCE: Duration = Duration::from_secs(10);

pub(crate) async fn ids_are_the_same_everywhere<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    // Their exact form is the subject. No other test may register them in the shared Consul.
    for id in
        ["plain", "6f1e2d3c-0000-4000-8000-00000000000a", "with blank%2F", "ä\u{1F600}", &"x".repeat(200)]
    {
        let web = service(&store.unique("web"), id);
        let watch = Observed::of(other.watch(&web.name));
        let record = HeldRecord::register(&own, &web).await;
        let list = other.list(&web.name, Scope::Passing).await.unwrap();
        assert_eq!(list.instances.len(), 1, "{list:?}");
        assert_eq!(list.instances[0].service, web);
        assert_eq!(list.instances[0].created, record.created());
        let observed = watch.until("the instance", AT_ONCE, |observed| !observed.instances.is_empty()).await;
        assert_eq!(observed.instances, list.instances);
        assert_eq!(observed.index, list.index, "one list, one index");
        record.leave().await;

        let job = service("job", id);
        let candidate = Runner::start(&own, &job).await;
        let token = candidate.led(LIMIT).await;
        let leader = other.leader(&job.name).await.unwrap().expect("it leads");
        assert_eq!((&leader.service, leader.token), (&job, token));
        candidate.leave().await;
        assert_eq!(other.leader(&job.name).await.unwrap(), None);
    }
}

pub(crate) async fn lists_and_names_say_what_is_there<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let web = name("web");
    assert!(other.problems().is_empty(), "{:?}", other.problems());
    // An empty store is not an error.
    assert!(other.list(&web, Scope::Passing).await.unwrap().instances.is_empty());
    assert!(other.list(&web, Scope::All).await.unwrap().instances.is_empty());
    assert!(other.names().await.unwrap().names.is_empty());
    assert_eq!(other.leader(&web).await.unwrap(), None);
    let (watch, names) = (Observed::of(other.watch(&web)), Observed::of(other.watch_names()));
    watch.until("an empty list", AT_ONCE, |observed| observed.instances.is_empty()).await;
    names.until("no names", AT_ONCE, |observed| observed.names.is_empty()).await;

    let records = order_is_that_of_creation(&own, &other, &watch).await;
    attributes_are_any_text(&own, &other).await;

    // Only names with instances are listed, sorted. The ids differ because Consul requires them to be unique
    // across names.
    let more = [
        HeldRecord::register(&own, &service("a b%", "1")).await,
        HeldRecord::register(&own, &service(".hidden", "2")).await,
        HeldRecord::register(&own, &service("ä", "3")).await,
    ];
    let expected = [".hidden", "a b%", "web", "ä"].map(name).to_vec();
    let observed = names.until("four names", AT_ONCE, |observed| observed.names == expected).await;
    assert_eq!(other.names().await.unwrap(), observed);
    for record in more {
        record.leave().await;
    }
    names.until("one name", AT_ONCE, |observed| observed.names == [web.clone()]).await;

    // An instance that leaves is gone from every list at once.
    let full = other.list(&web, Scope::Passing).await.unwrap();
    for (gone, record) in records.into_iter().enumerate() {
        record.leave().await;
        let rest = other.list(&web, Scope::Passing).await.unwrap();
        assert_eq!(ids(&rest), &ids(&full)[gone + 1..]);
        assert_ne!(rest.index, full.index);
        watch.until("one less", AT_ONCE, |observed| observed.instances == rest.instances).await;
    }
    names.until("no name", AT_ONCE, |observed| observed.names.is_empty()).await;
    assert_eq!((watch.errors(), names.errors()), (vec![], vec![]));
}

async fn order_is_that_of_creation(
    own: &std::sync::Arc<dyn reception::backend::Backend>,
    other: &std::sync::Arc<dyn reception::backend::Backend>,
    watch: &Observed<reception::Snapshot>,
) -> Vec<HeldRecord> {
    let mut records = Vec::new();
    // The ids sort differently from their creation order.
    let expected: Vec<String> = (0..12).map(|number| format!("{}-{number}", (number * 7) % 12)).collect();
    for id in &expected {
        let before = other.list(&name("web"), Scope::Passing).await.unwrap();
        records.push(HeldRecord::register(own, &service("web", id)).await);
        let list = other.list(&name("web"), Scope::Passing).await.unwrap();
        assert_ne!(before.index, list.index);
    }
    let list = other.list(&name("web"), Scope::Passing).await.unwrap();
    assert_eq!(ids(&list), expected);
    assert!(list.instances.iter().is_sorted_by(|a, b| a.created < b.created), "{list:?}");
    let observed =
        watch.until("all of them", AT_ONCE, |observed| observed.instances.len() == expected.len()).await;
    assert_eq!(observed.instances, list.instances);
    assert_eq!(other.list(&name("web"), Scope::All).await.unwrap().instances, list.instances);
    records
}

async fn attributes_are_any_text(
    own: &std::sync::Arc<dyn reception::backend::Backend>,
    other: &std::sync::Arc<dyn reception::backend::Backend>,
) {
    let odd = [
        ("", ""),
        ("a \"quote\"\\", "line\nbreak\ttab\u{0}nul\u{1F600}"),
        ("key/with:all=sorts", "ünïcödé \u{2028}"),
    ];
    let odd: Attributes = odd.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let large: Attributes = [("large".to_owned(), "ä".repeat(30 * 1024))].into();
    for (id, attributes) in [("none", Attributes::new()), ("odd", odd), ("large", large)] {
        let one = service("attributes", id).with_attributes(attributes).unwrap();
        let record = HeldRecord::register(own, &one).await;
        let list = other.list(&one.name, Scope::Passing).await.unwrap();
        assert_eq!(list.instances.len(), 1);
        assert!(list.instances[0].service == one, "{id} came back as another");
        record.leave().await;
    }
}

/// Number of updates to one record.
const CHANGES: u16 = 20;

pub(crate) async fn values_change_without_a_gap<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let web = name(&store.unique("web"));
    let whole = ["before", "changes", "after"].map(|id| store.unique(id));
    let [first, changes, last] = whole.each_ref().map(String::as_str);
    let before = HeldRecord::register(&own, &service(web.as_str(), first)).await;
    let with = |port: u16| {
        let attributes: Attributes = [("port".to_owned(), format!("is {port}"))].into();
        Service { port, ..service(web.as_str(), changes).with_attributes(attributes).unwrap() }
    };
    let mut record = own.register(&with(1));
    assert!(record.update().await.is_err(), "there is no record yet");
    // Values set before registration are the ones registered.
    record.set(&with(2));
    let created = record.enter().await.unwrap().created;
    let after = HeldRecord::register(&own, &service(web.as_str(), last)).await;
    let watch = Observed::of(other.watch(&web));
    watch.until("all of them", AT_ONCE, |observed| ids(observed) == whole).await;
    for port in 3..CHANGES {
        record.set(&with(port));
        record.update().await.unwrap();
        record.update().await.unwrap();
        let list = other.list(&web, Scope::Passing).await.unwrap();
        assert_eq!((ids(&list), &list.instances[1].service), (vec![first, changes, last], &with(port)));
        assert_eq!(list.instances[1].created, created, "its number stays");
        let observed =
            watch.until("the change", AT_ONCE, |observed| observed.instances == list.instances).await;
        assert_eq!(observed.index, list.index);
        assert!(matches!(record.renew().await.unwrap(), Renewal::Kept(_)), "it still stands");
    }
    // An existing record is adopted, and gets the values set in the meantime.
    record.set(&with(CHANGES));
    assert_eq!(record.enter().await.unwrap().created, created);
    watch
        .until("the last change", AT_ONCE, |observed| {
            observed.instances.iter().any(|one| one.service == with(CHANGES) && one.created == created)
        })
        .await;
    let observed = watch.all();
    let ports: Vec<u16> = observed.iter().map(|list| list.instances[1].service.port).collect();
    assert!(ports.is_sorted(), "old values came back: {ports:?}");
    for list in &observed {
        assert_eq!(ids(list), whole, "a list without it was seen");
    }
    // Old values must not reappear during or after the removal either.
    record.leave().await.unwrap();
    watch.until("one less", AT_ONCE, |observed| ids(observed) == [first, last]).await;
    assert!(record.update().await.is_err(), "it has left");
    assert_eq!(ids(&other.list(&web, Scope::All).await.unwrap()), [first, last]);
    for list in &watch.all()[observed.len()..] {
        assert!(list.instances.iter().all(|one| one.service == with(CHANGES) || one.service.port == 1000));
    }
    record.enter().await.unwrap();
    let back = watch.until("it to be back", AT_ONCE, |observed| observed.instances.len() == 3).await;
    assert_eq!(back.instances.iter().find(|one| one.service.id == changes).unwrap().service, with(CHANGES));
    record.leave().await.unwrap();
    for record in [before, after] {
        record.leave().await;
    }
    assert_eq!(watch.errors(), [""; 0]);
}
