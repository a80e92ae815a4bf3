//! Decides when a write has enough acknowledgements to answer its client, and which answer that is.

use common::node::NodeId;

use crate::role::Access;

/// A node that the write is for, at this moment.
#[derive(Debug, Clone, Copy)]
pub struct Recipient<'a> {
    /// The node.
    pub node: &'a NodeId,
    /// Whether the client may get its answer.
    pub access: Access,
    /// Whether an answer is to be expected.
    pub is_up: bool,
    /// Whether it is among the nodes of which most or all must answer.
    pub is_counted: bool,
}

/// The result of one attempt.
#[derive(Debug, Clone, Copy)]
pub struct Reply<'a> {
    /// The node.
    pub node: &'a NodeId,
    /// The status; 0 if there was none.
    pub status: u16,
    /// How far the write is there.
    pub stage: Stage,
    /// Whether there is an answer that no other client has taken.
    pub has_answer: bool,
    /// See [`Decision::Deliver`](crate::Decision::Deliver).
    pub is_for_client: bool,
}

/// How far a write is at a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The attempt with this number has failed.
    Failed(u32),
    /// A final answer has begun, and another reply follows at its end.
    Streaming,
    /// It is delivered, given up or dropped.
    Finished,
    /// It is rejected on all nodes.
    Rejected,
}

/// What to do with the waiting client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// Give it the answer of the reply with this index.
    Answer(usize),
    /// Wait for more replies, or for a change of the nodes.
    Wait,
    /// No answer will do: the write was given up or dropped at too many nodes.
    Impossible,
}

/// One write's replies so far.
#[derive(Debug)]
pub struct Acks<'a> {
    /// Its nodes. If none is counted, one answer is enough.
    pub nodes: &'a [Recipient<'a>],
    /// The replies, oldest first.
    pub replies: &'a [Reply<'a>],
    /// Whether all counted nodes must answer, and not just most.
    pub needs_all: bool,
}

impl Reply<'_> {
    fn is_failure(&self) -> bool {
        matches!(self.stage, Stage::Failed(_))
    }

    /// Whether it has a final response that a client can be given.
    fn is_answer(&self) -> bool {
        self.has_answer && !self.is_failure()
    }

    /// 2 for 2xx, and so on.
    fn class(&self) -> u16 {
        self.status / 100
    }
}

