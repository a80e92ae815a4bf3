//! Conformance tests that run on both stores.

mod clones;
mod refusals;
mod repairs;

use std::time::Duration;

use bytes::Bytes;
use common::queue::Sequence;
use testkit::{Store, TempDir, eventually};
use update_log::{
    AppendError, Appended, DeliveryOutcome, DeliveryState, FailedAttempt, UnsubscribeError, UpdateLog,
    WriteBody, WriteFilter,
};

use clones::{
    a_clone_goes_on_where_the_copied_data_ends,
    a_clone_that_is_given_up_or_too_late_leaves_the_copied_node_as_it_was,
};
use refusals::{
    a_key_is_forgotten_after_its_time, a_key_makes_another_write_when_a_synced_one_is_refused_again,
    a_key_makes_another_write_when_no_node_carried_the_first_out, a_key_makes_one_write,
    a_refused_write_is_not_sent_both_by_a_sync_and_by_its_key,
    a_rejection_covers_nodes_that_it_was_never_sent_to, sync_skips_a_refused_write_that_was_resubmitted,
    what_a_node_took_is_not_rejected_after_a_sync, what_every_node_refuses_is_rejected_once,
};
use repairs::{
    a_dead_letter_is_durable_before_the_next_attempt, a_dead_letter_is_tried_again_in_its_old_place,
    a_filled_node_keeps_no_dead_letters_of_its_own, a_parked_node_gets_nothing_until_a_sync_or_a_discard,
    a_rename_leaves_earlier_dead_letters_behind,
    a_renamed_node_gets_no_dead_letters_of_the_one_that_it_replaces,
    a_renamed_node_has_overtaken_old_dead_letters_of_its_new_name,
    a_sync_covers_dead_letters_of_an_earlier_subscription,
    an_overtaken_dead_letter_is_tried_again_only_with_reorder, sync_resends_the_writes_in_the_log,
    what_nodes_answered_differently_is_listed,
};

use crate::support::{
    LIMIT, NewWrite, Place, answer, append, begin, delivered, keyed, new_write, node, open_at, sequences,
};

macro_rules! on_each_store {
    ($($name:ident)*) => {
        mod files {
            $(#[tokio::test]
            async fn $name() {
                super::$name(super::Place::Files(super::TempDir::new())).await;
            })*
        }
        mod redis {
            $(#[tokio::test]
            async fn $name() {
                let server = super::Store::Redis.share().await;
                super::$name(super::Place::Redis(None.into(), server, super::TempDir::new())).await;
            })*
        }
    };
}

on_each_store! {
    writes_come_back_whole_and_in_order
    nodes_finish_out_of_order_and_queues_say_so
    a_key_makes_one_write
    a_key_is_forgotten_after_its_time
    a_key_makes_another_write_when_no_node_carried_the_first_out
    a_key_makes_another_write_when_a_synced_one_is_refused_again
    a_refused_write_is_not_sent_both_by_a_sync_and_by_its_key
    sync_skips_a_refused_write_that_was_resubmitted
    failed_attempts_and_dead_letters_are_kept
    what_every_node_refuses_is_rejected_once
    a_rejection_covers_nodes_that_it_was_never_sent_to
    what_a_node_took_is_not_rejected_after_a_sync
    queues_end_move_and_are_discarded
    what_does_not_fit_is_refused
    large_bodies_come_back
    a_refused_piece_of_a_body_is_written_again
    states_are_listed
    all_of_it_is_there_after_a_restart
    unneeded_writes_are_removed
    a_dead_letter_is_tried_again_in_its_old_place
    an_overtaken_dead_letter_is_tried_again_only_with_reorder
    a_rename_leaves_earlier_dead_letters_behind
    a_renamed_node_gets_no_dead_letters_of_the_one_that_it_replaces
    a_renamed_node_has_overtaken_old_dead_letters_of_its_new_name
    a_dead_letter_is_durable_before_the_next_attempt
    a_filled_node_keeps_no_dead_letters_of_its_own
    a_sync_covers_dead_letters_of_an_earlier_subscription
    sync_resends_the_writes_in_the_log
    a_parked_node_gets_nothing_until_a_sync_or_a_discard
    what_nodes_answered_differently_is_listed
    a_clone_goes_on_where_the_copied_data_ends
    a_clone_that_is_given_up_or_too_late_leaves_the_copied_node_as_it_was
}

