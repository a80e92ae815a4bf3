//! The events of deliveries: a node answers a write, fails to, or gives it up.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

use common::queue::Sequence;
use smallvec::SmallVec;
use update_log::{DeliveryState, Evidence, Progress, WriteResponse};

use super::court::{Court, Judge};
use super::fingerprint::Fingerprint;
use super::member::OpenCase;
use super::standing::{Finding, Reason};
use super::verdict::{self, Bodies, Case, Verdict, Vote};
use crate::config::{Ack, Mode, ReloadableConfig};
use crate::upstream::state::NodeState;

/// A node is out of sync when it alone answers so many writes to one path in a row with another body.
const STRIKES: u8 = 5;
/// Maximum number of paths with strikes, for each node.
const MAX_PATHS: usize = 1024;
/// A node with more answers that wait for a verdict is judged without the nodes that are awaited.
const MAX_OPEN: usize = 65_536;

/// A node's final answer to a write.
#[derive(Debug, Clone, Copy)]
pub struct Answered<'a> {
    /// The write.
    pub sequence: Sequence,
    /// Its path.
    pub path: &'a str,
    /// The status of the answer.
    pub status: u16,
    /// What else it said.
    pub fingerprint: Fingerprint,
    /// It broke off.
    pub broken: bool,
    /// The node got the write long after it was received.
    pub late: bool,
    /// Nothing but the node's standing would keep it from the client.
    pub is_for_client: bool,
}

/// What a node does with a write in primary mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// It gets the write first, and answers the client.
    Leads,
    /// Another node has answered, or never will.
    Follows,
    /// The primary comes first.
    Waits,
}

/// How far the member with this index is with a write.
#[derive(Debug, Clone, Copy)]
struct Seat {
    at: usize,
    progress: Progress,
    in_flight: bool,
}

type Seats = SmallVec<[Seat; 4]>;

impl Seat {
    fn is(&self, state: DeliveryState) -> bool {
        self.progress.state == state
    }

    fn is_accepted(&self) -> bool {
        self.is(DeliveryState::Delivered) && self.progress.status < 400
    }
}

impl Judge {
    /// The node's turn at a write.
    pub fn turn(&self, config: &ReloadableConfig, live: &NodeState, sequence: Sequence) -> Turn {
        if !live.role.is_primary() && sequence.0 > self.newest_finished() {
            return Turn::Waits;
        }
        self.court(config).turn(live, sequence)
    }

    /// No write after this one is finished on any node.
    pub fn newest_finished(&self) -> u64 {
        self.newest_finished.load(SeqCst)
    }

    /// Rejects a write although some nodes have not refused it. Those that may apply it are in doubt.
    pub async fn overrule(
        &self,
        config: &ReloadableConfig,
        sequence: Sequence,
        refusal: Arc<WriteResponse>,
    ) -> bool {
        let nodes: Vec<_> =
            self.court(config).members.iter().map(|member| member.entry.node.id.clone()).collect();
        let rejected = self.log.reject_despite(sequence, refusal, nodes).await;
        if rejected {
            self.metrics.rejected.inc();
            self.court(config).rejected(sequence.0);
        }
        rejected
    }
}

