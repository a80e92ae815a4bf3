//! Runs the daemon: starts the node, its API and the application endpoint; handles reloads and shutdown.

use std::convert::Infallible;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::{Event, Manager, Settings};
use daemon::Start;
use daemon::drain::{Drain, Guard};
use daemon::http::{Buffer, Listener, Peer, Server, bind};
use daemon::lifecycle::Lifecycle;
use daemon::log::log_listening;
use daemon::settings::key;
use daemon::tls::Tls;
use http::Request;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use prometheus_client::metrics::gauge::Gauge;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, block_in_place};
use zmq_link::Link;

use crate::api::access::{Access, Caller};
use crate::api::{self, Api};
use crate::apps::server::AppServer;
use crate::config::{ApiConfig, AppConfig, AppEndpoint, Config, NodeConfig};
use crate::dispatcher::EventDispatcher;
use crate::members::{Members, Store};
use crate::query::Calls;
use crate::query::asker::Asker;
use crate::query::responder::Responder;
use crate::ring::{Batch, Ring};
use crate::runtime_config::RuntimeConfig;
use crate::status::ClusterCollector;
use crate::{apps, data_dir, on_change, status};

/// Capacity of the queue of event batches for the application server.
const MAX_QUEUED_BATCHES: usize = 4;
/// Capacity of the queue of calls addressed to this node. Each open query may have one there, and its reply.
const OWN_CALLS: usize = 256;
/// How long the applications' link may take to close.
const LINK_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long goodbyes may take beyond the drain.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between checks whether requests have finished.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Runs until it is stopped.
///
/// # Errors
/// When the node cannot start.
pub fn run(start: Start<Config>, config: &NodeConfig) -> anyhow::Result<()> {
    let open_files = getrlimit(Resource::Nofile).current;
    // Each dialed peer needs six file descriptors.
    daemon::files::raise_limit();
    let runtime = threads::runtime(2)?;
    let ended = runtime.block_on(serve(&start, config, open_files));
    // A hung DNS lookup must not delay the exit.
    runtime.shutdown_background();
    ended
}

async fn serve(start: &Start<Config>, config: &NodeConfig, open_files: Option<u64>) -> anyhow::Result<()> {
    let opened = config.api.as_ref().map(BoundApi::new).transpose()?;
    let mut lifecycle = Lifecycle::new(start)?;
    data_dir::check_no_members_are_left_behind(start.loaded.values(), &config.data_dir, &config.name)?;
    let store = Store::read(&config.data_dir, &config.name)?;
    let members = store.members(&config.members());
    members.log_changes(&config.members());
    let manager = Arc::new(manager(config, &members)?);
    let events = manager.events();
    let ring = Ring::new(u64::from(rand::random::<u32>()));
    let (app_counters, api_counters) = (apps::Counters::default(), api::Counters::default());
    let on_change_counters = on_change::Counters::default();
    lifecycle.metrics.register(|registry| {
        let registry = registry.sub_registry_with_prefix("cluster_node");
        registry.register_collector(Box::new(ClusterCollector(Arc::clone(&manager))));
        app_counters.register(registry);
        api_counters.register(registry);
        on_change_counters.register(registry);
    });
    let quorum = lifecycle.readiness.condition("quorum", false);
    quorum.set(manager.quorum(), status::quorum_detail(&manager));

    let drain_timeout = start.loaded.values().duration(key!("drain-timeout"));
    let listeners = [api_counters.streams.clone(), app_counters.sessions.clone()];
    let portion = Arc::new(AtomicUsize::new(usize::MAX));
    let apps = match &config.app {
        Some(app) => {
            let drain = (&lifecycle.drain, drain_timeout);
            Some(RunningApps::open(app, &manager, &ring, &portion, app_counters, drain).await?)
        }
        None => None,
    };
    let (own, own_calls) = mpsc::channel::<Event>(OWN_CALLS);
    let calls = Calls { manager: Arc::clone(&manager), own };
    let asker = Arc::new(Asker::new(calls.clone(), lifecycle.drain.clone()));
    let dispatcher = EventDispatcher {
        manager: Arc::clone(&manager),
        ring: ring.clone(),
        apps: apps.as_ref().map(|apps| apps.batches.clone()),
        portion,
        quorum,
        asker: Arc::clone(&asker),
        responder: Responder::new(calls.clone(), config.on_query.clone(), open_files, listeners),
        drain: lifecycle.drain.clone(),
    };
    let dispatched = tokio::spawn(dispatcher.run(events, own_calls));
    tokio::spawn(ring.custody().clone().report(Arc::clone(&manager), lifecycle.drain.clone()));
    let bound = manager.listen(config.listen.as_str()).await.context("cannot listen for peers (--listen)")?;
    log_listening(
        "link",
        bound.trim_start_matches("tcp://").parse().context("parsing the bound address of --listen")?,
    );

    let runtime_config = Arc::new(RuntimeConfig::new(Arc::clone(&manager), config, members.peers, store));
    let streams = api_counters.streams.clone();
    let api = opened.map(|opened| {
        let context = ApiContext {
            manager: &manager,
            runtime_config: &runtime_config,
            ring,
            calls,
            asker,
            counters: api_counters,
        };
        opened.serve(context, &lifecycle)
    });
    // Last, so that the command finds the API.
    if let Some(on_change) = config.on_change.clone() {
        tokio::spawn(on_change.follow(
            Arc::clone(&manager),
            lifecycle.drain.clone(),
            on_change_counters,
            open_files,
        ));
    }
    lifecycle.own_end = GOODBYE_TIMEOUT;
    let shutdown = Shutdown { manager, apps, dispatched, streams, drain: lifecycle.drain.clone() };
    let left = tokio::spawn(shutdown.run(drain_timeout, lifecycle.drain.guard()));
    lifecycle.run(|new: Config, _| reload(&new, &runtime_config, api.as_ref())).await;
    // The shutdown has finished or timed out.
    left.abort();
    Ok(())
}

