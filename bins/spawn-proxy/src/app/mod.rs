//! Starts the proxy, applies reloads, and shuts it down.

mod data_dir;
mod parse;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use arc_swap::ArcSwap;
use daemon::drain::Drain;
use daemon::http::{Limits, Listener, Server, bind, bind_per_core};
use daemon::lifecycle::{Lifecycle, ReloadError};
use daemon::log::log_listening;
use daemon::settings::{Address, key};
use daemon::state_dir::StateDir;
use daemon::{Failure, Start};
use http_body_util::{Either, Full};
use hyper::service::service_fn;
use tokio::runtime::Handle;
use update_log::{RedisOptions, UpdateLog};

use crate::api::{self, Api, panel};
use crate::auth::{Auth, passwd};
use crate::backup;
use crate::commands::{claim, node, status};
use crate::config::tls::ActiveTls;
use crate::config::{Config, LogLocation, ReloadableConfig};
use crate::frontend::service::Service;
use crate::frontend::{Frontend, SequencerLink};
use crate::leader_client::LeaderClient;
use crate::sequencer::Sequencer;
use crate::sequencer::nodes::store::ListStore;
use crate::sequencer::nodes::{ChangeError, LoadError, Nodes, storage, watchers};
use crate::settings::profiles;
use crate::shared_log::SharedLog;
use crate::state::Shared;
use crate::state::worker::{Spawner, Workers};
use crate::upstream::descriptors::{DescriptorShares, ReadBudget};

/// Timeout for API requests in flight, after deliveries have stopped.
const API_DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the proxy until it is stopped.
///
/// # Errors
/// Why the proxy could not start, in one sentence.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    if let Some(config) = &start.config.wrapper {
        return run_wrapper(&start, config.clone());
    }
    if start.subcommand == Some("claim") {
        return claim::run(&start);
    }
    if start.subcommand == Some("passwd") {
        start.one_shot();
        let name = start.arguments.get("name").unwrap_or_default();
        return passwd::run(name, &start.config.passwd, &mut std::io::stdout().lock());
    }
    if start.subcommand == Some("profile") {
        start.one_shot();
        return profiles::print(start.arguments.get("name"), &mut std::io::stdout().lock());
    }
    if start.subcommand == Some("status") {
        start.one_shot();
        return status::print(&start.loaded, &mut std::io::stdout().lock());
    }
    if let Some(action) = start.subcommand.and_then(action_on_nodes) {
        start.one_shot();
        return Ok(node::run(action, &start.arguments, &start.loaded)?);
    }
    if let Some(command @ ("backup" | "restore")) = start.subcommand {
        start.one_shot();
        data_dir::check_no_log_is_left_behind(start.loaded.values(), &start.config)?;
        let (runtime, dir) = (threads::runtime(1)?, start.arguments.get("dir").unwrap_or_default().as_ref());
        return match command {
            "backup" => runtime.block_on(backup::back_up(&start.loaded, &start.config, dir)),
            _ => runtime.block_on(backup::restore(&start.config, dir)),
        };
    }
    let files = daemon::files::raise_limit();
    let control = threads::runtime(1)?;
    let _inside = control.enter();
    let config = start.config.clone();
    data_dir::check_no_log_is_left_behind(start.loaded.values(), &config)?;
    data_dir::check_default_fits_nodes(start.loaded.values(), &config)?;
    let state = storage::open_data_dir(&config)?;
    match &config.log_location {
        LogLocation::Files(dir) => {
            let log = storage::open_log(dir, &config)?;
            control.block_on(run_alone(Listeners::bind(&start, files)?, state, log))
        }
        LogLocation::Redis(options) => {
            let earlier_logs = data_dir::earlier_log_dirs(start.loaded.values(), &config);
            control.block_on(run_on_shared_log(
                Listeners::bind(&start, files)?,
                state,
                options,
                &earlier_logs,
            ))
        }
    }
}

/// Runs `beside`.
fn run_wrapper(start: &Start<Config>, config: beside::wrapper::Config) -> anyhow::Result<()> {
    let command = start.arguments.all("command").to_vec();
    ensure!(!command.is_empty(), Failure::usage("name the service's command after --"));

    let keys_of = |reloaded: Config| Some(reloaded.wrapper?.keys);
    let runtime = threads::local_runtime()?;

    tokio::task::LocalSet::new().block_on(&runtime, async {
        beside::wrapper::run(config, command, Lifecycle::new(start)?, keys_of).await
    })
}

/// The last word of a subcommand that acts on the nodes of a running proxy.
fn action_on_nodes(subcommand: &str) -> Option<&str> {
    match subcommand {
        "wait" | "switchover" | "pause" | "resume" => Some(subcommand),
        _ => subcommand.strip_prefix("node "),
    }
}

