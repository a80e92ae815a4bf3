//! Idempotency keys, and writes that nodes refuse.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::queue::Sequence;
use testkit::eventually;
use update_log::{AppendError, Appended, DeliveryOutcome, DeliveryState, ResponseBody, Tracker, UpdateLog};

use super::failure;
use crate::support::{
    LIMIT, Place, answer, append, begin, delivered, keyed, new_write, node, open_at, sequences,
};

pub(crate) async fn a_key_makes_one_write(place: Place) {
    let log = place.open(|limits| limits.max_keys = 2);
    log.subscribe(&node(1)).await.unwrap();
    let racing: Vec<_> = (0..16)
        .map(|_| {
            let log = log.clone();
            tokio::spawn(async move { log.append(keyed("/k", b"same", 1)).await.unwrap() })
        })
        .collect();
    let mut new = 0;
    for one in racing {
        match one.await.unwrap() {
            Appended::New { sequence, .. } => {
                assert_eq!(sequence, Sequence(1));
                new += 1;
            }
            Appended::Known { sequence, answer, tracker } => {
                assert!(sequence == Sequence(1) && answer.is_none() && tracker.is_some());
            }
            Appended::KeyReused { .. } => panic!("the body is the same"),
        }
    }
    assert_eq!(new, 1);
    assert!(matches!(
        log.append(keyed("/k", b"other", 1)).await,
        Ok(Appended::KeyReused { sequence: Sequence(1) })
    ));
    let mut upgraded = keyed("/k", b"other", 1);
    upgraded.key.as_mut().unwrap().legacy_body = keyed("/k", b"same", 1).key.map(|stored| stored.body);
    assert!(matches!(log.append(upgraded).await, Ok(Appended::Known { sequence: Sequence(1), .. })));
    append(&log, keyed("/k", b"x", 2)).await;
    assert!(matches!(log.append(keyed("/k", b"x", 3)).await, Err(AppendError::TooManyKeys { limit: 2 })));
    let Ok(Appended::Known { tracker: Some(tracker), .. }) = log.append(keyed("/k", b"same", 1)).await else {
        panic!("the answer is to come")
    };
    let pending = open_at(&log, &node(1)).await;
    for one in &pending {
        begin(&log, &node(1), &one.write).await;
        log.record_outcome(&node(1), &one.write, delivered(1));
    }
    let response = tracker.wait_for(|reports| reports.first().map(|report| report.answer.clone())).await;
    assert_eq!(response.unwrap().status, 200);
    eventually("the answer to be kept", LIMIT, async || {
        match log.append(keyed("/k", b"same", 1)).await.unwrap() {
            Appended::Known { answer: Some(kept), tracker: None, .. } => {
                assert!(
                    matches!(&kept.body, ResponseBody::Whole(body) if body == &Bytes::from_static(b"done"))
                );
                assert_eq!(kept.headers.text("x-answer"), Some("yes"));
                Some(())
            }
            Appended::New { .. } => panic!("it is remembered"),
            _ => None,
        }
    })
    .await;
}

pub(crate) async fn a_key_is_forgotten_after_its_time(place: Place) {
    let log = place.open(|limits| (limits.max_keys, limits.remember) = (1, Duration::from_millis(500)));
    log.subscribe(&node(1)).await.unwrap();
    let begun = Instant::now();
    let (sequence, _) = append(&log, keyed("/k", b"same", 1)).await;
    answers(&log, 1, sequence, 1, 200).await;
    eventually("the key to be forgotten", LIMIT, async || {
        matches!(log.append(keyed("/k", b"same", 1)).await, Ok(Appended::New { .. })).then_some(())
    })
    .await;
    // The log rounds its times to milliseconds.
    assert!(begun.elapsed() > Duration::from_millis(490), "forgotten after {:?}", begun.elapsed());
}

/// A node gives its final response to a write.
async fn answers(log: &UpdateLog, port: u16, sequence: Sequence, attempt: u32, status: u16) {
    let open = open_at(log, &node(port)).await;
    let one = open.iter().find(|one| one.write.sequence == sequence).expect("it is open");
    begin(log, &node(port), &one.write).await;
    let (answer, caught_up) = (answer(status, b"no"), true);
    log.record_outcome(
        &node(port),
        &one.write,
        DeliveryOutcome::Delivered { attempt, answer, digest: 0, caught_up },
    );
}

async fn fails(log: &UpdateLog, port: u16, sequence: Sequence, attempt: u32, status: u16) {
    assert!(log.begin_attempt(&node(port), sequence).await);
    log.failed(&node(port), sequence, failure(attempt, status)).await.unwrap();
}

