//! A crash of the proxy must take back nothing that clients have seen, and hide no difference between nodes.

use std::time::Duration;

use replication::Policy;

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, D, broadcast_mode, primary_mode, state_page, with_healing};
use crate::service::Write;

#[test]
fn reads_still_see_what_a_node_showed_just_before_it_was_taken_out() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::UnseenLosses);
    cluster.write(Write::Create);
    cluster.settle();

    // A loses its data unseen, and gets two writes ahead of B.
    cluster.wipe(A);
    cluster.refuse_writes(B, 429);
    let row = cluster.write(Write::Create);
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.is_acknowledged(note));
    assert!(cluster.read().unwrap().applied.contains(&note));

    // B accepts only the row. Its id shows A's loss.
    cluster.accept_writes(B);
    cluster.wait_for_response(B, row, 201);
    cluster.refuse_writes(B, 429);
    cluster.wait_until(|cluster| cluster.is_out_of_sync(A));

    // The crash comes between two attempts, because a write in doubt would make reads wait anyway.
    cluster.wait_for_response(B, note, 429);
    cluster.crash_proxy();
    assert!(!cluster.is_in_doubt(B, note));
    assert_eq!(cluster.serving(), [B]);
    assert!(cluster.read().is_none(), "B serves a read without the note that A has shown");

    cluster.accept_writes(B);
    cluster.finish();
    assert!(cluster.read().unwrap().applied.contains(&note));
}

#[test]
fn a_new_primary_is_not_blamed_for_lacking_a_write_that_failed() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Rough);
    cluster.write(Write::Put(1));
    cluster.settle();

    // A stores a new version of the note. The log gets the evidence and the probe, but not the delivery.
    let note = cluster.write(Write::Put(1));
    cluster.crash_proxy_after_records(2);
    cluster.wait_until(|cluster| cluster.is_in_doubt(A, note));
    assert!(cluster.has_stored_probe(note));

    // B takes over with a full disk. C's response is lost, so B's failure stands.
    cluster.refuse_writes(B, 500);
    cluster.lose_next_response(C);
    cluster.wait_for_response(B, note, 500);
    assert!(cluster.has_applied(C, note));

    // A row fails at B too, so the next one gets an id that names another row at A and C.
    let failed = cluster.write(Write::Create);
    cluster.wait_for_response(B, failed, 500);
    cluster.accept_writes(B);
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(row));
    assert_eq!(cluster.data(B).rows, [row]);

    // An audit that still expected the new version would take B out, and the client's id with it.
    cluster.finish();
    assert_eq!(cluster.serving(), [B]);
}

#[test]
fn three_nodes_with_a_row_twice_do_not_make_the_id_of_a_fourth_pass_for_generated() {
    let mut cluster = Cluster::new(4, broadcast_mode(), Weather::Rough);

    // A crash doubles a row on all nodes that serve.
    cluster.begin_maintenance(D);
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| [A, B, C].iter().all(|node| cluster.has_applied(*node, row)));
    cluster.crash_proxy();
    cluster.settle();
    assert_eq!(cluster.serving(), [A, B, C]);
    assert_eq!(cluster.read().unwrap().rows, [row, row]);

    // D gets it once, so it would give every later row another id.
    cluster.end_maintenance(D);
    cluster.settle();
    assert_eq!(cluster.data(D).rows, [row]);
    assert_eq!(cluster.serving(), [A, B, C], "nodes with different rows serve");

    cluster.finish();
}

#[test]
fn a_doubt_about_a_rejected_write_does_not_cost_the_only_node_with_a_form() {
    #[derive(PartialEq)]
    enum ThirdNode {
        Up,
        Down,
        AddedEmpty,
    }

    for third in [ThirdNode::Up, ThirdNode::Down, ThirdNode::AddedEmpty] {
        let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
        let mut cluster = match third {
            ThirdNode::AddedEmpty => Cluster::new(2, policy, Weather::NewNodes),
            _ => Cluster::new(3, policy, Weather::Rough),
        };
        if third == ThirdNode::Down {
            cluster.stop(C);
        }
        cluster.write(Write::Create);
        cluster.settle();

        // Only A stores the form. The audit that would decide the dispute waits for the next write, which is slow.
        let form = cluster.write(Write::Form(A));
        let import = cluster.write(Write::Import);
        if third == ThirdNode::AddedEmpty {
            cluster.add_empty_node();
        }
        cluster.wait(Duration::from_secs(1));
        assert!(cluster.is_acknowledged(form) && cluster.is_at_work(A, import));

        cluster.reject(import);
        cluster.crash_proxy();
        assert!(cluster.may_have_rejected_write(A, import));
        cluster.settle();
        cluster.start(C);

        cluster.finish();
        assert_eq!(cluster.serving(), [A]);
        assert!(cluster.read().unwrap().applied.contains(&form));
    }
}

#[test]
fn of_two_nodes_that_wait_for_a_verdict_the_one_that_has_lost_rows_does_not_decide() {
    let mut cluster = Cluster::new(3, broadcast_mode(), Weather::Losses);
    cluster.write(Write::Create);
    cluster.settle();

    // A crash leaves A and B in doubt, and C is too far behind to decide. So the next row gets no probe.
    cluster.refuse_writes(C, 503);
    let earlier = cluster.write(Write::Put(0));
    cluster.wait_until(|cluster| cluster.is_acknowledged(earlier));
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.is_at_work(A, note) && cluster.is_at_work(B, note));
    cluster.crash_proxy();
    cluster.wait(Duration::from_secs(1));
    let backup = cluster.data(A).clone();
    let lost = cluster.write(Write::Create);
    cluster.wait(Duration::from_secs(1));

    // A returns without that row, and gives its id to another.
    cluster.stop(A);
    cluster.restore(A, backup);
    cluster.start(A);
    cluster.write(Write::Create);
    cluster.wait(Duration::from_secs(15));
    cluster.accept_writes(C);

    cluster.finish();
    assert_eq!(cluster.serving(), [B, C]);
    assert!(cluster.read().unwrap().applied.contains(&lost));
}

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
fn a_node_that_has_a_failed_write_once_is_healed_if_those_that_served_have_it_twice() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::Rough);
    cluster.stop(C);
    let failed = cluster.write(Write::FailsLate);
    cluster.wait_until(|cluster| cluster.data(B).rows == [failed]);
    cluster.crash_proxy();
    cluster.settle();
    assert_eq!(cluster.data(A).rows, [failed, failed]);

    cluster.start(C);
    cluster.wait_until(|cluster| cluster.is_out_of_sync(C));
    assert!(cluster.finding(C).message().contains("once"), "{}", cluster.finding(C).message());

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
    assert!(cluster.is_acknowledged(note), "A has given up a write that crashes no handler");

    cluster.accept_writes(B);
    cluster.finish();
    assert!(cluster.serving().iter().all(|node| cluster.has_applied(*node, note)));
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
