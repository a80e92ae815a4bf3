//! Retention of writes that every node has.

use super::*;
use crate::DeliveryState;
use crate::engine::state::{FinalProgress, State};
use crate::format::record::{Append, Record};
use basic::two_nodes;

#[test]
fn a_segment_is_kept_for_a_while_after_the_last_node_has_it() {
    let mut state = State::empty();
    state.begin_segment(1);
    state.apply(Record::Subscribe { slot: 0, name: node("a").to_string() }).unwrap();
    let write = Append { sequence: 1, received_ms: 0, key: None, spooled: None, delete: false, len: 100 };
    state.append(&write, 0, 1_000).unwrap();
    state.begin_segment(2);
    let before = |state: &State, now_ms| state.trimmable(now_ms, 10_000, 1 << 20);
    assert_eq!(before(&state, 60_000), 0, "a node still needs it");
    state.now_ms = 60_000;
    let delivered = FinalProgress { state: DeliveryState::Delivered, attempts: 1, status: 200, digest: 0 };
    assert!(state.finish(0, 1, delivered));
    assert_eq!((before(&state, 70_000), before(&state, 70_001)), (0, 2));
}

#[test]
fn a_segment_ends_by_age_unless_an_earlier_one_is_needed() {
    let mut state = State::empty();
    state.begin_segment(1);
    state.apply(Record::Subscribe { slot: 0, name: node("a").to_string() }).unwrap();
    assert!(!state.last_segment_is_old(9_000), "it is empty");
    let write =
        |sequence| Append { sequence, received_ms: 0, key: None, spooled: None, delete: false, len: 100 };
    state.append(&write(1), 0, 1_000).unwrap();
    assert!(!state.last_segment_is_old(1_000) && state.last_segment_is_old(1_001));
    state.begin_segment(2);
    state.append(&write(2), 0, 2_000).unwrap();
    assert!(!state.last_segment_is_old(9_000), "the node needs the first segment");
    let delivered = FinalProgress { state: DeliveryState::Delivered, attempts: 1, status: 200, digest: 0 };
    assert!(state.finish(0, 1, delivered) && state.last_segment_is_old(9_000));
}

#[test]
fn a_restart_knows_when_the_last_node_had_a_segment() {
    let (disk, log) = two_nodes();
    append(&log, new_write("one", 10));
    let appended_ms = log.clock.now_ms();
    until("time to pass", || (log.clock.now_ms() > appended_ms).then_some(()));
    for name in ["a", "b"] {
        log.record_outcome(&node(name), &get(&log, name, 1), delivered(1));
    }
    wait(log.close()).unwrap();
    drop(log);
    let log = open(&disk).unwrap();
    let needed_ms = log.shared.core().state.segments()[0].last_needed_ms;
    assert!(needed_ms > appended_ms, "{needed_ms} {appended_ms}");
}