fn failure(attempt: u32, status: u16) -> FailedAttempt {
    FailedAttempt {
        attempt,
        failures: attempt,
        status,
        error: format!("try {attempt}"),
        answer: (status > 0).then(|| answer(status, b"no")),
    }
}

async fn queue_of(log: &UpdateLog, port: u16, pending: u64) {
    eventually(format!("{pending} pending at {port}"), LIMIT, async || {
        log.queue(&node(port)).filter(|queue| queue.pending == pending).map(drop)
    })
    .await;
}

async fn writes_come_back_whole_and_in_order(place: Place) {
    let log = place.open(|_| {});
    assert!(matches!(log.append(new_write("/0", b"")).await, Err(AppendError::NoNodes)));
    log.subscribe(&node(1)).await.unwrap();
    log.subscribe(&node(1)).await.unwrap();
    assert_eq!(log.nodes(), [node(1)]);
    for number in 1..=3u8 {
        let (sequence, tracker) = append(&log, new_write(&format!("/{number}"), &[number; 5])).await;
        assert_eq!(sequence, Sequence(number.into()));
        assert_eq!(*tracker.nodes, [node(1)]);
        assert_eq!(*log.tail().borrow(), sequence.next());
    }
    log.subscribe(&node(2)).await.unwrap();
    append(&log, new_write("/4", b"last")).await;
    assert_eq!(sequences(&open_at(&log, &node(2)).await), [4]);
    let pending = log.read(&node(1), Sequence(2), 2).await.unwrap();
    assert_eq!(sequences(&pending), [2, 3]);
    let (want, have) = (new_write("/2", &[2; 5]), &pending[0].write);
    assert_eq!((&*have.id, &*have.target, &have.method), (&*want.id, &*want.target, &want.method));
    assert_eq!((&have.headers, have.received_ms), (&want.headers, want.received_ms));
    assert!(matches!(&have.body, WriteBody::Memory(body) if body[..] == [2; 5]));
    assert!(log.read(&node(9), Sequence::FIRST, 1).await.is_err());
}

async fn nodes_finish_out_of_order_and_queues_say_so(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    let (_, tracker) = append(&log, new_write("/1", b"1")).await;
    append(&log, new_write("/2", b"2")).await;
    append(&log, new_write("/3", b"3")).await;
    queue_of(&log, 1, 3).await;
    let pending = open_at(&log, &node(1)).await;
    for one in [&pending[2], &pending[0]] {
        begin(&log, &node(1), &one.write).await;
        log.record_outcome(&node(1), &one.write, delivered(1));
        assert!(!log.begin_attempt(&node(1), one.write.sequence).await, "it is finished");
    }
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2]);
    queue_of(&log, 1, 1).await;
    let queue = log.queue(&node(1)).unwrap();
    assert_eq!((queue.cursor.low(), queue.oldest_ms), (Sequence(2), Some(1_700_000_000_000)));
    queue_of(&log, 2, 3).await;
    let reports = tracker.reports();
    assert_eq!(
        (reports.len(), &reports[0].node, reports[0].finished, reports[0].caught_up),
        (1, &node(1), true, true)
    );
    eventually("the state to be listed", LIMIT, async || {
        let status = log.status(Sequence(3)).await.unwrap()?;
        let (_, first, _) = &status.nodes[0];
        (first.state == DeliveryState::Delivered).then(|| {
            assert_eq!((first.attempts, first.first_status, first.status), (1, 200, 200));
            assert_eq!(first.digest, 0x0102_0304_0506_0708);
            assert_eq!(status.nodes[1].1.state, DeliveryState::Pending);
        })
    })
    .await;
}

