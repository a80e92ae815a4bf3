//! A crash of the proxy must take back nothing that clients have seen, and hide no difference between nodes.

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, broadcast_mode, primary_mode, with_healing};
use crate::service::Write;

#[test]
fn a_node_whose_record_cannot_be_read_neither_serves_nor_is_overwritten() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::Rough);
    cluster.write(Write::Create);
    cluster.settle();

    cluster.store_record(A, r#"{"out_of_sync":"in another form"}"#);
    cluster.crash_proxy();
    cluster.settle();
    assert_eq!(cluster.serving(), [B, C]);
    assert!(cluster.advice(A).contains("the log no longer says"), "{}", cluster.advice(A));

    cluster.declare_in_sync(A);
    cluster.finish();
    assert_eq!(cluster.serving(), [A, B, C]);
}

#[test]
fn two_lost_responses_do_not_hide_a_write_that_the_other_node_keeps_refusing() {
    let mut cluster = Cluster::new(2, broadcast_mode(), Weather::Rough);
    cluster.refuse_writes(B, 500);
    cluster.lose_next_response(A);
    let note = cluster.write(Write::Put(0));
    cluster.wait_until(|cluster| cluster.is_in_doubt(A, note));
    assert!(cluster.has_applied(A, note));

    // If A gave up now, a dead letter at B would agree with it.
    cluster.lose_next_response(A);
    cluster.settle();
    assert!(!cluster.is_dead_letter(A, note), "A has given up a write that crashes no handler");

    cluster.accept_writes(B);
    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
}

#[test]
fn a_crash_brings_back_no_probe_of_a_deleted_resource() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.has_stored_probe(note) && cluster.has_applied(B, note));

    // The sample has just been stored, so its next turn comes after the crash.
    cluster.refuse_writes(B, 403);
    let deletion = cluster.write(Write::Delete(1));
    cluster.wait_for_response(B, deletion, 403);
    cluster.crash_proxy();

    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
}
