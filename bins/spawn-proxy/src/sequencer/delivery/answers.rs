//! Finds the answer that a client gets as a stream, and digests answers to detect divergence.

use common::node::NodeId;
use http::StatusCode;
use update_log::{Report, ResponseBody, WriteResponse};

/// The node whose answer is streamed to the client. Several may begin one before the client picks.
pub fn streaming_node(reports: &[Report]) -> Option<&NodeId> {
    reports.iter().find(|report| report.begun && report.caught_up).map(|report| &report.node)
}

/// A digest for comparing the nodes' answers to one write. It covers the status class and, on success,
/// `Location`, `ETag` and the body. 0 if the answer cannot be compared.
pub fn digest(answer: &WriteResponse) -> u64 {
    let ResponseBody::Whole(body) = &answer.body else { return 0 };

    if !answer.status.is_success() {
        return digest_of_status(answer.status);
    }

    let mut head = checksum_of_class(answer.status);
    for name in ["location", "etag"] {
        let value = answer.headers.get(name).unwrap_or_default();
        head = crc32c::crc32c_append(crc32c::crc32c_append(head, value), b"\0");
    }
    (u64::from(head) << 32 | u64::from(crc32c::crc32c(body))).max(1)
}

/// A digest that covers only the status class.
pub fn digest_of_status(status: StatusCode) -> u64 {
    u64::from(checksum_of_class(status)) << 32 | 1
}

fn checksum_of_class(status: StatusCode) -> u32 {
    crc32c::crc32c(&[u8::try_from(status.as_u16() / 100).unwrap_or_default()])
}

#[cfg(test)]
mod tests {
    use super::*;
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