/// Repeats a request; returns the new write's sequence, or else the stored status and the tracker.
async fn repeat(log: &UpdateLog, key: u8) -> Result<Sequence, (Option<u16>, Option<Arc<Tracker>>)> {
    match log.append(keyed("/k", b"same", key)).await.unwrap() {
        Appended::New { sequence, .. } => Ok(sequence),
        Appended::Known { answer, tracker, .. } => {
            Err((answer.map(|answer| answer.status.as_u16()), tracker))
        }
        Appended::KeyReused { .. } => panic!("the body is the same"),
    }
}

/// Waits until every node has finished a write.
async fn finished(log: &UpdateLog, sequence: Sequence) {
    eventually("the write to be finished", LIMIT, async || {
        let status = log.status(sequence).await.unwrap()?;
        status.nodes.iter().all(|(_, progress, _)| progress.state != DeliveryState::Pending).then_some(())
    })
    .await;
}

/// Repeats a request once every node has finished the first.
async fn repeat_finished(log: &UpdateLog, key: u8, first: Sequence) -> Result<Sequence, Option<u16>> {
    finished(log, first).await;
    repeat(log, key).await.map_err(|(status, _)| status)
}

pub(crate) async fn a_key_makes_another_write_when_no_node_carried_the_first_out(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    // Every node refuses: waiting requests get the answer, and a later one makes a new write.
    let first = repeat(&log, 1).await.unwrap();
    for port in [1, 2] {
        fails(&log, port, first, 1, 503).await;
    }
    let Err((None, Some(waiting))) = repeat(&log, 1).await else { panic!("it is pending") };
    eventually("the rejection", LIMIT, async || log.reject(first, answer(503, b"no")).await.then_some(()))
        .await;
    let refusal = waiting.wait_for(|reports| reports.iter().find(|report| report.rejected)?.answer.clone());
    assert_eq!(tokio::time::timeout(LIMIT, refusal).await.unwrap().status, 503);
    let second = repeat(&log, 1).await.unwrap();
    assert_eq!(second, first.next());
    // No new write while it is pending anywhere, and afterwards only if no node applied it.
    answers(&log, 1, second, 1, 401).await;
    assert!(repeat(&log, 1).await.is_err());
    answers(&log, 2, second, 1, 429).await;
    let third = repeat_finished(&log, 1, second).await.unwrap();
    answers(&log, 1, third, 1, 401).await;
    answers(&log, 2, third, 1, 201).await;
    assert_eq!(repeat_finished(&log, 1, third).await, Err(Some(401)));
    // One attempt had no answer.
    let in_doubt = repeat(&log, 2).await.unwrap();
    fails(&log, 1, in_doubt, 1, 0).await;
    for (port, attempt) in [(1, 2), (2, 1)] {
        answers(&log, port, in_doubt, attempt, 401).await;
    }
    assert_eq!(repeat_finished(&log, 2, in_doubt).await, Err(Some(401)));
    // A dead letter can be retried.
    let letter = repeat(&log, 3).await.unwrap();
    fails(&log, 1, letter, 1, 503).await;
    let open = open_at(&log, &node(1)).await;
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 503, error: "given up".into() };
    log.record_outcome(&node(1), &open[0].write, dead);
    answers(&log, 2, letter, 1, 401).await;
    assert_eq!(repeat_finished(&log, 3, letter).await, Err(Some(401)));
    // All of this survives a restart.
    let refused = repeat(&log, 4).await.unwrap();
    for port in [1, 2] {
        answers(&log, port, refused, 1, 401).await;
    }
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    for key in [1, 2, 3] {
        assert!(repeat(&log, key).await.is_err(), "key {key}");
    }
    assert_eq!(repeat(&log, 4).await.unwrap(), refused.next());
}

pub(crate) async fn a_key_makes_another_write_when_a_synced_one_is_refused_again(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    let first = repeat(&log, 1).await.unwrap();
    answers(&log, 1, first, 1, 401).await;
    assert_eq!(log.rewind(&node(1), None).await.unwrap(), 1);
    for (port, attempt) in [(1, 2), (2, 1)] {
        answers(&log, port, first, attempt, 401).await;
    }
    assert_eq!(repeat_finished(&log, 1, first).await, Ok(first.next()));
}

pub(crate) async fn a_refused_write_is_not_sent_both_by_a_sync_and_by_its_key(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    let first = repeat(&log, 1).await.unwrap();
    answers(&log, 1, first, 1, 401).await;
    finished(&log, first).await;
    log.rewind(&node(1), None).await.unwrap();
    // An engine either resends the first write and knows the key, or skips it and creates a new one.
    let _ = repeat(&log, 1).await;
    assert_eq!(open_at(&log, &node(1)).await.len(), 1);
    let status = log.status(first).await.unwrap().unwrap();
    let (_, progress, _) = &status.nodes[0];
    assert!(progress.state != DeliveryState::Rejected && progress.status == 401, "{progress:?}");
}