async fn failed_attempts_and_dead_letters_are_kept(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    let (_, tracker) = append(&log, new_write("/1", b"poison")).await;
    append(&log, new_write("/2", b"fine")).await;
    for attempt in 1..=2 {
        assert!(log.begin_attempt(&node(1), Sequence(1)).await);
        log.failed(&node(1), Sequence(1), failure(attempt, 503)).await.unwrap();
    }
    let pending = open_at(&log, &node(1)).await;
    let progress = pending[0].progress;
    assert_eq!(
        (progress.attempts, progress.failures, progress.first_status, progress.status),
        (2, 2, 503, 503)
    );
    let reports = tracker.reports();
    assert_eq!((reports.len(), reports[1].attempt, reports[1].finished), (2, 2, false));
    let dead = DeliveryOutcome::Dead { attempts: 2, status: 503, error: "given up".into() };
    log.record_outcome(&node(1), &pending[0].write, dead);
    let letters = eventually("the dead letter", LIMIT, async || {
        Some(log.dead_letters(None).await.unwrap()).filter(|letters| !letters.is_empty())
    })
    .await;
    assert_eq!((&letters[0].node, letters[0].sequence, letters[0].attempts), (&node(1), Sequence(1), 2));
    assert_eq!((&*letters[0].target, &*letters[0].error, letters[0].status), ("/1", "given up", 503));
    let kept = log.dead_letter(&node(1), Sequence(1)).await.unwrap().unwrap();
    assert!(matches!(&kept.body, WriteBody::Memory(body) if body == "poison"));
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2]);
    assert!(log.dead_letters(Some(&node(2))).await.unwrap().is_empty());
    let status = log.status(Sequence(1)).await.unwrap().unwrap();
    assert_eq!(
        (status.nodes[0].1.state, status.nodes[0].2.as_deref()),
        (DeliveryState::Dead, Some("given up"))
    );
    assert!(!log.drop_dead_letter(&node(1), Sequence(2)).await.unwrap());
    assert!(log.drop_dead_letter(&node(1), Sequence(1)).await.unwrap());
    assert!(log.dead_letters(None).await.unwrap().is_empty());
    assert!(log.dead_letter(&node(1), Sequence(1)).await.unwrap().is_none());
}

async fn queues_end_move_and_are_discarded(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    append(&log, new_write("/1", b"1")).await;
    append(&log, new_write("/2", b"2")).await;
    assert!(matches!(log.unsubscribe(&node(2), false).await, Err(UnsubscribeError::Pending(2))));
    assert_eq!(log.unsubscribe(&node(2), true).await.unwrap(), 2);
    assert_eq!(log.unsubscribe(&node(2), false).await.unwrap_or(0), 0);
    assert_eq!(log.nodes(), [node(1)]);
    log.rename(&node(1), &node(3)).await.unwrap();
    assert!(log.rename(&node(1), &node(4)).await.is_err());
    assert_eq!(log.nodes(), [node(3)]);
    let pending = open_at(&log, &node(3)).await;
    assert_eq!(sequences(&pending), [1, 2]);
    assert_eq!(pending[0].progress.attempts, 1, "one may have been under way to the old name");
    // A new subscription inherits nothing from an earlier one with the same name.
    log.subscribe(&node(2)).await.unwrap();
    append(&log, new_write("/3", b"3")).await;
    assert_eq!(sequences(&open_at(&log, &node(2)).await), [3]);
    assert_eq!(log.discard(&node(3)).await.unwrap(), 3);
    assert!(open_at(&log, &node(3)).await.is_empty());
    assert!(!log.begin_attempt(&node(3), Sequence(1)).await);
    queue_of(&log, 3, 0).await;
    queue_of(&log, 2, 1).await;
    append(&log, new_write("/4", b"4")).await;
    assert_eq!(sequences(&open_at(&log, &node(3)).await), [4]);
    let status = log.status(Sequence(1)).await.unwrap().unwrap();
    let mut states: Vec<_> = status.nodes.iter().map(|(node, p, _)| (node.port(), p.state)).collect();
    states.sort_by_key(|(port, _)| *port);
    assert_eq!(states, [(2, DeliveryState::Discarded), (3, DeliveryState::Discarded)]);
}

