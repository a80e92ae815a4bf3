//! The task that keeps the nodes of one service up to date at one proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use common::Backoff;
use common::node::NodeId;
use daemon::drain::Drain;
use daemon::state_dir::StateDir;
use reception::ServiceList;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::SpawnSpec;
use super::api::{Api, ApiError, Removal};
use super::clock::PlanClock;
use super::metrics::{Counters, ProxyMetrics};
use super::owned_nodes::OwnedNodesFile;
use super::plan::{Action, DesiredNodes, NodeStatus, OnLeave, OwnedNode, Plan, plan};
use crate::last_good_list::{HoldReason, LastGoodList};
use crate::service_views::{ServiceViews, ServiceViewsReceiver, TagFilter};

/// Interval between checks of the proxy when nothing has changed, in case it lost its nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum back-off after a failed round.
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// The attribute with a node's priority.
const PRIORITY: &str = "priority";

/// Keeps the nodes of `spec` in sync until `stop` drains. `dir` records which nodes are ours.
pub async fn run(
    spec: SpawnSpec,
    mut views: ServiceViewsReceiver,
    dir: Arc<StateDir>,
    counters: Counters,
    stop: Drain,
) {
    let clock = PlanClock::start();
    let mut stopping = std::pin::pin!(stop.draining());
    let Some(mut task) = ProxyTask::new(spec, dir, &counters, clock, &stop).await else { return };
    let mut watched = true;
    loop {
        let newest =
            if watched { views.borrow_and_update().clone() } else { Arc::new(ServiceViews::default()) };
        task.update(&newest);
        if task.is_due() {
            let _guard = stop.guard();
            tokio::select! {
                () = task.round() => {}
                () = stop.expired() => break,
            }
        }
        tokio::select! {
            biased;
            () = &mut stopping => break,
            changed = views.changed(), if watched => watched = changed.is_ok(),
            () = tokio::time::sleep_until(task.next()) => {}
        }
    }
    task.metrics.remove();
}

struct ProxyTask {
    spec: SpawnSpec,
    clock: PlanClock,
    api: Api,
    owned_file: OwnedNodesFile,
    metrics: ProxyMetrics,
    tag_filter: TagFilter,
    held: LastGoodList,
    owned: BTreeMap<NodeId, OwnedNode>,
    /// The desired nodes as of the last successful round.
    applied: Option<DesiredNodes>,
    /// When the next round is due even if the list does not change.
    next: Duration,
    /// After a failure: the earliest time of the next round.
    not_before: Duration,
    backoff: Backoff,
    /// Whether a list has been read from the store.
    begun: bool,
    logged_held: Option<HoldReason>,
    logged_foreign: BTreeSet<NodeId>,
    logged_problems: BTreeSet<String>,
    /// When the next change is due, as far as this round knows.
    next_change: Option<Duration>,
    /// `owned` has changes that are not on disk.
    unsaved: bool,
}

impl ProxyTask {
    /// Returns `None` if stopped before initialization succeeds.
    async fn new(
        spec: SpawnSpec,
        dir: Arc<StateDir>,
        counters: &Counters,
        clock: PlanClock,
        stop: &Drain,
    ) -> Option<Self> {
        let owned_file = OwnedNodesFile::new(dir, &spec.service, &spec.api);
        let metrics = counters.of(&spec.service, &spec.api);
        let mut backoff = Backoff::up_to(CHECK_INTERVAL);
        let (owned, api) = loop {
            let found = owned_file.load(clock.now());
            let api = Api::new(&spec.api, spec.tls.as_ref(), spec.token_file.clone());
            match found.and_then(|owned| Ok((owned, api.map_err(|error| error.to_string())?))) {
                Ok(both) => break both,
                Err(error) => {
                    metrics.failed();
                    tracing::error!(
                        service = spec.service,
                        api = spec.api,
                        "cannot manage the proxy's nodes, retrying: {error}"
                    );
                }
            }
            tokio::select! {
                () = tokio::time::sleep(backoff.next(1.0)) => {}
                () = stop.draining() => return None,
            }
        };
        Some(Self {
            tag_filter: TagFilter::new(&spec.tags),
            held: LastGoodList::new(spec.held, !owned.is_empty()),
            clock,
            api,
            owned_file,
            metrics,
            owned,
            applied: None,
            next: Duration::ZERO,
            not_before: Duration::ZERO,
            backoff: Backoff::up_to(LONGEST_WAIT),
            begun: false,
            logged_held: None,
            logged_foreign: BTreeSet::new(),
            logged_problems: BTreeSet::new(),
            next_change: None,
            unsaved: false,
            spec,
        })
    }

    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn update(&mut self, views: &ServiceViews) {
        self.held.count_outages(views.outages);
        self.held.update(self.now(), self.tag_filter.apply(views).certain(&self.spec.service));
        let why = self.held.why();
        self.metrics.held(why);
        // Log nothing before the first list: the watcher already reports an unreachable store.
        self.begun |= why != Some(HoldReason::Unconfirmed);
        if self.begun && why != self.logged_held {
            let (service, api) = (&self.spec.service, &self.spec.api);
            match why {
                Some(why) => tracing::warn!(
                    service,
                    api,
                    why = why.word(),
                    "ignoring the latest list; leaving the proxy's nodes unchanged"
                ),
                None => tracing::info!(service, api, "using the latest list again"),
            }
            self.logged_held = why;
        }
    }

