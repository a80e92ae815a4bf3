//! The quorum rule.

/// A quorum is more than half of the cluster, counting this node. The cluster has this node and its `configured`
/// peers, or `expect` nodes if those are more. So two separate groups never both have one.
pub fn has_quorum(configured: usize, joined: usize, expect: Option<usize>) -> bool {
    let nodes = (configured + 1).max(expect.unwrap_or_default());
    2 * (joined + 1) > nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_is_a_majority() {
        // Cluster size, and the nodes needed for a quorum.
        for (nodes, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            for there in 1..=nodes {
                assert_eq!(has_quorum(nodes - 1, there - 1, None), there >= needed, "{there} of {nodes}");
            }
        }
        assert!(!has_quorum(1, 1, Some(4)), "more are expected than are configured");
    }

    #[test]
    fn no_partition_has_two_quorums() {
        for nodes in 1..10 {
            for expect in (1..12).map(Some).chain([None]) {
                let has = |group: usize| has_quorum(nodes - 1, group - 1, expect);
                assert!(!(1..nodes).any(|group| has(group) && has(nodes - group)), "{nodes}, {expect:?}");
            }
        }
    }
}
