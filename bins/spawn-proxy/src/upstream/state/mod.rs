//! The observed state of a node, shared by everything that sends requests to it. Never stored.

mod queue;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use common::node::{Node, NodeId};
use http::HeaderValue;
use replication::Role;
use tokio::sync::{Notify, watch};
use update_log::ReadCounter;

use super::dictionary::Dictionary;
use super::health::{Health, SharedHealth};
use super::keep_alive::KeepAlive;
use super::wrapper::{Permit, WrapperState};
use crate::config::tls::upstream::{NodeTls, UpstreamTls};

/// Request counts by kind, as the legacy program counted them: `set` is POST, PUT, PATCH and so on.
#[derive(Debug, Default)]
pub struct RequestCounts {
    /// Reads.
    pub get: AtomicU64,
    /// Writes other than DELETE.
    pub set: AtomicU64,
    /// DELETE.
    pub delete: AtomicU64,
}

/// The kind of a request in counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// A read.
    Get,
    /// A write other than DELETE.
    Set,
    /// DELETE.
    Delete,
}

impl RequestKind {
    /// The kind of a write.
    pub fn of_write(method: &http::Method) -> Self {
        if method == http::Method::DELETE { Self::Delete } else { Self::Set }
    }
}

/// A node's total successes and failures, reads and writes together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    /// Answers other than refusals.
    pub fine: u64,
    /// Refusals, and requests that got no answer.
    pub failed: u64,
}

impl RequestCounts {
    fn of(&self, kind: RequestKind) -> &AtomicU64 {
        match kind {
            RequestKind::Get => &self.get,
            RequestKind::Set => &self.set,
            RequestKind::Delete => &self.delete,
        }
    }
}

/// Minimum time between two checks caused by timeouts.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// Sentinel for a position that is not known yet.
const UNKNOWN: u64 = u64::MAX;

/// The observed state of one node.
#[derive(Debug)]
pub struct NodeState {
    /// The node.
    pub id: NodeId,
    /// The address as a header value, for `Spawn-Node` and `Host`.
    pub header: HeaderValue,
    /// What it may do.
    pub role: Arc<Role>,
    /// While it is the source of a clone, the last write that it gets; otherwise `u64::MAX`.
    pub copied_at: AtomicU64,
    /// Held by each answer that is still being read after its write counts as delivered.
    pub overdue: Arc<()>,
    /// Its own values for those that clients know.
    pub dictionary: Dictionary,
    /// Requests that were not refused.
    pub success: RequestCounts,
    /// Requests that were refused (5xx, 408, 425, 429) or got no answer.
    pub failure: RequestCounts,
    /// Its wrapper.
    pub wrapper: WrapperState,
    tls: ArcSwapOption<NodeTls>,
    /// For the time that it has a wrapper.
    wrapper_tls: ArcSwapOption<NodeTls>,
    /// The addresses of the name when it was last resolved; `None` if not known, or if the node has an
    /// address and no name.
    pub addresses: ArcSwapOption<Vec<IpAddr>>,
    pub(super) keep_alive: Arc<KeepAlive>,
    epoch: Instant,
    health: SharedHealth,
    address_outdated: AtomicBool,
    /// The first write that it lacked when it last became healthy.
    recovered_before: AtomicU64,
    check_now: Notify,
    check_soon: Notify,
    checks: watch::Sender<CheckResult>,
    fine: AtomicU64,
    failures: AtomicU64,
    /// Number of answers, and of parts of streamed answers, that clients got from the node.
    pub reads: ReadCounter,
    /// Held by each open tunnel to the node.
    pub tunnels: Arc<()>,
    /// When the oldest undelivered write was received, in ms after `epoch`, plus 1; 0 if the node is caught
    /// up.
    oldest_undelivered: AtomicU64,
    waiting: AtomicBool,
    limited_by_order: AtomicBool,
    parked: AtomicBool,
    /// The last write that the node must get; `u64::MAX` for all.
    last: AtomicU64,
    generation: AtomicU64,
    queue_error: Mutex<Option<String>>,
    /// The dead letters of the node.
    missing: Mutex<BTreeSet<u64>>,
    /// Their number.
    missing_count: AtomicU64,
}

/// The result of the last health check.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckResult {
    /// The number of the check.
    pub number: u64,
    /// Why the check failed; `None` if it passed.
    pub error: Option<String>,
}

