//! The floor: what clients have been shown, so that no read sees less.
//!
//! It has three parts. Every write up to one sequence has been answered. Answers out of order, which only
//! `causal`, `path` and order groups allow, are numbered, and each node says up to which number it has them. And
//! in `global` order, one node may be *showing* a write that it has been sent and nobody has answered yet.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::role::Role;

/// Maximum number of answers that are tracked one by one for a node that lacks them.
const MAX_LACKING: usize = 4096;

/// What clients have been shown.
#[derive(Debug, Default)]
pub struct Floor {
    sequence: AtomicU64,
    /// The number of the last answer out of order.
    answers: AtomicU64,
    /// The sequence of `showing`, to be read without its lock.
    shown: AtomicU64,
    showing: Mutex<Option<Arc<Role>>>,
    lacking: Mutex<Vec<Lacking>>,
}

/// The responses out of order whose writes a node does not have.
#[derive(Debug)]
struct Lacking {
    node: Arc<Role>,
    /// Oldest first.
    answers: VecDeque<NumberedAnswer>,
    /// If there were too many: the number of the first, and the highest sequence. It needs all writes up to that.
    all_until: Option<NumberedAnswer>,
}

#[derive(Debug, Clone, Copy)]
struct NumberedAnswer {
    number: u64,
    sequence: u64,
}

impl Lacking {
    fn push(&mut self, answer: NumberedAnswer) {
        self.answers.push_back(answer);
        if self.answers.len() <= MAX_LACKING {
            return;
        }

        let all = self.all_until.into_iter().chain(self.answers.drain(..));
        self.all_until =
            all.reduce(|first, next| NumberedAnswer { sequence: first.sequence.max(next.sequence), ..first });
    }
}

/// The floor at the beginning of a read.
#[derive(Debug, Clone, Copy)]
pub struct Level {
    sequence: u64,
    /// The write that a node may have shown by then.
    shown: u64,
    answers: u64,
}

impl Level {
    /// Once the write that may have been shown has an answer, the read must see it at any node. Returns whether it has.
    pub fn settle(&mut self, floor: &Floor) -> bool {
        let is_answered = floor.sequence() >= self.shown;
        if is_answered {
            self.sequence = self.sequence.max(self.shown);
        }
        is_answered
    }

