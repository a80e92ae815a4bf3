//! A node denies writes for a moment while it is deployed, and a service may deny one after it has used up an id. Neither
//! must cost a write, and no other write may wait for a denial.

use std::time::Duration;

use replication::Policy;

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, GRACE, primary_mode, with_healing};
use crate::service::Write;

/// How long a node takes over an ordinary write.
const ATTEMPT: Duration = Duration::from_millis(32);

/// A deploy that lasts until the node has denied the write once.
#[track_caller]
fn deny_once(cluster: &mut Cluster, node: usize, write: u64) {
    cluster.refuse_writes(node, 404);
    cluster.wait_for_response(node, write, 404);
    cluster.accept_writes(node);
}

#[test]
fn a_new_primary_does_not_take_back_a_write_that_a_read_has_shown() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);

    // A read sees a slow write before A has responded to it.
    let import = cluster.write(Write::Import);
    cluster.wait_until(|cluster| cluster.has_applied(A, import));
    assert_eq!(cluster.read().unwrap().rows, [import]);

    cluster.make_primary(B);
    deny_once(&mut cluster, B, import);
    assert!(!cluster.is_acknowledged(import), "A must still be at work");

    cluster.finish();
    assert!(cluster.is_acknowledged(import));
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn a_node_does_not_skip_a_failed_write_that_used_up_an_id_on_the_others() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Calm);

    // C is in maintenance, so the write has failed for good before C gets it.
    cluster.begin_maintenance(C);
    let failed = cluster.write(Write::FailsLate);
    cluster.settle();
    assert_eq!(cluster.data(A).rows, [failed]);

    cluster.end_maintenance(C);
    deny_once(&mut cluster, C, failed);

    let row = cluster.write(Write::Create);
    cluster.settle();
    assert_eq!(cluster.data(C).rows, [failed, row]);

    cluster.finish();
    assert_eq!(cluster.serving(), [A, B, C]);
}

#[test]
fn the_404_of_a_deploy_does_not_pass_for_that_of_a_repeated_delete() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);
    cluster.write(Write::Put(1));
    cluster.settle();

    // The proxy crashes while the DELETE is on its way to B, so B may or may not have the note.
    let delete = cluster.write(Write::Delete(1));
    cluster.wait_until(|cluster| cluster.is_acknowledged(delete));
    cluster.crash_proxy();
    assert!(cluster.is_in_doubt(B, delete));

    deny_once(&mut cluster, B, delete);
    assert!(!cluster.has_applied(B, delete));

    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
}

#[test]
fn the_404_of_a_deploy_does_not_agree_with_that_of_the_primarys_repeated_delete() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);
    cluster.write(Write::Put(1));
    cluster.settle();

    cluster.begin_maintenance(B);
    cluster.lose_next_response(A);
    let delete = cluster.write(Write::Delete(1));
    cluster.settle();
    assert!(cluster.has_applied(A, delete) && !cluster.is_acknowledged(delete));

    cluster.end_maintenance(B);
    deny_once(&mut cluster, B, delete);

    cluster.finish();
    assert!(cluster.has_applied(B, delete));
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn an_earlier_429_does_not_use_up_the_grace_for_a_denial() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Calm);

    // The write fails at A, so B is tried, and asks the proxy to wait for longer than the grace.
    cluster.refuse_writes(B, 429);
    let failed = cluster.write(Write::FailsLate);
    cluster.wait_for_response(B, failed, 429);
    cluster.wait(GRACE * 2);

    deny_once(&mut cluster, B, failed);

    let row = cluster.write(Write::Create);
    cluster.settle();
    assert_eq!(cluster.data(B).rows, [failed, row]);

    cluster.finish();
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn a_denial_is_not_final_if_maintenance_began_while_the_write_was_in_flight() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Calm);

    // When A's denial arrives, no node is in service that could decide on the write.
    cluster.begin_maintenance(B);
    let row = cluster.write(Write::Create);
    cluster.begin_maintenance(A);
    deny_once(&mut cluster, A, row);
    assert!(cluster.serving().is_empty());

    // B returns first, and accepts what A has denied.
    cluster.end_maintenance(B);
    cluster.wait_for_response(B, row, 201);
    cluster.end_maintenance(A);

    cluster.finish();
    assert!(cluster.has_applied(A, row));
    assert_eq!(cluster.serving(), [A, B]);
}

fn rejecting(statuses: &[u16]) -> Policy {
    Policy { rejecting_statuses: statuses.to_vec(), ..primary_mode() }
}

#[test]
fn a_denial_that_uses_up_an_id_does_so_once_on_every_node() {
    for (denied, policy) in [(Write::Forbidden, primary_mode()), (Write::Orphan, rejecting(&[]))] {
        let mut cluster = Cluster::new(3, policy, Weather::Calm);
        let rows = [denied, Write::Create].map(|write| cluster.write(write));

        cluster.settle();
        assert!([A, B, C].iter().all(|node| cluster.data(*node).rows == rows), "{denied:?}");
        cluster.finish();
    }
}

#[test]
fn the_advice_names_the_setting_for_a_rejected_write_that_has_used_up_an_id() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Rough);
    cluster.write(Write::Orphan);
    cluster.write(Write::Create);

    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
    assert!(cluster.advice(B).contains("updates.reject-on"), "{}", cluster.advice(B));
}

