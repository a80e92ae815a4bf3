//! Several proxies on one log in Redis.
//!
//! Each proxy keeps a `link` to Redis, and lets its `follower` serve reads from the leader's view. When the lease is
//! free it begins to `lead`: it runs a sequencer for one term, which takes calls and shows its
//! `views`. The calls for `configured` nodes, `reports` and `tables` each have both their ends in one module.
//! `docs/design/shared-log.md` gives the reasons.

mod configured;
mod follower;
mod known_health;
mod lead;
mod link;
mod loss;
mod reports;
mod tables;
mod views;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use common::node::Node;
use daemon::Failure;
use daemon::readiness::Readiness;
use daemon::state_dir::StateDir;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use update_log::{RedisOptions, StoreError};

use crate::backup;
use crate::config::Config;
use crate::config::tls::upstream::UpstreamTls;
use crate::frontend::Frontend;
use crate::leader_client::{Leader, LeaderClient};
use crate::sequencer::nodes::watchers::watch_nodes;
use crate::sequencer::nodes::{LoadError, storage};
use crate::state::worker::Spawner;
use configured::Configured;
use follower::Follower;
use lead::Candidate;

/// How long startup waits for Redis, which may be starting too.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_RETRY_DELAY: Duration = Duration::from_millis(500);
const READINESS_INTERVAL: Duration = Duration::from_millis(100);

/// This proxy's part in a shared log.
pub(crate) struct SharedLog {
    frontend: Arc<Frontend>,
    peers: Arc<LeaderClient>,
    configured: Arc<Configured>,
    upstream_tls: watch::Sender<Arc<UpstreamTls>>,
    /// When the shutdown began.
    stopping: watch::Sender<Option<Instant>>,
    terms: JoinHandle<()>,
}

impl SharedLog {
    /// Connects, and waits a while for a leader to take this proxy's nodes, so that the first clients are served.
    ///
    /// # Errors
    /// If Redis cannot be reached or used.
    pub(crate) async fn start(
        config: &Config,
        options: RedisOptions,
        earlier_logs: &[PathBuf],
        state: Arc<StateDir>,
        (frontend, peers): (Arc<Frontend>, Arc<LeaderClient>),
        spawner: Spawner,
    ) -> anyhow::Result<Self> {
        let (options, begun) = (Arc::new(options), Instant::now());
        let failure = |error: StoreError| Failure::code(error.exit_code(), error.to_string());
        let stored = storage::stored_nodes(&state)?;
        let connection = loop {
            match link::connect(&options, &peers).await {
                Err(error @ StoreError::Unavailable { .. }) if begun.elapsed() < START_TIMEOUT => {
                    tracing::warn!(%error, "cannot open the update log, retrying");
                    tokio::time::sleep(START_RETRY_DELAY).await;
                }
                connected => break connected.map_err(failure)?,
            }
        };
        backup::check_nothing_is_left_behind(config, earlier_logs, &connection).await?;
        let (upstream_tls, stopping) =
            (watch::Sender::new(config.upstream_tls.clone()), watch::Sender::new(None));
        let follower =
            Arc::new(Follower::new(frontend.clone(), peers.clone(), spawner, upstream_tls.subscribe()));
        let configured = Arc::new(Configured::new(peers.clone(), state, stored, config));
        let ((chances, next_chance), (refusal, mut refused)) = (mpsc::channel(1), mpsc::channel(1));
        let candidate = Candidate {
            options: options.clone(),
            log: config.log,
            workers: config.workers,
            front: frontend.shared.clone(),
            peers: peers.clone(),
            upstream_tls: upstream_tls.subscribe(),
            stopping: stopping.subscribe(),
        };
        let terms = tokio::spawn(candidate.run(next_chance));
        tokio::spawn(link::run(options.clone(), connection, follower.clone(), chances, refusal));
        tokio::spawn(reports::send(follower.clone()));
        tokio::spawn(tables::fetch(follower));
        tokio::spawn(configured.clone().keep_applied(frontend.shared.clone()));
        let applied = tokio::select! {
            Some(error) = refused.recv() => return Err(failure(error).into()),
            applied = tokio::time::timeout(options.takeover * 2, configured.applied()) => applied,
        };

        let shared_log = Self { frontend, peers, configured, upstream_tls, stopping, terms };
        if let Ok(Err(refusal)) = applied {
            shared_log.stop(Instant::now()).await;
            return Err(Failure::configuration(refusal).into());
        }
        Ok(shared_log)
    }

    /// Keeps the conditions of `/readyz` current. Without a leader, another proxy may serve clients better.
    pub(crate) fn keep_ready(&self, readiness: &Readiness) {
        let (log, nodes) = (readiness.condition("update-log", true), readiness.condition("nodes", false));
        let (shared, peers) = (self.frontend.shared.clone(), self.peers.clone());
        let review = move || {
            let lost = match peers.lost.load(SeqCst) {
                0 => String::new(),
                lost => format!("; Redis has lost {lost} write(s) that it had acknowledged"),
            };
            let leads = if peers.leads.load(SeqCst) { ", and this proxy leads" } else { "" };
            match &*peers.leader.borrow() {
                Leader::At(_) => log.set(true, format!("Redis accepts writes{leads}{lost}")),
                Leader::Missing { why, .. } => {
                    log.set(false, format!("writes cannot be stored: {why}{lost}"))
                }
            }
            match peers.view.load().term {
                0 => nodes.set(false, "the nodes are not known until a proxy leads"),
                _ => watch_nodes(&shared, &nodes),
            }
        };
        tokio::spawn(async move {
            loop {
                review();
                tokio::time::sleep(READINESS_INTERVAL).await;
            }
        });
    }

    /// Applies reloaded nodes.
    ///
    /// # Errors
    /// If no leader has confirmed them.
    pub(crate) async fn reload(&self, config: &Config) -> Result<(), LoadError> {
        let timeout = self.peers.patience(self.frontend.shared.config.load().timeout);
        let applied = self.configured.reload(config, timeout).await;
        if matches!(applied, Err(LoadError::Failed(_))) {
            // This proxy sends its reads by a table of its own.
            let outdated =
                self.configured.outdated(self.frontend.shared.table.load_full().nodes(), config).await;
            self.set_outdated(outdated);
        }
        applied?;

        self.upstream_tls.send_replace(config.upstream_tls.clone());
        self.peers.catch_up().await;
        self.set_outdated(Vec::new());
        Ok(())
    }

    fn set_outdated(&self, nodes: Vec<Node>) {
        self.frontend.shared.set_outdated(nodes);
        self.frontend.nodes_changed();
    }

    /// Ends this proxy's term, if it has one, for a shutdown that began at `began`.
    pub(crate) async fn stop(&self, began: Instant) {
        self.stopping.send_replace(Some(began));
        while !self.terms.is_finished() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
