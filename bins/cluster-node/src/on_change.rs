//! `--on-change`: runs a command at the start, and whenever members or quorum change.
//!
//! Runs never overlap. Changes during a run are merged into one further run, so nothing queues up, and the last
//! run has the last state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::core::has_quorum;
use cluster::{Manager, NodeStatus, Status};
use daemon::drain::Drain;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use serde::Serialize;
use supervise::Boottime;
use tokio::io::AsyncWriteExt;

use crate::hook;

/// Time between SIGTERM and SIGKILL for a command that takes too long.
const GRACE: Duration = Duration::from_secs(1);

/// The pause before a failed run is repeated. It doubles with each failure.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(60);

/// Interval between checks whether all peers have been tried.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The configured command.
#[derive(Clone, Debug)]
pub struct OnChange {
    /// A line for `sh -c`.
    pub command: String,
    /// How long one run may take.
    pub timeout: Duration,
}

/// Counters of the command.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    runs: Counter,
    failures: Counter,
}

impl Counters {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        registry.register("on_change_runs", "Finished runs of the on-change command", self.runs.clone());
        let help = "Runs of the on-change command that failed or timed out";
        registry.register("on_change_failures", help, self.failures.clone());
    }
}

/// What the command is told.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct State {
    node: String,
    quorum: bool,
    /// The peers that are online, sorted.
    members: Vec<String>,
    /// Their addresses, as they are configured.
    addresses: BTreeMap<String, String>,
}

impl State {
    fn of(manager: &Manager) -> Self {
        let peers = manager.status();
        let online = peers.iter().filter(|peer| peer.status == Status::Online);
        let addresses: BTreeMap<_, _> =
            online.map(|peer| (peer.name.to_string(), peer.addr.clone())).collect();
        let members: Vec<_> = addresses.keys().cloned().collect();
        // Not `manager.quorum()`: a peer may have left since, and the two would contradict each other.
        let quorum = has_quorum(peers.len(), members.len(), manager.settings().expect);
        Self { node: manager.name().to_owned(), quorum, members, addresses }
    }
}

/// Waits until each peer has joined or failed to, so that the first run is not told of a lost quorum only because
/// the node has just started.
async fn all_peers_tried(manager: &Manager) {
    let is_tried = |peer: &NodeStatus| match peer.status {
        Status::Authenticating => false,
        Status::Offline => !peer.error.is_empty(),
        Status::Online | Status::Leaving | Status::Stopping => true,
    };
    let settings = manager.settings();
    // A peer that dials this node, instead of being dialled, fails without a word.
    let deadline =
        Instant::now() + settings.connect_interval + settings.connect_timeout + settings.join_delay;
    while !manager.status().iter().all(is_tried) && Instant::now() < deadline {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

impl OnChange {
    /// Follows the cluster until the shutdown begins. A run in progress counts as work in flight.
    /// `open_files` is the limit that the daemon was started with.
    ///
    /// The shutdown causes no run. A node that is killed could not start one either, so nobody could rely on it.
    pub async fn follow(
        self,
        manager: Arc<Manager>,
        drain: Drain,
        counters: Counters,
        open_files: Option<u64>,
    ) {
        // Streams of its own, which a slow application does not hold up.
        let (mut joins, mut leaves, mut quorums) =
            (manager.node_join(), manager.node_leave(), manager.quorum_state());
        all_peers_tried(&manager).await;

        let mut applied = None;
        let mut retry_after = FIRST_RETRY;
        loop {
            let (guard, state) = (drain.guard(), State::of(&manager));
            // Checked after reading the state: a node that is stopping has no members.
            if drain.is_draining() {
                return;
            }

            if applied.as_ref() != Some(&state) {
                let (quorum, members) = (state.quorum, state.members.join(" "));
                // A run that fails may have done half of its work, so not even the earlier state still holds.
                applied = match self.run(&state, open_files).await {
                    Ok(()) => {
                        tracing::info!(quorum, members, "the on-change command has run");
                        retry_after = FIRST_RETRY;
                        Some(state)
                    }
                    Err(how) => {
                        tracing::warn!(
                            quorum,
                            members,
                            "the on-change command {how}; it runs again in {retry_after:?}"
                        );
                        counters.failures.inc();
                        None
                    }
                };
                counters.runs.inc();
            }
            drop(guard);

            tokio::select! {
                Some(_) = joins.next() => {}
                Some(_) = leaves.next() => {}
                Some(_) = quorums.next() => {}
                () = tokio::time::sleep(retry_after), if applied.is_none() => {
                    retry_after = LONGEST_RETRY.min(retry_after * 2);
                }
                else => return,
            }
        }
    }

    /// Runs the command once. An error says how it failed.
    async fn run(&self, state: &State, open_files: Option<u64>) -> Result<(), String> {
        // A command may start a service, which has to outlive it.
        let spec = hook::shell(&self.command, open_files)
            .leave_descendants()
            .grace(GRACE.min(self.timeout / 2))
            .env("CLUSTER_SELF", &state.node)
            .env("CLUSTER_QUORUM", state.quorum.to_string())
            .env("CLUSTER_MEMBERS", state.members.join(" "))
            .env(
                "CLUSTER_ADDRESSES",
                state.addresses.values().map(String::as_str).collect::<Vec<_>>().join(" "),
            );

        let started = spec.spawn(Boottime::now() + self.timeout).await;
        let mut child = started.map_err(|error| format!("could not be started: {error}"))?;
        let stdin = child.stdin();
        let feed = async {
            if let (Some(mut stdin), Ok(json)) = (stdin, serde_json::to_string(state)) {
                // The command need not read it.
                let _ = stdin.write_all(format!("{json}\n").as_bytes()).await;
            }
            std::future::pending().await
        };
        let exit = tokio::select! {
            exit = child.wait() => exit,
            never = feed => never,
        };
        exit.succeeded(self.timeout)
    }
}
