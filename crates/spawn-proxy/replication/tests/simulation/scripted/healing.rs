//! Healing from a lone source that has lost data.

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, with_healing};
use crate::service::Write;

/// B gets a write twice. The log explains that difference, so healing may copy A without a second node that agrees.
/// The write leaves no probe.
#[track_caller]
fn begin_healing_b_from_a(cluster: &mut Cluster) {
    cluster.lose_next_response(B);
    cluster.write(Write::Claim(0));
    cluster.wait_until(|cluster| cluster.is_cloning(A, B));
}

#[test]
fn a_source_that_returns_empty_between_two_attempts_is_not_copied() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::OneLoss);

    // No probe can show a name, so only A's absence will speak against A.
    let name = cluster.write(Write::Claim(1));
    cluster.settle();
    assert!(cluster.is_acknowledged(name));

    // The failed clone leaves A as the only active node.
    begin_healing_b_from_a(&mut cluster);
    cluster.fail_clone();

    cluster.stop(A);
    cluster.wipe(A);
    cluster.start(A);

    cluster.settle();
    assert!(cluster.has_applied(B, name), "the last copy is gone");
}

#[test]
fn the_target_of_a_failed_clone_still_counts_as_a_node_after_a_restart() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::OneLoss);
    cluster.write(Write::Put(1));
    cluster.settle();
    begin_healing_b_from_a(&mut cluster);
    cluster.fail_clone();

    cluster.stop(A);
    cluster.wipe(A);
    cluster.crash_proxy();
    cluster.start(A);

    cluster.settle();
    assert!(cluster.serving().is_empty());
}

#[test]
fn a_source_that_is_emptied_unseen_between_two_attempts_is_not_copied() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::OneLoss);

    // A will not be absent, so only the probe of this note will speak against A.
    let note = cluster.write(Write::Put(1));
    cluster.settle();
    assert!(cluster.is_acknowledged(note));

    begin_healing_b_from_a(&mut cluster);
    cluster.fail_clone();

    // Every active node now lacks the note, as if it had been deleted.
    cluster.wipe(A);

    cluster.settle();
    assert!(cluster.has_applied(B, note), "the last copy is gone");
}

/// Without this, the tests above would also pass if healing never tried again.
#[test]
fn a_source_that_keeps_its_data_is_copied_in_the_second_attempt() {
    let mut cluster = Cluster::new(2, with_healing(), Weather::OneLoss);
    cluster.write(Write::Put(1));
    cluster.settle();

    begin_healing_b_from_a(&mut cluster);
    cluster.fail_clone();

    cluster.finish();
    assert_eq!(cluster.serving(), [A, B]);
}

/// A is out of sync, and has the only copy of the row that this returns.
fn outvoted_by_an_emptied_node_and_its_clone() -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, with_healing(), Weather::OneLoss);
    let row = cluster.write(Write::Create);
    cluster.settle();

    // B loses its data just before it is copied to C.
    cluster.stop(C);
    cluster.wipe(C);
    cluster.start(C);
    cluster.wait_until(|cluster| cluster.is_cloning(B, C));
    cluster.wipe(B);

    // The row of a failed write lets both pass the probe of row 1. They then outvote A, with a lower id.
    cluster.begin_maintenance(A);
    cluster.write(Write::FailsLate);
    cluster.write(Write::Create);
    cluster.end_maintenance(A);

    cluster.settle();
    (cluster, row)
}

#[test]
fn a_source_that_was_emptied_and_its_clone_do_not_overwrite_the_third_node() {
    let (cluster, row) = outvoted_by_an_emptied_node_and_its_clone();

    assert!(cluster.is_out_of_sync(A) && cluster.has_applied(A, row));
}

#[test]
fn the_advice_says_how_to_restore_two_nodes_from_the_one_that_they_outvoted() {
    let (cluster, _) = outvoted_by_an_emptied_node_and_its_clone();

    let advice = cluster.advice(A);
    assert!(advice.contains("a clone may have passed a loss on"), "{advice}");
    assert!(advice.contains("with this node (no node serves until in-sync"), "{advice}");
}

#[test]
fn two_nodes_that_share_a_loss_are_not_cleared_by_agreeing_while_the_third_is_absent() {
    let (mut cluster, row) = outvoted_by_an_emptied_node_and_its_clone();

    cluster.unlist(A);
    cluster.write(Write::Create);
    cluster.settle();
    cluster.list(A);
    cluster.settle();

    assert!(cluster.is_out_of_sync(A) && cluster.has_applied(A, row));
}
