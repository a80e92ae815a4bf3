//! The judge's state, its lock, and how nodes enter and leave it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use common::node::NodeId;
use common::queue::Sequence;
use tokio::sync::watch;
use update_log::{DeliveryState, Evidence, FileLog};

use super::member::{Member, OpenCase};
use super::recent::RecentTargets;
use super::standing::{self, Finding, OutOfSync, Reason, Standing};
use crate::config::ReloadableConfig;
use crate::floor::Floor;
use crate::metrics::Metrics;
use crate::upstream::state::NodeState;
use crate::upstream::table::{NodeEntry, NodeTable};

/// Judges the nodes of one log.
pub struct Judge {
    /// The log, which keeps the records of judging.
    pub log: Arc<FileLog>,
    /// What nodes are asked for after an absence.
    pub recent: RecentTargets,
    /// Changes when a deliverer that was held back may be able to send.
    pub turns: watch::Sender<()>,
    pub(super) floor: Arc<Floor>,
    pub(super) metrics: Metrics,
    /// No write after this one is finished on any node.
    pub(super) newest_finished: AtomicU64,
    pub(super) needs_sync: AtomicBool,
    pub(super) said_invented: AtomicBool,
    has_started: AtomicBool,
    members: Mutex<Vec<Member>>,
}

/// The judge's state, locked. When it is dropped, the nodes get the roles that follow from it.
pub struct Court<'a> {
    pub(super) judge: &'a Judge,
    pub(super) config: &'a ReloadableConfig,
    /// The active nodes, best first.
    pub(super) members: MutexGuard<'a, Vec<Member>>,
}

impl Judge {
    /// A judge without nodes: [`Court::seat`] adds them.
    pub fn new(log: Arc<FileLog>, floor: Arc<Floor>, metrics: Metrics) -> Self {
        Self {
            newest_finished: AtomicU64::new(log.tail().borrow().0),
            log,
            recent: RecentTargets::default(),
            turns: watch::Sender::new(()),
            floor,
            metrics,
            needs_sync: AtomicBool::new(false),
            said_invented: AtomicBool::new(false),
            has_started: AtomicBool::new(false),
            members: Mutex::default(),
        }
    }

    /// Locks the state. Hold it briefly, and never across an await.
    pub fn court<'a>(&'a self, config: &'a ReloadableConfig) -> Court<'a> {
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        for member in members.iter_mut() {
            let absences = member.live().role.absences();
            if std::mem::replace(&mut member.absences, absences) != absences && config.takes_out {
                member.begin_probation();
            }
        }
        Court { judge: self, config, members }
    }

    /// Makes the verdicts so far survive a power cut. If the disk fails, the next call tries again.
    pub async fn sync(&self) {
        if self.needs_sync.swap(false, SeqCst) && self.log.sync_records().await.is_err() {
            self.needs_sync.store(true, SeqCst);
        }
    }
}

impl Drop for Court<'_> {
    fn drop(&mut self) {
        self.publish();
    }
}

