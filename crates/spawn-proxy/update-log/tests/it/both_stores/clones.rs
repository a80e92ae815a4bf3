//! Node cloning.

use common::queue::Sequence;
use testkit::eventually;
use update_log::{DeliveryOutcome, LogError, OngoingClone, RewindError, UpdateLog};

use crate::support::{LIMIT, Place, append, begin, delivered, new_write, node, open_at, sequences};

async fn deliver(log: &UpdateLog, port: u16) {
    for one in open_at(log, &node(port)).await {
        begin(log, &node(port), &one.write).await;
        log.record_outcome(&node(port), &one.write, delivered(one.progress.attempts + 1));
    }
}

async fn letters(log: &UpdateLog, port: u16) -> Vec<u64> {
    let letters = log.dead_letters(Some(&node(port))).await.unwrap();
    letters.iter().map(|letter| letter.sequence.0).collect()
}

async fn ready(log: &UpdateLog) -> OngoingClone {
    eventually("the data to be ready", LIMIT, async || log.clones().into_iter().find(|clone| clone.ready))
        .await
}

pub(crate) async fn a_clone_goes_on_where_the_copied_data_ends(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for number in 1..=3 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    let open = open_at(&log, &node(1)).await;
    begin(&log, &node(1), &open[0].write).await;
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "no".into() };
    log.record_outcome(&node(1), &open[0].write, dead);
    eventually("the dead letter", LIMIT, async || (letters(&log, 1).await == [1]).then_some(())).await;

    log.begin_clone(&node(1), &node(3)).await.unwrap();
    let clones = log.clones();
    let [OngoingClone { to, from, sequence, ready: is_ready, .. }] = &clones[..] else {
        panic!("{clones:?}")
    };
    assert_eq!((to, from, sequence, is_ready), (&node(3), &Some(node(1)), &Sequence(3), &false));
    assert_eq!((log.nodes(), log.held_from(&node(1))), (vec![node(1), node(2)], Some(Sequence(4))));
    for (from, to) in [(1, 4), (2, 3), (3, 4), (9, 4)] {
        let refused = log.begin_clone(&node(from), &node(to)).await;
        assert!(matches!(refused, Err(LogError::Node(_))), "{from} to {to}: {refused:?}");
    }
    let (_, tracker) = append(&log, new_write("/4", b"x")).await;
    assert_eq!(*tracker.nodes, [node(1), node(2)], "nobody waits for one that is being filled");
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2, 3]);
    assert!(!log.finish_clone(&node(3)).await.unwrap(), "it lacks two writes");
    deliver(&log, 1).await;
    ready(&log).await;
    let retried = log.retry_dead_letter(&node(1), Sequence(1), false).await;
    assert!(matches!(retried, Err(LogError::Copied(_))), "{retried:?}");
    let rewound = log.rewind(&node(1), None).await;
    assert!(matches!(rewound, Err(RewindError::Log(LogError::Copied(_)))), "{rewound:?}");

    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    assert_eq!(ready(&log).await.sequence, Sequence(3));
    assert!(open_at(&log, &node(1)).await.is_empty() && letters(&log, 3).await.is_empty());
    assert!(log.finish_clone(&node(3)).await.unwrap());
    assert!(log.finish_clone(&node(3)).await.is_err() && log.clones().is_empty());
    assert_eq!(log.nodes().len(), 3);
    for port in [1, 3] {
        eventually("it to get what came meanwhile", LIMIT, async || {
            (sequences(&open_at(&log, &node(port)).await) == [4]).then_some(())
        })
        .await;
        assert_eq!(letters(&log, port).await, [1]);
        assert!(!log.has_applied(&node(port), Sequence(1)));
    }
    // Each node has its own copy of the dead letter.
    assert!(log.drop_dead_letter(&node(1), Sequence(1)).await.unwrap());
    let letter = log.dead_letter(&node(3), Sequence(1)).await.unwrap().unwrap();
    assert_eq!((&*letter.target, letter.sequence), ("/1", Sequence(1)));
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    assert_eq!((letters(&log, 1).await, letters(&log, 3).await), (vec![], vec![1]));
    assert!(log.clones().is_empty());
}

pub(crate) async fn a_clone_that_is_given_up_or_too_late_leaves_the_copied_node_as_it_was(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    log.begin_clone(&node(1), &node(2)).await.unwrap();
    append(&log, new_write("/1", b"x")).await;
    assert!(open_at(&log, &node(1)).await.is_empty());
    assert_eq!(log.unsubscribe(&node(2), true).await.unwrap(), 1);
    let goes_on = async |log: &UpdateLog, expected: &[u64]| {
        eventually(format!("it to get {expected:?}"), LIMIT, async || {
            (sequences(&open_at(log, &node(1)).await) == expected).then_some(())
        })
        .await;
    };
    goes_on(&*log, &[1]).await;
    assert!(log.clones().is_empty() && log.held_from(&node(1)).is_none());

    // A deliverer that does not know of the clone delivers anyway.
    let late = open_at(&log, &node(1)).await.remove(0);
    deliver(&log, 1).await;
    log.begin_clone(&node(1), &node(2)).await.unwrap();
    ready(&log).await;
    append(&log, new_write("/2", b"x")).await;
    assert!(open_at(&log, &node(1)).await.is_empty());
    let next = log.read(&node(2), Sequence::FIRST, 9).await.unwrap().remove(0);
    assert_eq!((late.write.sequence, next.write.sequence), (Sequence(1), Sequence(2)));
    log.record_outcome(&node(1), &next.write, delivered(1));
    eventually("that to be known", LIMIT, async || {
        (!log.finish_clone(&node(2)).await.unwrap()).then_some(())
    })
    .await;
    log.unsubscribe(&node(2), true).await.unwrap();

    // The source node is parked, and then unsubscribed.
    for parked in [true, false] {
        log.begin_clone(&node(1), &node(2)).await.unwrap();
        append(&log, new_write("/3", b"x")).await;
        if parked {
            log.park(&node(1)).await.unwrap();
        } else {
            log.unsubscribe(&node(1), true).await.unwrap();
        }
        eventually("the source to be gone", LIMIT, async || {
            log.clones().first().filter(|clone| clone.from.is_none() && !clone.ready).map(drop)
        })
        .await;
        assert!(!log.finish_clone(&node(2)).await.unwrap());
        if parked {
            log.unsubscribe(&node(2), true).await.unwrap();
            log.discard(&node(1)).await.unwrap();
        }
    }
}