/// Shuts the parts of the node down in order.
struct Shutdown {
    manager: Arc<Manager>,
    apps: Option<RunningApps>,
    /// The task of the [`EventDispatcher`].
    dispatched: JoinHandle<()>,
    /// Open event streams.
    streams: Gauge,
    drain: Drain,
}

impl Shutdown {
    /// Waits for the shutdown to begin, then stops receiving: peers keep their messages for this node's next
    /// run. Accepts the messages that callers and applications have already sent, waits for the peers'
    /// acknowledgements, and says goodbye. Readers get all received events and the reports of lost messages.
    /// The drain then ends.
    async fn run(self, timeout: Duration, guard: Guard) {
        let Self { manager, mut apps, dispatched, streams, drain } = self;
        drain.draining().await;
        let begin = Instant::now();
        let calls = async {
            // This task itself counts as in flight, and so do streams, which stay open until everything is
            // read.
            let open = || usize::try_from(streams.get()).unwrap_or_default() + 1;
            while drain.in_flight() > open() && begin.elapsed() < timeout / 2 {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        let taken = async {
            if let Some(apps) = &mut apps {
                // The sender signals by being dropped.
                let _ = (&mut apps.taken).await;
            }
        };
        tokio::join!(manager.stop_receiving(timeout / 2), calls, taken);
        manager.shutdown(timeout.saturating_sub(begin.elapsed())).await;
        // The dispatcher has stopped, whatever the result.
        let _ = dispatched.await;
        if let Some(apps) = apps {
            apps.end().await;
        }
        tracing::info!("left the cluster");
        drop(guard);
    }
}

fn manager(config: &NodeConfig, members: &Members) -> anyhow::Result<Manager> {
    let settings = Settings { expect: members.expect, ..config.tunables.cluster.clone() };
    let mut builder = Manager::builder(Arc::clone(&config.name))
        .settings(settings)
        .tags(config.tags.clone())
        .keep_custody();
    if let Some(ring) = &config.keyring {
        builder = builder.keyring(ring.clone());
    }
    if let Some(key) = &config.key {
        builder = builder.key(key.clone());
    }
    builder = members.peers.iter().cloned().fold(builder, cluster::Builder::node);
    Ok(builder.start()?)
}

fn reload(new: &Config, runtime_config: &RuntimeConfig, api: Option<&ApiHandle>) -> Result<(), String> {
    let Config::Node(new) = new else { return Ok(()) };
    let prepared = match (api, &new.api) {
        (Some(api), Some(config)) => Some(api.prepare(config)?),
        _ => None,
    };
    block_in_place(|| tokio::runtime::Handle::current().block_on(runtime_config.reload(new)))?;
    if let Some(put_in_force) = prepared {
        put_in_force();
    }
    Ok(())
}

/// The running application server, and its link.
struct RunningApps {
    link: Link,
    batches: mpsc::Sender<Arc<Batch>>,
    /// Resolves when all messages that applications had sent before the shutdown are accepted.
    taken: oneshot::Receiver<()>,
    served: JoinHandle<()>,
}

impl RunningApps {
    async fn open(
        config: &AppConfig,
        manager: &Arc<Manager>,
        ring: &Ring,
        portion: &Arc<AtomicUsize>,
        counters: apps::Counters,
        (drain, drain_timeout): (&Drain, Duration),
    ) -> anyhow::Result<Self> {
        let (link, work) = Link::prepare("apps")?;
        tokio::spawn(work);
        let router = apps::open(&link, config).await?;
        let (batches, waiting) = mpsc::channel(MAX_QUEUED_BATCHES);
        let AppConfig { most, stall_timeout, .. } = *config;
        let (manager, ring, portion) = (Arc::clone(manager), ring.clone(), Arc::clone(portion));
        let local_users = matches!(config.endpoint, AppEndpoint::Tcp(_)).then(|| config.local_users.clone());
        let server =
            AppServer { manager, ring, portion, most, stall_timeout, drain_timeout, counters, local_users };
        let (all_taken, taken) = oneshot::channel();
        let served = tokio::spawn(server.serve(router, waiting, drain.clone(), all_taken));
        Ok(Self { link, batches, taken, served })
    }

    async fn end(self) {
        drop(self.batches);
        // The server stops shortly after its queue closes.
        let _ = self.served.await;
        self.link.close(LINK_CLOSE_TIMEOUT).await;
    }
}

/// An API whose listener is bound but not serving yet.
struct BoundApi {
    listener: Listener,
    config: ApiConfig,
    tls: Option<Tls>,
    access: Access,
}

/// The parts of the node that the API uses.
struct ApiContext<'a> {
    manager: &'a Arc<Manager>,
    runtime_config: &'a Arc<RuntimeConfig>,
    ring: Ring,
    calls: Calls,
    asker: Arc<Asker>,
    counters: api::Counters,
}

impl BoundApi {
    fn new(config: &ApiConfig) -> anyhow::Result<Self> {
        let listener = bind(&config.address)?;
        let access = Access::new(config)?;
        Ok(Self { listener, config: config.clone(), tls: Tls::of(config.tls.as_ref()), access })
    }