pub(crate) async fn sync_skips_a_refused_write_that_was_resubmitted(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    let first = repeat(&log, 1).await.unwrap();
    answers(&log, 1, first, 1, 401).await;
    let second = repeat_finished(&log, 1, first).await.unwrap();
    answers(&log, 1, second, 1, 201).await;
    finished(&log, second).await;
    log.rewind(&node(1), None).await.unwrap();
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [second.0]);
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [second.0]);
}

pub(crate) async fn what_every_node_refuses_is_rejected_once(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    let (_, tracker) = append(&log, new_write("/1", b"bad")).await;
    append(&log, new_write("/2", b"good")).await;
    for port in [1, 2] {
        assert!(log.begin_attempt(&node(port), Sequence(1)).await);
        log.failed(&node(port), Sequence(1), failure(1, 500)).await.unwrap();
    }
    assert!(log.begin_attempt(&node(1), Sequence(1)).await);
    assert!(!log.reject(Sequence(1), answer(500, b"no")).await, "a retry is under way");
    log.end_attempt(&node(1), Sequence(1));
    eventually("the rejection", LIMIT, async || {
        log.reject(Sequence(1), answer(500, b"no")).await.then_some(())
    })
    .await;
    let refusal = tracker
        .wait_for(|reports| {
            reports.iter().find(|report| report.rejected).and_then(|report| report.answer.clone())
        })
        .await;
    assert_eq!(refusal.status, 500);
    assert!(!log.begin_attempt(&node(2), Sequence(1)).await, "nothing is to be sent any more");
    assert_eq!(sequences(&open_at(&log, &node(2)).await), [2]);
    let status = log.status(Sequence(1)).await.unwrap().unwrap();
    assert!(status.nodes.iter().all(|(_, progress, _)| progress.state == DeliveryState::Rejected));
    let pending = open_at(&log, &node(1)).await;
    begin(&log, &node(1), &pending[0].write).await;
    log.record_outcome(&node(1), &pending[0].write, delivered(1));
    assert!(!log.reject(Sequence(2), answer(500, b"no")).await, "it was delivered");
    assert!(!log.reject(Sequence(1), answer(500, b"no")).await, "it was rejected");
}

pub(crate) async fn what_a_node_took_is_not_rejected_after_a_sync(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    let (sequence, _) = append(&log, new_write("/1", b"x")).await;
    fails(&log, 1, sequence, 1, 503).await;
    answers(&log, 1, sequence, 2, 200).await;
    assert_eq!(log.rewind(&node(1), None).await.unwrap(), 1);
    fails(&log, 1, sequence, 3, 500).await;
    let progress = open_at(&log, &node(1)).await[0].progress;
    assert_eq!((progress.attempts, progress.first_status, progress.status), (3, 0, 500));
    assert!(!log.reject(sequence, answer(500, b"no")).await);
}

pub(crate) async fn a_rejection_covers_nodes_that_it_was_never_sent_to(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2, 3] {
        log.subscribe(&node(port)).await.unwrap();
        // Nobody delivers to the last one.
        if port < 3 {}
    }
    let reject = async |sequence| log.reject(sequence, answer(503, b"no")).await;
    let (first, _) = append(&log, new_write("/1", b"x")).await;
    let (second, _) = append(&log, new_write("/2", b"x")).await;
    fails(&log, 1, first, 1, 503).await;
    assert!(log.begin_attempt(&node(2), first).await);
    assert!(!reject(first).await, "a first attempt is under way");
    log.end_attempt(&node(2), first);
    eventually("the rejection", LIMIT, async || reject(first).await.then_some(())).await;
    assert!(!log.begin_attempt(&node(2), first).await);
    for port in [1, 2, 3] {
        assert_eq!(sequences(&open_at(&log, &node(port)).await), [second.0]);
    }
    // Without a response, a node may have applied it.
    fails(&log, 1, second, 1, 0).await;
    fails(&log, 1, second, 2, 503).await;
    assert!(!reject(second).await);
    answers(&log, 1, second, 3, 200).await;
    // A rejected write is never delivered to any node later.
    log.subscribe(&node(4)).await.unwrap();
    for port in [1, 4] {
        assert_eq!(log.rewind(&node(port), None).await.unwrap(), 1);
        assert_eq!(sequences(&open_at(&log, &node(port)).await), [second.0]);
        answers(&log, port, second, 9, 200).await;
        eventually("the cursor to pass both", LIMIT, async || {
            (log.queue(&node(port))?.cursor.low() > second).then_some(())
        })
        .await;
    }
}
