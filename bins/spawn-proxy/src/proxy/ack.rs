//! Decides when a write has enough acknowledgements to answer its client, and which answer that is. Pure.

use common::node::NodeId;
use update_log::Report;

use crate::config::Ack;

/// How many of these nodes must answer before the client gets an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequiredAcks {
    nodes: Vec<NodeId>,
    count: usize,
}

impl RequiredAcks {
    /// For a write to `nodes`, without those in maintenance. `None` if one answer is enough.
    pub(super) fn new(ack: Ack, nodes: Vec<NodeId>) -> Option<Self> {
        let count = match ack {
            Ack::First | Ack::Queued => return None,
            Ack::Quorum => nodes.len() / 2 + 1,
            Ack::All => nodes.len(),
        };
        Some(Self { nodes, count })
    }
}

/// What to do with the waiting client.
#[derive(Debug)]
pub(super) enum AckDecision<'a> {
    /// Give it this answer.
    Answer(&'a Report),
    /// Wait for more answers.
    Wait,
    /// The required number of answers cannot be reached: the write was dead-lettered or dropped at too many
    /// nodes.
    Impossible,
}

/// Decides from the reports so far.
pub(super) fn decide<'a>(
    reports: &'a [Report],
    nodes: &[NodeId],
    required: Option<&RequiredAcks>,
) -> AckDecision<'a> {
    if let Some(refusal) = reports.iter().find(|report| report.rejected && report.answer.is_some()) {
        return AckDecision::Answer(refusal);
    }
    let is_given =
        |report: &&Report| report.begun && report.answer.as_ref().is_none_or(|answer| answer.is_taken());
    if let Some(given) = reports.iter().find(|report| report.caught_up && is_given(report)) {
        // One client is getting this answer as a stream. A repeated request waits until the answer is
        // complete.
        let whole = |report: &&Report| report.finished && !report.begun && report.node == given.node;
        return match reports.iter().find(whole) {
            None => AckDecision::Wait,
            Some(report) if report.answer.is_none() => AckDecision::Impossible,
            Some(report) => AckDecision::Answer(report),
        };
    }
    let answered =
        |node: &&NodeId| reports.iter().any(|r| r.finished && r.node == **node && r.answer.is_some());
    let finished = |node: &&NodeId| reports.iter().any(|report| report.finished && report.node == **node);
    if let Some(required) = required {
        let have = required.nodes.iter().filter(answered).count();
        let without = required.nodes.iter().filter(|node| finished(node) && !answered(node)).count();
        if required.count > required.nodes.len() - without {
            return AckDecision::Impossible;
        }
        if have < required.count {
            return AckDecision::Wait;
        }
    }
    let to_give = |report: &&Report| report.finished && report.answer.is_some() && !is_given(report);
    let caught_up = reports.iter().find(|report| to_give(report) && report.caught_up);
    // If no node was caught up, the first answer is used: once all nodes have finished, or all required ones.
    let enough =
        required.is_some_and(|required| required.count > 0) || nodes.iter().all(|node| finished(&node));
    let any = || reports.iter().find(to_give);
    match caught_up.or_else(|| any().filter(|_| enough)) {
        Some(report) => AckDecision::Answer(report),
        None => AckDecision::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use update_log::{ResponseBody, WriteResponse};

    fn id(port: u16) -> NodeId {
        NodeId::new("h", port).unwrap()
    }

    fn report(port: u16, finished: bool, caught_up: bool, status: Option<u16>) -> Report {
        let answer = |status| {
            let status = http::StatusCode::from_u16(status).unwrap();
            Arc::new(WriteResponse {
                status,
                headers: http1::Fields::default(),
                body: ResponseBody::Whole(bytes::Bytes::new()),
            })
        };
        let (node, answer) = (id(port), status.map(answer));
        Report { node, attempt: 1, finished, begun: false, caught_up, rejected: false, digest: 0, answer }
    }

    fn speaker(reports: &[Report], ack: Ack, counted: &[u16]) -> Result<u16, &'static str> {
        let nodes: Vec<NodeId> = (1..=4).map(id).collect();
        let required = RequiredAcks::new(ack, counted.iter().map(|port| id(*port)).collect());
        match decide(reports, &nodes, required.as_ref()) {
            AckDecision::Answer(report) => Ok(report.node.port()),
            AckDecision::Wait => Err("wait"),
            AckDecision::Impossible => Err("never"),
        }
    }

    #[test]
    fn a_majority_or_all_of_the_nodes_that_count_must_have_answered() {
        let counted = [1, 2, 3];
        let mut reports = vec![report(1, false, true, Some(503)), report(2, true, true, Some(200))];
        assert_eq!(speaker(&reports, Ack::First, &counted), Ok(2));
        assert_eq!(speaker(&reports, Ack::Quorum, &counted), Err("wait"));
        // A node in maintenance does not count, but one that is behind does; the caught-up node's answer is
        // used.
        reports.push(report(4, true, true, Some(200)));
        assert_eq!(speaker(&reports, Ack::Quorum, &counted), Err("wait"));
        reports.insert(0, report(3, true, false, Some(404)));
        assert_eq!(speaker(&reports, Ack::Quorum, &counted), Ok(2));
        assert_eq!(speaker(&reports, Ack::All, &counted), Err("wait"));
        reports.push(report(1, true, true, Some(201)));
        assert_eq!(speaker(&reports, Ack::All, &counted), Ok(2));
    }

    #[test]
    fn a_repetition_gets_the_answer_that_the_first_client_gets() {
        let taken = WriteResponse {
            status: http::StatusCode::CREATED,
            headers: http1::Fields::default(),
            body: ResponseBody::Streamed(std::sync::Mutex::new(None)),
        };
        let given = Report { begun: true, answer: Some(Arc::new(taken)), ..report(2, true, true, None) };
        let mut reports = vec![report(1, true, false, Some(201)), given, report(3, true, true, Some(201))];
        for ack in [Ack::First, Ack::Quorum] {
            assert_eq!(speaker(&reports, ack, &[1, 2, 3]), Err("wait"));
        }
        // The first client has disconnected, so the streamed answer is gone.
        reports[1].answer = None;
        assert_eq!(speaker(&reports, Ack::First, &[1, 2, 3]), Err("wait"));
        assert_eq!(speaker(&reports, Ack::All, &[1, 2, 3]), Err("wait"));
        reports.push(report(2, true, true, Some(201)));
        assert_eq!(speaker(&reports, Ack::First, &[1, 2, 3]), Ok(2));
    }

    #[test]
    fn what_cannot_come_is_not_waited_for_and_a_common_refusal_is_the_answer() {
        let given_up = [report(1, true, false, None), report(2, true, true, Some(200))];
        assert_eq!(speaker(&given_up, Ack::All, &[1, 2, 3]), Err("never"));
        assert_eq!(speaker(&given_up, Ack::Quorum, &[1, 2, 3]), Err("wait"));
        let behind = [report(1, true, false, Some(200)), report(2, true, false, Some(200))];
        assert_eq!(speaker(&behind, Ack::First, &[1, 2, 3]), Err("wait"));
        assert_eq!(speaker(&behind, Ack::Quorum, &[1, 2, 3]), Ok(1));
        let refused = [Report { rejected: true, ..report(3, true, false, Some(500)) }];
        assert_eq!(speaker(&refused, Ack::All, &[1, 2, 3]), Ok(3));
        // No node is required: an answer from a node in maintenance would do, if one came.
        assert_eq!(speaker(&[], Ack::All, &[]), Err("wait"));
    }
}
