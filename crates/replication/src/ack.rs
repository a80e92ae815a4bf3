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
    /// Whether the answer for the client is that of a primary, which no majority replaces.
    pub has_primary: bool,
}

impl Acks<'_> {
    /// The nodes that count, and how many of them are needed.
    fn counted(&self) -> (impl Iterator<Item = &Recipient<'_>> + Clone, usize) {
        let nodes = self.nodes.iter().filter(|own| own.is_counted && own.access != Access::OutOfSync);
        let count = nodes.clone().count();
        (nodes, if self.needs_all { count } else { count.min(count / 2 + 1) })
    }

    fn access(&self, reply: &Reply<'_>) -> Access {
        self.nodes.iter().find(|own| own.node == reply.node).map_or(Access::Trusted, |own| own.access)
    }

    /// The node's latest reply that is no failure.
    fn outcome(&self, node: &NodeId) -> Option<&Reply<'_>> {
        self.replies.iter().rfind(|own| own.node == node && !matches!(own.stage, Stage::Failed(_)))
    }

    fn find(&self, test: impl Fn(&Reply<'_>) -> bool) -> Option<usize> {
        self.replies.iter().position(test)
    }

    /// Decides from the replies so far.
    pub fn decide(&self) -> Ack {
        if let Some(refusal) = self.find(|own| own.stage == Stage::Rejected && own.has_answer) {
            return Ack::Answer(refusal);
        }
        if let Some(given) =
            self.find(|own| own.is_for_client && own.stage == Stage::Streaming && !own.has_answer)
        {
            // One client is getting this answer as a stream. A repeated request waits until it is complete.
            return match self.find(|own| own.stage == Stage::Finished && own.node == self.replies[given].node)
            {
                None => Ack::Wait,
                Some(whole) if self.replies[whole].has_answer => Ack::Answer(whole),
                Some(_) => Ack::Impossible,
            };
        }
        let is_answer = |own: &Reply<'_>| own.has_answer && !matches!(own.stage, Stage::Failed(_));
        let is_first_choice =
            |own: &Reply<'_>| is_answer(own) && own.is_for_client && self.access(own) != Access::OutOfSync;
        let (counted, needed) = self.counted();
        let class_of = |node| self.outcome(node).filter(|own| own.has_answer).map(|own| own.status / 100);
        let classes = || counted.clone().filter_map(|own| class_of(own.node));
        let awaited = counted.clone().filter(|own| self.outcome(own.node).is_none()).count();
        let support = |class: &u16| classes().filter(|other| other == class).count();
        let first_choice = self.find(is_first_choice).map(|at| self.replies[at].status / 100);
        let class = first_choice
            .filter(|_| self.has_primary)
            .or_else(|| classes().max_by_key(|class| (support(class), *class < 4)));
        if needed > classes().count() + awaited {
            return Ack::Impossible;
        }
        // Nodes that differ cease to count with their verdict. Where they stay in service, no class may ever have enough.
        let is_undecided = awaited > 0 || counted.clone().any(|own| own.access == Access::Unproven);
        if class.as_ref().map_or(0, support) < needed && is_undecided {
            return Ack::Wait;
        }
        // An answer of the same class may still differ, so one without a verdict counts only if no other is to come.
        let is_coming = |own: &Recipient<'_>| {
            own.is_up && own.access == Access::Trusted && self.outcome(own.node).is_none()
        };
        let proven = counted
            .clone()
            .filter(|own| own.access == Access::Trusted && class_of(own.node) == class)
            .count();
        if proven < needed && counted.clone().any(is_coming) {
            return Ack::Wait;
        }
        let fits = |own: &Reply<'_>| is_answer(own) && class.is_none_or(|class| own.status / 100 == class);
        // Without a first choice, any answer of a node in service is used, once no better one will come.
        let is_done = |own: &Recipient<'_>| self.outcome(own.node).is_some();
        let is_last_word = needed > 0
            || self.nodes.iter().all(|own| is_done(own) || !own.is_up || own.access != Access::Trusted);
        let any = || self.find(|own| is_last_word && fits(own) && self.access(own) == Access::Trusted);
        match self.find(|own| is_first_choice(own) && fits(own)).or_else(any) {
            Some(at) => Ack::Answer(at),
            // Every node that is up has tried it and given up.
            None if self.find(|own| matches!(own.stage, Stage::Failed(_))).is_some()
                && self.nodes.iter().any(|own| own.is_up)
                && self.nodes.iter().all(|own| is_done(own) || !own.is_up)
                && self.find(is_answer).is_none() =>
            {
                Ack::Impossible
            }
            None => Ack::Wait,
        }
    }

    /// Whether enough nodes have answered to the end with the class of this status; `None` while more may.
    pub fn have_finished(&self, status: u16) -> Option<bool> {
        let (counted, needed) = self.counted();
        let ended =
            || counted.clone().map(|own| self.outcome(own.node).filter(|own| own.stage != Stage::Streaming));
        let are_enough = ended().flatten().filter(|own| own.status / 100 == status / 100).count() >= needed;
        (are_enough || ended().all(|own| own.is_some())).then_some(are_enough)
    }

    /// The 5xx with which most nodes answered their first attempt, unless a node has finished the write.
    pub fn refusal_of_majority(&self) -> Option<usize> {
        let nodes = || self.nodes.iter().filter(|own| own.access != Access::OutOfSync);
        let is_refusal = |own: &Reply<'_>| {
            own.stage == Stage::Failed(1) && own.status >= 500 && self.access(own) != Access::OutOfSync
        };
        let is_majority = self.replies.iter().filter(|own| is_refusal(own)).count() > nodes().count() / 2;
        self.find(|own| is_refusal(own) && own.has_answer)
            .filter(|_| is_majority && nodes().all(|own| self.outcome(own.node).is_none()))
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
                    .map_or(Stage::Finished, |own| own.1),
                has_answer: !text.contains("000") && !text.contains("taken"),
                is_for_client: !text.contains("behind"),
            }
        };
        let nodes: Vec<_> = ids.iter().zip(nodes.chars()).map(recipient).collect();
        let replies: Vec<_> = replies.iter().map(reply).collect();
        Acks { nodes: &nodes, replies: &replies, needs_all: rule == "all", has_primary: rule == "primary" }
            .decide()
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
        assert_eq!(decide("", "---x", &["3 404", "0 404", "1 201"]), Answer(1));
        assert_eq!(decide("", "cccx", &["3 404", "0 404", "1 201"]), Wait);
        assert_eq!(decide("", "cuc", &["0 201", "1 201"]), Wait);
        for rule in ["", "all"] {
            assert_eq!(decide(rule, "cccx", &["3 404", "0 404", "1 201", "2 200"]), Answer(2));
        }
    }

    #[test]
    fn no_quorum_replaces_the_answer_of_the_primary() {
        let replies = ["0 401", "1 200 behind", "2 200 behind"];
        assert_eq!(decide("primary", "cuu", &replies), Wait);
        assert_eq!(decide("primary", "cxx", &replies), Answer(0));
        assert_eq!(decide("primary", "xcc", &replies), Answer(1));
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
        assert_eq!(decide("", "---", &["0 200 behind", "1 200 behind"]), Wait);
        assert_eq!(decide("", "ccc", &["0 200 behind", "1 200 behind"]), Answer(0));
        assert_eq!(decide("all", "ccc", &["2 500 rejected"]), Answer(0));
        assert_eq!(decide("all", "---", &[]), Wait);
    }
}
