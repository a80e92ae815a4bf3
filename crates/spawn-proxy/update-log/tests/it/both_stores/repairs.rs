//! Repairs: dead letters, rewinds and divergences.

use std::time::Duration;

use common::queue::Sequence;
use testkit::eventually;
use update_log::{
    AppendError, DeliveryOutcome, DeliveryState, RetryResult, RewindError, UpdateLog, WriteBody,
};

use super::{failure, queue_of};
use crate::support::{LIMIT, Place, answer, append, begin, delivered, new_write, node, open_at, sequences};

/// Dead-letters a pending write of a node, and waits until that is recorded.
async fn give_up(log: &UpdateLog, port: u16, sequence: u64, attempts: u32) {
    let open = open_at(log, &node(port)).await;
    let one = open.iter().find(|one| one.write.sequence.0 == sequence).expect("it is open");
    begin(log, &node(port), &one.write).await;
    let dead = DeliveryOutcome::Dead { attempts, status: 503, error: "given up".into() };
    log.record_outcome(&node(port), &one.write, dead);
    eventually("the dead letter", LIMIT, async || {
        let letters = log.dead_letters(Some(&node(port))).await.unwrap();
        letters.iter().any(|letter| letter.sequence.0 == sequence).then_some(())
    })
    .await;
}

async fn deliver(log: &UpdateLog, port: u16, sequence: u64) {
    let open = open_at(log, &node(port)).await;
    let one = open.iter().find(|one| one.write.sequence.0 == sequence).expect("it is open");
    begin(log, &node(port), &one.write).await;
    log.record_outcome(&node(port), &one.write, delivered(one.progress.attempts + 1));
}

pub(crate) async fn a_dead_letter_is_tried_again_in_its_old_place(place: Place) {
    // Nothing is retained, so the dead letter must be stored separately.
    let log = place.open(|limits| (limits.retain, limits.retain_bytes) = (Duration::from_millis(1), 0));
    log.subscribe(&node(1)).await.unwrap();
    for number in 1..=3 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    give_up(&log, 1, 1, 12).await;
    deliver(&log, 1, 2).await;
    eventually("it to be known as delivered", LIMIT, async || {
        (log.has_applied(&node(1), Sequence(2)) && !log.has_applied(&node(1), Sequence(1))).then_some(())
    })
    .await;
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(2), false).await.unwrap(), RetryResult::Unknown);
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(1), false).await.unwrap(), RetryResult::Back);
    assert_eq!(
        log.retry_dead_letter(&node(1), Sequence(1), false).await.unwrap(),
        RetryResult::Back,
        "it is already"
    );
    let open = open_at(&log, &node(1)).await;
    assert_eq!(sequences(&open), [1, 3]);
    assert_eq!((open[0].progress.state, open[0].progress.attempts), (DeliveryState::Dead, 12));
    assert!(matches!(&open[0].write.body, WriteBody::Memory(body) if body == "x"));
    assert!(log.dead_letters(None).await.unwrap().is_empty(), "it is not listed while it is tried");
    queue_of(&log, 1, 2).await;
    // Failures are still counted, and a failed retry makes it a dead letter again.
    assert!(log.begin_attempt(&node(1), Sequence(1)).await);
    log.failed(&node(1), Sequence(1), failure(13, 500)).await.unwrap();
    let open = open_at(&log, &node(1)).await;
    assert_eq!((open[0].progress.attempts, open[0].progress.status), (13, 500));
    give_up(&log, 1, 1, 14).await;
    let letters = log.dead_letters(None).await.unwrap();
    assert_eq!((letters.len(), letters[0].attempts, letters[0].status), (1, 14, 503));
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [3]);
    // The retry survives a restart, and succeeds.
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(1), false).await.unwrap(), RetryResult::Back);
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    let open = open_at(&log, &node(1)).await;
    assert_eq!((sequences(&open), open[0].progress.attempts), (vec![1, 3], 14));
    deliver(&log, 1, 1).await;
    deliver(&log, 1, 3).await;
    queue_of(&log, 1, 0).await;
    assert!(log.dead_letters(None).await.unwrap().is_empty() && open_at(&log, &node(1)).await.is_empty());
    assert!(log.dead_letter(&node(1), Sequence(1)).await.unwrap().is_none());
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(1), true).await.unwrap(), RetryResult::Unknown);
    // Discarding the queue during a retry makes it a dead letter again.
    append(&log, new_write("/4", b"x")).await;
    give_up(&log, 1, 4, 2).await;
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(4), false).await.unwrap(), RetryResult::Back);
    queue_of(&log, 1, 1).await;
    assert_eq!(log.discard(&node(1)).await.unwrap(), 0, "it is kept");
    assert!(open_at(&log, &node(1)).await.is_empty());
    assert_eq!(log.dead_letters(None).await.unwrap().len(), 1);
    assert!(log.drop_dead_letter(&node(1), Sequence(4)).await.unwrap());
}

