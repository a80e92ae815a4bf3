//! Edits of the list of nodes: the log decides which node has which writes.

use std::time::Duration;

use replication::{Policy, Reason};

use crate::faults::Weather;
use crate::list::RETENTION;
use crate::script::{A, B, C, Cluster, D, broadcast_mode, primary_mode, state_page, with_healing};
use crate::service::Write;

fn in_both_modes() -> [Policy; 2] {
    [with_healing(), Policy { translates: false, ..with_healing() }]
}

fn write_and_settle(cluster: &mut Cluster, write: Write) -> u64 {
    let sequence = cluster.write(write);
    cluster.settle();
    sequence
}

#[test]
fn empty_nodes_that_agree_neither_serve_nor_overwrite_those_that_they_replaced() {
    for policy in in_both_modes() {
        let policy = Policy { state_page: Some(state_page()), ..policy };
        let mut cluster = Cluster::new(2, policy, Weather::NewNodes);
        let name = write_and_settle(&mut cluster, Write::Claim(1));

        [A, B].into_iter().for_each(|old| cluster.unlist(old));
        (0..2).for_each(|_| cluster.add_empty_node());
        cluster.write(Write::Put(1));
        cluster.wait(RETENTION * 2);
        assert!(cluster.serving().is_empty());

        [A, B].into_iter().for_each(|old| cluster.list(old));
        cluster.settle();
        assert!(cluster.has_applied(A, name) && cluster.has_applied(B, name));
    }
}

#[test]
fn a_new_node_serves_once_its_state_page_shows_that_it_was_filled() {
    let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
    let mut cluster = Cluster::new(1, policy, Weather::NewNodes);
    write_and_settle(&mut cluster, Write::Claim(1));

    cluster.add_empty_node();
    assert_eq!(cluster.finding(B).reason, Reason::New);
    assert!(cluster.advice(B).contains("clone"), "{}", cluster.advice(B));

    cluster.settle();
    assert_eq!(cluster.serving(), [A]);

    cluster.restore(B, cluster.data(A).clone());
    cluster.settle();
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn a_new_node_is_not_compared_with_one_that_has_yet_to_get_the_earlier_writes() {
    let policy = Policy { state_page: Some(state_page()), ..primary_mode() };
    let mut cluster = Cluster::new(1, policy, Weather::NewNodes);
    cluster.begin_maintenance(A);
    let row = cluster.write(Write::Create);
    cluster.add_empty_node();
    cluster.end_maintenance(A);

    cluster.settle();
    assert!(cluster.has_applied(A, row));
    assert_eq!(cluster.serving(), [A]);
}

/// No probe shows the name, and the newer note makes the nodes that were added look complete.
#[test]
fn nodes_that_pass_every_probe_are_no_source_for_an_older_one_even_if_they_are_declared() {
    let mut cluster = Cluster::new(1, primary_mode(), Weather::NewNodes);
    write_and_settle(&mut cluster, Write::Put(1));
    let backup = cluster.data(A).clone();
    let name = write_and_settle(&mut cluster, Write::Claim(1));

    for new in [B, C] {
        cluster.add_empty_node();
        cluster.restore(new, backup.clone());
    }
    cluster.settle();
    assert_eq!(cluster.serving(), [A], "probes have vouched for a newcomer");

    [B, C].into_iter().for_each(|new| cluster.declare_in_sync(new));
    cluster.unlist(A);
    cluster.configure(with_healing());
    write_and_settle(&mut cluster, Write::Put(2));
    cluster.list(A);
    cluster.settle();
    assert!(cluster.advice(A).contains("is a copy of the other"), "{}", cluster.advice(A));
    assert!(cluster.has_applied(A, name));
}

#[test]
fn old_nodes_that_return_in_time_serve_and_fill_their_empty_replacements() {
    for policy in in_both_modes() {
        let mut cluster = Cluster::new(2, policy, Weather::NewNodes);
        let old_note = write_and_settle(&mut cluster, Write::Put(1));

        [A, B].into_iter().for_each(|old| cluster.unlist(old));
        (0..2).for_each(|_| cluster.add_empty_node());
        let new_note = cluster.write(Write::Put(2));
        cluster.wait(RETENTION / 2);
        [A, B].into_iter().for_each(|old| cluster.list(old));

        cluster.settle();
        assert_eq!(cluster.serving(), [A, B, C, D]);
        assert!(cluster.has_applied(D, old_note) && cluster.has_applied(D, new_note));
    }
}

#[test]
fn one_node_grows_to_three_whatever_the_probes_can_show() {
    for policy in in_both_modes() {
        for write in [Write::Create, Write::Put(1), Write::Claim(1)] {
            let mut cluster = Cluster::new(1, policy.clone(), Weather::NewNodes);
            let first = write_and_settle(&mut cluster, write);

            (0..2).for_each(|_| cluster.add_empty_node());
            cluster.write(Write::Create);
            cluster.wait(Duration::from_secs(10));
            assert_eq!(cluster.serving(), [A, B, C], "{write:?}");
            assert!(cluster.has_applied(B, first) && cluster.has_applied(C, first));
        }
    }
}

#[test]
fn a_deploy_does_not_cost_a_write_that_only_an_absent_node_has_accepted() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Returns);
    cluster.unlist(A);
    let row = write_and_settle(&mut cluster, Write::Create);

    cluster.unlist(B);
    cluster.refuse_writes(A, 404);
    cluster.list(A);
    cluster.wait_for_response(A, row, 404);
    cluster.accept_writes(A);

    cluster.settle();
    assert!(cluster.has_applied(A, row));
}

