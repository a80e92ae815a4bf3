//! Finds settings under which both sides of a network partition can have a quorum. Pure.

use cluster::core::has_quorum;

/// A warning, if two separate groups of this node and its `peers` can each have a quorum.
pub fn two_quorums(peers: usize, expect: Option<usize>) -> Option<String> {
    let nodes = peers + 1;
    // If the smaller half has a quorum, so does the other.
    let others_in_half = (nodes / 2).checked_sub(1)?;
    has_quorum(peers, others_in_half, expect).then(|| {
        let cause = match expect {
            Some(expect) => format!("{nodes} nodes are configured, but --expect is {expect}"),
            None => "without --expect, each of two nodes has a quorum on its own".to_owned(),
        };
        format!(
            "both sides of a network partition can have a quorum: {cause}; set --expect {nodes} on all nodes"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_exactly_if_some_partition_has_two_quorums() {
        for nodes in 1..10 {
            for expect in (1..12).map(Some).chain([None]) {
                let has = |group: usize| has_quorum(nodes - 1, group - 1, expect);
                let splits = (1..nodes).any(|group| has(group) && has(nodes - group));
                assert_eq!(two_quorums(nodes - 1, expect).is_some(), splits, "{nodes} nodes, {expect:?}");
            }
        }
    }
}