pub(crate) async fn an_overtaken_dead_letter_is_tried_again_only_with_reorder(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    for _ in 0..3 {
        append(&log, new_write("/a", b"x")).await;
    }
    give_up(&log, 1, 1, 1).await;
    for by in [2, 3] {
        log.overtake_dead_letters(&node(1), &[Sequence(1), Sequence(9)], Sequence(by)).await.unwrap();
        deliver(&log, 1, by).await;
    }
    let letters = log.dead_letters(Some(&node(1))).await.unwrap();
    assert_eq!(letters[0].overtaken, Some(Sequence(2)), "the first one counts");
    let refused = log.retry_dead_letter(&node(1), Sequence(1), false).await.unwrap();
    assert_eq!(refused, RetryResult::Overtaken(Sequence(2)));
    assert!(open_at(&log, &node(1)).await.is_empty());
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(1), true).await.unwrap(), RetryResult::Back);
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [1]);
    assert!(log.retry_dead_letter(&node(7), Sequence(1), true).await.is_err(), "it is not subscribed");
}

pub(crate) async fn a_rename_leaves_earlier_dead_letters_behind(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/1", b"x")).await;
    give_up(&log, 1, 1, 1).await;
    log.unsubscribe(&node(1), false).await.unwrap();
    log.subscribe(&node(1)).await.unwrap();
    assert_eq!(log.retry_dead_letter(&node(1), Sequence(1), false).await.unwrap(), RetryResult::Back);
    log.rename(&node(1), &node(2)).await.unwrap();
    assert!(open_at(&log, &node(2)).await.is_empty());
    let letters = log.dead_letters(Some(&node(1))).await.unwrap();
    assert_eq!(letters.len(), 1, "it is neither sent nor hidden");
    log.rename(&node(2), &node(1)).await.unwrap();
    let letters = log.dead_letters(Some(&node(1))).await.unwrap();
    assert_eq!(letters.len(), 1, "it is still the node's own");
}

pub(crate) async fn a_renamed_node_gets_no_dead_letters_of_the_one_that_it_replaces(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for _ in 0..2 {
        append(&log, new_write("/a", b"x")).await;
    }
    for (port, sequence) in [(1, 1), (2, 1), (2, 2)] {
        give_up(&log, port, sequence, 1).await;
    }
    log.unsubscribe(&node(2), true).await.unwrap();
    log.rename(&node(1), &node(2)).await.unwrap();
    let letters = log.dead_letters(None).await.unwrap();
    let letters: Vec<_> = letters.iter().map(|letter| (&letter.node, letter.sequence)).collect();
    assert_eq!(letters, [(&node(2), Sequence(1))]);
}

pub(crate) async fn a_renamed_node_has_overtaken_old_dead_letters_of_its_new_name(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(2)).await.unwrap();
    append(&log, new_write("/a", b"old")).await;
    give_up(&log, 2, 1, 1).await;
    log.unsubscribe(&node(2), false).await.unwrap();
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/a", b"new")).await;
    deliver(&log, 1, 2).await;
    queue_of(&log, 1, 0).await;
    log.rename(&node(1), &node(2)).await.unwrap();
    let refused = log.retry_dead_letter(&node(2), Sequence(1), false).await.unwrap();
    assert_eq!(refused, RetryResult::Overtaken(Sequence(2)));
    assert_eq!(log.retry_dead_letter(&node(2), Sequence(1), true).await.unwrap(), RetryResult::Back);
}