/// Runs a proxy that has its log to itself.
async fn run_alone(listeners: Listeners, state: Arc<StateDir>, log: Arc<UpdateLog>) -> anyhow::Result<()> {
    let config = listeners.config.clone();
    let shared = Arc::new(Shared::new(&config, listeners.api_url()));
    let sequencer = Arc::new(Sequencer::new(shared.clone(), log, None));
    let ((spawner, jobs), stored) = (Workers::prepare(config.workers), storage::stored_nodes(&state)?);
    let nodes =
        Nodes::new(sequencer.clone(), ListStore::Dir(state), stored, spawner.clone(), config.upstream_tls);
    let nodes = Arc::new(nodes);
    let workers = Workers::start(&spawner, jobs, &shared)?;
    match nodes.load(&config.nodes, &config.moved_nodes).await {
        Err(ChangeError::Address(error)) => return Err(Failure::configuration(error.to_string()).into()),
        loaded => loaded.context("cannot load the nodes")?,
    }
    nodes.placed().await;
    nodes.checked().await;
    watchers::start(&nodes, &spawner, config.log.max_pending_bytes);
    tokio::spawn(watchers::keep_ready(sequencer, listeners.lifecycle.readiness.clone()));
    let own = nodes.clone();
    let reload = async move |config: &Config| {
        own.load(&config.nodes, &config.moved_nodes).await?;
        own.set_upstream_tls(config.upstream_tls.clone()).await;
        Ok(())
    };
    let frontend = Frontend::new(shared, SequencerLink::Local(nodes.clone()), listeners.read_budget());
    let (began, operators) = listeners.serve(&Arc::new(frontend), &spawner, reload).await;
    if nodes.stop_within(nodes.time_to_stop(began)).await {
        nodes.close_log().await;
    }
    stop_api(&operators).await;
    workers.join();
    Ok(())
}

/// Runs one of the proxies that share a log in Redis.
async fn run_on_shared_log(
    listeners: Listeners,
    state: Arc<StateDir>,
    options: &RedisOptions,
    earlier_logs: &[PathBuf],
) -> anyhow::Result<()> {
    let (config, peers) = (&listeners.config, Arc::new(LeaderClient::new(options.takeover)));
    let shared = Arc::new(Shared::new(config, listeners.api_url()));
    let frontend = Arc::new(Frontend::new(
        shared.clone(),
        SequencerLink::Remote(peers.clone()),
        listeners.read_budget(),
    ));
    let (spawner, jobs) = Workers::prepare(config.workers);
    let workers = Workers::start(&spawner, jobs, &shared)?;
    let shared_log = SharedLog::start(
        config,
        options.clone(),
        earlier_logs,
        state,
        (frontend.clone(), peers),
        spawner.clone(),
    );
    let shared_log = Arc::new(shared_log.await?);
    shared_log.keep_ready(&listeners.lifecycle.readiness);
    let own = shared_log.clone();
    let reload = async move |config: &Config| own.reload(config).await;
    let (began, operators) = listeners.serve(&frontend, &spawner, reload).await;
    shared_log.stop(began).await;
    stop_api(&operators).await;
    workers.join();
    Ok(())
}

/// The sockets, bound and not yet served.
struct Listeners {
    config: Config,
    clients: Vec<Listener>,
    shares: DescriptorShares,
    api: Listener,
    lifecycle: Lifecycle,
}

impl Listeners {
    fn bind(start: &Start<Config>, files: Option<usize>) -> anyhow::Result<Self> {
        let config = start.config.clone();
        Ok(Self {
            clients: bind_per_core(&address(&config.proxy_address)?, config.workers)?,
            api: bind(&address(&config.api_address)?)?,
            lifecycle: Lifecycle::new(start)?,
            shares: descriptor_shares(start, files),
            config,
        })
    }

    fn read_budget(&self) -> ReadBudget {
        ReadBudget::new(self.shares.reads)
    }

    /// The base of `Location` in 202 answers.
    fn api_url(&self) -> String {
        let scheme = if self.config.tls.api.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", reachable(&self.config.api_address, self.api.addr()))
    }