impl NodeState {
    /// The state of a new node. It counts as healthy until a check or a request fails. `epoch` must be
    /// earlier than every time that will be set here.
    pub fn new(id: NodeId, epoch: Instant) -> Self {
        let header = HeaderValue::from_str(id.as_str()).unwrap_or_else(|_| HeaderValue::from_static("-"));
        Self {
            keep_alive: KeepAlive::of(&id),
            id,
            header,
            role: Arc::default(),
            copied_at: AtomicU64::new(u64::MAX),
            overdue: Arc::default(),
            dictionary: Dictionary::default(),
            success: RequestCounts::default(),
            failure: RequestCounts::default(),
            wrapper: WrapperState::default(),
            tls: ArcSwapOption::empty(),
            wrapper_tls: ArcSwapOption::empty(),
            addresses: ArcSwapOption::empty(),
            epoch,
            health: SharedHealth::new(Health::Healthy),
            address_outdated: AtomicBool::new(false),
            recovered_before: AtomicU64::new(0),
            check_now: Notify::new(),
            check_soon: Notify::new(),
            checks: watch::Sender::default(),
            fine: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            reads: ReadCounter::default(),
            tunnels: Arc::default(),
            oldest_undelivered: AtomicU64::new(UNKNOWN),
            waiting: AtomicBool::new(false),
            limited_by_order: AtomicBool::new(false),
            parked: AtomicBool::new(false),
            last: AtomicU64::new(u64::MAX),
            generation: AtomicU64::new(0),
            queue_error: Mutex::default(),
            missing: Mutex::default(),
            missing_count: AtomicU64::new(0),
        }
    }

    /// Whether neither its checks nor a failed connection have taken the node out, or made it a last resort.
    pub fn is_healthy(&self) -> bool {
        matches!(self.health.get(), Health::Healthy | Health::Failing)
    }

    /// Whether the node passed its last check, and no connection to it has failed since.
    pub fn has_passed_check(&self) -> bool {
        self.health.get() == Health::Healthy
    }

    /// Whether the node may be sent requests: it is healthy, or a last resort.
    pub fn is_usable(&self) -> bool {
        self.health.get() != Health::Down
    }

    /// Whether the node is used although it fails its check, because no other node passes.
    pub fn is_last_resort(&self) -> bool {
        self.health.get() == Health::LastResort
    }

    /// Whether a response with this status, together with the failing check, says that the node is not ready yet.
    pub fn is_starting(&self, status: u16) -> bool {
        let fails_check = matches!(self.health.get(), Health::LastResort | Health::Failing);
        status == http::StatusCode::SERVICE_UNAVAILABLE && fails_check
    }

    /// Why the check of a last resort fails; `None` for any other node.
    pub fn tolerated_failure(&self) -> Option<String> {
        self.checks.borrow().error.clone().filter(|_| self.is_last_resort())
    }

    /// The first write that the node lacked when it last became healthy; 0 if it has always been.
    pub fn recovered_before(&self) -> u64 {
        self.recovered_before.load(Relaxed)
    }

    /// A request could not connect to the node. The node is taken out until a check passes, and a check
    /// starts at once.
    pub fn unreachable(&self) {
        if self.health.replace(Health::Down) != Health::Down {
            self.role.went_away();
            if !self.awaits_admission() {
                tracing::warn!(node = %self.id, "cannot reach the node, taking it out until a health check passes");
            }
            self.check_now.notify_one();
        }
    }

    /// Sets whether the node's address is [outdated](super::outdated). It counts as unreachable meanwhile.
    pub(super) fn set_address_outdated(&self, is_outdated: bool) {
        let was_outdated = self.address_outdated.swap(is_outdated, SeqCst);
        if is_outdated {
            self.unreachable();
        } else if was_outdated {
            self.check_now();
        }
    }

    /// Whether another node may have this one's address, so that nothing must be sent to it.
    pub(super) fn is_address_outdated(&self) -> bool {
        self.address_outdated.load(SeqCst)
    }

    /// A request to the node timed out, which may be due to that request alone. So the node keeps its
    /// traffic, but is checked at once. This causes at most one check a second.
    pub fn ask_for_check(&self) {
        self.check_soon.notify_one();
    }

    /// Has the node checked at once.
    pub fn check_now(&self) {
        self.check_now.notify_one();
    }

