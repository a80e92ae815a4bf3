//! Contenders with real clocks against Redis and files. What takes an expiry is tested in `src/keeper/tests.rs`.

use std::time::{Duration, Instant};

use gone::lease::rules::Standing;
use gone::lease::{End, State, Timing};
use gone::lock::dial;
use gone::{Handle, Keeper, Options, clock};
use testkit::{FaultLink, RedisServer, Store, TempDir, eventually, scaled};

use crate::support::contenders::{SLACK, contend_apart, contend_for, held, id, look, stopping, until, waits};
use crate::support::{LIMIT, Raw};

/// Long enough that a pause of this machine loses no lease.
const EXPIRY: Duration = Duration::from_secs(6);

fn contend(url: &str) -> Handle {
    contend_for(url, Timing::of(EXPIRY))
}

#[tokio::test]
async fn a_holder_that_stops_hands_over_at_once() {
    let folder = TempDir::new();
    let redis = Store::Redis.share().await;
    for url in [format!("file:{}", folder.display()), redis.url()] {
        // Long enough that no runner polls in between.
        let contend = |url: &str| contend_for(url, Timing::of(Duration::from_secs(60)));
        let mut a = contend(&url);
        let first = held(&mut a).await;
        let mut b = contend(&url);
        until(&b, "b sees the holder", |state| {
            matches!(state, State::Waiting { standing: Some(Standing::Held), holder } if holder == "tcp://here:1")
        })
        .await;
        a.stop();
        until(&a, "a has to stop its child", stopping).await;
        assert!(a.held().is_none(), "nothing is acknowledged any more");
        let dead = Instant::now();
        a.child_dead();
        let second = held(&mut b).await;
        eprintln!("{url}: hand-over in {:?}", dead.elapsed());
        assert!(dead.elapsed() < scaled(SLACK), "{:?}", dead.elapsed());
        assert!(second > first);
        assert_eq!(
            until(&a, "a has ended", |state| matches!(state, State::Ended(_))).await,
            State::Ended(End::Stopped)
        );

        // The child of b dies and b pauses: a third takes over, then b contends again.
        let mut c = contend(&url);
        until(&c, "c waits", |state| matches!(state, State::Waiting { standing: Some(_), .. })).await;
        b.give_up(Duration::from_secs(3));
        b.child_dead();
        let third = held(&mut c).await;
        assert!(third > second);
        until(&b, "b waits again", waits).await;
        drop(c);
        assert!(held(&mut b).await > third, "a handle that is dropped frees its lease");
    }
}

/// The one test of this crate that waits for an expiry in Redis, apart from the kill loop.
#[tokio::test]
async fn a_holder_that_dies_is_replaced_when_its_lease_is_over() {
    let folder = TempDir::new();
    let redis = Store::Redis.share().await;
    for (url, lasts) in [(format!("file:{}", folder.display()), Duration::ZERO), (redis.url(), EXPIRY)] {
        let (runtime, mut a) = contend_apart(&url, EXPIRY);
        let first = held(&mut a).await;
        let mut b = contend(&url);
        until(&b, "b waits", waits).await;
        let (_, deadline) = a.held().unwrap();
        runtime.shutdown_background();
        // The lock's descriptor is closed with the process.
        drop(a);
        let (died, died_at) = (Instant::now(), clock::now());
        let second = held(&mut b).await;
        eprintln!("{url}: replaced {:?} after the death, expiry {EXPIRY:?}", died.elapsed());
        assert!(second > first);
        assert!(died.elapsed() < scaled(lasts + SLACK), "{:?}", died.elapsed());
        assert!(lasts.is_zero() || clock::now() > deadline, "replaced within its lease, dead at {died_at:?}");
    }
}

#[tokio::test]
async fn holder_survives_store_faults() {
    let mut server = RedisServer::start().await;
    let link = FaultLink::to(server.addr());
    // Long enough for a slow disk, as every write is synced, and for a machine that pauses.
    let timing = Timing::of(Duration::from_secs(15)).extend_every(Duration::from_millis(1500));
    let contend = |url: &str| contend_for(url, timing);
    let mut a = contend(&format!("redis://{}", link.addr()));
    let token = held(&mut a).await;
    // b would acquire an empty store's lease immediately if it had not observed a holder.
    let b = contend(&server.url());
    until(&b, "b waits", waits).await;
    let states = a.watch();
    let mut raw = Raw::connect(&server.url()).await;
    for what in ["flush", "kill", "reset", "slow", "restart"] {
        let (_, before) = a.held().unwrap_or_else(|| panic!("lost before {what}"));
        match what {
            "flush" => drop(raw.ask::<String>(&["FLUSHALL"]).await),
            "kill" => drop(raw.ask::<i64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).await),
            "reset" => link.reset(),
            "slow" => link.delay(Duration::from_millis(10)),
            _ => server.restart().await,
        }
        eventually(format!("a renewal after {what}"), LIMIT, async || {
            let (held, deadline) =
                a.held().unwrap_or_else(|| panic!("lost by {what}: {:?}", *states.borrow()));
            assert_eq!(held, token, "{what}");
            (deadline > before + Duration::from_millis(500)).then_some(())
        })
        .await;
    }
    drop(b);
}

#[tokio::test]
async fn another_expiry_and_unsafe_times_are_refused() {
    let redis = Store::Redis.share().await;
    let mut a = contend(&redis.url());
    held(&mut a).await;
    let b = contend_for(&redis.url(), Timing::of(EXPIRY * 2));
    let ended = until(&b, "b is refused", |state| matches!(state, State::Ended(_))).await;
    assert_eq!(ended, State::Ended(End::OtherExpiry { recorded: EXPIRY }));
    let (lock, timing) = (dial(&redis.url()).unwrap(), Timing::of(EXPIRY).grace(EXPIRY));
    let error = Keeper::new(lock.clone(), &id(), Options { timing, ..Options::default() }).unwrap_err();
    assert!(error.to_string().contains("grace 6s"), "{error}");
    assert!(Keeper::new(lock.clone(), "", Options::default()).is_err());
    assert!(Keeper::new(lock, "a\nb", Options::default()).is_err());
    let view = look(&redis.url()).await.unwrap();
    assert_eq!((view.standing, view.address.as_str()), (Standing::Held, "tcp://here:1"));
}
