//! A clone is no second opinion, except about what has happened since.

use replication::{Policy, Reason};

use crate::faults::Weather;
use crate::script::{A, B, C, Cluster, primary_mode, state_page, with_healing};
use crate::service::Write;

/// C gets a write twice, and is healed with a copy of B. `meanwhile` runs just before the data is copied.
fn clone_b_to_c(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) {
    cluster.settle();
    cluster.lose_next_response(C);
    cluster.write(Write::Claim(0));
    cluster.wait_until(|cluster| cluster.is_cloning(B, C));

    meanwhile(cluster);
    cluster.settle();
    assert_eq!(cluster.serving(), [A, B, C]);
}

/// B and C take a name that only A still knows. Returns the write that had taken it before.
fn outvote_a_with_a_copied_loss(cluster: &mut Cluster, before_the_vote: impl FnOnce(&mut Cluster)) -> u64 {
    let name = cluster.write(Write::Claim(1));
    clone_b_to_c(cluster, |cluster| cluster.wipe(B));
    before_the_vote(cluster);

    // Otherwise C would be unchecked, and no second opinion for that reason.
    cluster.declare_in_sync(C);
    cluster.make_primary(B);
    cluster.write(Write::Claim(1));
    cluster.settle();
    assert_eq!(cluster.finding(A).reason, Reason::Status);
    name
}

#[test]
fn a_copied_loss_that_no_id_shows_does_not_overwrite_the_third_node() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::OneLoss);

    // That the counters agree afterwards says nothing about names.
    let name = outvote_a_with_a_copied_loss(&mut cluster, |cluster| {
        cluster.write(Write::Create);
        cluster.settle();
    });

    assert!(cluster.has_applied(A, name));
    assert!(cluster.advice(A).contains("is a copy of the other"), "{}", cluster.advice(A));
}

/// B and C give a new row a lower id than A, which has the only copy of these rows.
#[track_caller]
fn assert_a_is_outvoted_and_kept(mut cluster: Cluster, rows: &[u64]) {
    cluster.make_primary(B);
    cluster.write(Write::Create);
    cluster.settle();

    assert!(cluster.is_out_of_sync(A) && rows.iter().all(|row| cluster.has_applied(A, *row)));
}

#[test]
fn what_the_source_has_agreed_on_before_the_copy_does_not_clear_the_clone() {
    let mut cluster = Cluster::with_login(3, with_healing(), Weather::OneLoss);
    cluster.lose_next_response(C);
    cluster.write(Write::Claim(0));
    cluster.wait_until(|cluster| cluster.is_out_of_sync(C));

    // B finishes this row after its clone has begun.
    let row = cluster.write(Write::Import);
    cluster.wait_until(|cluster| cluster.is_cloning(B, C));
    cluster.wait_for_response(B, row, 201);
    cluster.wipe(B);
    cluster.crash_proxy();
    cluster.settle();
    cluster.declare_in_sync(C);

    assert_a_is_outvoted_and_kept(cluster, &[row]);
}

#[test]
fn a_copy_that_an_operator_has_made_by_hand_is_no_second_opinion() {
    let mut cluster = Cluster::with_login(3, primary_mode(), Weather::OneLoss);
    let row = cluster.write(Write::Create);
    cluster.settle();
    cluster.lose_next_response(C);
    cluster.write(Write::Claim(0));
    cluster.settle();

    [B, C].into_iter().for_each(|node| cluster.wipe(node));
    cluster.crash_proxy();
    cluster.declare_in_sync(C);
    cluster.settle();
    cluster.configure(with_healing());

    assert_a_is_outvoted_and_kept(cluster, &[row]);
}

#[test]
fn a_clone_that_release_0_5_has_made_is_no_second_opinion_either() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::OneLoss);

    let name = outvote_a_with_a_copied_loss(&mut cluster, |cluster| {
        cluster.store_record(B, "{}");
        cluster.store_record(C, r#"{"joined_ms":10000000}"#);
        cluster.crash_proxy();
    });

    assert!(cluster.has_applied(A, name));
}

