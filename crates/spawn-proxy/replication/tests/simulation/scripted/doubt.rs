//! A write that does harm twice is repeated only at a node that serves nobody, and only beside a good copy.

use std::time::Duration;

use replication::Reason;

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, primary_mode};
use crate::service::Write;

/// Nodes with one row, whose probe vouches for each of them when it returns.
fn with_a_row(nodes: usize) -> (Cluster, u64) {
    let mut cluster = Cluster::new(nodes, primary_mode(), Weather::Rough);
    let row = cluster.write(Write::Create);
    cluster.settle();

    (cluster, row)
}

/// The proxy crashes when A has acknowledged the write, which is on its way to B and never arrives.
fn crash_before_b_has(cluster: &mut Cluster, write: Write) -> u64 {
    let sequence = cluster.write(write);
    cluster.wait_until(|cluster| cluster.is_at_work(B, sequence));
    cluster.crash_proxy();
    assert!(cluster.is_in_doubt(B, sequence) && !cluster.has_applied(B, sequence));

    sequence
}

#[test]
fn a_repeat_that_gets_the_primarys_number_proves_a_single_copy() {
    let (mut cluster, first) = with_a_row(2);
    let second = crash_before_b_has(&mut cluster, Write::Create);

    cluster.settle();
    assert_eq!(cluster.data(B).rows, [first, second]);
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn a_repeat_that_only_says_ok_proves_nothing() {
    let (mut cluster, _) = with_a_row(2);
    crash_before_b_has(&mut cluster, Write::Claim(1));

    cluster.finish();
    assert_eq!(cluster.finding(B).reason, Reason::Unproven);
}

#[test]
fn a_number_proves_nothing_after_a_failure_that_may_have_used_one_up() {
    let (mut cluster, first) = with_a_row(2);

    // A write fails on both nodes, but uses up an id only on A.
    cluster.refuse_writes(B, 500);
    cluster.write(Write::FailsLate);
    cluster.settle();
    cluster.accept_writes(B);
    assert_eq!(cluster.serving(), [A, B]);

    // So B's second copy gets the id that A has given out.
    cluster.lose_next_response(B);
    let second = cluster.write(Write::Create);
    cluster.settle();
    assert_eq!(cluster.data(B).rows, [first, second, second]);

    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
}

#[test]
fn a_number_is_proof_again_once_all_nodes_have_counted_alike() {
    let (mut cluster, _) = with_a_row(2);
    cluster.write(Write::FailsLate);
    cluster.write(Write::Create);
    cluster.settle();

    crash_before_b_has(&mut cluster, Write::Create);
    cluster.finish();
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn the_last_node_that_is_up_gets_no_repeat_and_waits() {
    let (mut cluster, first) = with_a_row(2);
    cluster.lose_next_response(B);
    let second = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(second));
    cluster.stop(A);

    cluster.settle();
    assert!(cluster.read().is_none(), "B serves reads");
    assert_eq!(cluster.data(B).rows, [first, second]);
    assert!(cluster.advice(B).contains("in-sync"), "{}", cluster.advice(B));

    cluster.declare_in_sync(B);
    cluster.settle();
    assert_eq!(cluster.read().unwrap().rows, [first, second]);
}

#[test]
fn a_write_is_not_rejected_if_a_node_that_has_left_the_list_may_have_it() {
    for refusal in [429, 503] {
        let (mut cluster, first) = with_a_row(2);
        cluster.lose_next_response(A);
        cluster.refuse_writes(B, refusal);
        let second = cluster.write(Write::Create);
        cluster.wait_until(|cluster| cluster.is_in_doubt(A, second));
        cluster.stop(A);
        cluster.unlist(A);

        cluster.wait(Duration::from_secs(2));
        cluster.accept_writes(B);
        cluster.settle();
        assert_eq!(cluster.data(B).rows, [first, second], "after {refusal}");
    }
}

#[test]
fn another_node_takes_over_from_a_primary_in_doubt() {
    let (mut cluster, first) = with_a_row(3);
    let second = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.has_applied(A, second));
    cluster.crash_proxy();

    cluster.settle();
    assert_eq!(cluster.serving(), [B, C]);
    assert_eq!(cluster.finding(A).reason, Reason::Repeated);
    assert_eq!(cluster.read().unwrap().rows, [first, second]);
}

#[test]
fn the_primary_serves_as_it_is_if_no_other_node_can_try_the_write() {
    let (mut cluster, first) = with_a_row(2);
    cluster.stop(B);
    let second = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.has_applied(A, second));
    cluster.crash_proxy();

    cluster.settle();
    assert!(cluster.is_dead_letter(A, second));
    assert_eq!(cluster.read().unwrap().rows, [first, second]);

    // Nothing says whether A has the write, so the two cannot both serve. B is known to have it once.
    cluster.start(B);
    cluster.finish();
    assert_eq!(cluster.serving(), [B]);
}

#[test]
fn a_request_that_kills_its_handler_costs_no_node() {
    let (mut cluster, _) = with_a_row(3);
    let deadly = cluster.write(Write::Crashes);

    cluster.finish();
    assert!([A, B, C].iter().all(|node| cluster.is_dead_letter(*node, deadly)));
    assert_eq!(cluster.serving(), [A, B, C]);
}

#[test]
fn a_power_cut_at_any_record_doubles_no_row_at_a_node_that_serves() {
    for records in 0..14 {
        let (mut cluster, first) = with_a_row(3);
        cluster.cut_power_after_records(records);
        let rows = [first, cluster.write(Write::Create), cluster.write(Write::Create)];

        cluster.settle();
        assert!(cluster.has_restarted(), "the writes need fewer than {records} records");
        assert_eq!(cluster.read().unwrap().rows, rows, "{records}");
        cluster.finish();
    }
}
