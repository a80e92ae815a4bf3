//! Starts the proxy, applies reloads, and shuts it down.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use arc_swap::ArcSwap;
use common::ring::RoundRobin;
use daemon::drain::Drain;
use daemon::http::{Buffer, Guard, Limits, Server, bind, bind_per_core};
use daemon::lifecycle::Lifecycle;
use daemon::log::log_listening;
use daemon::settings::{Address, key};
use daemon::{Failure, Start};
use http_body_util::{Either, Full};
use hyper::service::service_fn;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::api::{self, Api};
use crate::auth::{Auth, passwd};
use crate::config::{Config, ReloadableConfig};
use crate::floor::Floor;
use crate::judge::Judge;
use crate::metrics::Metrics;
use crate::nodes::clone_command::run_clones;
use crate::nodes::heal::heal;
use crate::nodes::{ChangeError, Nodes};
use crate::proxy::service::Service;
use crate::settings::profiles;
use crate::shared::comparisons::Comparisons;
use crate::shared::{Hints, LogHealth, Shared};
use crate::storage;
use crate::tls::ActiveTls;
use crate::upstream::table::NodeEntry;
use crate::watchers::{finish_drains, follow_peers, keep_ready, review_nodes, watch_pressure};
use crate::worker::{Spawner, Workers};
use crate::{panel, probation};

/// Deliveries in flight get this long at shutdown, even if clients have used up `--drain-timeout`.
const DELIVERY_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for API requests in flight, after deliveries have stopped.
const API_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the proxy until it is stopped.
///
/// # Errors
/// Why the proxy could not start, in one sentence.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if start.subcommand == Some("passwd") {
        start.one_shot();
        let name = start.arguments.get("name").unwrap_or_default();
        return passwd::run(name, &start.config.passwd, &mut std::io::stdout().lock());
    }
    if start.subcommand == Some("profile") {
        start.one_shot();
        return profiles::print(start.arguments.get("name"), &mut std::io::stdout().lock());
    }
    let files = daemon::files::raise_limit();
    let control = threads::runtime(1)?;
    let _inside = control.enter();
    let config = start.config.clone();
    let state = storage::open_data_dir(&config)?;
    let storage::OpenedLog { log, files: file_log, shared_log } = storage::open_log(&config)?;
    let proxies = bind_per_core(&address(&config.proxy_address)?, config.workers)?;
    let api_listener = bind(&address(&config.api_address)?)?;
    let api_addr = api_listener.addr();
    let lifecycle = Lifecycle::new(&start)?;

    let tls = ActiveTls::new(&config.tls);
    let (spawner, jobs) = Workers::prepare(config.workers);
    let stored = storage::stored_nodes(&state)?;
    let (floor, metrics) = (Arc::new(Floor::default()), Metrics::default());
    let shared = Arc::new(Shared {
        config: ArcSwap::from_pointee(config.reloadable.clone()),
        table: ArcSwap::default(),
        ring: RoundRobin::default(),
        log,
        shared_log,
        log_health: LogHealth::default(),
        buffer: Buffer::default(),
        answer_spool: Buffer::default(),
        data_dir: config.data_dir.clone(),
        judge: file_log.map(|log| Judge::new(log, floor.clone(), metrics.clone())),
        floor,
        hints: Hints::default(),
        comparisons: Comparisons::default(),
        metrics,
        api_url: api_url(&config, api_addr),
        end: Arc::new(Notify::new()),
    });
    let upstream_tls = config.upstream_tls.clone();
    let nodes = Arc::new(Nodes::new(shared.clone(), state.clone(), stored, spawner.clone(), upstream_tls));
    let auth = Arc::new(Auth::new(config.auth.clone()));
    let guard = Arc::new(ArcSwap::from_pointee(config.api_guard()));
    lifecycle.metrics.register(|registry| {
        let registry = registry.sub_registry_with_prefix("spawn_proxy");
        shared.metrics.register(registry);
        auth.register(registry);
        registry.register_collector(Box::new(api::collector(shared.clone())));
    });
    let workers = Workers::start(&spawner, jobs, &shared)?;
    control.block_on(async {
        nodes.load(&config.nodes).await.context("cannot load the nodes")?;
        place_nodes(&shared).await;
        let explicit = start.loaded.values().is_set(key!("max-connections"));
        let limits = limits(config.limits.clone(), files, explicit);
        listen_for_clients(&nodes, &spawner, proxies, limits, &tls, &lifecycle);
        let operators = Drain::new();
        let api = Api::new(nodes.clone(), spawner.clone(), guard.clone(), auth.clone());
        listen_for_operators(api, api_listener, &tls, &lifecycle, &operators);
        log_listening("api", api_addr);
        if auth.is_on() && config.tls.api.is_none() && !api_addr.ip().to_canonical().is_loopback() {
            tracing::warn!(%api_addr, "the API receives passwords and tokens unencrypted: set --tls-cert and --tls-key");
        }
        if api_addr.ip().is_unspecified() && config.reloadable.writes.status_url.is_none() {
            tracing::warn!(
                location = shared.api_url,
                "the Location of a 202 may be unreachable for clients: set updates.status-url to the API's public URL"
            );
        }
        start_watchers(&nodes, &spawner, &config, &lifecycle);
        let (live, drain) = (nodes.clone(), lifecycle.drain.clone());
        let stop_began = async move {
            drain.draining().await;
            Instant::now()
        };
        let (began, ()) = tokio::join!(stop_began, lifecycle.run(move |config: Config, _| apply(&live, &auth, &guard, &tls, config)));
        finish(&nodes, began).await;
        stop_api(&operators).await;
        anyhow::Ok(())
    })?;
    workers.join();
    Ok(())
}

