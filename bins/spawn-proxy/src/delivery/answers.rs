//! Decides whether a node's answer may go to the client, and digests answers to detect divergence.

use std::time::Duration;

use common::node::NodeId;
use update_log::{Report, ResponseBody, WriteResponse};

use crate::upstream::table::{NodeEntry, NodeTable};

/// Whether the client may get this node's answer: not while the node is behind and another one is not.
pub fn may_answer_client(table: &NodeTable, node: &NodeId, max_lag: Duration) -> bool {
    let is_behind = |entry: &NodeEntry| entry.node_state.lag() > max_lag;
    let mut serving = table.entries().iter().filter(|entry| entry.serves_clients());

    !table.get(node).is_some_and(is_behind) || serving.all(is_behind)
}

/// The node whose answer is streamed to the client. Several may begin one before the client picks.
pub fn streaming_node(reports: &[Report]) -> Option<&NodeId> {
    reports.iter().find(|report| report.begun && report.caught_up).map(|report| &report.node)
}

/// A digest for comparing the nodes' answers to one write. It covers the status class and, on success,
/// `Location`, `ETag` and the body. 0 if the answer cannot be compared.
pub fn digest(answer: &WriteResponse) -> u64 {
    let ResponseBody::Whole(body) = &answer.body else { return 0 };

    let mut head = crc32c::crc32c(&[u8::try_from(answer.status.as_u16() / 100).unwrap_or_default()]);
    if !answer.status.is_success() {
        return u64::from(head) << 32 | 1;
    }

    for name in ["location", "etag"] {
        let value = answer.headers.get(name).unwrap_or_default();
        head = crc32c::crc32c_append(crc32c::crc32c_append(head, value), b"\0");
    }
    (u64::from(head) << 32 | u64::from(crc32c::crc32c(body))).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::StatusCode;
    use http1::Fields;

    #[test]
    fn of_several_begun_answers_the_first_of_a_caught_up_node_is_streamed() {
        let report = |port, begun, caught_up| Report {
            node: NodeId::new("h", port).unwrap(),
            attempt: 1,
            status: 200,
            finished: true,
            begun,
            caught_up,
            rejected: false,
            digest: 0,
            answer: None,
        };
        let port = |reports: &[Report]| streaming_node(reports).map(NodeId::port);
        assert_eq!(port(&[report(1, false, true)]), None);
        assert_eq!(port(&[report(1, true, true), report(2, true, true)]), Some(1));
        assert_eq!(port(&[report(1, true, false), report(2, true, true)]), Some(2));
        assert_eq!(port(&[report(1, true, false), report(2, true, false)]), None);
    }

    #[test]
    fn answers_differ_by_class_location_etag_and_body() {
        let answer = |status: u16, etag: &'static str, body: &'static str| {
            let mut headers = Fields::default();
            headers.push("ETag", etag);
            let body = ResponseBody::Whole(bytes::Bytes::from_static(body.as_bytes()));
            WriteResponse { status: StatusCode::from_u16(status).unwrap(), headers, body }
        };
        let base = digest(&answer(200, "a", "x"));
        assert_eq!(base, digest(&answer(201, "a", "x")));
        assert_ne!(base, digest(&answer(200, "b", "x")));
        assert_ne!(base, digest(&answer(200, "a", "y")));
        assert_ne!(base, digest(&answer(404, "a", "x")));
        assert_eq!(digest(&answer(404, "a", "x")), digest(&answer(409, "b", "y")));
    }
}