async fn what_does_not_fit_is_refused(place: Place) {
    let log = place.open(|limits| limits.max_pending_bytes = 3000);
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/1", &[1; 2000])).await;
    match log.append(new_write("/2", &[2; 2000])).await {
        Err(AppendError::Full { pending_bytes, limit: 3000 }) => {
            assert!((2000..3000).contains(&pending_bytes))
        }
        other => panic!("{:?}", other.err()),
    }
    assert_eq!(*log.tail().borrow(), Sequence(2));
    let pending = open_at(&log, &node(1)).await;
    begin(&log, &node(1), &pending[0].write).await;
    log.record_outcome(&node(1), &pending[0].write, delivered(1));
    eventually("space in the log", LIMIT, async || {
        log.append(new_write("/2", &[2; 2000])).await.is_ok().then_some(())
    })
    .await;
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [2]);
    assert!(log.usage().refused >= 1);
}

async fn large_bodies_come_back(place: Place) {
    let body: Vec<u8> = (0..3_000_000u32).map(|number| ((number * 31) >> 7) as u8).collect();
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    let mut spool = log.spool().await.unwrap();
    for chunk in body.chunks(70_001) {
        spool.write(Bytes::copy_from_slice(chunk)).await.unwrap();
    }
    let spooled = spool.finish().await.unwrap();
    append(&log, NewWrite { body: WriteBody::Spooled(spooled), ..new_write("/1", b"") }).await;
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    let pending = open_at(&log, &node(1)).await;
    let WriteBody::Spooled(spooled) = &pending[0].write.body else { panic!("it is large") };
    assert_eq!(spooled.len, body.len() as u64);
    assert!(std::fs::read(&spooled.path).unwrap() == body);
    // A dead letter keeps its body.
    let dead = DeliveryOutcome::Dead { attempts: 1, status: 0, error: "x".into() };
    log.record_outcome(&node(1), &pending[0].write, dead);
    let kept =
        eventually("the dead letter", LIMIT, async || log.dead_letter(&node(1), Sequence(1)).await.unwrap())
            .await;
    let WriteBody::Spooled(spooled) = &kept.body else { panic!("it is large") };
    assert!(std::fs::read(&spooled.path).unwrap() == body);
}

async fn a_refused_piece_of_a_body_is_written_again(place: Place) {
    let log = place.open(|limits| limits.max_pending_bytes = 200_000);
    log.subscribe(&node(1)).await.unwrap();
    append(&log, new_write("/1", &[1; 100_000])).await;
    eventually("the log to count it", LIMIT, async || (log.usage().pending_bytes >= 100_000).then_some(()))
        .await;
    let body: Vec<u8> = (0..120_000u32).map(|number| (number >> 9) as u8).collect();
    let (first, second) = body.split_at(50_000);
    let mut spool = log.spool().await.unwrap();
    spool.write(Bytes::copy_from_slice(first)).await.unwrap();
    let second = Bytes::copy_from_slice(second);
    assert!(matches!(spool.write(second.clone()).await, Err(AppendError::Full { limit: 200_000, .. })));
    let pending = open_at(&log, &node(1)).await;
    begin(&log, &node(1), &pending[0].write).await;
    log.record_outcome(&node(1), &pending[0].write, delivered(1));
    queue_of(&log, 1, 0).await;
    let mut written = spool.write(second.clone()).await;
    while let Err(AppendError::Full { .. }) = written {
        tokio::time::sleep(Duration::from_millis(10)).await;
        written = spool.write(second.clone()).await;
    }
    written.unwrap();
    let spooled = spool.finish().await.unwrap();
    assert!(std::fs::read(&spooled.path).unwrap() == body, "nothing of it is missing");
}