pub(crate) async fn a_dead_letter_is_durable_before_the_next_attempt(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    for round in 0..6 {
        let (dead, by) = (Sequence(round * 2 + 1), Sequence(round * 2 + 2));
        append(&log, new_write("/a", b"x")).await;
        append(&log, new_write("/a", b"x")).await;
        let open = open_at(&log, &node(1)).await;
        begin(&log, &node(1), &open[0].write).await;
        log.failed(&node(1), dead, failure(1, 503)).await.unwrap();
        let given_up = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "given up".into() };
        if round % 2 == 0 {
            log.record_outcome(&node(1), &open[0].write, given_up);
            begin(&log, &node(1), &open[1].write).await;
            let letters = log.dead_letters(None).await.unwrap();
            assert_eq!(letters.last().map(|letter| letter.sequence), Some(dead));
        } else {
            // The node accepted the next write, which showed that it was healthy.
            begin(&log, &node(1), &open[1].write).await;
            log.record_outcome(&node(1), &open[0].write, given_up);
        }
        log.overtake_dead_letters(&node(1), &[dead], by).await.unwrap();
        log.record_outcome(&node(1), &open[1].write, delivered(1));
        let refused = log.retry_dead_letter(&node(1), dead, false).await.unwrap();
        assert_eq!(refused, RetryResult::Overtaken(by));
    }
}

pub(crate) async fn a_filled_node_keeps_no_dead_letters_of_its_own(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for _ in 0..2 {
        append(&log, new_write("/a", b"x")).await;
    }
    give_up(&log, 1, 1, 1).await;
    deliver(&log, 1, 2).await;
    give_up(&log, 2, 1, 1).await;
    give_up(&log, 2, 2, 1).await;
    log.unsubscribe(&node(2), false).await.unwrap();
    log.begin_clone(&node(1), &node(2)).await.unwrap();
    eventually("the clone to end", LIMIT, async || log.finish_clone(&node(2)).await.unwrap().then_some(()))
        .await;
    let letters = log.dead_letters(Some(&node(2))).await.unwrap();
    assert_eq!(letters.iter().map(|letter| letter.sequence.0).collect::<Vec<_>>(), [1]);
}

pub(crate) async fn a_sync_covers_dead_letters_of_an_earlier_subscription(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    for sequence in [1, 2] {
        append(&log, new_write("/a", b"x")).await;
        give_up(&log, 1, sequence, 1).await;
    }
    log.unsubscribe(&node(1), false).await.unwrap();
    log.subscribe(&node(1)).await.unwrap();
    assert_eq!(log.rewind(&node(1), Some(Sequence(2))).await.unwrap(), 1);
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2]);
    let letters = log.dead_letters(None).await.unwrap();
    assert_eq!(letters.iter().map(|letter| letter.sequence.0).collect::<Vec<_>>(), [1]);
}