    fn desired(&mut self) -> Option<DesiredNodes> {
        let (desired, odd) = nodes(self.held.list()?);
        for problem in odd.difference(&self.logged_problems) {
            tracing::warn!(service = self.spec.service, api = self.spec.api, "{problem}");
        }
        self.logged_problems = odd;
        Some(desired)
    }

    fn is_due(&mut self) -> bool {
        let (now, desired) = (self.now(), self.desired());
        desired.is_some() && now >= self.not_before && (now >= self.next || self.applied != desired)
    }

    /// The deadline for the next wake-up.
    fn next(&self) -> Instant {
        let due = match self.held.list() {
            Some(_) => self.next.max(self.not_before),
            // There is nothing to do until a list is accepted.
            None => self.now() + CHECK_INTERVAL,
        };
        self.clock.instant(self.held.certain_at().map_or(due, |at| at.min(due)))
    }

    async fn round(&mut self) {
        let Some(desired) = self.desired() else { return };
        match self.reconcile(&desired).await {
            Ok(next) => {
                self.backoff.reset();
                self.next = next.unwrap_or(Duration::MAX).min(self.now() + CHECK_INTERVAL);
                self.applied = Some(desired);
            }
            Err(problem) => {
                let wait = self.backoff.next(1.0);
                self.metrics.failed();
                self.applied = None;
                self.not_before = self.now() + wait;
                self.next = self.not_before;
                let (service, api, wait_ms) = (&self.spec.service, &self.spec.api, wait.as_millis() as u64);
                tracing::warn!(service, api, wait_ms, "cannot update the proxy's nodes, retrying: {problem}");
            }
        }
    }

    /// One round: reads the nodes, plans and applies changes. Returns when the next one is due.
    async fn reconcile(&mut self, desired: &DesiredNodes) -> Result<Option<Duration>, String> {
        let listed = self.api.nodes().await.map_err(|error| error.to_string())?;
        let Plan { actions, foreign, next } =
            plan(desired, &self.owned, &listed, self.spec.on_leave, self.now());
        self.next_change = next;
        self.log_foreign(&foreign);
        let known: BTreeSet<NodeId> = self.owned.keys().cloned().collect();
        for (node, _) in actions.iter().filter(|(_, action)| action.is_saved_first()) {
            self.set_status(node, NodeStatus::Changing);
        }
        self.save()?;
        let mut problems = Vec::new();
        for (node, action) in actions {
            match self
                .apply(&node, action, desired.get(&node).copied().flatten(), known.contains(&node))
                .await
            {
                Ok(()) => {}
                Err(error) if error.is_about_this_node() => problems.push(format!("{node}: {error}")),
                Err(error) => {
                    problems.push(error.to_string());
                    break;
                }
            }
        }
        self.save()?;
        if !problems.is_empty() {
            return Err(problems.join("; "));
        }
        self.metrics.up_to_date(self.owned.len(), foreign.len());
        Ok(self.next_change)
    }

    /// Makes the next round due at this time, unless it is due earlier.
    fn next_round_at(&mut self, at: Duration) {
        self.next_change = Some(self.next_change.map_or(at, |earlier| earlier.min(at)));
    }

