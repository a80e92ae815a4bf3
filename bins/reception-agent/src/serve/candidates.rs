//! Election candidates held for API callers. Each stays until its caller stops renewing it.
//!
//! A leader may rely on its leadership for a limited time ([`CandidateStatus::leads`]): until the term could
//! end or the caller's own ttl expires. The agent keeps the candidate in the queue for that long, unless the
//! caller resigns.

use std::time::Duration;

use daemon::drain::Drain;
use reception::backend::Leader;
use reception::{Candidate, Client, Elector, Service};
use supervise::Boottime;
use tokio::sync::oneshot;

use super::keyed_tasks::{InstanceKey, KeyedTasks, LimitReached, TaskInbox};
use super::metrics::Counters;
use super::registrations::Registrations;
use crate::term_times::TermTimes;

/// A call to one candidate's task.
#[derive(Debug)]
pub enum Call {
    /// Join the queue, or renew the candidacy.
    Enter {
        /// The candidate.
        service: Service,
        /// Whether the caller gave only the id, as renewals do.
        brief: bool,
        /// The candidate is removed after this time, unless the call is repeated.
        ttl: Duration,
        /// Receives the status; `None` if the candidate is already queued with different values.
        reply: oneshot::Sender<Option<CandidateStatus>>,
    },
    /// Leave the queue; returns whether the candidate was in it.
    Resign(oneshot::Sender<bool>),
}

/// Status of a candidate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CandidateStatus {
    /// If the candidate leads: its token, and how long from now the caller may rely on it.
    pub leads: Option<(u64, Duration)>,
    /// Why the candidate is not in the queue.
    pub error: Option<String>,
}

/// All candidates. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Candidates {
    tasks: KeyedTasks<Call>,
    task: CandidateTask,
}

#[derive(Clone, Debug)]
struct CandidateTask {
    client: Client,
    registrations: Registrations,
    terms: TermTimes,
    timeout: Duration,
    drain: Drain,
    counters: Counters,
}

struct HeldCandidate {
    elector: Elector,
    ends: Boottime,
    /// Until when the caller may rely on its leadership.
    promised: Boottime,
}

impl Candidates {
    /// Starts empty; `drain` removes all candidates. If a caller gives only an id, the other values come from
    /// this agent's registration with the same name and id, if any.
    pub fn new(
        tasks: KeyedTasks<Call>,
        client: Client,
        registrations: Registrations,
        terms: TermTimes,
        timeout: Duration,
        drain: Drain,
        counters: Counters,
    ) -> Self {
        Self { tasks, task: CandidateTask { client, registrations, terms, timeout, drain, counters } }
    }

    /// Queues a candidate for `ttl`, or renews it. Returns `None` if it is already queued with different
    /// values and `brief` is false.
    ///
    /// # Errors
    /// [`LimitReached`], if this agent can take no more candidates.
    pub async fn enter(
        &self,
        service: Service,
        brief: bool,
        ttl: Duration,
    ) -> Result<Option<CandidateStatus>, LimitReached> {
        let key = (service.name.clone(), service.id.clone());
        let call = |reply| Call::Enter { service: service.clone(), brief, ttl, reply };
        self.tasks.call(&key, call, |inbox| drop(tokio::spawn(self.task.clone().run(inbox)))).await
    }

    /// Removes a candidate from the queue; returns whether it was there.
    pub async fn resign(&self, key: &InstanceKey) -> bool {
        self.tasks.call_existing(key, Call::Resign).await.unwrap_or(false)
    }

    /// Number of candidates.
    pub fn count(&self) -> usize {
        self.tasks.count()
    }
}

impl CandidateTask {
    async fn run(self, mut inbox: TaskInbox<Call>) {
        // Shutdown waits until the candidate has left the queue.
        let _guard = self.drain.guard();
        let mut held: Option<HeldCandidate> = None;
        loop {
            tokio::select! {
                call = inbox.next() => match call {
                    Call::Enter { service, brief, ttl, reply } => {
                        let status = self.enter(&mut held, service, brief, ttl).await;
                        let _ = reply.send(status);
                    }
                    Call::Resign(reply) => {
                        let was_in_queue = held.is_some();
                        self.leave(&mut held).await;
                        // Release the permit before replying.
                        let ends = inbox.try_end();
                        let _ = reply.send(was_in_queue);
                        if ends {
                            return;
                        }
                    }
                },
                () = ended(held.as_ref()) => {
                    if let Some(HeldCandidate { elector, .. }) = &held {
                        let service = elector.service();
                        tracing::warn!(
                            name = %service.name,
                            id = service.id,
                            "candidate was not renewed by its caller; removing it from the queue"
                        );
                        self.counters.expired.inc();
                    }
                    self.leave(&mut held).await;
                }
                () = self.drain.draining() => return self.end(held).await,
            }
            if held.is_none() && inbox.try_end() {
                return;
            }
        }
    }