fn start_watchers(nodes: &Arc<Nodes>, spawner: &Spawner, config: &Config, lifecycle: &Lifecycle) {
    tokio::spawn(watch_pressure(nodes.clone(), config.log.max_pending_bytes));
    tokio::spawn(finish_drains(nodes.clone()));
    tokio::spawn(run_clones(nodes.clone()));
    tokio::spawn(keep_ready(nodes.shared.clone(), lifecycle.readiness.clone()));
    tokio::spawn(follow_peers(nodes.clone()));
    tokio::spawn(review_nodes(nodes.shared.clone()));
    tokio::spawn(heal(nodes.clone()));
    spawner.run_on(0, |worker| drop(tokio::task::spawn_local(probation::watch(worker))));
}

/// Waits until the proxy knows each node's position in the log, so that no read goes to a node that is
/// behind.
async fn place_nodes(shared: &Shared) {
    let placed = async {
        let is_placed = |entry: &NodeEntry| !entry.node.active || entry.live.has_position();
        while !shared.table.load().entries().iter().all(is_placed) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    // If the log cannot be read, clients are served anyway, and the deliverers retry.
    let _ = tokio::time::timeout(Duration::from_secs(5), placed).await;
}

fn listen_for_clients(
    nodes: &Arc<Nodes>,
    spawner: &Spawner,
    listeners: Vec<daemon::http::Listener>,
    limits: Limits,
    tls: &ActiveTls,
    lifecycle: &Lifecycle,
) {
    if let Some(first) = listeners.first() {
        log_listening("proxy", first.addr());
    }
    for (number, listener) in listeners.into_iter().enumerate() {
        let (limits, tls, drain) = (limits.clone(), tls.proxy.clone(), lifecycle.drain.clone());
        let nodes = nodes.clone();
        spawner.run_on(number, move |worker| {
            let make = move |peer: &daemon::http::Peer| Service::new(worker.clone(), nodes.clone(), peer);
            tokio::task::spawn_local(async move {
                let server = Server::new(listener, limits, drain).with_tls(tls);
                if let Err(error) = server.serve_local(make).await {
                    tracing::error!(%error, "a listener of the proxy failed");
                }
            });
        });
    }
}

fn listen_for_operators(
    api: Api,
    listener: daemon::http::Listener,
    tls: &ActiveTls,
    lifecycle: &Lifecycle,
    drain: &Drain,
) {
    let (api, local) = (Arc::new(api), listener.addr());
    let admin = lifecycle.admin.clone();
    let make = move |peer: &daemon::http::Peer| {
        let (api, admin, peer) = (api.clone(), admin.clone(), Arc::new(peer.clone()));
        service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let (api, admin, peer) = (api.clone(), admin.clone(), peer.clone());
            async move {
                let (method, path) = (request.method(), request.uri().path());
                let own_metrics = api::is_own_metrics(request.uri());
                let admin = admin.respond(method, path).filter(|_| !own_metrics);
                let response = match admin.or_else(|| panel::respond(method, path, request.headers())) {
                    Some(response) => response.map(|body| Either::Left(Full::new(body))),
                    None => api::answer(&api, request, &peer, local).await,
                };
                Ok::<_, std::convert::Infallible>(response)
            }
        })
    };
    let limits = Limits::new(1024);
    let server = Server::new(listener, limits, drain.clone()).with_tls(tls.api.clone());
    tokio::spawn(async move {
        if let Err(error) = server.serve(make).await {
            tracing::error!(%error, "the API's listener failed");
        }
    });
}