#[test]
fn a_node_that_merely_counts_too_far_is_healed_after_an_earlier_clone() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::Rough);
    cluster.write(Write::Put(1));
    clone_b_to_c(&mut cluster, |_| {});
    cluster.write(Write::Create);
    cluster.settle();

    // Only A gets this write, which uses up an id.
    cluster.write(Write::Orphan);
    cluster.settle();
    cluster.make_primary(B);
    cluster.write(Write::Create);
    cluster.wait_until(|cluster| cluster.is_out_of_sync(A));
    assert_eq!(cluster.finding(A).reason, Reason::Ids);

    cluster.finish();
    assert_eq!(cluster.serving(), [A, B, C]);
}

#[test]
fn a_node_that_returns_without_its_newest_writes_is_healed_after_an_earlier_clone() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::Losses);
    cluster.write(Write::Put(1));
    clone_b_to_c(&mut cluster, |_| {});

    let backup = cluster.data(A).clone();
    let note = cluster.write(Write::Put(2));
    cluster.settle();
    cluster.stop(A);
    cluster.restore(A, backup);
    cluster.start(A);

    cluster.finish();
    assert!(cluster.has_applied(A, note));
}

#[test]
fn a_clone_is_a_second_opinion_once_the_state_page_has_agreed() {
    let policy = Policy { state_page: Some(state_page()), ..with_healing() };
    let mut cluster = Cluster::new(3, policy, Weather::OneLoss);
    let name = cluster.write(Write::Claim(1));
    clone_b_to_c(&mut cluster, |_| {});

    cluster.wipe(A);
    cluster.finish();
    assert!(cluster.has_applied(A, name));
}

/// No probe shows the name, so no audit can check a node that returns.
fn with_unchecked(nodes: [usize; 2], meanwhile: impl Fn(&mut Cluster, usize)) -> (Cluster, u64) {
    let mut cluster = Cluster::new(3, with_healing(), Weather::OneLoss);
    let name = cluster.write(Write::Claim(1));
    cluster.settle();

    for node in nodes {
        cluster.stop(node);
        meanwhile(&mut cluster, node);
        cluster.start(node);
        cluster.settle();
        assert!(!cluster.is_in_sync(node));
    }
    (cluster, name)
}

#[test]
fn two_unchecked_nodes_heal_a_third_that_has_a_write_twice() {
    let (mut cluster, _) = with_unchecked([A, B], |_, _| {});

    cluster.make_primary(A);
    cluster.lose_next_response(C);
    cluster.write(Write::Claim(2));
    cluster.wait_until(|cluster| cluster.is_out_of_sync(C));

    cluster.finish();
    assert_eq!(cluster.serving(), [A, B, C]);
}

#[test]
fn two_unchecked_nodes_do_not_overwrite_a_third_that_contradicts_them() {
    let (mut cluster, name) = with_unchecked([A, B], Cluster::wipe);

    cluster.make_primary(A);
    cluster.write(Write::Claim(1));
    cluster.settle();
    assert!(cluster.is_out_of_sync(C) && cluster.has_applied(C, name));
}

#[test]
fn two_nodes_that_return_empty_after_a_power_cut_do_not_overwrite_a_third_in_doubt() {
    let mut cluster = Cluster::new(3, with_healing(), Weather::OneLoss);
    let name = cluster.write(Write::Claim(1));
    cluster.make_primary(C);
    cluster.settle();

    let in_flight = cluster.write(Write::Claim(2));
    cluster.wait_until(|cluster| cluster.has_applied(C, in_flight));
    [A, B, C].into_iter().for_each(|node| cluster.stop(node));
    cluster.crash_proxy();
    [A, B].into_iter().for_each(|node| cluster.wipe(node));
    [A, B, C].into_iter().for_each(|node| cluster.start(node));

    cluster.settle();
    assert!(cluster.is_out_of_sync(C) && cluster.has_applied(C, name));
}
