//! `/metrics?format=table|json`: answered, failed and queued requests of each node, by kind of request.

use std::fmt::Write;
use std::sync::atomic::Ordering::Relaxed;

use common::node::NodeId;
use serde::Serialize;
use serde_json::{Map, Value};
use update_log::NodeQueue;

use crate::upstream::state::{NodeState, RequestCounts};

/// The counters of one node.
#[derive(Debug, Default, Clone, Copy, Serialize)]
pub(super) struct Counters {
    success: KindCounts,
    failure: KindCounts,
    queued: KindCounts,
}

#[derive(Debug, Default, Clone, Copy, Serialize)]
struct KindCounts {
    get: u64,
    set: u64,
    delete: u64,
}

impl From<&RequestCounts> for KindCounts {
    fn from(kinds: &RequestCounts) -> Self {
        Self {
            get: kinds.get.load(Relaxed),
            set: kinds.set.load(Relaxed),
            delete: kinds.delete.load(Relaxed),
        }
    }
}

impl Counters {
    /// The counters of a node and of its queue, if it has one.
    pub(super) fn new(node_state: &NodeState, queue: Option<&NodeQueue>) -> Self {
        let queued = queue.map_or_else(KindCounts::default, |queue| KindCounts {
            get: 0,
            set: queue.pending.saturating_sub(queue.deletes),
            delete: queue.deletes,
        });
        Self {
            success: KindCounts::from(&node_state.success),
            failure: KindCounts::from(&node_state.failure),
            queued,
        }
    }
}

/// The counters as a JSON object with a key for each node.
pub(super) fn json(nodes: &[(NodeId, Counters)]) -> Value {
    let entry = |(id, counters): &(NodeId, Counters)| {
        (id.to_string(), serde_json::to_value(counters).unwrap_or_default())
    };
    Value::Object(nodes.iter().map(entry).collect::<Map<_, _>>())
}

/// A table for each node; three empty lines if there are no nodes.
pub(super) fn table(nodes: &[(NodeId, Counters)]) -> String {
    if nodes.is_empty() {
        return "\n\n\n".to_owned();
    }
    let mut text = String::new();
    for (id, counters) in nodes {
        // Writing to a String cannot fail.
        let _ = write!(text, "\n{id}\n{:10}{:>15}{:>15}{:>15}\n", "", "GET", "SET", "DELETE");
        let rows =
            [("SUCCESS", counters.success), ("FAILURE", counters.failure), ("QUEUED", counters.queued)];
        for (name, KindCounts { get, set, delete }) in rows {
            let _ = writeln!(text, "{name:10}{get:15}{set:15}{delete:15}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::state::RequestKind;
    use common::queue::{Cursor, Sequence};

    fn counters() -> (NodeId, Counters) {
        let id: NodeId = "h:80".parse().unwrap();
        let node_state = NodeState::new(id.clone(), std::time::Instant::now());
        node_state.answered(RequestKind::Get);
        node_state.failed(RequestKind::Set);
        node_state.failed(RequestKind::Delete);
        let queue =
            NodeQueue { cursor: Cursor::new(Sequence(1)), pending: 5, deletes: 2, bytes: 0, oldest_ms: None };
        (id, Counters::new(&node_state, Some(&queue)))
    }

    #[test]
    fn each_kind_is_counted_and_queued_is_what_waits_now() {
        let want = concat!(
            r#"{"h:80":{"success":{"get":1,"set":0,"delete":0},"failure":{"get":0,"set":1,"delete":1},"#,
            r#""queued":{"get":0,"set":3,"delete":2}}}"#
        );
        assert_eq!(json(&[counters()]).to_string(), want);
    }

    #[test]
    fn the_table_has_three_rows_of_three_cells() {
        let text = table(&[counters()]);
        let rows: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(
            rows[1..],
            [
                vec!["h:80"],
                vec!["GET", "SET", "DELETE"],
                vec!["SUCCESS", "1", "0", "0"],
                vec!["FAILURE", "0", "1", "1"],
                vec!["QUEUED", "0", "3", "2"]
            ]
        );
        assert_eq!(text.lines().nth(2).map(str::len), text.lines().nth(5).map(str::len));
        assert_eq!(table(&[]), "\n\n\n");
    }
}
