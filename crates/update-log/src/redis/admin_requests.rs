//! Admin requests for a node: any process can make one, and the process that delivers to the node runs it
//! while no delivery is in flight.

use std::time::{Duration, Instant};

use common::node::NodeId;
use common::queue::Sequence;

use super::{RedisLog, random};
use crate::roles::Clones;
use crate::{LogError, RetryResult, RewindError};

/// How long to wait for the delivering process, which has to finish its deliveries in flight first.
const LIMIT: Duration = Duration::from_secs(120);
/// Interval for polling for the result.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl RedisLog {
    /// Whether this process's deliverer for `node` must pause,
    /// [run the admin requests](Self::run_admin_requests) and re-read its queue. Clears the flag;
    /// [`claims`](crate::UpdateLog::claims) changes when it is set again.
    pub fn take_admin_request(&self, node: &NodeId) -> bool {
        self.inner.core().admin_requests.remove(node)
    }

    /// Runs the pending admin requests for a claimed node, retrying through outages while the lease is held.
    /// No delivery to the node may be in flight; its queue must be re-read afterwards.
    ///
    /// # Errors
    /// [`LogError`]; requests that were not run stay pending.
    pub async fn run_admin_requests(&self, node: &NodeId) -> Result<(), LogError> {
        // Deliveries from before a rewind must not be recorded after it.
        self.flush_records(node).await?;
        loop {
            let claim = self.held_claim(node, 0).ok_or_else(|| LogError::Stale(node.clone()))?;
            match self.run_under_claim(claim, "carry_out", Vec::new()).await {
                Ok(fields) if fields.get(1).is_some_and(|more| more == "1") => {}
                Ok(_) => break,
                // The newer part of a rewind may be pending already, and must not be sent before the rest.
                Err(LogError::Unavailable { .. } | LogError::Unanswered { .. })
                    if self.inner.lease.token(node).is_some() =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        }
        self.reload_claim(node).await;
        Ok(())
    }

    /// Submits an admin request for a node and waits for its result, a line of space-separated words.
    async fn request_and_wait(
        &self,
        node: &NodeId,
        kind: &str,
        number: &str,
        flag: bool,
    ) -> Result<String, LogError> {
        // If this process delivers to the node, no delivery is in flight here. A session that begins
        // meanwhile has another token: it starts by running the pending requests, or is notified like any
        // other process.
        let at_rest = self.held_claim(node, 0).map(|claim| claim.token);
        let id = random();
        let flag = if flag { "1" } else { "0" };
        let args = [node.as_str(), id.as_str(), kind, number, flag].map(|arg| arg.as_bytes().to_vec());
        let queue = self.done(node, "request", args.to_vec()).await?.into_iter().nth(1).unwrap_or_default();
        if at_rest.is_some() && self.held_claim(node, 0).map(|claim| claim.token) == at_rest {
            match self.run_admin_requests(node).await {
                Ok(()) | Err(LogError::Stale(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let begun = Instant::now();
        loop {
            match self.outcome(&queue, &id).await? {
                (_, Some(outcome)) if outcome == "held" => return Err(LogError::Copied(node.clone())),
                (_, Some(outcome)) => return Ok(outcome),
                (true, None) => {}
                (false, None) => {
                    let what =
                        "the request and its result have disappeared: it may have been executed".into();
                    return Err(LogError::Unanswered { log: self.inner.options.address(), what });
                }
            }
            if begun.elapsed() > LIMIT {
                let args = vec![node.as_str().into(), id.as_bytes().to_vec()];
                if self.done(node, "withdraw", args).await?[0] == "ok" {
                    let what =
                        "the delivering proxy did not run the request in time; it was cancelled".into();
                    return Err(LogError::Unavailable { log: self.inner.options.address(), what });
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether a request is still pending, and its result, if any. Results are kept for a minute.
    async fn outcome(&self, queue: &str, id: &str) -> Result<(bool, Option<String>), LogError> {
        let request = redis::cmd("HEXISTS").arg(queue).arg(id).clone();
        let result = redis::cmd("GET").arg(self.inner.options.key(&format!("a:{id}"))).clone();
        self.reading(move |inner| async move {
            // In this order: a request is removed when its result is stored.
            let is_pending: bool = inner.query(&request).await?;
            Ok((is_pending, inner.query(&result).await?))
        })
        .await
    }

    pub(super) async fn request_dead_letter_retry(
        &self,
        node: &NodeId,
        sequence: Sequence,
        reorder: bool,
    ) -> Result<RetryResult, LogError> {
        let outcome = self.request_and_wait(node, "retry", &sequence.to_string(), reorder).await?;
        let mut words = outcome.split(' ');
        Ok(match (words.next(), words.next().and_then(|by| by.parse().ok())) {
            (Some("ok"), _) => RetryResult::Back,
            (Some("overtaken"), Some(by)) => RetryResult::Overtaken(Sequence(by)),
            _ => RetryResult::Unknown,
        })
    }

    pub(super) async fn begin_clone_of(&self, from: &NodeId, to: &NodeId) -> Result<(), LogError> {
        // No process delivers to a clone target, so the request would never be run.
        if self.clones().iter().any(|clone| clone.to == *from) {
            return Err(LogError::Node(from.clone()));
        }
        let outcome = self.request_and_wait(from, "clone", to.as_str(), false).await?;
        self.refresh().await;
        if outcome == "ok" { Ok(()) } else { Err(LogError::Node(to.clone())) }
    }

    pub(super) async fn rewind_to(&self, node: &NodeId, from: Option<Sequence>) -> Result<u64, RewindError> {
        let from = from.map_or_else(String::new, |from| from.to_string());
        let outcome = self.request_and_wait(node, "rewind", &from, false).await?;
        let mut words = outcome.split(' ');
        match (words.next(), words.next().and_then(|number| number.parse().ok())) {
            (Some("ok"), Some(pending)) => Ok(pending),
            (Some("trimmed"), Some(first)) => Err(RewindError::Gone(Sequence(first))),
            _ => Err(self.inner.unexpected_answer(outcome).into()),
        }
    }
}