impl Court<'_> {
    /// Follows a new table of nodes. Call it before requests can see the table.
    pub fn seat(&mut self, table: &NodeTable) {
        let at_start = !self.judge.has_started.swap(true, SeqCst);
        let mut before = std::mem::take(&mut *self.members);
        let by_priority = table.by_priority().iter().map(|at| &table.entries()[*at]);
        for entry in by_priority.filter(|entry| entry.node.active) {
            let known = before.iter().position(|member| Arc::ptr_eq(member.live(), &entry.live));
            let mut member = known.map_or_else(|| self.load(entry, at_start), |at| before.swap_remove(at));
            // Its data is unknown: it is new here, or an operator has worked on it.
            let is_back =
                known.is_none() && !at_start || member.entry.node.maintenance && !entry.node.maintenance;
            if is_back && self.config.takes_out {
                member.begin_probation();
            }
            member.entry = entry.clone();
            self.members.push(member);
        }
        if at_start {
            let may_have_shown =
                self.members.iter().filter(|member| !member.is_out_of_sync()).map(|member| member.newest);
            self.judge.floor.raise(may_have_shown.max().unwrap_or_default());
        }
    }

    /// Reads what the log knows of a node.
    fn load(&self, entry: &NodeEntry, at_start: bool) -> Member {
        let (log, id) = (&self.judge.log, &entry.node.id);
        let notes = log.notes(id);
        entry.live.dictionary.load(&notes);
        let stored = notes.iter().find(|(key, _)| key == standing::NOTE);
        let stored: Option<Standing> = stored.and_then(|(_, value)| serde_json::from_slice(value).ok());
        let mut member = Member::new(entry.clone(), stored.unwrap_or_default());
        // A clone has the notes of its source.
        member.standing.primary &= at_start;
        let (mut doubts, mut open) = (Vec::new(), Vec::new());
        for sequence in log.unjudged(id) {
            log.outcomes(sequence, &mut |own| match own.progress.state {
                _ if own.node != id => {}
                DeliveryState::Pending => doubts.push(sequence.0),
                state => open.push((sequence, state, own.progress.evidence)),
            });
        }
        for (sequence, state, evidence) in open {
            if state == DeliveryState::Rejected {
                // The attempt that was in flight will never be answered.
                log.set_evidence(id, sequence, Evidence { in_doubt: true, ..evidence });
            }
            member.open.insert(sequence.0, OpenCase { since: Instant::now(), in_doubt: !evidence.votes });
        }
        // The cursor of a node that never got the older writes says nothing about what clients have seen.
        let has = |sequence: &u64| {
            let mut delivered = false;
            log.outcomes(Sequence(*sequence), &mut |own| {
                delivered |= own.node == id && own.progress.state == DeliveryState::Delivered
            });
            delivered
        };
        let cursor = log.queue(id).map(|queue| queue.cursor);
        let finished = cursor.map(|cursor| cursor.above().last().map_or(cursor.low().0 - 1, |last| last.0));
        let others_lack =
            log.nodes().iter().filter_map(|other| log.queue(other)).map(|queue| queue.cursor.low().0).min();
        let delivered = (others_lack.unwrap_or(1)..=finished.unwrap_or(0)).rev().find(has);
        member.newest = delivered.max(doubts.last().copied()).unwrap_or(0);
        member.doubts.extend(doubts);
        if let Some(first) = member.doubts.first() {
            tracing::warn!(node = %id, sequence = first, count = member.doubts.len(),
                "the node may have applied a write that it never answered: it gets it again, and is judged by its answer");
        }
        member
    }

    pub(super) fn find(&self, node: &NodeId) -> Option<usize> {
        self.members.iter().position(|member| member.entry.node.id == *node)
    }

    /// Unlike [`find`](Self::find), never a later node of the same name.
    pub(super) fn find_live(&self, live: &NodeState) -> Option<usize> {
        self.members.iter().position(|member| std::ptr::eq(&**member.live(), live))
    }

    /// Takes a node out of sync, unless it is the last one.
    pub(super) fn take_out(&mut self, at: usize, finding: Finding) {
        let is_last =
            self.members.iter().enumerate().all(|(other, member)| other == at || member.is_out_of_sync());
        let member = &mut self.members[at];
        let node = member.entry.node.id.clone();
        let wrong =
            (finding.reason != Reason::DeadLetter).then(|| finding.sequence.unwrap_or(Sequence::FIRST.0));
        let first_wrong = member
            .standing
            .out_of_sync
            .as_ref()
            .and_then(|out| out.first_wrong)
            .into_iter()
            .chain(wrong)
            .min();
        if let Some(out) = member.standing.out_of_sync.as_mut().filter(|out| out.retried_before.is_none()) {
            out.first_wrong = first_wrong;
            return;
        }
        self.judge.metrics.conflicts.inc();
        if is_last || !self.config.takes_out {
            tracing::warn!(%node, reason = finding.message(), "the node differs, and stays in service");
            return;
        }
        let next = finding.next_step(&format!("/nodes/{}/{}", node.host(), node.port()));
        tracing::error!(%node, reason = finding.message(), next, "the node is out of sync, and serves no more clients");
        let sequence = finding.sequence;
        let found_ms =
            SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64);
        member.standing.out_of_sync =
            Some(OutOfSync { finding, found_ms, first_wrong, retried_before: None });
        member.contested = None;
        member.strikes.clear();
        let alike = self.members.iter().filter(|member| {
            member
                .standing
                .out_of_sync
                .as_ref()
                .is_some_and(|out| sequence.is_some() && out.finding.sequence == sequence)
        });
        if alike.count() + 1 == self.members.len().max(3) {
            tracing::warn!(
                sequence,
                "all nodes but one differ on the same write, so a clone may not help: check that they have the same secrets, and the log for a setting to add"
            );
        }
    }
}
