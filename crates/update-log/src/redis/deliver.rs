//! Operations under a claim: attempts and their results.

use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use tokio::sync::oneshot;

use super::claimed_node::ClaimedNode;
use super::op::{OnResult, Op, number};
use super::shared::Inner;
use super::{RedisLog, core, flag, read};
use crate::format::answers::{self, keepable};
use crate::{DeliveryState, FailedAttempt, LogError, Progress, Report, Write, WriteResponse};

/// Maximum length of an error text, in bytes.
const MAX_ERROR: usize = 512;
/// Interval for polling whether queued records are written.
const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Delays before each retry of a rejection, while other processes promise to announce their attempts.
const PROMISED: [Duration; 3] =
    [Duration::from_millis(5), Duration::from_millis(10), Duration::from_millis(20)];
/// Between attempts to announce a delivery while the log is unavailable.
const ANNOUNCE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// This process's claim on a node, as far as it knows.
pub(super) struct Claim {
    pub(super) node: NodeId,
    slot: String,
    pub(super) token: u64,
}

impl Claim {
    /// The result handler for an operation that no caller waits for; `sequence` is the write that it
    /// finishes, or 0.
    pub(super) fn record(self, sequence: u64) -> OnResult {
        OnResult::Record { node: self.node, token: self.token, sequence }
    }

    /// An operation's arguments: slot and token, then `more`.
    pub(super) fn args(&self, more: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
        [self.slot.clone().into_bytes(), number(self.token)].into_iter().chain(more).collect()
    }
}

/// Promises the other processes to announce every attempt at a write, for each claimed node without an
/// attempt in flight. They can then reject the write although it was never sent to that node.
pub(super) fn promise(inner: &Inner, sequence: u64) {
    let mut core = inner.core();
    let core = &mut *core;
    for (node, claimed_node) in &mut core.claimed_nodes {
        let under_way = core.attempting.get(&(node.clone(), sequence)) == Some(&claimed_node.token);
        if !under_way && claimed_node.promise(sequence) {
            let claim =
                Claim { node: node.clone(), slot: claimed_node.slot.clone(), token: claimed_node.token };
            let args = claim.args([number(sequence)]);
            core.queued_records.push_back(Op { kind: "promise", args, then: claim.record(0) });
        }
    }
    core.flush_records(inner.options.outcome_delay);
    inner.wake.notify_one();
}

impl RedisLog {
    /// Runs an operation under a claim and waits for its result.
    pub(super) async fn run_under_claim(
        &self,
        claim: Claim,
        kind: &'static str,
        args: Vec<Vec<u8>>,
    ) -> Result<Vec<String>, LogError> {
        let done = self.done(&claim.node, kind, claim.args(args)).await;
        self.check_claim(&claim.node, claim.token, done)
    }

    /// Passes on the result of an operation under a claim, and drops the claim here if the log says that it
    /// is lost.
    fn check_claim<T>(&self, node: &NodeId, token: u64, done: Result<T, LogError>) -> Result<T, LogError> {
        if matches!(done, Err(LogError::Stale(_) | LogError::Node(_))) {
            self.inner.lose_claim(node, token);
        }
        done
    }

    /// The claim on a node. `None` if there is none, or if an attempt in flight began under an earlier claim:
    /// the node's current holder does not know of that attempt, and repeats it.
    pub(super) fn held_claim(&self, node: &NodeId, sequence: u64) -> Option<Claim> {
        let core = self.inner.core();
        let claimed_node = core.claimed_nodes.get(node)?;
        let begun = core.attempting.get(&(node.clone(), sequence));
        let claim = Claim { node: node.clone(), slot: claimed_node.slot.clone(), token: claimed_node.token };
        begun.is_none_or(|token| *token == claimed_node.token).then_some(claim)
    }

    /// Finishes a write of a claimed node in memory, and queues its record.
    fn finish_here(
        &self,
        claim: Claim,
        sequence: u64,
        progress: Progress,
        kind: &'static str,
        args: Vec<Vec<u8>>,
        urgent: bool,
    ) {
        if let Some(claimed_node) = self.inner.core().claimed_nodes.get_mut(&claim.node) {
            claimed_node.finish(sequence, progress);
        }
        let args = claim.args([number(sequence)].into_iter().chain(args));
        self.inner.record(Op { kind, args, then: claim.record(sequence) }, urgent);
    }

