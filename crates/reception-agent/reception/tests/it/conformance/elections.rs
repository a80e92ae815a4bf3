//! Elections: one leader at a time, each with a larger token.

use std::time::Duration;

use testkit::eventually;

use super::drive::{Runner, name, service};
use super::stores::{LIMIT, Store};

const HAND_OVERS: usize = 20;

pub(crate) async fn leaders_change_hands_with_growing_tokens<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let job = name("job");
    let mut runners = Vec::new();
    for number in 0..3 {
        runners.push(Runner::start(&own, &service("job", &format!("runner-{number}"))).await);
    }
    let mut last = 0;
    for number in 0..HAND_OVERS {
        let leads =
            eventually("one to lead", LIMIT, async || runners.iter().position(|one| one.leads().is_some()));
        let leader = runners.remove(leads.await);
        let token = leader.leads().expect("nobody takes it away");
        assert!(token > last, "{token} after {last}");
        last = token;
        assert!(runners.iter().all(|other| other.leads().is_none()), "two lead");
        let found = other.leader(&job).await.unwrap().expect("there is one");
        assert_eq!((found.service, found.token), (leader.service.clone(), token));
        let next = service("job", &format!("next-{number}"));
        if number % 2 == 0 {
            // The new candidate finds a leader.
            runners.push(Runner::start(&own, &next).await);
            leader.leave().await;
        } else {
            leader.leave().await;
            runners.push(Runner::start(&own, &next).await);
        }
    }
    for runner in runners {
        runner.leave().await;
    }
    assert_eq!(other.leader(&job).await.unwrap(), None);
}

pub(crate) async fn cancelled_candidate_leaves_the_queue<S: Store>() {
    let store = S::start().await;
    let (own, other) = (store.dial(), store.dial());
    let a = Runner::start(&own, &service("job", "a")).await;
    let first = a.led(LIMIT).await;
    let b = Runner::start(&store.dial(), &service("job", "b")).await;
    let c = Runner::start(&other, &service("job", "c")).await;
    assert_eq!((b.leads(), c.leads()), (None, None));
    b.leave().await;
    // Wait a moment, during which nothing may change.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!((a.leads(), c.leads()), (Some(first), None));
    a.leave().await;
    assert!(c.led(LIMIT).await > first);
    assert_eq!(other.leader(&name("job")).await.unwrap().expect("c leads").service.id, "c");
    c.leave().await;
}

/// Neither takes the other's place, and the second leads when the first is gone.
pub(crate) async fn candidates_with_the_same_id_stay_distinct<S: Store>() {
    let store = S::start().await;
    let job = name("job");
    let first = Runner::start(&store.dial_for(S::TTL), &service("job", "twin")).await;
    let token = first.led(LIMIT).await;
    let second = Runner::start(&store.dial_for(S::TTL), &service("job", "twin")).await;
    // Long enough for several reads, and for a renewal where the ttl is short.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!((first.leads(), second.leads()), (Some(token), None));
    let found = store.dial().leader(&job).await.unwrap().expect("there is one");
    assert_eq!((found.service, found.token), (first.service.clone(), token));
    first.leave().await;
    let next = second.led(LIMIT).await;
    assert!(next > token, "{next} after {token}");
    assert_eq!(store.dial().leader(&job).await.unwrap().expect("there is one").service, second.service);
    second.leave().await;
    assert_eq!(store.dial().leader(&job).await.unwrap(), None);
}