    async fn enter(
        &self,
        held: &mut Option<HeldCandidate>,
        service: Service,
        brief: bool,
        ttl: Duration,
    ) -> Option<CandidateStatus> {
        let new = held.is_none();
        let service = if new && brief { self.registered_service(service).await } else { service };
        let begin = Boottime::now();
        let held = held.get_or_insert_with(|| {
            tracing::info!(name = %service.name, id = service.id, "added a candidate for an API caller");
            HeldCandidate {
                elector: self.client.elector_for_another_process(service.clone()),
                ends: begin + ttl,
                promised: Boottime::BOOT,
            }
        });
        if !brief && *held.elector.service() != service {
            return None;
        }
        if new {
            tokio::select! {
                () = first_status(&held.elector) => {}
                () = tokio::time::sleep(self.timeout) => {}
                () = self.drain.draining() => {}
            }
        }
        let (candidate, now) = (held.elector.now(), Boottime::now());
        held.ends = now + ttl;
        let longest = self.client.longest_promise().map_or(ttl, |longest| longest.min(ttl));
        let leads = self
            .terms
            .leads(&candidate, now)
            .map(|(token, kill_at)| (token, kill_at.since(now).min(longest)));
        if let Some((_, time)) = leads {
            // The caller may be relying on an earlier response that promised a later end.
            held.promised = held.promised.max(now + time);
        }
        let error = match candidate {
            Candidate::Away(why) => why.map(|why| why.to_string()),
            _ => None,
        };
        Some(CandidateStatus { leads, error })
    }

    /// The registration with this name and id, if this agent holds one; otherwise the candidate as it was
    /// given.
    async fn registered_service(&self, service: Service) -> Service {
        let key = (service.name.clone(), service.id.clone());
        self.registrations.service(&key).await.unwrap_or(service)
    }

    async fn leave(&self, held: &mut Option<HeldCandidate>) {
        if let Some(held) = held.take() {
            let _ = tokio::time::timeout(self.timeout, held.elector.cancel()).await;
        }
    }

    /// Leaves the queue at shutdown, but only once the caller can no longer rely on its leadership. If
    /// `drain` expires first, the candidate stays queued until its record expires.
    async fn end(&self, mut held: Option<HeldCandidate>) {
        if let Some(held) = &held {
            let left = held.promised.since(Boottime::now());
            if !left.is_zero() {
                let service = held.elector.service();
                tracing::info!(
                    name = %service.name,
                    id = service.id,
                    ?left,
                    "a caller may still rely on its leadership; delaying shutdown"
                );
            }
            tokio::select! {
                () = held.promised.reached() => {}
                () = self.drain.expired() => {
                    tracing::warn!(
                        "shutting down without releasing a caller's leadership; it will expire after its ttl"
                    );
                    // The process is about to exit, which stops the renewals.
                    std::future::pending::<()>().await;
                }
            }
        }
        self.leave(&mut held).await;
    }
}

/// Waits until a new candidate leads, is in the queue, or has failed to enter it.
async fn first_status(elector: &Elector) {
    let mut changes = elector.changes();
    while changes.next().await == Some(Candidate::Away(None)) {}
    if elector.now() != Candidate::Waiting {
        return;
    }

    // Queued. Wait briefly to see whether it becomes the leader.
    let has_changed = tokio::time::timeout(Duration::from_millis(200), changes.next()).await.is_ok();

    // In a directory, it may be named as the leader a little before its term begins.
    let is_own = |leader: Leader| leader.service.id == elector.service().id;
    if !has_changed && elector.leader().await.ok().flatten().is_some_and(is_own) {
        changes.next().await;
    }
}

async fn ended(held: Option<&HeldCandidate>) {
    match held {
        Some(held) => held.ends.max(held.promised).reached().await,
        None => std::future::pending().await,
    }
}
