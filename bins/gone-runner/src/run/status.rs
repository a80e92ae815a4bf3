//! Status of a runner: `/status`, metrics, readiness.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use daemon::readiness::ConditionHandle;
use gone::clock;
use gone::lease::rules::Standing;
use gone::lease::{End, State};
use gone::message::Inbox;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde_json::{Value, json};
use supervise::Status;
use tokio::sync::watch;

/// The runner's Prometheus metrics.
#[derive(Clone, Debug, Default)]
pub struct RunnerMetrics {
    /// Renewals of a lease that was held.
    pub renewals: Counter,
    /// Leases that were acquired.
    pub acquisitions: Counter,
    /// Leases that were lost while the child was healthy.
    pub losses: Counter,
    /// Children that were started.
    pub starts: Counter,
    /// Of those, restarts under the same lease.
    pub restarts: Counter,
    /// Leases that were released because health checks failed.
    pub unhealthy: Counter,
    /// Messages written to a child's stdin, or about to be.
    pub delivered: Counter,
    /// 1 while the lease is held.
    pub held: Gauge,
    /// The fencing token while the lease is held, else 0.
    pub token: Gauge,
    /// 1 while the lock store is reachable.
    pub reachable: Gauge,
    /// Outages of the lock store.
    pub outages: Counter,
    /// Unix time of the last successful run of a schedule, else 0.
    pub last_success: Gauge,
    /// Unix time from which a schedule lacks a success; 0 without one, or without the lease.
    pub success_due: Gauge,
}

impl RunnerMetrics {
    /// Registers all metrics.
    pub fn register(&self, registry: &mut Registry) {
        let metrics = [
            ("renewals", "Lease renewals", &self.renewals),
            ("acquisitions", "Leases acquired", &self.acquisitions),
            ("losses", "Leases lost while the command was healthy", &self.losses),
            ("child_starts", "Times the command was started", &self.starts),
            ("child_restarts", "Restarts of the command under the same lease", &self.restarts),
            ("child_unwell", "Leases released after failed health checks", &self.unhealthy),
            ("messages_delivered", "Messages passed to the command's stdin", &self.delivered),
            ("lock_outages", "Times the lock store became unreachable", &self.outages),
        ];
        for (name, help, counter) in metrics {
            registry.register(name, help, counter.clone());
        }
        registry.register("lease_held", "Whether this runner holds the lease", self.held.clone());
        registry.register("lock_reachable", "Whether the lock store is reachable", self.reachable.clone());
        registry.register("lease_token", "The fencing token, 0 without the lease", self.token.clone());
        registry.register(
            "last_success_timestamp_seconds",
            "When a scheduled run last succeeded",
            self.last_success.clone(),
        );
        registry.register(
            "success_due_timestamp_seconds",
            "From when the schedule lacks a successful run, 0 without the lease",
            self.success_due.clone(),
        );
    }
}

#[derive(Clone, Debug, Default)]
struct ChildStatus {
    pid: Option<i32>,
    last_exit: Option<String>,
}

/// Status of a runner. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RunnerStatus {
    id: Arc<str>,
    address: Arc<str>,
    states: watch::Receiver<State>,
    child: Arc<Mutex<ChildStatus>>,
    /// Shared by all clones.
    pub metrics: RunnerMetrics,
}

impl RunnerStatus {
    /// Status of a runner that receives messages at `address`.
    pub fn new(id: &str, address: &str, states: watch::Receiver<State>) -> Self {
        Self {
            id: id.into(),
            address: address.into(),
            states,
            child: Arc::default(),
            metrics: RunnerMetrics::default(),
        }
    }

    fn child(&self) -> MutexGuard<'_, ChildStatus> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a child has started.
    pub fn started(&self, pid: i32) {
        self.child().pid = Some(pid);
        self.metrics.starts.inc();
    }

    /// Records that the child and its descendants are dead.
    pub fn ended(&self, status: Status) {
        let mut child = self.child();
        child.pid = None;
        child.last_exit = Some(match status {
            Status::Code(code) => format!("code {code}"),
            Status::Signal(signal) => format!("signal {signal}"),
            Status::Unknown => "unknown: its guard was killed".to_owned(),
        });
    }