    /// Serves until the clients are drained. Returns when the shutdown began, and the drain of the API, which goes on.
    async fn serve(
        self,
        frontend: &Arc<Frontend>,
        spawner: &Spawner,
        reload_nodes: impl AsyncFn(&Config) -> Result<(), LoadError> + Send + Sync + 'static,
    ) -> (Instant, Drain) {
        let Self { config, clients, shares, api, lifecycle } = self;
        let shared = &frontend.shared;
        let (tls, auth) = (ActiveTls::new(&config.tls), Arc::new(Auth::new(config.auth.clone())));
        let (guard, operators, api_addr) =
            (Arc::new(ArcSwap::from_pointee(config.api_guard())), Drain::new(), api.addr());
        lifecycle.metrics.register(|registry| {
            let registry = registry.sub_registry_with_prefix("spawn_proxy");
            shared.metrics.register(registry);
            auth.register(registry);
            registry.register_collector(Box::new(api::collector(frontend.clone())));
        });
        let client_limits = config.limits.clone().at_most(shares.clients);
        listen_for_clients(frontend, spawner, clients, client_limits, &tls, &lifecycle);
        listen_for_operators(
            Api::new(frontend.clone(), spawner.clone(), guard.clone(), auth.clone()),
            api,
            Limits::new(shares.api),
            &tls,
            &lifecycle,
            &operators,
        );
        log_listening("api", api_addr);
        tracing::info!(dir = %config.data_dir.display(), "using the data directory");
        if auth.is_on() && config.tls.api.is_none() && !api_addr.ip().to_canonical().is_loopback() {
            tracing::warn!(%api_addr, "the API receives passwords and tokens unencrypted: set --tls-cert and --tls-key");
        }
        if api_addr.ip().is_unspecified() && config.reloadable.writes.status_url.is_none() {
            tracing::warn!(
                location = shared.api_url,
                "the Location of a 202 may be unreachable for clients: set updates.status-url to the API's public URL"
            );
        }
        let (frontend, drain) = (frontend.clone(), lifecycle.drain.clone());
        // The nodes go first, because the log or the disk may refuse them, in which case nothing changes.
        let reload = move |config: Config, _: &_| {
            tls.can_switch_to(&config.tls).map_err(ReloadError::Rejected)?;
            if let Err(error) =
                tokio::task::block_in_place(|| Handle::current().block_on(reload_nodes(&config)))
            {
                return Err(reload_error(&error, config));
            }
            guard.store(Arc::new(config.api_guard()));
            tls.switch_to(config.tls);
            let current = &frontend.shared.config;
            current.store(Arc::new(ReloadableConfig { mode: current.load().mode, ..config.reloadable }));
            frontend.nodes_changed();
            auth.reload(config.auth);
            Ok(())
        };
        let stop_began = async move {
            drain.draining().await;
            Instant::now()
        };
        (tokio::join!(stop_began, lifecycle.run_retrying(reload)).0, operators)
    }
}

fn reload_error(error: &LoadError, config: Config) -> ReloadError<Config> {
    let problem = format!("cannot load the nodes: {error}");
    match error {
        LoadError::Refused(_) => ReloadError::Rejected(problem),
        LoadError::Failed(_) => ReloadError::Temporary { problem, config: Box::new(config) },
    }
}

fn listen_for_clients(
    frontend: &Arc<Frontend>,
    spawner: &Spawner,
    listeners: Vec<Listener>,
    limits: Limits,
    tls: &ActiveTls,
    lifecycle: &Lifecycle,
) {
    if let Some(first) = listeners.first() {
        log_listening("proxy", first.addr());
    }
    for (number, listener) in listeners.into_iter().enumerate() {
        let (limits, tls, drain) = (limits.clone(), tls.proxy.clone(), lifecycle.drain.clone());
        let frontend = frontend.clone();
        spawner.run_on(number, move |worker| {
            let make = move |peer: &daemon::http::Peer| Service::new(worker.clone(), frontend.clone(), peer);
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
    listener: Listener,
    limits: Limits,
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
    let server = Server::new(listener, limits, drain.clone()).with_tls(tls.api.clone());
    tokio::spawn(async move {
        if let Err(error) = server.serve(make).await {
            tracing::error!(%error, "the API's listener failed");
        }
    });
}

/// Divides the limit of open files, and warns if it is too low for a `max-connections` that was configured.
fn descriptor_shares(start: &Start<Config>, files: Option<usize>) -> DescriptorShares {
    let max_connections = start.config.limits.connections();
    let shares = DescriptorShares::new(files.unwrap_or(usize::MAX), start.config.workers, max_connections);

    if shares.clients < max_connections && start.loaded.values().is_set(key!("max-connections")) {
        tracing::warn!(
            max_connections = shares.clients,
            "max-connections was lowered to fit the limit of open files"
        );
    }
    shares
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

/// The address of the API as seen from this host: the configured name, with the actual port.
fn reachable(configured: &str, bound: SocketAddr) -> String {
    match configured.parse::<Address>().ok().filter(|_| !bound.ip().is_unspecified()) {
        Some(address) => address.with_port(bound.port()).to_string(),
        None => format!("127.0.0.1:{}", bound.port()),
    }
}