    /// Whether a client may see at once what the node applies, because it has an open tunnel to the node.
    pub fn is_watched(&self) -> bool {
        Arc::strong_count(&self.tunnels) > 1
    }

    /// The node's TLS settings; `None` for plain HTTP.
    pub fn tls(&self) -> arc_swap::Guard<Option<Arc<NodeTls>>> {
        if self.wrapper.has_permit() { self.wrapper_tls.load() } else { self.tls.load() }
    }

    /// Replaces the TLS settings for new connections. An unhealthy node is checked at once, because the
    /// change may have repaired the connection.
    pub fn set_tls(&self, settings: &UpstreamTls, node: &Node) {
        for (current, new) in [(&self.tls, settings.of(node)), (&self.wrapper_tls, settings.of_wrappers())] {
            if new.as_ref() != current.load().as_deref() {
                current.store(new.map(Arc::new));
                if !self.is_healthy() {
                    self.check_now.notify_one();
                }
            }
        }
    }

    /// Whether a wrapper may be at its address. Until the first check has shown that, a write would travel in clear.
    pub fn may_be_wrapped(&self) -> bool {
        self.wrapper_tls.load().is_some()
    }

    /// Whether its wrapper has no service running because this proxy has not admitted one, or has stopped it.
    pub fn awaits_admission(&self) -> bool {
        match self.wrapper.permit() {
            Some(permit) => permit.ticket.is_none() || self.wrapper.is_resting(),
            None => self.may_be_wrapped() && self.wrapper.has_shown_itself(),
        }
    }

    /// Sets how requests reach the node through its wrapper; `None` for a bare node. Without a secret, all are bare.
    pub fn set_permit(&self, permit: Option<Permit>) {
        let permit = permit.filter(|_| self.may_be_wrapped());
        let lacks_ticket = permit.as_ref().is_some_and(|permit| permit.ticket.is_none());

        if self.wrapper.set_permit(permit) {
            self.check_now();
        }
        if lacks_ticket && self.health.replace(Health::Down) != Health::Down {
            self.role.went_away();
        }
    }

    /// Resolves when a check is requested before the next regular one. The last check began at `last`.
    pub async fn check_requested(&self, last: tokio::time::Instant) {
        let soon = async {
            self.check_soon.notified().await;
            tokio::time::sleep_until(last + CHECK_PAUSE).await;
        };
        tokio::select! {
            () = self.check_now.notified() => {}
            () = soon => {}
        }
    }

    /// Stores the result of a check. Returns the health before it.
    pub fn checked(&self, health: Health, error: Option<String>) -> Health {
        if health == Health::Healthy && !self.has_passed_check() {
            self.recovered_before.store(self.applied_before(), Relaxed);
        }

        if health == Health::Down {
            self.keep_alive.forget_concurrency();
        }

        let before = self.health.replace(health);
        if before.is_absence(health) {
            self.role.went_away();
        }

        self.checks.send_modify(|last| *last = CheckResult { number: last.number + 1, error });
        before
    }

    /// Has the node checked at once, and waits for the result.
    pub async fn check(&self, timeout: Duration) {
        let mut checks = self.checks();
        self.check_now.notify_one();
        let _ = tokio::time::timeout(timeout, checks.changed()).await;
    }

    /// Whether its first check has ended. Until then it only counts as healthy.
    pub fn has_been_checked(&self) -> bool {
        self.checks.borrow().number > 0
    }

    /// The results of the checks.
    pub fn checks(&self) -> watch::Receiver<CheckResult> {
        self.checks.subscribe()
    }

    /// Counts an answer other than a refusal.
    pub fn answered(&self, kind: RequestKind) {
        self.fine.fetch_add(1, Relaxed);
        self.success.of(kind).fetch_add(1, Relaxed);
    }

    /// Counts a request that was refused or got no answer.
    pub fn failed(&self, kind: RequestKind) {
        self.failures.fetch_add(1, Relaxed);
        self.failure.of(kind).fetch_add(1, Relaxed);
    }

    /// The node's total successes and failures.
    pub fn outcome_counts(&self) -> OutcomeCounts {
        OutcomeCounts { fine: self.fine.load(Relaxed), failed: self.failures.load(Relaxed) }
    }

    /// The counters of answered writes and DELETEs, then of failed ones.
    pub fn write_counts(&self) -> [&AtomicU64; 4] {
        [&self.success.set, &self.success.delete, &self.failure.set, &self.failure.delete]
    }
}