#[test]
fn after_a_restart_a_read_waits_for_a_write_of_a_node_that_has_left() {
    for is_listed_at_restart in [false, true] {
        let mut cluster = Cluster::new(2, primary_mode(), Weather::Returns);
        let first = write_and_settle(&mut cluster, Write::Create);
        cluster.unlist(A);
        let import = write_and_settle(&mut cluster, Write::Import);

        if is_listed_at_restart {
            cluster.crash_proxy();
        }
        cluster.unlist(B);
        cluster.refuse_writes(A, 503);
        cluster.list(A);
        if !is_listed_at_restart {
            cluster.wait_for_response(A, import, 503);
            cluster.crash_proxy();
        }
        assert!(cluster.read().is_none());

        cluster.accept_writes(A);
        cluster.settle();
        assert_eq!(cluster.read().unwrap().rows, [first, import]);
    }
}

#[test]
fn a_response_that_waits_for_its_verdict_must_still_match_a_primary_that_leaves() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::NewNodes);
    write_and_settle(&mut cluster, Write::Create);
    let mut with_another_row = cluster.data(B).clone();
    with_another_row.rows.push(0);
    cluster.restore(B, with_another_row);

    cluster.refuse_writes(C, 503);
    let row = cluster.write(Write::Create);
    cluster.wait_for_response(B, row, 201);
    assert!(!cluster.is_out_of_sync(B));

    cluster.unlist(A);
    cluster.wait(Duration::from_secs(1));
    assert!(cluster.is_out_of_sync(B));
}

#[test]
fn a_failed_write_is_not_repeated_when_maintenance_leaves_no_node_to_take_it() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Returns);
    cluster.refuse_writes(B, 429);
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(row));
    cluster.unlist(B);

    cluster.write(Write::FailsLate);
    cluster.wait_until(|cluster| cluster.data(A).rows.len() == 2);
    cluster.begin_maintenance(A);
    cluster.accept_writes(B);
    cluster.wait(Duration::from_secs(3));
    cluster.end_maintenance(A);

    cluster.settle();
    assert_eq!(cluster.data(A).rows.len(), 2);
}

#[test]
fn reads_wait_for_a_write_that_a_node_finished_just_before_it_left() {
    let mut cluster = Cluster::new(2, broadcast_mode(), Weather::Returns);
    cluster.unlist(A);
    cluster.settle();

    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.has_applied(B, row));
    cluster.begin_maintenance(B);
    cluster.unlist(B);
    cluster.wait(Duration::from_secs(1));
    cluster.end_maintenance(B);
    cluster.list(B);
    cluster.wait_until(|cluster| cluster.is_acknowledged(row));

    cluster.unlist(B);
    cluster.wait(Duration::from_secs(1));
    cluster.refuse_writes(A, 503);
    cluster.list(A);
    assert!(cluster.read().is_none());
}

#[test]
fn a_node_that_has_missed_a_write_does_not_show_that_its_resource_is_gone() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::NewNodes);
    write_and_settle(&mut cluster, Write::Create);
    cluster.unlist(A);
    let row = write_and_settle(&mut cluster, Write::Create);

    cluster.unlist(B);
    cluster.list(A);
    cluster.add_empty_node();
    cluster.settle();
    assert!(cluster.is_out_of_sync(A) && cluster.has_stored_probe(row));
}

#[test]
fn the_error_of_an_absent_primary_stands() {
    for is_built_on in [true, false] {
        let mut cluster = Cluster::new(2, primary_mode(), Weather::NewNodes);
        write_and_settle(&mut cluster, Write::Create);
        cluster.begin_maintenance(B);
        cluster.refuse_writes(A, 500);
        let failed = write_and_settle(&mut cluster, Write::Claim(1));
        cluster.accept_writes(A);
        if is_built_on {
            write_and_settle(&mut cluster, Write::Put(1));
        }

        // B catches up alone, and accepts the write that has failed.
        cluster.unlist(A);
        cluster.end_maintenance(B);
        cluster.settle();

        assert!(cluster.has_applied(B, failed));
        assert!(cluster.is_out_of_sync(B));

        cluster.list(A);
        cluster.finish();
        assert_eq!(cluster.serving(), [A]);
    }
}