    /// The JSON document of `/status`.
    pub fn status(&self, inbox: &Inbox) -> Value {
        let now = clock::now();
        let state = self.states.borrow().clone();
        let until = |at: Duration| u64::try_from(at.saturating_sub(now).as_millis()).unwrap_or(u64::MAX);
        let (word, token, deadline_in_ms, holder, why) = match &state {
            State::Waiting { standing, holder } => {
                let holder = Some(holder.clone()).filter(|holder| !holder.is_empty());
                ("waiting", None, None, holder, Some(waiting_reason(*standing)))
            }
            State::Away { .. } => ("away", None, None, None, Some("pausing after the command ended")),
            State::Held { token, deadline, .. } => {
                ("held", Some(*token), Some(until(*deadline)), Some(self.address.to_string()), None)
            }
            State::Stopping { token, deadline } => {
                ("stopping", Some(*token), Some(until(*deadline)), None, None)
            }
            State::Releasing => ("releasing", None, None, None, None),
            State::Ended(End::Stopped) => ("ended", None, None, None, None),
            State::Ended(End::OtherExpiry { .. }) => {
                ("ended", None, None, None, Some("others use another expiry"))
            }
        };
        let (child, metrics, counts) = (self.child().clone(), &self.metrics, inbox.counts());
        json!({
            "id": &*self.id,
            "state": word,
            "why": why,
            "token": token,
            "deadline_in_ms": deadline_in_ms,
            "holder": holder,
            "address": &*self.address,
            "child": {
                "pid": child.pid,
                "last_exit": child.last_exit,
                "starts": metrics.starts.get(),
                "restarts": metrics.restarts.get(),
            },
            "lease": {
                "acquisitions": metrics.acquisitions.get(),
                "renewals": metrics.renewals.get(),
                "losses": metrics.losses.get(),
            },
            "messages": {
                "delivered": metrics.delivered.get(),
                "malformed": counts.malformed,
                "answers_left_out": counts.unanswered,
            },
        })
    }

    /// Updates metrics and readiness until contending ends.
    pub async fn follow(self, condition: ConditionHandle) {
        let (mut states, mut before) = (self.states.clone(), None);
        loop {
            let state = states.borrow_and_update().clone();
            let held = match &state {
                State::Held { token, .. } => Some(*token),
                _ => None,
            };
            if held.is_some() && before == held {
                self.metrics.renewals.inc();
            }
            before = held;
            self.metrics.held.set(i64::from(held.is_some()));
            self.metrics.token.set(held.and_then(|token| i64::try_from(token).ok()).unwrap_or(0));
            condition.set(held.is_some(), detail(&state));
            if states.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Counts outages of the lock store, until contending ends.
pub async fn watch_outages(metrics: RunnerMetrics, mut outages: watch::Receiver<Option<String>>) {
    let mut reachable = true;
    loop {
        let answers = outages.borrow_and_update().is_none();
        if reachable && !answers {
            metrics.outages.inc();
        }
        reachable = answers;
        metrics.reachable.set(i64::from(answers));
        if outages.changed().await.is_err() {
            return;
        }
    }
}

fn waiting_reason(standing: Option<Standing>) -> &'static str {
    match standing {
        None => "the lock store has not responded",
        Some(Standing::Held) => "another runner holds the lease",
        Some(Standing::Foreign) => "a legacy (go-one) node holds its key",
        Some(Standing::Quarantine) => "the store does not know who held the lease: waiting one expiry",
        Some(Standing::Free | Standing::Unknown) => "about to ask for the lease",
    }
}

fn detail(state: &State) -> String {
    match state {
        State::Waiting { standing, holder } if holder.is_empty() => {
            format!("standby: {}", waiting_reason(*standing))
        }
        State::Waiting { standing, holder } => format!("standby: {} at {holder}", waiting_reason(*standing)),
        State::Away { .. } => "standby: pausing after the command ended".to_owned(),
        State::Held { token, .. } => format!("held, token {token}"),
        State::Stopping { token, .. } => format!("the command is being stopped, token {token}"),
        State::Releasing => "the lease is being released".to_owned(),
        State::Ended(_) => "contending has ended".to_owned(),
    }
}
