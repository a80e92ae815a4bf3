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
    cluster.write(Write::Create);
    cluster.settle();
    cluster.unlist(B);
    cluster.settle();

    let import = cluster.write(Write::Import);
    let note = cluster.write(Write::Put(1));
    cluster.wait_until(|cluster| cluster.is_acknowledged(note));
    assert!(!cluster.is_acknowledged(import));

    cluster.begin_maintenance(A);
    cluster.refuse_writes(B, 429);
    cluster.list(B);
    assert!(cluster.read().is_none(), "B serves a read without the note");

    cluster.accept_writes(B);
    cluster.end_maintenance(A);
    cluster.finish();
    assert_eq!(cluster.serving(), [A, B]);
}