pub(crate) async fn sync_resends_the_writes_in_the_log(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for number in 1..=6 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    give_up(&log, 1, 4, 3).await;
    for sequence in [1, 2, 3, 5] {
        deliver(&log, 1, sequence).await;
    }
    queue_of(&log, 1, 1).await;
    assert_eq!(log.rewind(&node(1), Some(Sequence(3))).await.unwrap(), 4);
    let open = open_at(&log, &node(1)).await;
    assert_eq!(sequences(&open), [3, 4, 5, 6]);
    assert!(open[0].progress.attempts >= 1 && open[1].progress.attempts >= 3, "attempts count on");
    assert!(log.dead_letters(None).await.unwrap().is_empty(), "it is pending again");
    queue_of(&log, 1, 4).await;
    eventually("how far it has come", LIMIT, async || {
        (!log.has_applied(&node(1), Sequence(5)) && log.has_applied(&node(1), Sequence(2))).then_some(())
    })
    .await;
    // A node that subscribed later gets earlier writes too.
    log.subscribe(&node(3)).await.unwrap();
    append(&log, new_write("/7", b"x")).await;
    assert_eq!(log.rewind(&node(3), None).await.unwrap(), 7);
    assert_eq!(sequences(&open_at(&log, &node(3)).await), [1, 2, 3, 4, 5, 6, 7]);
    for port in [1, 2, 3] {
        for one in open_at(&log, &node(port)).await {
            begin(&log, &node(port), &one.write).await;
            log.record_outcome(&node(port), &one.write, delivered(one.progress.attempts + 1));
        }
        queue_of(&log, port, 0).await;
    }
    eventually("nothing to be pending", LIMIT, async || (log.usage().pending_bytes == 0).then_some(())).await;
    let queue = log.queue(&node(3)).unwrap();
    assert_eq!((queue.bytes, queue.deletes, queue.cursor.low()), (0, 0, Sequence(8)));
    let status = log.status(Sequence(1)).await.unwrap().unwrap();
    assert_eq!(status.nodes.len(), 3);
    assert!(status.nodes.iter().all(|(_, progress, _)| progress.state == DeliveryState::Delivered));
    log.close().await.unwrap();
    drop(log);
    // Trimmed writes cannot be resent.
    let log = place.open(|limits| (limits.retain, limits.retain_bytes) = (Duration::from_millis(1), 0));
    for number in 8..=60 {
        let (sequence, _) = append(&log, new_write(&format!("/{number}"), &[0; 200])).await;
        for port in [1, 2, 3] {
            deliver(&log, port, sequence.0).await;
        }
    }
    eventually("the log to let go", LIMIT, async || {
        log.status(Sequence(1)).await.unwrap().is_none().then_some(())
    })
    .await;
    match log.rewind(&node(1), Some(Sequence(1))).await {
        Err(RewindError::Gone(first)) => assert!(first > Sequence(1)),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn a_parked_node_gets_nothing_until_a_sync_or_a_discard(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for number in 1..=2 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    deliver(&log, 1, 1).await;
    queue_of(&log, 1, 1).await;
    assert!(!log.is_parked(&node(1)));
    assert_eq!(log.park(&node(1)).await.unwrap(), 1);
    assert!(log.is_parked(&node(1)) && !log.is_parked(&node(2)));
    assert_eq!(log.park(&node(1)).await.unwrap(), 0, "it is already");
    let (_, tracker) = append(&log, new_write("/3", b"x")).await;
    assert_eq!(*tracker.nodes, [node(2)], "nobody waits for its answer");
    assert!(open_at(&log, &node(1)).await.is_empty());
    assert!(!log.begin_attempt(&node(1), Sequence(3)).await);
    let status = log.status(Sequence(3)).await.unwrap().unwrap();
    assert_eq!(status.nodes.len(), 1, "it is for the other one alone");
    queue_of(&log, 1, 0).await;
    // A rewind restores the writes that it missed.
    assert_eq!(log.rewind(&node(1), Some(Sequence(2))).await.unwrap(), 2);
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2, 3]);
    eventually("it to accumulate again", LIMIT, async || (!log.is_parked(&node(1))).then_some(())).await;
    append(&log, new_write("/4", b"x")).await;
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2, 3, 4]);
    // A discard resumes it from the current position.
    log.park(&node(1)).await.unwrap();
    append(&log, new_write("/5", b"x")).await;
    assert_eq!(log.discard(&node(1)).await.unwrap(), 0);
    assert!(!log.is_parked(&node(1)));
    append(&log, new_write("/6", b"x")).await;
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [6]);
    // It stays parked across a restart.
    log.park(&node(1)).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    assert!(log.is_parked(&node(1)));
    append(&log, new_write("/7", b"x")).await;
    assert!(open_at(&log, &node(1)).await.is_empty());
    log.park(&node(2)).await.unwrap();
    assert!(
        matches!(log.append(new_write("/8", b"x")).await, Err(AppendError::NoNodes)),
        "it would be for nobody"
    );
    assert_eq!(log.unsubscribe(&node(1), false).await.unwrap(), 0);
}

pub(crate) async fn what_nodes_answered_differently_is_listed(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2, 3] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for number in 1..=2 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    // The second node is rewound and now responds like the others; its first response must stay listed.
    for (port, attempt, status, digest) in [(1, 1, 201, 5), (2, 1, 409, 6), (2, 2, 201, 0), (3, 1, 201, 5)] {
        if attempt > 1 {
            // With a log in Redis, the first answers are listed a moment after they came.
            eventually("the divergence to be listed", LIMIT, async || {
                (log.divergences().await.unwrap().len() == 1).then_some(())
            })
            .await;
            log.rewind(&node(port), None).await.unwrap();
        }
        for one in open_at(&log, &node(port)).await {
            begin(&log, &node(port), &one.write).await;
            let (status, digest) = if one.write.sequence.0 == 1 { (status, digest) } else { (200, 9) };
            let answer = answer(status, b"");
            log.record_outcome(
                &node(port),
                &one.write,
                DeliveryOutcome::Delivered { attempt, answer, digest, caught_up: true },
            );
        }
        queue_of(&log, port, 0).await;
    }
    let found = eventually("all answers to be listed", LIMIT, async || {
        Some(log.divergences().await.unwrap()).filter(|found| found.len() == 1 && found[0].answers.len() == 3)
    })
    .await;
    assert_eq!((found[0].sequence, found[0].method.as_str(), &*found[0].target), (Sequence(1), "POST", "/1"));
    let mut answers = found[0].answers.clone();
    answers.sort();
    assert_eq!(answers, [(node(1), 201), (node(2), 409), (node(3), 201)]);
    assert!(log.usage().divergences >= 1);
}