impl Acks<'_> {
    /// Decides from the replies so far.
    pub fn decide(&self) -> Ack {
        if let Some(refusal) = self.find(|reply| reply.stage == Stage::Rejected && reply.has_answer) {
            return Ack::Answer(refusal);
        }
        if let Some(ack) = self.repeat_streamed_answer() {
            return ack;
        }

        match self.answer() {
            Some(answer) => self.lack_of_quorum(self.replies[answer].class()).unwrap_or(Ack::Answer(answer)),
            None if self.have_all_given_up() => Ack::Impossible,
            None => Ack::Wait,
        }
    }

    /// If one client is getting a response as a stream, a repeated request gets that same one, once it is complete.
    fn repeat_streamed_answer(&self) -> Option<Ack> {
        let is_taken =
            |reply: &&Reply<'_>| reply.is_for_client && reply.stage == Stage::Streaming && !reply.has_answer;
        let streamed = self.replies.iter().find(is_taken)?;

        Some(match self.find(|reply| reply.stage == Stage::Finished && reply.node == streamed.node) {
            None => Ack::Wait,
            Some(whole) if self.replies[whole].has_answer => Ack::Answer(whole),
            Some(_) => Ack::Impossible,
        })
    }

    /// The index of the reply that the client gets: that of the node which has led the write. If that node was not in
    /// service then, or has been taken out since, a node that serves has agreed with it or replaced it.
    fn answer(&self) -> Option<usize> {
        let has_led = |reply: &Reply<'_>| reply.is_for_client && self.access(reply) != Access::OutOfSync;
        let serves =
            |reply: &Reply<'_>| reply.stage == Stage::Finished && self.access(reply) == Access::Trusted;

        self.find(|reply| reply.is_answer() && has_led(reply))
            .or_else(|| self.find(|reply| reply.is_answer() && serves(reply)))
    }

    /// `None` if enough nodes have responded with this class, or as many as ever will.
    fn lack_of_quorum(&self, class: u16) -> Option<Ack> {
        let needed = self.needed();
        let responded = self.counted().filter_map(|recipient| self.class_of(recipient)).count();
        let awaited = self.counted().filter(|recipient| !self.is_done(recipient)).count();
        if needed > responded + awaited {
            return Some(Ack::Impossible);
        }

        // Nodes that differ cease to count with their verdict. Where they stay in service, no class may ever have enough.
        let alike = || self.counted().filter(|recipient| self.class_of(recipient) == Some(class));
        let is_undecided =
            awaited > 0 || self.counted().any(|recipient| recipient.access == Access::Unproven);
        if alike().count() < needed && is_undecided {
            return Some(Ack::Wait);
        }

        // A response of the same class may still differ, so one without a verdict counts only if no other is to come.
        let proven = alike().filter(|recipient| recipient.access == Access::Trusted).count();
        let is_more_coming = self.counted().any(|recipient| self.is_coming(recipient));
        (proven < needed && is_more_coming).then_some(Ack::Wait)
    }

    /// Whether every node that is up has ended the write without a response.
    fn have_all_given_up(&self) -> bool {
        let up =
            || self.nodes.iter().filter(|recipient| recipient.is_up && recipient.access != Access::OutOfSync);
        let are_all_done = up().next().is_some() && up().all(|recipient| self.is_done(recipient));
        let has_answer = |reply: &Reply<'_>| reply.is_answer() && self.access(reply) != Access::OutOfSync;

        are_all_done && self.replies.iter().any(Reply::is_failure) && !self.replies.iter().any(has_answer)
    }

    /// Whether enough nodes have responded to the end with the class of this status; `None` while more may.
    pub fn have_finished(&self, status: u16) -> Option<bool> {
        let ending = |recipient| self.outcome(recipient).filter(|reply| reply.stage != Stage::Streaming);
        let alike = self.counted().filter_map(ending).filter(|reply| reply.class() == status / 100).count();

        let are_enough = alike >= self.needed();
        let have_all_ended = self.counted().all(|recipient| ending(recipient).is_some());
        (are_enough || have_all_ended).then_some(are_enough)
    }

    fn counted(&self) -> impl Iterator<Item = &Recipient<'_>> {
        self.nodes.iter().filter(|recipient| recipient.is_counted && recipient.access != Access::OutOfSync)
    }

    /// How many of the counted nodes must agree.
    fn needed(&self) -> usize {
        let counted = self.counted().count();
        if self.needs_all { counted } else { counted.min(counted / 2 + 1) }
    }

    fn class_of(&self, recipient: &Recipient<'_>) -> Option<u16> {
        self.outcome(recipient).filter(|reply| reply.has_answer).map(Reply::class)
    }

    /// The node's latest reply that is no failure.
    fn outcome(&self, recipient: &Recipient<'_>) -> Option<&Reply<'_>> {
        self.replies.iter().rfind(|reply| reply.node == recipient.node && !reply.is_failure())
    }

    fn is_done(&self, recipient: &Recipient<'_>) -> bool {
        self.outcome(recipient).is_some()
    }

    /// Whether a response that the client could get is to be expected from the node.
    fn is_coming(&self, recipient: &Recipient<'_>) -> bool {
        recipient.is_up && recipient.access == Access::Trusted && !self.is_done(recipient)
    }

    /// Nothing is known against a node that has left since its reply.
    fn access(&self, reply: &Reply<'_>) -> Access {
        let recipient = self.nodes.iter().find(|recipient| recipient.node == reply.node);
        recipient.map_or(Access::Trusted, |recipient| recipient.access)
    }

    fn find(&self, test: impl Fn(&Reply<'_>) -> bool) -> Option<usize> {
        self.replies.iter().position(test)
    }
}

#[cfg(test)]
mod tests {
    use super::Ack::{Answer, Impossible, Wait};
    use super::*;

    /// `nodes` has a letter for each: `c` is counted, `u` counted and unproven, `x` out of sync, `-` not counted.
    /// A reply is the number of its node, its status, and what else is known.
    fn decide(rule: &str, nodes: &str, replies: &[&str]) -> Ack {
        let ids: Vec<_> = (1..=4).map(|port| NodeId::new("h", port).unwrap()).collect();
        let recipient = |(node, letter)| {
            let access = match letter {
                'u' => Access::Unproven,
                'x' => Access::OutOfSync,
                _ => Access::Trusted,
            };
            Recipient { node, access, is_up: true, is_counted: letter != '-' }
        };
        let reply = |text: &&str| {
            let stages =
                [("failed", Stage::Failed(1)), ("taken", Stage::Streaming), ("rejected", Stage::Rejected)];
            Reply {
                node: &ids[text[..1].parse::<usize>().unwrap()],
                status: text[2..5].parse().unwrap(),
                stage: stages
                    .iter()
                    .find(|(word, _)| text.contains(word))
                    .map_or(Stage::Finished, |(_, stage)| *stage),
                has_answer: !text.contains("000") && !text.contains("taken"),
                is_for_client: !text.contains("behind"),
            }
        };
        let nodes: Vec<_> = ids.iter().zip(nodes.chars()).map(recipient).collect();
        let replies: Vec<_> = replies.iter().map(reply).collect();
        Acks { nodes: &nodes, replies: &replies, needs_all: rule == "all" }.decide()
    }

    #[test]
    fn most_or_all_of_the_counted_nodes_must_have_answered() {
        assert_eq!(decide("", "---", &["0 503 failed", "1 200"]), Answer(1));
        assert_eq!(decide("", "ccc-", &["0 503 failed", "1 200", "3 200"]), Wait);
        assert_eq!(decide("", "ccc", &["2 204 behind", "1 200"]), Answer(1));
        assert_eq!(decide("all", "ccc", &["2 204 behind", "1 200"]), Wait);
        assert_eq!(decide("all", "ccc", &["2 204 behind", "1 200", "0 201"]), Answer(1));
    }

    #[test]
    fn only_answers_of_one_class_from_nodes_in_sync_make_a_quorum() {
        assert_eq!(decide("", "---x", &["3 404", "1 201 behind"]), Answer(1));
        assert_eq!(decide("", "cccx", &["3 201 behind", "1 201"]), Wait);
        assert_eq!(decide("", "cuc", &["0 201", "1 201"]), Wait);
        for rule in ["", "all"] {
            assert_eq!(decide(rule, "cccx", &["3 404", "0 200 behind", "1 201", "2 200 behind"]), Answer(2));
        }
    }

    #[test]
    fn no_quorum_replaces_the_answer_of_the_primary() {
        let replies = ["0 401", "1 200 behind", "2 200 behind"];
        assert_eq!(decide("", "cuu", &replies), Wait);
        assert_eq!(decide("", "cxx", &replies), Answer(0));
        assert_eq!(decide("", "xcc", &replies), Answer(1));
    }

    #[test]
    fn a_repetition_gets_the_answer_that_the_first_client_gets() {
        for nodes in ["---", "ccc"] {
            assert_eq!(decide("", nodes, &["0 201 behind", "1 201 taken", "2 201"]), Wait);
            assert_eq!(decide("", nodes, &["0 201 behind", "1 201 taken", "2 201", "1 201"]), Answer(3));
        }
    }

    #[test]
    fn what_cannot_come_is_not_waited_for_and_a_common_refusal_is_the_answer() {
        assert_eq!(decide("all", "ccc", &["0 000", "1 200"]), Impossible);
        assert_eq!(decide("", "ccc", &["0 000", "1 200"]), Wait);
        assert_eq!(decide("", "--", &["0 000 failed", "0 000", "1 000"]), Impossible);
        assert_eq!(decide("", "--", &["0 000", "1 000"]), Wait, "a renamed node may take it over");
        assert_eq!(decide("", "uu-", &["0 200 behind", "1 200 behind"]), Wait);
        assert_eq!(decide("", "ccc", &["0 200 behind", "1 200 behind"]), Answer(0));
        assert_eq!(decide("all", "ccc", &["2 500 rejected"]), Answer(0));
        assert_eq!(decide("all", "---", &[]), Wait);
    }
}