    pub(super) fn finish_delivered(
        &self,
        node: &NodeId,
        write: &Arc<Write>,
        finished: (u32, Arc<WriteResponse>, u64, bool),
    ) -> Report {
        let (attempt, answer, digest, caught_up) = finished;
        let (sequence, status) = (write.sequence.0, answer.status.as_u16());
        if let Some(claim) = self.held_claim(node, sequence) {
            // A client of another process may wait for it, or repeat the request.
            let needed = write.key.is_some() || !self.inner.core().cache.is_own(sequence);
            let kept = (needed && keepable(&answer)).then(|| encoded_answer(&answer, write));
            let state = DeliveryState::Delivered;
            let progress = Progress { state, attempts: attempt, status, digest, ..Progress::default() };
            let args = vec![
                number(attempt.into()),
                number(status.into()),
                digest.to_be_bytes().to_vec(),
                flag(caught_up),
                kept.unwrap_or_default(),
            ];
            self.finish_here(claim, sequence, progress, "finish", args, needed);
        }
        Report { caught_up, digest, answer: Some(answer), ..core::report(node, attempt, true) }
    }

    pub(super) fn finish_dead(
        &self,
        node: &NodeId,
        sequence: u64,
        (attempts, status, error): (u32, u16, String),
    ) -> Report {
        // No attempt is in flight: one that was aborted with an earlier claim is irrelevant here.
        if let Some(claim) = self.held_claim(node, 0) {
            let state = DeliveryState::Dead;
            let progress = Progress { state, attempts, status, ..Progress::default() };
            let args = vec![number(attempts.into()), number(status.into()), clip(&error)];
            self.finish_here(claim, sequence, progress, "dead", args, true);
        }
        core::report(node, attempts, true)
    }

    pub(super) async fn record_failure(
        &self,
        node: &NodeId,
        sequence: u64,
        failure: FailedAttempt,
    ) -> Result<(), LogError> {
        let Some(claim) = self.held_claim(node, sequence) else {
            return Err(LogError::Stale(node.clone()));
        };
        let FailedAttempt { attempt, failures, status, error, answer } = failure;
        let mut args = [sequence, attempt.into(), failures.into(), status.into()].map(number).to_vec();
        args.push(clip(&error));
        self.run_under_claim(claim, "fail", args).await?;
        let mut core = self.inner.core();
        core.attempting.remove(&(node.clone(), sequence));
        if let Some(claimed_node) = core.claimed_nodes.get_mut(node) {
            claimed_node.fail(sequence, attempt, failures, status);
        }
        if let Some(tracker) = core.tracker(sequence) {
            tracker.report(Report { answer, ..core::report(node, attempt, false) });
        }
        Ok(())
    }