impl Court<'_> {
    fn seats(&self, sequence: u64) -> Seats {
        let mut seats = Seats::new();
        self.judge.log.outcomes(Sequence(sequence), &mut |own| {
            seats.extend(self.find(own.node).map(|at| Seat {
                at,
                progress: own.progress,
                in_flight: own.in_flight,
            }));
        });
        seats
    }

    /// The number of nodes whose answers will come, and count.
    fn awaited(&self, seats: &[Seat], sequence: u64) -> usize {
        let is_awaited = |seat: &&Seat| {
            let member = &self.members[seat.at];
            seat.is(DeliveryState::Pending)
                && !seat.progress.evidence.in_doubt
                && member.is_available()
                && sequence <= member.live().last()
        };
        seats.iter().filter(is_awaited).count()
    }

    /// The node's turn at a write.
    pub fn turn(&self, live: &NodeState, sequence: Sequence) -> Turn {
        let seats = self.seats(sequence.0);
        let at = self.find_live(live);
        let Some(own) = seats.iter().find(|seat| Some(seat.at) == at && seat.is(DeliveryState::Pending))
        else {
            return Turn::Follows;
        };
        // Without a fingerprint, the answer is from before there was a primary.
        let is_reference = |seat: &Seat| {
            let Evidence { fingerprint, votes, told, .. } = seat.progress.evidence;
            seat.is(DeliveryState::Delivered) && (votes || told || fingerprint == 0)
        };
        let primary = seats.iter().find(|seat| self.members[seat.at].standing.primary);
        // A primary whose own answer is still being judged is about to be replaced.
        let gave_up = |seat: &Seat| !seat.is(DeliveryState::Pending) && !seat.progress.evidence.open;
        if seats.iter().any(is_reference) || primary.is_none_or(gave_up) {
            Turn::Follows
        } else if live.role.is_primary()
            && live.role.is_trusted()
            && !(own.progress.evidence.in_doubt && self.awaited(&seats, sequence.0) > 0)
        {
            Turn::Leads
        } else {
            Turn::Waits
        }
    }

    /// Whether the node may have applied this pending write already.
    pub fn is_in_doubt(&self, live: &NodeState, sequence: Sequence) -> bool {
        self.find_live(live).is_some_and(|at| self.members[at].doubts.contains(&sequence.0))
    }

    /// Judges an answer, and returns whether the client may get it. Record the delivery before the court is
    /// dropped, so that the next answer is compared with this one.
    pub fn answered(&mut self, live: &NodeState, answer: Answered<'_>) -> bool {
        let sequence = answer.sequence.0;
        let Some(at) = self.find_live(live) else { return false };
        self.members[at].doubts.remove(&sequence);
        self.members[at].newest = self.members[at].newest.max(sequence);
        let mut seats = self.seats(sequence);
        let is_first = !seats.iter().any(|seat| seat.progress.evidence.told);
        let member = &self.members[at];
        let finding =
            |reason| Finding { reason, sequence: Some(sequence), status: Some(answer.status), other: None };
        match seats.iter_mut().find(|seat| seat.at == at) {
            Some(own) if own.is(DeliveryState::Rejected) && answer.status < 400 => {
                self.take_out(at, finding(Reason::Rejected))
            }
            Some(own) if !own.is(DeliveryState::Rejected) => {
                let in_doubt = own.progress.evidence.in_doubt;
                let broken = answer.broken && answer.status < 400;
                let votes = !in_doubt && !broken && member.has_vote();
                let evidence = Evidence {
                    fingerprint: answer.fingerprint.0,
                    in_doubt,
                    votes,
                    told: votes && is_first && answer.is_for_client && member.open.is_empty(),
                    unchecked: member.standing.unchecked,
                    broken,
                    late: answer.late,
                    ..own.progress.evidence
                };
                own.progress = Progress {
                    state: DeliveryState::Delivered,
                    status: answer.status,
                    evidence,
                    ..own.progress
                };
                self.rule(sequence, &mut seats, Some((at, answer.path)));
            }
            _ => {}
        }
        self.publish();
        self.finished(sequence);
        if !live.role.is_trusted() {
            return false;
        }
        if live.applied_before() >= sequence || self.config.writes.ordering_rules.is_one_order() {
            self.judge.floor.raise(sequence);
        } else {
            let lacking = seats.iter().filter(|seat| seat.is(DeliveryState::Pending));
            self.judge.floor.add(sequence, lacking.map(|seat| self.members[seat.at].live()));
        }
        answer.is_for_client
    }

    /// An attempt was sent and has no answer.
    pub fn unanswered(&mut self, live: &NodeState, sequence: Sequence) {
        let Some(at) = self.find_live(live) else { return };
        if self.members[at].doubts.insert(sequence.0) {
            self.judge.metrics.doubts.inc();
            tracing::warn!(node = %live.id, %sequence, "the node may have applied a write that it did not answer: it is judged by its next answer");
        }
    }

    /// The only attempt without an answer has got one after all.
    pub fn answered_late(&mut self, live: &NodeState, sequence: Sequence) {
        if let Some(at) = self.find_live(live) {
            self.members[at].doubts.remove(&sequence.0);
        }
    }

    /// The node has a new dead letter.
    pub fn gave_up(&mut self, sequence: Sequence) {
        self.rule(sequence.0, &mut self.seats(sequence.0), None);
        self.finished(sequence.0);
    }

    /// The node could not learn the ids in its answer.
    pub fn table_is_full(&mut self, live: &NodeState, sequence: Sequence) {
        if let Some(at) = self.find_live(live) {
            self.take_out(
                at,
                Finding { reason: Reason::TableFull, sequence: Some(sequence.0), status: None, other: None },
            );
        }
    }

    /// Lets the followers have a write.
    fn finished(&self, sequence: u64) {
        if self.config.mode == Mode::Primary {
            self.judge.newest_finished.fetch_max(sequence, SeqCst);
            self.judge.turns.send_replace(());
        }
    }

    fn rejected(&mut self, sequence: u64) {
        for seat in self.seats(sequence) {
            let member = &mut self.members[seat.at];
            if seat.in_flight && member.is_on_trial() {
                member.open.insert(sequence, OpenCase { since: Instant::now(), in_doubt: true });
                self.judge.log.set_evidence(
                    &member.entry.node.id,
                    Sequence(sequence),
                    Evidence { open: true, ..seat.progress.evidence },
                );
            } else if seat.is_accepted() {
                self.take_out(
                    seat.at,
                    Finding { reason: Reason::Rejected, sequence: Some(sequence), status: None, other: None },
                );
            } else if seat.progress.attempts > 0 && self.config.mode == Mode::Broadcast {
                // Its deliverer is waiting to try again.
                member.live().refresh();
            }
        }
        self.judge.turns.send_replace(());
        self.finished(sequence);
    }

    /// Decides the oldest cases that no answer will come for any more.
    pub(super) fn review_cases(&mut self) {
        for at in 0..self.members.len() {
            while let Some(&sequence) = self.members[at].doubts.first() {
                if !self.review_case(at, sequence) {
                    break;
                }
            }
            while let Some((&sequence, _)) = self.members[at].open.first_key_value() {
                if !self.review_case(at, sequence) || self.members[at].open.contains_key(&sequence) {
                    break;
                }
            }
        }
    }

    /// False if the write is still pending or in flight there.
    fn review_case(&mut self, at: usize, sequence: u64) -> bool {
        let mut seats = self.seats(sequence);
        let own = seats.iter().find(|seat| seat.at == at).copied();
        if own.is_some_and(|own| own.in_flight || own.is(DeliveryState::Pending)) {
            return false;
        }
        let was_in_doubt = self.members[at].doubts.remove(&sequence);
        if own.is_some_and(|own| own.is(DeliveryState::Delivered)) {
            self.rule(sequence, &mut seats, None);
            self.finished(sequence);
            return true;
        }
        self.members[at].open.remove(&sequence);
        if let Some(own) = own.filter(|own| own.is(DeliveryState::Rejected)) {
            let evidence = Evidence { open: false, ..own.progress.evidence };
            self.judge.log.set_evidence(&self.members[at].entry.node.id, Sequence(sequence), evidence);
            if was_in_doubt || evidence.in_doubt {
                self.take_out(
                    at,
                    Finding { reason: Reason::Rejected, sequence: Some(sequence), status: None, other: None },
                );
            }
        }
        true
    }

    /// Compares the answers to a write, and acts on each verdict. `new` is the member that has just answered, with
    /// the write's path.
    fn rule(&mut self, sequence: u64, seats: &mut Seats, new: Option<(usize, &str)>) {
        let is_overdue = |seat: &Seat| {
            let open = &self.members[seat.at].open;
            open.len() > MAX_OPEN
                || open.get(&sequence).is_some_and(|case| case.since.elapsed() > self.config.writes.timeout)
        };
        let awaited = if seats.iter().any(is_overdue) { 0 } else { self.awaited(seats, sequence) };
        let is_new = |seat: &Seat| new.is_some_and(|(at, _)| at == seat.at);
        // The others were judged before, and have no say.
        let is_heard = |seat: &&Seat| {
            let member = &self.members[seat.at];
            let counts = sequence >= member.standing.since && !member.is_out_of_sync();
            match seat.progress.state {
                DeliveryState::Dead => {
                    counts
                        || member
                            .standing
                            .out_of_sync
                            .as_ref()
                            .is_some_and(|out| out.retried_before.is_none())
                }
                DeliveryState::Delivered => {
                    is_new(seat)
                        || member.open.contains_key(&sequence)
                        || counts && seat.progress.evidence.votes
                }
                _ => false,
            }
        };
        let heard: Seats = seats.iter().filter(is_heard).copied().collect();
        let vote = |seat: &Seat| {
            let votes = seat.progress.evidence.votes && !self.members[seat.at].is_out_of_sync();
            let status = seat.is(DeliveryState::Delivered).then_some(seat.progress.status);
            Vote { status, evidence: Evidence { votes, ..seat.progress.evidence } }
        };
        let mut votes: SmallVec<[Vote; 4]> = heard.iter().map(vote).collect();
        if awaited == 0 && !votes.iter().any(|vote| vote.evidence.votes) {
            // No node is free of doubt, so one of those in doubt is the reference.
            let mut candidates = heard
                .iter()
                .zip(&mut votes)
                .filter(|(seat, vote)| vote.status.is_some() && self.members[seat.at].is_admitted());
            if let Some((_, vote)) = candidates.next() {
                (vote.evidence.votes, vote.evidence.told) = (true, true);
            }
        }
        let first_answers = matches!(self.config.writes.ack, Ack::First | Ack::Queued);
        let ruling = verdict::rule(&Case {
            votes: &votes,
            awaited,
            first_answers,
            has_primary: self.config.mode == Mode::Primary,
        });
        let finding = |court: &Self, reason, own: usize, other: usize| Finding {
            reason,
            sequence: Some(sequence),
            status: votes[own].status,
            other: Some((
                court.members[heard[other].at].entry.node.id.to_string(),
                heard[other].progress.status,
            )),
        };
        for (index, (seat, verdict)) in heard.iter().zip(&ruling.verdicts).enumerate() {
            self.note_verdict(sequence, seat, votes[index].evidence, *verdict, is_new(seat));
            if let Verdict::Differs(reason, reference) = *verdict {
                let finding = finding(self, reason, index, reference);
                let member = &mut self.members[seat.at];
                if member.standing.probation
                    && !member.is_out_of_sync()
                    && votes[reference].evidence.unchecked
                {
                    member.contested.get_or_insert(finding);
                    continue;
                }
                if votes[index].evidence.told && !member.is_out_of_sync() {
                    tracing::error!(node = %member.entry.node.id, sequence, "a client got the answer of a node that the others have outvoted");
                }
                self.take_out(seat.at, finding);
            }
        }
        let counted = new.filter(|_| {
            heard
                .iter()
                .any(|seat| is_new(seat) && seat.progress.evidence.votes && !seat.progress.evidence.late)
        });
        if let Some((_, path)) = counted
            && let Some((odd, usual)) = self.count_strikes(path, &heard, ruling.bodies)
        {
            self.take_out(heard[odd].at, finding(self, Reason::Body, odd, usual));
        }
        if ruling.invented && !self.judge.said_invented.swap(true, SeqCst) {
            tracing::warn!(
                sequence,
                "every node answered a write with other ids: the service invents them, so use --mode primary"
            );
        }
    }

    fn note_verdict(
        &mut self,
        sequence: u64,
        seat: &Seat,
        evidence: Evidence,
        verdict: Verdict,
        is_new: bool,
    ) {
        let member = &mut self.members[seat.at];
        let open = verdict == Verdict::Undecided && member.is_on_trial();
        if open {
            member
                .open
                .entry(sequence)
                .or_insert(OpenCase { since: Instant::now(), in_doubt: !evidence.votes });
        } else {
            member.open.remove(&sequence);
        }
        let evidence = Evidence { open, ..evidence };
        if is_new || evidence != seat.progress.evidence {
            self.judge.log.set_evidence(&member.entry.node.id, Sequence(sequence), evidence);
        }
    }

    /// Returns the indexes of [`Bodies::Odd`] if that node has differed too often.
    fn count_strikes(&mut self, path: &str, heard: &[Seat], bodies: Bodies) -> Option<(usize, usize)> {
        let odd = match bodies {
            Bodies::Incomparable => return None,
            Bodies::Equal => None,
            Bodies::Odd(odd, usual) => Some((odd, usual)),
        };
        for (_, seat) in
            heard.iter().enumerate().filter(|(index, _)| odd.is_none_or(|(odd, _)| odd != *index))
        {
            self.members[seat.at].strikes.remove(path);
        }
        let strikes = &mut self.members[heard[odd?.0].at].strikes;
        if strikes.len() == MAX_PATHS {
            strikes.retain(|_, count| *count > 1);
        }
        if strikes.len() == MAX_PATHS {
            strikes.clear();
        }
        let count = strikes.entry(path.into()).or_default();
        *count = count.saturating_add(1);
        odd.filter(|_| *count == STRIKES)
    }
}
