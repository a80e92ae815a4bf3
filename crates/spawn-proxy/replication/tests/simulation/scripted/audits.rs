//! An audit vouches only for what it could ask for.

use std::time::Duration;

use crate::faults::Weather;
use crate::script::{A, B, Cluster, broadcast_mode};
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
