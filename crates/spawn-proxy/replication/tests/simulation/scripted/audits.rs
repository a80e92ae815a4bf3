//! An audit vouches only for what it could ask for.

use std::time::Duration;

use crate::faults::Weather;
use crate::script::{A, B, Cluster, broadcast_mode, primary_mode};
use crate::service::Write;

/// B stores a note that has no probe yet, is away for a moment, and passes its audit. Then A acknowledges the note.
fn leave_ahead_of_the_node_in_service(loses_note: bool) -> Cluster {
    let mut cluster = Cluster::new(2, broadcast_mode(), Weather::Losses);
    cluster.write(Write::Create);
    cluster.settle();
    let backup = cluster.data(B).clone();

    // A falls behind, and a crash leaves B in doubt about a write that A has yet to get.
    cluster.refuse_writes(A, 429);
    let early = cluster.write(Write::Delete(0));
    cluster.wait_for_response(B, early, 404);
    let deletion = cluster.write(Write::Delete(1));
    assert!(cluster.is_at_work(B, deletion) && !cluster.is_at_work(A, early));
    cluster.crash_proxy();

    // So B is not in service when it stores the note.
    let note = cluster.write(Write::Put(2));
    cluster.wait_for_response(B, note, 200);
    assert!(!cluster.is_acknowledged(note));

    cluster.stop(B);
    if loses_note {
        cluster.restore(B, backup);
    }
    cluster.start(B);
    cluster.wait(Duration::from_millis(100));

    cluster.accept_writes(A);
    cluster.wait_until(|cluster| cluster.is_acknowledged(note));
    cluster.finish();
    cluster
}

#[test]
fn a_node_that_has_lost_a_write_before_it_had_a_probe_is_not_in_sync() {
    let cluster = leave_ahead_of_the_node_in_service(true);
    assert!(cluster.is_in_sync(A) && !cluster.is_in_sync(B));
}

#[test]
fn a_node_that_has_kept_such_a_write_is_in_sync() {
    let cluster = leave_ahead_of_the_node_in_service(false);
    assert!(cluster.is_in_sync(A) && cluster.is_in_sync(B));
}

#[test]
fn a_response_that_has_waited_through_an_absence_does_not_vouch_for_its_node() {
    let mut cluster = Cluster::new(2, primary_mode(), Weather::Losses);
    cluster.write(Write::Create);
    cluster.settle();
    let backup = cluster.data(A).clone();

    // The role moves while A works on a slow write, so its response waits for B's.
    let import = cluster.write(Write::Import);
    cluster.wait(Duration::from_secs(5));
    cluster.begin_maintenance(A);
    cluster.end_maintenance(A);
    cluster.wait_for_response(A, import, 201);
    assert!(!cluster.is_acknowledged(import));

    cluster.stop(A);
    cluster.restore(A, backup);
    cluster.start(A);
    cluster.wait_until(|cluster| cluster.is_in_sync(A));

    cluster.finish();
    assert!(cluster.is_acknowledged(import));
    assert_eq!(cluster.serving(), [B]);
}