    /// Waits until all dead letters of a node are recorded, or the node is no longer claimed.
    pub(super) async fn wait_for_dead_letters(&self, node: &NodeId) {
        loop {
            let token = self.inner.lease.token(node);
            if !self.inner.core().claimed(node, token).is_some_and(ClaimedNode::has_unrecorded_dead_letter) {
                return;
            }
            tokio::time::sleep(RECORD_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn begin(&self, node: &NodeId, sequence: u64) -> bool {
        self.wait_for_dead_letters(node).await;
        let Some(token) = self.inner.lease.token(node) else { return false };
        let announced = {
            let mut core = self.inner.core();
            let Some(claimed_node) = core.claimed(node, Some(token)) else { return false };
            if claimed_node.progress(sequence).is_none() {
                return false;
            }
            let announced = claimed_node.is_announced(sequence);
            core.attempting.insert((node.clone(), sequence), token);
            announced
        };
        let allowed = !announced || self.announce(node, sequence, true).await;
        if !allowed {
            self.inner.core().attempting.remove(&(node.clone(), sequence));
        }
        allowed
    }

    async fn announce(&self, node: &NodeId, sequence: u64, begins: bool) -> bool {
        loop {
            let Some(claim) = self.held_claim(node, sequence) else { return false };
            match self.run_under_claim(claim, "try", vec![number(sequence), flag(begins)]).await {
                Ok(fields) => return fields[0] == "ok",
                Err(LogError::Unavailable { .. } | LogError::Unanswered { .. })
                    if self.inner.lease.token(node).is_some() =>
                {
                    tokio::time::sleep(ANNOUNCE_RETRY_DELAY).await;
                }
                Err(_) => return false,
            }
        }
    }

    /// Reloads a node that this process may have claimed. If the log is unavailable, that happens when it is
    /// back, and the deliverer is notified.
    pub(super) async fn reload_claim(&self, node: &NodeId) {
        let (notify, reloaded) = oneshot::channel();
        match &mut self.inner.core().claims_to_reload {
            Some(claims) => claims.entry(node.clone()).or_default().push(notify),
            None => return,
        }
        self.inner.wake.notify_one();
        // The sender is dropped when it is done.
        let _ = reloaded.await;
    }

    /// Waits until a node's queued records are in a batch. Batches are ordered, so they precede any later
    /// request.
    pub(super) async fn flush_records(&self, node: &NodeId) -> Result<(), LogError> {
        while self.inner.core().has_queued_records(node) {
            if self.inner.outage.borrow().is_some() {
                return Err(self.inner.outage_error());
            }
            self.inner.core().flush_records(self.inner.options.outcome_delay);
            self.inner.wake.notify_one();
            tokio::time::sleep(RECORD_POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn claim_node(&self, node: &NodeId) -> Result<(), LogError> {
        let token = self.inner.lease.token(node).ok_or_else(|| LogError::Stale(node.clone()))?;
        let claimed = self.claim_with(node, token).await;
        self.check_claim(node, token, claimed)
    }

    async fn claim_with(&self, node: &NodeId, token: u64) -> Result<(), LogError> {
        let fields = self.done(node, "claim", vec![node.as_str().into(), number(token)]).await?;
        let named = node.clone();
        let loaded = self.reading(move |inner| async move { read::load(&inner, &named).await }).await?;
        let loaded = loaded.ok_or_else(|| LogError::Node(node.clone()))?;
        if fields.get(1) != Some(&loaded.slot) || loaded.token != token {
            return Err(LogError::Stale(node.clone()));
        }
        let (mut core, mut claimed_node) = (self.inner.core(), ClaimedNode::new(&loaded, token));
        if let Some(before) = core.claimed_nodes.get(node) {
            claimed_node.restore_promises(before);
        }
        core.claimed_nodes.insert(node.clone(), claimed_node);
        Ok(())
    }

    pub(super) async fn reject_everywhere(&self, sequence: u64, answer: Arc<WriteResponse>) -> bool {
        // Only a process that delivers may reject: use the token of any node that this one has claimed and
        // that still needs the write.
        let holder = {
            let core = self.inner.core();
            let mut claimed = core
                .claimed_nodes
                .iter()
                .filter(|(_, claimed_node)| claimed_node.progress(sequence).is_some());
            claimed.next().map(|(node, _)| node.clone())
        };
        let Some(holder) = holder else { return false };
        let key = self.inner.core().cache.get(sequence).cloned();
        let kept = key.filter(|_| keepable(&answer)).map(|write| encoded_answer(&answer, &write));
        let args = [number(sequence), number(answer.status.as_u16().into()), kept.unwrap_or_default()];
        let mut timeout = PROMISED.into_iter();
        loop {
            promise(&self.inner, sequence);
            let Some(claim) = self.held_claim(&holder, sequence) else { return false };
            let Ok(fields) = self.run_under_claim(claim, "reject", args.to_vec()).await else {
                return false;
            };
            match (fields[0].as_str(), timeout.next()) {
                ("ok", _) => break,
                // Another process delivers to a node that lacks the write, and was asked to promise to
                // announce its attempts.
                ("unsure", Some(wait)) => tokio::time::sleep(wait).await,
                _ => return false,
            }
        }
        let mut core = self.inner.core();
        let tracker = core.tracker(sequence);
        let status = answer.status.as_u16();
        for (node, claimed_node) in &mut core.claimed_nodes {
            if let Some(progress) = claimed_node.progress(sequence) {
                claimed_node.close(sequence);
                if let Some(tracker) = &tracker {
                    let answer = Some(answer.clone());
                    let report = core::report(node, progress.attempts, true);
                    core::report_once(tracker, Report { rejected: true, answer, ..report });
                }
            }
        }
        drop(core);
        tracing::debug!(sequence, status, "every node refused a write");
        if tracker.is_some() {
            let inner = self.inner.clone();
            self.inner.handle.spawn(async move { read::follow_up(&inner, sequence).await });
        }
        true
    }
}

fn encoded_answer(answer: &Arc<WriteResponse>, write: &Write) -> Vec<u8> {
    let (scope, body) = write.key.map_or(([0; 16], [0; 16]), |key| (key.scope, key.body));
    let entry = answers::SavedAnswer {
        scope,
        body,
        sequence: write.sequence.0,
        at_ms: write.received_ms,
        rank: answers::Rank::Interim,
        answer: Some(answer.clone()),
    };
    let mut out = Vec::new();
    answers::encode(&mut out, &entry);
    out
}

fn clip(error: &str) -> Vec<u8> {
    let end = (0..=error.len().min(MAX_ERROR)).rev().find(|at| error.is_char_boundary(*at)).unwrap_or(0);
    error.as_bytes()[..end].to_vec()
}
