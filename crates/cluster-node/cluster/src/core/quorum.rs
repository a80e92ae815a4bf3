//! The quorum rule.

/// With `expect`, a quorum is more than half of that many nodes, including this one. Without it, mercury's
/// rule applies: more than half of the `configured` peers plus this node, except that a cluster of one or two
/// nodes always has a quorum, even on both sides of a partition.
pub fn has_quorum(configured: usize, joined: usize, expect: Option<usize>) -> bool {
    match expect {
        Some(expect) => 2 * (joined + 1) > expect,
        None => configured <= 1 || configured + 1 < 2 * (joined + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_expect_it_counts_as_mercury_did() {
        assert!(has_quorum(0, 0, None));
        assert!(has_quorum(1, 0, None), "one of two always has it");
        // Cluster size, and the nodes needed for a quorum.
        for (nodes, needed) in [(3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            for there in 1..=nodes {
                assert_eq!(has_quorum(nodes - 1, there - 1, None), there >= needed, "{there} of {nodes}");
            }
        }
    }

    #[test]
    fn expected_nodes_have_no_exception_for_two() {
        assert!(has_quorum(0, 0, Some(1)));
        assert!(!has_quorum(1, 0, Some(2)));
        assert!(has_quorum(1, 1, Some(2)));
        assert!(!has_quorum(1, 1, Some(4)), "more are expected than are configured");
    }
}