    async fn apply(
        &mut self,
        node: &NodeId,
        action: Action,
        priority: Option<i64>,
        known: bool,
    ) -> Result<(), ApiError> {
        let change = |fixed: Value| with_priority(fixed, priority);
        match action {
            Action::Forget => drop(self.owned.remove(node)),
            Action::Add => {
                let new =
                    self.api.put(node, &change(json!({ "active": true, "maintenance": false }))).await?;
                if new || known {
                    self.set_status(node, NodeStatus::Here);
                } else {
                    // Somebody else added the node in the meantime, so leave it alone from now on.
                    self.owned.remove(node);
                }
            }
            Action::Activate => {
                self.api.put(node, &change(json!({ "active": true, "maintenance": false }))).await?;
                self.set_status(node, NodeStatus::Here);
            }
            Action::Prioritize => drop(self.api.put(node, &change(json!({}))).await?),
            Action::Rest => {
                self.api.put(node, &json!({ "maintenance": true })).await?;
                self.set_status(node, NodeStatus::Left { since: self.now() });
                if let OnLeave::Delete { after } = self.spec.on_leave {
                    self.next_round_at(self.now() + after);
                }
            }
            Action::Remove => return self.remove(node).await,
        }
        if let Some(own) = self.owned.get_mut(node).filter(|_| priority.is_some()) {
            own.priority = priority;
        }
        self.done(node, action);
        Ok(())
    }

    async fn remove(&mut self, node: &NodeId) -> Result<(), ApiError> {
        match self.api.remove(node).await? {
            Removal::Gone => {
                self.owned.remove(node);
                self.done(node, Action::Remove);
            }
            Removal::Waiting(what) => {
                let now = self.now();
                let wait = self.owned.get_mut(node).map_or(CHECK_INTERVAL, |own| own.refused(now));
                self.next_round_at(now + wait);
                self.metrics.refused();
                tracing::warn!(
                    service = self.spec.service, api = self.spec.api, %node, wait_ms = wait.as_millis() as u64,
                    "cannot remove the node of a departed instance; leaving it in maintenance \
                     and retrying: {what}"
                );
            }
        }
        Ok(())
    }

    fn set_status(&mut self, node: &NodeId, status: NodeStatus) {
        let new = OwnedNode::new(NodeStatus::Here, None);
        let changed = self.owned.get(node).unwrap_or(&new).with_status(status, self.now());
        self.owned.insert(node.clone(), changed);
        self.unsaved = true;
    }

    fn done(&mut self, node: &NodeId, action: Action) {
        self.unsaved = true;
        if action != Action::Forget {
            self.metrics.changed(action);
        }
        tracing::info!(service = self.spec.service, api = self.spec.api, %node, change = action.word(), "changed");
    }

    fn save(&mut self) -> Result<(), String> {
        if self.unsaved {
            self.owned_file.save(&self.owned, self.now())?;
            self.unsaved = false;
        }
        Ok(())
    }

    fn log_foreign(&mut self, foreign: &[NodeId]) {
        for node in foreign.iter().filter(|node| !self.logged_foreign.contains(*node)) {
            tracing::info!(
                service = self.spec.service, api = self.spec.api, %node,
                "the proxy has a node with this address that this agent did not add; leaving it alone"
            );
        }
        self.logged_foreign = foreign.iter().cloned().collect();
    }
}

fn with_priority(mut change: Value, priority: Option<i64>) -> Value {
    if let Some(priority) = priority {
        change[PRIORITY] = priority.into();
    }
    change
}

/// Maps instances to desired nodes, and returns warnings. Instances with the same address become one node.
fn nodes(instances: &ServiceList) -> (DesiredNodes, BTreeSet<String>) {
    let (mut desired, mut odd) = (DesiredNodes::new(), BTreeSet::new());
    for service in instances.iter() {
        match NodeId::new(&service.address, service.port) {
            Ok(node) => {
                let priority = service.attributes.get(PRIORITY).and_then(|text| {
                    let number = text.trim().parse();
                    if number.is_err() {
                        odd.insert(format!(
                            "the priority {text:?} of instance {} is not an integer",
                            service.id
                        ));
                    }
                    number.ok()
                });
                let known = desired.entry(node).or_insert(priority);
                *known = known.or(priority);
            }
            Err(error) => drop(odd.insert(format!("instance {} cannot be a node: {error}", service.id))),
        }
    }
    (desired, odd)
}
