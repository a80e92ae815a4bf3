//! The end of every repair: the node catches up, is compared with the others, and serves again.

use std::time::Duration;

use common::node::NodeId;
use daemon::Failure;

use super::operation::{Operation, Progress, say};
use super::snapshot::Node;

/// How long a node may be down, for example because the clone command has restarted its service.
const LONGEST_DOWNTIME: Duration = Duration::from_secs(30);

pub(super) fn wait_until_it_serves(operation: &Operation<'_>, id: &NodeId) -> Result<(), Failure> {
    let mut last_up = Duration::ZERO;
    let result = operation.wait(&format!("{id} to serve clients"), |snapshot, waited| {
        let Some(node) = snapshot.get(id) else {
            return Ok(Progress::Failed(format!("{id} has been removed from the list")));
        };

        if !fails_health_check(node) {
            last_up = waited;
        }
        Ok(judge(node, waited, waited - last_up))
    })?;

    say(&result);
    Ok(())
}

fn fails_health_check(node: &Node) -> bool {
    node.is_down() || node.is_missing() || node.row.state == "unhealthy"
}

/// The result is a sentence for the operator.
fn judge(node: &Node, waited: Duration, downtime: Duration) -> Progress<String> {
    let id = &node.id;
    let is_taken_out = node.is_out_of_sync() && !node.row.resending;

    if node.is_missing() {
        // Service discovery may be a moment behind the node's start.
        if downtime < LONGEST_DOWNTIME {
            Progress::Waiting(node.progress())
        } else {
            Progress::Failed(format!("{id} is missing from the list: start it, and have it listed again"))
        }
    } else if !node.is_active || is_taken_out || node.row.state == "parked" {
        Progress::Failed(format!("{id} does not return to service, and is {}", node.condition()))
    } else if node.in_maintenance {
        Progress::Done(format!("{id} is in maintenance, and serves clients when you end that."))
    } else if downtime >= LONGEST_DOWNTIME {
        Progress::Failed(format!(
            "{id} fails its health check: start its service, and it then catches up without another command"
        ))
    } else if !node.is_ready(waited) {
        Progress::Waiting(node.progress())
    } else if node.row.summary.is_empty() {
        Progress::Done(format!("{id} is in sync, and serves clients."))
    } else {
        Progress::Done(format!("{id} serves clients. {}.", node.row.summary))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_node_that_is_out_of_sync_has_failed_unless_it_gets_writes_again() {
        let mut node = Node::in_state("a:80", "out-of-sync");
        assert!(matches!(judge(&node, SECOND, Duration::ZERO), Progress::Failed(_)));

        node.row.resending = true;
        assert!(matches!(judge(&node, SECOND, Duration::ZERO), Progress::Waiting(_)));
    }

    #[test]
    fn only_the_writes_from_before_the_wait_must_be_finished() {
        let mut node = Node::in_state("a:80", "serving");
        node.queue.pending = 3;
        node.queue.oldest_seconds = 2.0;

        assert!(matches!(judge(&node, SECOND, Duration::ZERO), Progress::Waiting(_)));
        assert!(matches!(judge(&node, 3 * SECOND, Duration::ZERO), Progress::Done(_)));
    }

    #[test]
    fn a_node_may_be_missing_for_a_while() {
        let node = Node { is_active: false, ..Node::in_state("a:80", "missing") };

        assert!(matches!(judge(&node, SECOND, SECOND), Progress::Waiting(_)));
        assert!(matches!(judge(&node, LONGEST_DOWNTIME, LONGEST_DOWNTIME), Progress::Failed(_)));
    }

    #[test]
    fn a_node_may_be_down_for_a_while() {
        let node = Node::in_state("a:80", "down");

        assert!(matches!(judge(&node, SECOND, SECOND), Progress::Waiting(_)));
        assert!(matches!(judge(&node, LONGEST_DOWNTIME, LONGEST_DOWNTIME), Progress::Failed(_)));
    }
}