async fn states_are_listed(place: Place) {
    let log = place.open(|_| {});
    for port in [1, 2] {
        log.subscribe(&node(port)).await.unwrap();
    }
    for number in 1..=5 {
        append(&log, new_write(&format!("/{number}"), b"x")).await;
    }
    // Counts lag, and two were pending between the appends as well.
    queue_of(&log, 2, 5).await;
    for one in open_at(&log, &node(2)).await.iter().take(3) {
        begin(&log, &node(2), &one.write).await;
        log.record_outcome(&node(2), &one.write, delivered(1));
    }
    queue_of(&log, 2, 2).await;
    let list = async |node, state, limit| {
        let listed = log.list(WriteFilter { node, state, limit }).await.unwrap();
        listed.iter().map(|status| status.sequence.0).collect::<Vec<_>>()
    };
    assert_eq!(list(None, None, 3).await, [5, 4, 3]);
    assert_eq!(list(Some(node(2)), Some(DeliveryState::Pending), 9).await, [5, 4]);
    assert_eq!(list(None, Some(DeliveryState::Delivered), 2).await, [3, 2]);
    assert_eq!(list(Some(node(1)), Some(DeliveryState::Delivered), 2).await, [0u64; 0]);
    assert!(log.status(Sequence(6)).await.unwrap().is_none());
    assert!(log.status(Sequence(0)).await.unwrap().is_none());
}

async fn all_of_it_is_there_after_a_restart(place: Place) {
    let log = place.open(|_| {});
    log.subscribe(&node(1)).await.unwrap();
    append(&log, keyed("/1", b"1", 1)).await;
    append(&log, new_write("/2", b"2")).await;
    append(&log, new_write("/3", b"3")).await;
    let pending = open_at(&log, &node(1)).await;
    for one in [&pending[0], &pending[2]] {
        begin(&log, &node(1), &one.write).await;
        log.record_outcome(&node(1), &one.write, delivered(1));
    }
    assert!(log.begin_attempt(&node(1), Sequence(2)).await);
    log.failed(&node(1), Sequence(2), failure(1, 500)).await.unwrap();
    log.close().await.unwrap();
    drop(log);
    let log = place.open(|_| {});
    let pending = open_at(&log, &node(1)).await;
    assert_eq!(sequences(&pending), [2]);
    assert_eq!(
        (pending[0].progress.attempts, pending[0].progress.first_status),
        (1, 500),
        "it was closed in order"
    );
    assert_eq!(log.queue(&node(1)).unwrap().pending, 1);
    match log.append(keyed("/1", b"1", 1)).await.unwrap() {
        Appended::Known { sequence, answer, .. } => {
            assert_eq!((sequence, answer.unwrap().status.as_u16()), (Sequence(1), 200));
        }
        _ => panic!("the key is remembered"),
    }
    let (sequence, _) = append(&log, new_write("/4", b"4")).await;
    assert_eq!(sequence, Sequence(4));
}

async fn unneeded_writes_are_removed(place: Place) {
    let log = place.open(|limits| (limits.retain, limits.retain_bytes) = (Duration::from_millis(1), 0));
    log.subscribe(&node(1)).await.unwrap();
    for number in 0..1500u32 {
        append(&log, new_write(&format!("/{number}"), &[0; 64])).await;
    }
    queue_of(&log, 1, 1500).await;
    let full = log.usage().disk_bytes;
    let mut from = Sequence::FIRST;
    while from < Sequence(1500) {
        let pending = log.read(&node(1), from, 500).await.unwrap();
        let Some(last) = pending.last() else { break };
        from = last.write.sequence.next();
        for one in pending.iter().filter(|one| one.write.sequence.0 < 1500) {
            begin(&log, &node(1), &one.write).await;
            log.record_outcome(&node(1), &one.write, delivered(1));
        }
    }
    queue_of(&log, 1, 1).await;
    eventually("space to be freed", LIMIT, async || {
        (log.usage().disk_bytes < full / 2 && log.status(Sequence(1)).await.unwrap().is_none()).then_some(())
    })
    .await;
    assert!(log.status(Sequence(1500)).await.unwrap().is_some());
    assert_eq!(sequences(&open_at(&log, &node(1)).await), [1500]);
    assert!(log.usage().pending_bytes > 0);
}
