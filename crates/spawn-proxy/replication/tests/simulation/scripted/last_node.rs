//! The last node that is up stays in service if the worst case is that it has a write twice. In most of these
//! histories it only seems so: the node lacks what a client was told, so reads must wait for the other one.

use replication::Policy;

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, broadcast_mode, primary_mode};
use crate::service::Write;

#[track_caller]
fn assert_reads_wait_for_a(mut cluster: Cluster) {
    cluster.settle();
    assert!(cluster.read().is_none(), "B serves reads");

    cluster.start(A);
    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
}

#[test]
fn does_not_serve_if_it_refused_the_repeat_with_a_redirect() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);

    // Only A knows the form's token. It stores the form, and goes down.
    let form = cluster.write(Write::Form(A));
    cluster.wait_until(|cluster| cluster.is_acknowledged(form));
    cluster.stop(A);

    // B redirects to the login page twice, and the proxy sees only the second response.
    cluster.lose_next_response(B);
    cluster.wait_until(|cluster| cluster.is_in_doubt(B, form));
    cluster.wait_for_response(B, form, 302);
    assert!(!cluster.has_applied(B, form));

    assert_reads_wait_for_a(cluster);
}

#[test]
fn does_not_serve_if_a_failed_write_has_shifted_its_ids() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);

    // A write fails on both nodes, but uses up an id only on B.
    cluster.refuse_writes(A, 500);
    let failed = cluster.write(Write::FailsLate);
    cluster.settle();
    cluster.accept_writes(A);
    assert_eq!(cluster.serving(), [A, B]);

    // A gives a client the id 1, and goes down.
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(row));
    cluster.stop(A);

    // B's second attempt gets the id 2, as if the first had stored the row too.
    cluster.refuse_writes(B, 500);
    cluster.wait_until(|cluster| cluster.is_in_doubt(B, row));
    cluster.accept_writes(B);
    cluster.wait_for_response(B, row, 201);
    assert_eq!(cluster.data(B).rows, [failed, row]);

    assert_reads_wait_for_a(cluster);
}

#[test]
fn does_not_serve_if_a_repeat_has_taken_the_id_of_an_acknowledged_row() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);

    // A gives clients the ids 1 and 2 while B is busy, and goes down.
    cluster.refuse_writes(B, 429);
    let first = cluster.write(Write::Create);
    let second = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(second));
    cluster.stop(A);
    cluster.accept_writes(B);

    // After a crash B has the first row twice, so the id 2 names the wrong row.
    cluster.wait_until(|cluster| cluster.has_applied(B, first));
    cluster.crash_proxy();
    cluster.wait_for_response(B, first, 201);
    assert!(cluster.data(B).rows.starts_with(&[first, first]));
    assert!(cluster.is_out_of_sync(B));

    assert_reads_wait_for_a(cluster);
}

/// B's first response to a new row is lost, and A goes down. B has the row once, but under another id than A's.
fn repeat_a_row_at_b_alone(cluster: &mut Cluster) {
    cluster.refuse_writes(B, 503);
    cluster.lose_next_response(B);
    let row = cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_acknowledged(row) && cluster.is_in_doubt(B, row));

    cluster.stop(A);
    cluster.accept_writes(B);
    cluster.wait_for_response(B, row, 201);
    assert_eq!(cluster.data(B).rows.iter().filter(|own| **own == row).count(), 1);
}

/// A's denial is another one, so B is asked until the grace is over, and uses up an id each time. Its next id is then
/// the higher one, as that of a second copy would be.
fn repeat_a_denial_at_b(cluster: &mut Cluster) {
    cluster.make_primary(B);
    cluster.settle();
    cluster.refuse_writes(A, 403);
    cluster.write(Write::Orphan);
    cluster.settle();

    cluster.accept_writes(A);
    cluster.make_primary(A);
    cluster.settle();
    assert_eq!(cluster.serving(), [A, B]);
}

#[test]
fn does_not_serve_if_a_repeated_denial_has_shifted_the_ids() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);
    repeat_a_denial_at_b(&mut cluster);

    repeat_a_row_at_b_alone(&mut cluster);
    assert_reads_wait_for_a(cluster);
}

#[test]
fn does_not_serve_if_the_ids_last_agreed_before_that_denial() {
    let mut cluster = Cluster::new(3, primary_mode(), Weather::Rough);
    cluster.begin_maintenance(C);
    cluster.write(Write::Create);
    cluster.settle();
    repeat_a_denial_at_b(&mut cluster);

    // Only now have all three responded to the first row.
    cluster.end_maintenance(C);
    cluster.settle();
    cluster.stop(C);
    cluster.settle();

    repeat_a_row_at_b_alone(&mut cluster);
    cluster.settle();
    assert!(cluster.read().is_none(), "B serves reads");
}

#[test]
fn does_not_serve_if_it_was_absent_when_a_denial_used_up_an_id() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);
    cluster.write(Write::Create);
    cluster.settle();

    cluster.unlist(B);
    cluster.write(Write::Orphan);
    cluster.settle();
    cluster.list(B);
    cluster.settle();

    repeat_a_row_at_b_alone(&mut cluster);
    assert_reads_wait_for_a(cluster);
}

#[test]
fn does_not_serve_if_it_alone_got_a_denial_that_used_up_an_id() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Rough);

    cluster.begin_maintenance(A);
    cluster.write(Write::Orphan);
    cluster.settle();
    cluster.end_maintenance(A);
    cluster.settle();
    cluster.make_primary(A);
    cluster.settle();

    repeat_a_row_at_b_alone(&mut cluster);
    assert_reads_wait_for_a(cluster);
}

#[test]
fn keeps_its_rows_if_the_only_node_with_the_acknowledged_ids_has_lost_its_data() {
    let mut cluster = Cluster::new(2, Policy { heals: true, ..broadcast_mode() }, Weather::Losses);
    cluster.begin_maintenance(B);
    let first = cluster.write(Write::Create);
    let second = cluster.write(Write::Create);
    cluster.settle();

    // A loses both rows, which shows when it gives out their ids again. B gets the first one twice.
    cluster.stop(A);
    cluster.wipe(A);
    cluster.lose_next_response(B);
    cluster.end_maintenance(B);
    cluster.wait_until(|cluster| cluster.is_at_work(B, second));
    cluster.start(A);
    cluster.write(Write::Create);
    cluster.settle();

    assert!(cluster.is_out_of_sync(B) && !cluster.is_in_sync(A));
    assert_eq!(cluster.data(B).rows[..3], [first, first, second]);
}
