//! In `causal` order, a node can finish a write before an earlier one.

use replication::Policy;

use crate::faults::Weather;
use crate::script::{A, B, Cluster, primary_mode};
use crate::service::Write;

fn causal_order() -> Policy {
    Policy { is_one_order: false, ..primary_mode() }
}

#[test]
fn a_node_that_returns_to_the_list_serves_no_read_without_a_write_that_overtook_another() {
    let mut cluster = Cluster::new(2, causal_order(), Weather::Returns);
    cluster.unlist(B);
    cluster.settle();

    let import = cluster.write(Write::Import);
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.is_acknowledged(note));
    assert!(!cluster.is_acknowledged(import));

    cluster.begin_maintenance(A);
    cluster.refuse_writes(B, 429);
    cluster.list(B);
    assert_eq!(cluster.serving(), [B]);
    assert!(cluster.read().is_none(), "B serves a read without the note");
}

#[test]
fn the_only_node_that_can_get_two_acknowledged_writes_gives_up_neither() {
    let mut cluster = Cluster::new(2, Policy { has_primary: false, ..causal_order() }, Weather::Rough);

    // A's disk is full, except for the moment in which it stores a form that B refuses.
    cluster.refuse_writes(A, 500);
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.has_applied(B, note));
    cluster.accept_writes(A);
    let form = cluster.write(Write::Form(A));
    cluster.wait_until(|cluster| cluster.has_applied(A, form));
    cluster.refuse_writes(A, 500);

    cluster.settle();
    assert!(cluster.is_acknowledged(note) && cluster.is_acknowledged(form));
    assert!(cluster.read().is_none(), "a node serves without one of the writes");

    cluster.accept_writes(A);
    cluster.finish();
    assert_eq!(cluster.serving(), [A]);
    assert!(cluster.has_applied(A, note));
}