#[test]
fn writes_behind_denials_wait_for_no_other_node() {
    for denied in [Write::Forbidden, Write::Delete(1)] {
        // Both other nodes work on an import for eleven seconds more.
        let mut cluster = Cluster::new(3, primary_mode(), Weather::Calm);
        let import = cluster.write(Write::Import);
        cluster.wait_until(|cluster| cluster.is_acknowledged(import));

        (0..5).for_each(|_| _ = cluster.write(denied));
        let row = cluster.write(Write::Create);
        cluster.wait(ATTEMPT * 6);

        assert!(cluster.is_acknowledged(row), "{denied:?}");
        cluster.finish();
    }
}

#[test]
fn writes_behind_a_request_that_fails_everywhere_do_not_wait_for_a_node_that_lags() {
    for lagging in [B, C] {
        let mut cluster = Cluster::new(3, primary_mode(), Weather::Calm);
        cluster.begin_maintenance(lagging);
        (0..2).for_each(|_| _ = cluster.write(Write::Import));
        cluster.settle();

        // It is in service, and still has two imports to finish.
        cluster.end_maintenance(lagging);
        cluster.declare_in_sync(lagging);

        cluster.write(Write::FailsLate);
        let row = cluster.write(Write::Create);
        cluster.wait(ATTEMPT * 3);

        assert!(cluster.is_acknowledged(row), "{lagging}");
        cluster.finish();
    }
}

#[test]
fn a_forbidden_write_also_reaches_the_nodes_that_are_away() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Returns);
    cluster.stop(B);
    cluster.unlist(C);
    let rows = [Write::Forbidden, Write::Create].map(|write| cluster.write(write));
    cluster.settle();

    cluster.start(B);
    cluster.list(C);
    cluster.settle();
    assert!([A, B, C].iter().all(|node| cluster.data(*node).rows == rows));
}

#[test]
fn a_deploy_of_the_primary_costs_no_node_if_its_status_rejects() {
    for (status, policy) in [(404, primary_mode()), (405, primary_mode()), (403, rejecting(&[403]))] {
        let mut cluster = Cluster::new(3, policy, Weather::Calm);
        cluster.refuse_writes(A, status);
        (0..3).for_each(|_| _ = cluster.write(Write::Create));
        cluster.wait(GRACE * 2);
        cluster.accept_writes(A);

        let row = cluster.write(Write::Create);
        cluster.settle();
        assert!([A, B, C].iter().all(|node| cluster.data(*node).rows == [row]), "{status}");
    }
}

#[test]
fn a_deploy_of_the_primary_does_not_lose_a_write_whose_client_cannot_be_told() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Rough);
    cluster.refuse_writes(A, 404);
    let row = cluster.write_without_waiting(Write::Create);
    cluster.finish();

    assert_eq!(cluster.serving(), [B, C]);
    assert!(cluster.has_applied(B, row));
}

#[test]
fn a_short_deploy_of_another_node_costs_nothing_whatever_its_status() {
    for status in [401, 403, 404, 405] {
        let mut cluster = Cluster::new(3, primary_mode(), Weather::Calm);
        cluster.refuse_writes(B, status);
        let row = cluster.write(Write::Create);
        cluster.wait(GRACE / 2);
        cluster.accept_writes(B);

        cluster.settle();
        assert!([A, B, C].iter().all(|node| cluster.data(*node).rows == [row]), "{status}");
    }
}

/// As when a user has logged out by a link, which only the primary has seen.
#[test]
fn no_node_that_serves_has_a_write_that_the_primary_has_forbidden() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Rough);
    cluster.refuse_writes(A, 403);
    let row = cluster.write(Write::Create);

    cluster.settle();
    assert!(!cluster.is_acknowledged(row));
    assert_eq!(cluster.serving(), [A]);
}

#[test]
fn a_primary_that_denies_a_write_because_it_has_lost_data_is_found() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::UnseenLosses);
    cluster.write(Write::Put(1));
    cluster.settle();

    cluster.wipe(A);
    cluster.write(Write::Edit(1));
    cluster.settle();
    assert_eq!(cluster.serving(), [B, C]);
}

#[test]
fn a_primary_whose_denial_stands_is_not_copied_over_the_node_that_accepted() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::OneLoss);
    let name = cluster.write(Write::Claim(1));
    cluster.settle();

    cluster.wipe(A);
    cluster.refuse_writes(A, 403);
    cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_out_of_sync(B));
    cluster.accept_writes(A);

    cluster.settle();
    assert!(cluster.has_applied(B, name));
}

#[test]
fn a_denial_that_one_node_has_skipped_does_not_excuse_the_lower_id_of_the_primary() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::UnseenLosses);
    cluster.write(Write::Create);
    cluster.settle();
    let backup = cluster.data(A).clone();

    // No probe covers the row of a failed write, so its id does not count as reused when A gives it out again.
    cluster.write(Write::FailsLate);
    cluster.write(Write::Create);
    cluster.settle();

    cluster.begin_maintenance(C);
    cluster.write(Write::Delete(1));
    cluster.settle();
    cluster.end_maintenance(C);
    cluster.settle();

    cluster.restore(A, backup);
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_out_of_sync(A));
    assert_eq!(cluster.finding(A).sequence, Some(row), "only an audit has found the loss");
}
