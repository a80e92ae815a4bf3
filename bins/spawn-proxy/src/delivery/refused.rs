//! Ends an attempt that the node refused, and decides whether the write is rejected as a whole.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use update_log::WriteResponse;

use super::attempt::{Attempt, AttemptResult};
use super::retry::{AttemptOutcome, is_final, is_refused_by_all};
use crate::config::{Ack, Mode};
use crate::judge::Turn;
use crate::upstream::table::NodeEntry;

impl Attempt {
    pub(super) async fn refused(
        self,
        answer: WriteResponse,
        retry_after: Option<Duration>,
        leads: bool,
    ) -> AttemptResult {
        let (status, answer) = (answer.status, Arc::new(answer));
        let error = format!("{} answered {status}", self.live.id);
        self.record_failure(status.as_u16(), error.clone(), Some(answer.clone())).await;
        let (shared, sequence) = (self.shared(), self.write.sequence);
        let is_rejected = match self.config.mode {
            Mode::Primary => {
                leads
                    && self.refusal_stands(status).await
                    && shared.judge().overrule(&self.config, sequence, answer).await
            }
            Mode::Broadcast => {
                let is_rejected = self.all_refuse().await && shared.log.reject(sequence, answer).await;
                shared.metrics.rejected.inc_by(is_rejected.into());
                is_rejected
            }
        };
        let outcome =
            if is_rejected { AttemptOutcome::Finished } else { AttemptOutcome::Failed { retry_after } };
        self.result(outcome, status.as_u16(), error)
    }

    /// Whether the primary's refusal is about the write. If the node is at fault, its successor gets the write.
    async fn refusal_stands(&self, status: StatusCode) -> bool {
        if is_final(status) {
            return self.turn() == Turn::Leads;
        }
        let passes = self.live.passes_check(self.config.health.timeout * 2).await;
        let would_lose_it = status == StatusCode::SERVICE_UNAVAILABLE && !self.client_still_waits();
        passes && self.config.writes.unanimous_answer && !would_lose_it && self.turn() == Turn::Leads
    }

    /// Whether the client is still waiting for an answer, and has not received a 202. One that has
    /// not begun to wait is expected to for half of `--timeout`.
    fn client_still_waits(&self) -> bool {
        let is_new = self.write.appended.is_some_and(|appended| appended.elapsed() < self.config.timeout / 2);
        self.config.writes.ack != Ack::Queued
            && self.write.tracker.as_ref().is_some_and(|tracker| tracker.is_awaited(is_new))
    }

    /// Whether every node refused the write.
    async fn all_refuse(&self) -> bool {
        if !self.config.writes.unanimous_answer {
            return false;
        }
        let Ok(Some(status)) = self.shared().log.status(self.write.sequence).await else { return false };
        let table = self.shared().table.load();
        let is_available = |NodeEntry { node, live, .. }: &NodeEntry| {
            !node.maintenance && live.is_healthy() && live.lag() <= self.config.max_lag
        };
        let client_waits = self.client_still_waits();
        if !client_waits && status.nodes.iter().any(|(_, progress, _)| progress.status == 503) {
            // A node that answers 503 is not ready, whatever its health check says. Rejecting would lose a
            // write that was accepted with a 202.
            return false;
        }
        // While the client waits, an unavailable node is ignored: otherwise a write that every other node
        // refuses would block all later ones until that node is back. A node that is removed before this
        // write never gets it.
        let counts = |entry: &NodeEntry| {
            let gets_it = entry.node.active && self.write.sequence.0 <= entry.live.last();
            gets_it && !entry.live.role.is_out_of_sync() && (!client_waits || is_available(entry))
        };
        let nodes = status.nodes.iter();
        is_refused_by_all(nodes.map(|(node, progress, _)| (table.get(node).is_some_and(counts), progress)))
    }
}