    /// Whether a node has every write that had been answered.
    pub fn is_reached_by(self, node: &Role) -> bool {
        node.applied_before.load(SeqCst) > self.sequence && node.has_answers.load(SeqCst) >= self.answers
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Floor {
    /// What a read that begins now must see.
    pub fn level(&self) -> Level {
        let shown = self.shown.load(SeqCst);
        Level { shown, sequence: self.sequence(), answers: self.answers() }
    }

    /// Every write up to this one has been answered.
    pub fn sequence(&self) -> u64 {
        self.sequence.load(SeqCst)
    }

    /// From now on, reads must see every write up to `sequence`.
    pub fn raise(&self, sequence: u64) {
        self.sequence.fetch_max(sequence, SeqCst);
    }

    /// From now on, reads must see this write, which these nodes lack, whatever they see of earlier ones.
    pub fn add<'a>(&self, sequence: u64, lacking: impl Iterator<Item = &'a Arc<Role>>) {
        let mut all = lock(&self.lacking);
        let number = self.answers.load(SeqCst) + 1;

        for node in lacking {
            let index = all.iter().position(|known| Arc::ptr_eq(&known.node, node)).unwrap_or_else(|| {
                all.push(Lacking { node: node.clone(), answers: VecDeque::new(), all_until: None });
                all.len() - 1
            });
            all[index].push(NumberedAnswer { number, sequence });
            node.has_answers.fetch_min(number - 1, SeqCst);
        }

        // Last, so that no read asks for this number while a node that lacks it still seems to have it.
        self.answers.store(number, SeqCst);
    }

    /// A node has joined, and may lack any of the answers so far. It has them once it has every write up to `sequence`.
    pub fn add_node(&self, node: &Arc<Role>, sequence: u64) {
        let mut all = lock(&self.lacking);
        all.retain(|known| !Arc::ptr_eq(&known.node, node));

        let all_until = Some(NumberedAnswer { number: 1, sequence });
        all.push(Lacking { node: node.clone(), answers: VecDeque::new(), all_until });
        node.has_answers.store(0, SeqCst);
    }

    /// Called when a node has finished writes; `has` says which.
    pub fn advance(&self, node: &Role, has: impl Fn(u64) -> bool) {
        if node.has_answers.load(SeqCst) == u64::MAX {
            return;
        }
        let mut all = lock(&self.lacking);
        let Some(lacking) = all.iter_mut().find(|known| std::ptr::eq(&*known.node, node)) else { return };

        lacking.all_until.take_if(|until| node.applied_before.load(SeqCst) > until.sequence);
        while lacking.answers.pop_front_if(|answer| has(answer.sequence)).is_some() {}

        let first = lacking.all_until.or(lacking.answers.front().copied());
        node.has_answers.store(first.map_or(u64::MAX, |answer| answer.number - 1), SeqCst);
    }

    /// The only node that may serve reads for now, because it may have shown a write that has no answer yet.
    pub fn showing(&self) -> Option<Arc<Role>> {
        if self.shown.load(SeqCst) <= self.sequence() {
            return None;
        }
        lock(&self.showing).clone().filter(|node| self.is_showing(node))
    }

    fn is_showing(&self, node: &Role) -> bool {
        let shown = self.shown.load(SeqCst);
        shown > self.sequence() && node.sent.load(SeqCst) >= shown
    }

    /// Whether a client may get what this node has just answered. Not if it may show a write that later reads,
    /// which go to another node, may not see yet.
    pub fn may_show(&self, node: &Arc<Role>) -> bool {
        let sent = node.sent.load(SeqCst);
        if sent <= self.sequence() {
            return true;
        }

        let mut showing = lock(&self.showing);
        if showing.as_ref().is_some_and(|other| !Arc::ptr_eq(other, node) && self.is_showing(other)) {
            return false;
        }

        *showing = Some(node.clone());
        self.shown.store(sent, SeqCst);
        true
    }

    /// Like [`Self::may_show`], for a floor that [follows](Self::follow) another. There only the leader names the
    /// showing node.
    pub fn is_let_show(&self, node: &Arc<Role>) -> bool {
        node.sent.load(SeqCst) <= self.sequence()
            || self.showing().is_some_and(|showing| Arc::ptr_eq(&showing, node))
    }

    /// The number of the last answer out of order.
    pub fn answers(&self) -> u64 {
        self.answers.load(SeqCst)
    }

    /// The last write that a node was allowed to show, and that node.
    pub fn shown_by(&self) -> Option<(u64, Arc<Role>)> {
        let showing = lock(&self.showing);
        Some((self.shown.load(SeqCst), showing.clone()?))
    }

    /// Takes the values of the leader's floor.
    pub fn follow(&self, sequence: u64, answers: u64, shown_by: Option<(u64, Arc<Role>)>) {
        self.sequence.store(sequence, SeqCst);
        self.answers.store(answers, SeqCst);

        let (shown, node) = shown_by.unzip();
        let mut showing = lock(&self.showing);
        *showing = node;
        self.shown.store(shown.unwrap_or(0), SeqCst);
    }

    /// Stops keeping track of a node that has left.
    pub fn forget(&self, node: &Arc<Role>) {
        lock(&self.lacking).retain(|known| !Arc::ptr_eq(&known.node, node));
    }

    /// If the showing node no longer serves, reads wait for what it has shown.
    pub fn review(&self, serves: impl Fn(&Arc<Role>) -> bool) {
        if self.showing().is_some_and(|node| !serves(&node)) {
            self.raise(self.shown.load(SeqCst));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(applied: u64) -> Arc<Role> {
        let node = Role::default();
        node.applied_before.store(applied + 1, SeqCst);
        Arc::new(node)
    }

    #[test]
    fn a_read_needs_the_answered_writes_and_no_others() {
        let (floor, slow) = (Floor::default(), node(4));
        floor.raise(4);
        floor.add(7, [&slow].into_iter());
        let before = floor.level();
        floor.add(9, [&slow].into_iter());
        assert!(
            !before.is_reached_by(&slow) && before.is_reached_by(&node(4)) && !before.is_reached_by(&node(3))
        );
        floor.advance(&slow, |sequence| sequence == 7);
        assert!(before.is_reached_by(&slow) && !floor.level().is_reached_by(&slow));
    }

    #[test]
    fn a_node_far_behind_needs_every_write_up_to_the_last_answered() {
        let (floor, away) = (Floor::default(), node(0));
        (2..10_000).for_each(|sequence| floor.add(sequence, [&away].into_iter()));
        assert!(lock(&floor.lacking)[0].answers.len() <= MAX_LACKING);
        for (applied, reached) in [(5000, false), (9998, false), (9999, true)] {
            away.applied_before.store(applied + 1, SeqCst);
            floor.advance(&away, |sequence| sequence <= applied);
            assert_eq!(floor.level().is_reached_by(&away), reached, "{applied}");
        }
    }

    #[test]
    fn one_node_shows_a_write_until_it_is_answered_or_that_node_is_gone() {
        let (floor, one, other) = (Floor::default(), node(0), node(0));
        [&one, &other].iter().for_each(|node| node.sent.store(1, SeqCst));
        assert!(floor.may_show(&one) && !floor.may_show(&other) && floor.may_show(&one));
        assert!(floor.showing().is_some_and(|node| Arc::ptr_eq(&node, &one)));
        floor.review(|node| !Arc::ptr_eq(node, &one));
        assert!(floor.showing().is_none() && floor.may_show(&other) && !floor.level().is_reached_by(&other));
    }
}