/// Caps client connections at three quarters of the open file limit, because requests also need connections
/// to nodes. `explicit` says that the limit was configured, and is not the default.
fn limits(configured: Limits, files: Option<usize>, explicit: bool) -> Limits {
    let possible = files.map_or(usize::MAX, |files| (files / 4 * 3).max(1));
    if explicit && possible < configured.connections() {
        tracing::warn!(
            max_connections = possible,
            "max-connections was lowered to fit the limit of open files"
        );
    }
    configured.at_most(possible)
}

/// Applies a reloaded configuration. The nodes go first, because the log or the disk may refuse them, in
/// which case nothing changes. Returns when the new nodes are in use.
fn apply(
    nodes: &Nodes,
    auth: &Auth,
    guard: &ArcSwap<Guard>,
    listening: &ActiveTls,
    config: Config,
) -> Result<(), String> {
    let rules = config.api_guard();
    let Config { nodes: configured, reloadable, tls, upstream_tls, auth: logins, .. } = config;
    listening.can_switch_to(&tls)?;
    let load = async {
        nodes.load(&configured).await?;
        nodes.set_upstream_tls(upstream_tls).await;
        Ok::<_, ChangeError<std::convert::Infallible>>(())
    };
    tokio::task::block_in_place(|| Handle::current().block_on(load))
        .map_err(|error| format!("cannot load the nodes: {error}"))?;
    listening.switch_to(tls);
    nodes
        .shared
        .config
        .store(Arc::new(ReloadableConfig { mode: nodes.shared.config.load().mode, ..reloadable }));
    guard.store(Arc::new(rules));
    auth.reload(logins);
    Ok(())
}

/// Stops the deliveries, then closes the log. If a delivery does not end in time, its write may have been
/// sent. The log is then left unclosed, so that the next start finds that write in doubt.
async fn finish(nodes: &Nodes, began: Instant) {
    let left = nodes.shared.config.load().drain_timeout.saturating_sub(began.elapsed());
    if tokio::time::timeout(left.max(DELIVERY_DRAIN_TIMEOUT), nodes.stop()).await.is_err() {
        tracing::warn!(
            "deliveries were still in flight: they will be repeated; a longer --drain-timeout avoids that"
        );
        return;
    }
    if let Err(error) = nodes.shared.log.close().await {
        tracing::error!(%error, "the update log was not closed cleanly; nothing is lost");
    }
}

/// Shuts the API down. It outlives the proxy listener, so that operators can watch the shutdown.
async fn stop_api(operators: &Drain) {
    operators.begin();
    operators.wait_idle(API_DRAIN_TIMEOUT).await;
    operators.expire();
}

fn address(text: &str) -> anyhow::Result<Address> {
    text.parse().map_err(|error| Failure::configuration(format!("{text}: {error}")).into())
}

/// The base of `Location` in 202 answers.
fn api_url(config: &Config, bound: SocketAddr) -> String {
    let scheme = if config.tls.api.is_some() { "https" } else { "http" };
    format!("{scheme}://{}", reachable(&config.api_address, bound))
}

/// The address of the API as seen from this host: the configured name, with the actual port.
fn reachable(configured: &str, bound: SocketAddr) -> String {
    match configured.parse::<Address>().ok().filter(|_| !bound.ip().is_unspecified()) {
        Some(address) => address.with_port(bound.port()).to_string(),
        None => format!("127.0.0.1:{}", bound.port()),
    }
}
