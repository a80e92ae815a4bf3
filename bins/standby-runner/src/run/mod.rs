//! `run`: the tasks around one [`Node`], from the start to a clean stop.

mod amendments;
mod calls;
mod checks;
mod clients;
mod errands;
mod examination;
mod host;
mod lease;
mod metrics;
mod observe;
mod own_files;
mod preparation;
mod primary;
mod single_files;
mod standby;
mod state;
mod supplies;
mod timers;

use std::sync::Arc;
use std::time::Duration;

use ::standby::Machine;
use anyhow::Context;
use daemon::Start;
use daemon::drain::Drain;
use daemon::forward::Forwarded;
use daemon::lifecycle::Lifecycle;
use daemon::settings::Values;
use runner::api::BoundApi;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::copy::LocalCopy;
use crate::store::Store;
use checks::{kept, next_boot, owners, preflight, privacy, probe, upkeep, usage};
use clients::{gate, trial};
use preparation::{Prepared, prepare_with_amendments};
use primary::{floating, service};
use state::node::Node;
use state::starts;

/// How long the last sync may take before the shutdown is reported as late.
const LAST_SYNC: Duration = Duration::from_secs(60);
/// How long the only machine of a group keeps its clients after the service has ended. No other could serve them.
const LAST_RESPONSES: Duration = Duration::from_secs(1);

pub(crate) async fn run(start: &Start<Config>) -> anyhow::Result<()> {
    let config = &start.config;
    let own = config.run.clone().context("the settings of run are missing")?;
    let mut lifecycle = Lifecycle::new(start)?;
    let (keys, store) = (config.keys()?, Store::patient(config, own.timing.expiry)?);
    let Some(prepared) = lifecycle.start(prepare_with_amendments(config, own)).await else {
        return Ok(());
    };
    let (Prepared { run, installation, peers, ports }, startup) = prepared?;

    let api = run.api.as_ref().map(BoundApi::new).transpose()?;
    let forwarded = Forwarded::install()?;
    supervise::reap_orphans()?;
    lifecycle.own_end = run.stop_grace.planned + run.tuning.drain_timeout + run.timing.expiry + LAST_SYNC;

    // Last of all that can fail, because only a clean stop gives the copy its position back.
    let mut copy = LocalCopy::open(config.state_dir()?)?;
    let _seal = copy.seal().inspect_err(|error| {
        tracing::info!(%error, "cannot make the copy read-only for other programs, so their changes are only noticed");
    });
    let (node, uses) =
        Node::new(config.clone(), run, startup, installation, keys, copy, lifecycle.drain.clone());
    let recorder = usage::Usage::load(node.clone());
    let checks = metrics::register(&node, &lifecycle.metrics);
    let api = api.map(|api| api.serve(node.clone(), lifecycle.admin.clone(), Drain::new()));
    let (mut tasks, clients) = (JoinSet::new(), Drain::new());
    tasks.spawn(observe::tick(node.clone(), lifecycle.readiness.condition("in-sync", true)));
    tasks.spawn(probe::keep_inspecting(node.clone()));
    tasks.spawn(probe::keep_probing(node.clone()));
    tasks.spawn(upkeep::keep_checkpointing(node.clone()));
    tasks.spawn(upkeep::look_for_foreign_changes(node.clone()));
    tasks.spawn(observe::keep_record(node.clone(), store));
    tasks.spawn(observe::remember_record(node.clone()));
    tasks.spawn(observe::exchange_reports(node.clone()));
    tasks.spawn(kept::keep_showing(node.clone()));
    tasks.spawn(lease::take_turns(node.clone()));
    tasks.spawn({
        let node = node.clone();
        async move { starts::keep_saving(&node.starts, node.copy.path()).await }
    });
    tasks.spawn(floating::keep(node.clone()));
    tasks.spawn(calls::listen(node.clone(), peers));
    tasks.spawn(preflight::keep_inspecting(node.clone()));
    tasks.spawn(owners::keep_looking(node.clone()));
    tasks.spawn(privacy::keep_looking(node.clone()));
    tasks.spawn(trial::keep_trying(node.clone()));
    tasks.spawn(next_boot::keep_looking(node.clone(), start.loaded.clone()));
    tasks.spawn(recorder.keep_recording(uses));
    tasks.spawn(timers::keep_following(node.clone()));
    tasks.spawn(amendments::restart_in_turn(node.clone()));
    tasks.spawn(metrics::keep_judging(node.clone(), checks));
    tasks.spawn(service::forward_signals(node.clone(), forwarded));
    for (port, listener) in ports.into_iter().enumerate() {
        tasks.spawn(gate::listen(node.clone(), port, listener, clients.clone()));
    }
    let stopped = tokio::spawn(shut_down(node.clone(), tasks, clients, lifecycle.drain.guard()));
    let reload = |new: Config, _: &Values| {
        let Some(run) = new.run else { return Ok(()) };
        if let (Some(api), Some(config)) = (&api, &run.api) {
            api.reload(config)?;
        }
        node.health.send_replace(run.health);
        node.tuning.send_replace(run.tuning);
        node.declared.send_replace(run.declared);
        Ok(())
    };
    lifecycle.run(reload).await;
    stopped.await?
}

/// The next runner would not know of a promise. This takes an expiry at most.
async fn outlast_promise(node: &Node) {
    while node.ask(Machine::is_bound) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// When all machines shut down at once, the primary's service can save its data only while it has standbys and a
/// store. This machine's member of the store stops after its runner.
async fn stay_for_primary(node: &Node) {
    while node.ask(Machine::stays_for_primary) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A primary hands over first, and then passes the clients that waited meanwhile to its successor.
async fn shut_down(
    node: Arc<Node>,
    mut tasks: JoinSet<()>,
    clients: Drain,
    _running: daemon::drain::Guard,
) -> anyhow::Result<()> {
    node.drain.draining().await;
    node.update(Machine::leave);
    let _no_lease = node.holding.lock().await;
    let longest_stop = node.run.stop_grace.planned + node.tuning().drain_timeout;
    let _ = tokio::time::timeout(longest_stop, stay_for_primary(&node)).await;

    clients.begin();
    let answered = async {
        clients.wait_idle(node.tuning().drain_timeout).await;
        node.relayed.settle().await;
    };
    let has_successor = node.record().is_none_or(|record| record.copies.len() > 1);
    let longest = if has_successor { node.tuning().drain_timeout } else { LAST_RESPONSES };
    let _ = tokio::time::timeout(longest, answered).await;
    outlast_promise(&node).await;
    tasks.shutdown().await;
    node.installation.entrances.remove_routes();
    let _no_changes = node.copy.applying.lock().await;
    node.on_disk(LocalCopy::close).await?;
    node.fatal.lock().take().map_or(Ok(()), Err)
}
