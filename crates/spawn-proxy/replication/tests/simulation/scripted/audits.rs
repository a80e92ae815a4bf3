//! A node that returns serves only if something vouches for it, or if it is beside another with nothing to compare.

use replication::{Policy, Reason};

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, GRACE, primary_mode, state_page};
use crate::service::Write;

/// Both nodes stop after this write.
fn stopped_after(write: Write, policy: Policy) -> Cluster {
    let mut cluster = Cluster::new(2, policy, Weather::Losses);
    cluster.write(write);
    cluster.settle();

    [A, B].into_iter().for_each(|node| cluster.stop(node));
    cluster
}

#[test]
fn a_probe_or_the_state_page_vouches_for_a_node_that_returns_alone() {
    let with_state_page = Policy { state_page: Some(state_page()), ..primary_mode() };

    for (write, policy) in [(Write::Create, primary_mode()), (Write::Claim(1), with_state_page)] {
        let mut cluster = stopped_after(write, policy);
        cluster.start(B);

        cluster.settle();
        assert_eq!(cluster.serving(), [B], "{write:?}");
    }
}

#[test]
fn the_probes_outlast_a_start_with_an_empty_list() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Returns);
    cluster.write(Write::Create);
    cluster.settle();

    [A, B].into_iter().for_each(|node| cluster.unlist(node));
    cluster.crash_proxy();
    cluster.list(B);

    cluster.settle();
    assert_eq!(cluster.serving(), [B]);
}

#[test]
fn a_probe_is_kept_if_only_the_node_that_was_spared_can_have_its_resource() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::UnseenLosses);
    let row = cluster.write(Write::Create);
    cluster.settle();

    cluster.wipe(B);
    cluster.crash_proxy();
    cluster.settle();
    assert!(cluster.has_stored_probe(row));
}

#[test]
fn a_node_that_no_write_has_reached_has_nothing_to_show() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Returns);
    [A, B].into_iter().for_each(|node| cluster.stop(node));
    let write = cluster.write_without_waiting(Write::Claim(1));
    cluster.settle();

    cluster.find_down_while_connecting(B, write);
    cluster.start(B);

    cluster.settle();
    assert_eq!(cluster.serving(), [B]);
}

#[test]
fn without_either_it_waits_for_another_node() {
    let mut cluster = stopped_after(Write::Claim(1), primary_mode());
    cluster.start(B);
    cluster.settle();
    assert!(cluster.read().is_none(), "B serves reads");
    assert!(cluster.advice(B).contains("in-sync"), "{}", cluster.advice(B));

    cluster.start(A);
    cluster.finish();
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn two_nodes_that_return_empty_do_not_vouch_for_each_other() {
    let mut cluster = stopped_after(Write::Create, primary_mode());
    for node in [A, B] {
        cluster.wipe(node);
        cluster.start(node);
    }

    cluster.finish();
    assert!(cluster.serving().is_empty());
}

#[test]
fn a_backup_that_brings_a_deleted_note_back_is_found() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Losses);
    cluster.write(Write::Create);
    cluster.write(Write::Put(1));
    cluster.settle();
    let backup = cluster.data(B).clone();

    cluster.write(Write::Delete(1));
    cluster.settle();
    cluster.stop(B);
    cluster.restore(B, backup);
    cluster.start(B);

    cluster.finish();
    assert_eq!(cluster.finding(B).reason, Reason::Data);
}

#[test]
fn the_state_page_of_a_node_that_is_stuck_at_a_write_vouches_for_nobody() {
    let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
    let mut cluster = Cluster::new(2, policy, Weather::Losses);
    cluster.write(Write::Create);
    cluster.settle();
    let backup = cluster.data(A).clone();

    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_at_work(B, row));
    cluster.stop(A);
    cluster.crash_proxy();

    // Both now lack the row, and have the same page.
    cluster.restore(A, backup);
    cluster.start(A);
    cluster.finish();
    assert!(cluster.serving().is_empty());
}

#[test]
fn a_difference_does_not_end_because_the_other_node_leaves() {
    let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
    let mut cluster = Cluster::new(2, policy, Weather::Losses);
    cluster.write(Write::Create);
    cluster.settle();
    let backup = cluster.data(B).clone();
    cluster.write(Write::Claim(1));
    cluster.settle();

    // The backup passes every probe, and the write outdates the page that both had.
    cluster.stop(B);
    cluster.restore(B, backup);
    cluster.write(Write::Create);
    cluster.start(B);
    cluster.wait(GRACE / 2);
    cluster.stop(A);

    cluster.settle();
    assert!(cluster.serving().is_empty());
}

#[test]
fn an_emptied_primary_does_not_outvote_two_nodes_with_its_state_page() {
    let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
    let mut cluster = Cluster::new(3, policy, Weather::UnseenLosses);
    let name = cluster.write(Write::Claim(1));
    cluster.wait_until(|cluster| cluster.has_applied(B, name) && cluster.has_applied(C, name));

    cluster.wipe(A);
    cluster.finish();
    assert!(!cluster.serving().contains(&A));
}

#[test]
fn a_primary_that_gives_out_a_number_again_is_not_believed() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::UnseenLosses);
    let first = cluster.write(Write::Create);
    cluster.settle();

    cluster.wipe(A);
    let second = cluster.write(Write::Create);
    cluster.settle();

    assert!(cluster.is_acknowledged(second));
    assert_eq!(cluster.serving(), [B, C]);
    assert_eq!(cluster.read().unwrap().rows, [first, second]);
}