    fn serve(self, context: ApiContext<'_>, lifecycle: &Lifecycle) -> ApiHandle {
        let Self { listener, config, tls, access } = self;
        let (access, watched) = watch::channel(Arc::new(access));
        let api = Arc::new(Api {
            manager: Arc::clone(context.manager),
            access: watched,
            runtime_config: Arc::clone(context.runtime_config),
            ring: context.ring,
            calls: context.calls,
            asker: context.asker,
            limiter: Mutex::default(),
            buffer: Buffer::default(),
            max_buffer: config.max_buffer,
            body_timeout: config.body_timeout,
            streams: Arc::new(Semaphore::new(config.streams.min(Semaphore::MAX_PERMITS))),
            counters: context.counters,
            drain: lifecycle.drain.clone(),
        });
        let local = listener.addr();
        log_listening("api", local);
        let server =
            Server::new(listener, config.limits.clone(), lifecycle.drain.clone()).with_tls(tls.clone());
        let admin = lifecycle.admin.clone();
        let make = move |peer: &Peer| {
            let (api, admin) = (Arc::clone(&api), admin.clone());
            let has_certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
            let caller = Caller {
                peer: peer.addr,
                local,
                tls: peer.tls.is_some(),
                has_certificate,
                connection: peer.connection,
            };
            service_fn(move |request: Request<Incoming>| {
                let (api, admin) = (Arc::clone(&api), admin.clone());
                async move {
                    let response = match admin.respond(request.method(), request.uri().path()) {
                        Some(response) => response.map(|body| Either::Left(Full::new(body))),
                        None => api.answer(request, caller).await,
                    };
                    Ok::<_, Infallible>(response)
                }
            })
        };
        tokio::spawn(async move {
            if let Err(error) = server.serve(make).await {
                tracing::error!(%error, "the API's listener failed");
            }
        });
        ApiHandle { access, tls }
    }
}

/// Lets a reload change the running API.
struct ApiHandle {
    access: watch::Sender<Arc<Access>>,
    tls: Option<Tls>,
}

/// Applies a validated reload.
type Prepared = Box<dyn FnOnce()>;

impl ApiHandle {
    /// Does everything that can fail up front, so that a failed reload changes nothing.
    fn prepare(&self, config: &ApiConfig) -> Result<Prepared, String> {
        Tls::can_become(self.tls.as_ref(), config.tls.as_ref())?;
        let new = Access::new(config).map_err(|error| error.to_string())?;
        let (own, tls, access) = (self.tls.clone(), config.tls.clone(), self.access.clone());
        Ok(Box::new(move || {
            if let (Some(own), Some(new)) = (own, tls) {
                own.replace(new.config);
            }
            access.send_replace(Arc::new(new));
        }))
    }
}
