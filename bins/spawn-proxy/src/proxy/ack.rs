//! Decides when a write has enough acknowledgements to answer its client, and which answer that is. Pure.

use std::sync::Arc;

use common::node::NodeId;
use http::StatusCode;
use update_log::{Report, WriteResponse};

use crate::config::Ack;

/// What a node's answer is worth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Voice {
    /// It serves clients.
    Full,
    /// Its answer would do, but none is expected.
    Absent,
    /// Its answer counts, but is not for the client until the node has been judged.
    Unproven,
    /// It is out of sync.
    None,
}

/// Most or all of these nodes must answer before the client gets an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequiredAcks {
    nodes: Vec<NodeId>,
    all: bool,
}

impl RequiredAcks {
    /// For a write to `nodes`, without those in maintenance. `None` if one answer is enough.
    pub(super) fn new(ack: Ack, nodes: Vec<NodeId>) -> Option<Self> {
        matches!(ack, Ack::Quorum | Ack::All).then_some(Self { nodes, all: ack == Ack::All })
    }

    /// The nodes that count, and how many of them are needed.
    fn counted(&self, voice: impl Fn(&NodeId) -> Voice) -> (Vec<&NodeId>, usize) {
        let nodes: Vec<_> = self.nodes.iter().filter(|node| voice(node) != Voice::None).collect();
        let count = if self.all { nodes.len() } else { nodes.len() / 2 + 1 };
        (nodes, count)
    }

    /// Whether enough nodes have answered to the end with the class of this status; `None` while more may.
    pub(super) fn have_finished(
        &self,
        reports: &[Report],
        status: StatusCode,
        voice: impl Fn(&NodeId) -> Voice,
    ) -> Option<bool> {
        let (nodes, count) = self.counted(voice);
        let ended = nodes.iter().filter_map(|node| {
            reports.iter().find(|report| report.node == **node && report.finished && !report.begun)
        });
        let (all, alike) = ended.fold((0, 0), |(all, alike), report| {
            (all + 1, alike + usize::from(report.status / 100 == status.as_u16() / 100))
        });
        (alike >= count || all == nodes.len()).then_some(alike >= count)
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
    voice: impl Fn(&NodeId) -> Voice,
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
    let has_answer = |report: &&Report| report.finished && report.answer.is_some();
    let class_at = |node: &NodeId| {
        reports
            .iter()
            .filter(has_answer)
            .find(|report| report.node == *node)
            .map(|report| report.status / 100)
    };
    let finished = |node: &NodeId| reports.iter().any(|report| report.finished && report.node == *node);
    let (mut class, mut enough) = (None, false);
    if let Some((counted, count)) = required.map(|required| required.counted(&voice)) {
        let classes: Vec<u16> = counted.iter().filter_map(|node| class_at(node)).collect();
        let awaited = counted.iter().filter(|node| !finished(node)).count();
        if count > classes.len() + awaited {
            return AckDecision::Impossible;
        }
        let support = |class: &u16| classes.iter().filter(|other| *other == class).count();
        class = classes.iter().rev().copied().max_by_key(support);
        // Where nodes that differ stay in service, no class may ever have enough.
        if class.as_ref().map_or(0, support) < count && awaited > 0 {
            return AckDecision::Wait;
        }
        enough = count > 0;
    }
    let candidates = || {
        reports
            .iter()
            .filter(has_answer)
            .filter(|report| !is_given(report) && class.is_none_or(|class| report.status / 100 == class))
    };
    let caught_up = candidates().find(|report| report.caught_up && voice(&report.node) != Voice::None);
    // If no node was caught up, the first answer is used: once no better one will come.
    let any = || {
        let is_last_word = enough || nodes.iter().all(|node| finished(node) || voice(node) != Voice::Full);
        candidates().find(|report| is_last_word && matches!(voice(&report.node), Voice::Full | Voice::Absent))
    };
    caught_up.or_else(any).map_or(AckDecision::Wait, AckDecision::Answer)
}

/// The refusal with which most nodes answered their first attempt, unless a node has accepted the write.
pub(super) fn refusal_of_majority(
    reports: &[Report],
    nodes: &[NodeId],
    voice: impl Fn(&NodeId) -> Voice,
) -> Option<Arc<WriteResponse>> {
    let counted = || reports.iter().filter(|report| voice(&report.node) != Voice::None);
    let mut refusals =
        counted().filter(|report| !report.finished && report.attempt == 1 && report.status >= 500);
    let is_majority =
        refusals.clone().count() > nodes.iter().filter(|node| voice(node) != Voice::None).count() / 2;
    refusals
        .find_map(|report| report.answer.clone())
        .filter(|_| is_majority && !counted().any(|report| report.finished))
}

#[cfg(test)]
mod tests {
    use super::*;
    use update_log::ResponseBody;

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
        Report {
            node,
            attempt: 1,
            finished,
            status: status.unwrap_or(0),
            begun: false,
            caught_up,
            rejected: false,
            digest: 0,
            answer,
        }
    }

    fn speaker(reports: &[Report], ack: Ack, counted: &[u16]) -> Result<u16, &'static str> {
        let nodes: Vec<NodeId> = (1..=4).map(id).collect();
        let required = RequiredAcks::new(ack, counted.iter().map(|port| id(*port)).collect());
        match decide(reports, &nodes, required.as_ref(), |node| {
            if node.port() == 9 { Voice::None } else { Voice::Full }
        }) {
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
        reports.insert(0, report(3, true, false, Some(204)));
        assert_eq!(speaker(&reports, Ack::Quorum, &counted), Ok(2));
        assert_eq!(speaker(&reports, Ack::All, &counted), Err("wait"));
        reports.push(report(1, true, true, Some(201)));
        assert_eq!(speaker(&reports, Ack::All, &counted), Ok(2));
    }

    #[test]
    fn only_answers_of_one_class_from_nodes_in_sync_make_a_quorum() {
        let mut reports = vec![
            report(9, true, true, Some(404)),
            report(1, true, true, Some(404)),
            report(2, true, true, Some(201)),
        ];
        assert_eq!(speaker(&reports, Ack::First, &[1, 2, 3, 9]), Ok(1));
        assert_eq!(speaker(&reports, Ack::Quorum, &[1, 2, 3, 9]), Err("wait"));
        reports.push(report(3, true, true, Some(200)));
        assert_eq!(speaker(&reports, Ack::Quorum, &[1, 2, 3, 9]), Ok(2));
        assert_eq!(speaker(&reports, Ack::All, &[1, 2, 3, 9]), Ok(2));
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
