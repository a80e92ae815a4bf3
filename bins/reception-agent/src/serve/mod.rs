//! `serve`: the per-host agent that local programs use over HTTP.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`api`] | the HTTP API |
//! | [`watched_lists`] | lists that are kept up to date |
//! | [`registrations`], [`candidates`] | records held for callers; [`keyed_tasks`]: one task for each |
//! | [`sync_tasks`] | the tasks of `[[render]]` and `[[spawn]]`, and their lists |

pub mod api;
pub mod candidates;
pub mod keyed_tasks;
pub mod metrics;
pub mod registrations;
pub mod sync_tasks;
mod watched_leaders;
pub mod watched_lists;

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use daemon::drain::{self, Drain};
use daemon::http::{Buffer, Guard, Listener, Peer, Server, bind};
use daemon::lifecycle::Lifecycle;
use daemon::log::log_listening;
use daemon::readiness::ConditionHandle;
use daemon::tls::Tls;
use daemon::{Failure, Start};
use http::Request;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use tokio::sync::{Semaphore, watch};

use crate::config::{Config, ServeConfig};
use crate::outage_log::{self, OutageLog};
use api::{Api, Caller};
use candidates::Candidates;
use keyed_tasks::KeyedTasks;
use metrics::Counters;
use registrations::Registrations;
use sync_tasks::SyncTasks;
use watched_lists::WatchedLists;

/// Interval between checks for idle and stale lists.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Serves until shutdown.
///
/// # Errors
/// A startup failure.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    let Some(serve) = &start.config.serve else {
        return Err(Failure::usage("the serve subcommand is required").into());
    };
    check_data_dir(serve)?;

    // Each caller needs a connection, and so does each list watched in etcd or Consul.
    daemon::files::raise_limit();
    let runtime = threads::runtime(2)?;
    let ended = runtime.block_on(async {
        let listener = bind(&serve.api)?;
        let tls = Tls::of(serve.tls.as_ref());
        let lifecycle = Lifecycle::new(&start)?;
        let (guard, watched) = watch::channel(serve.guard.clone());
        let api = Arc::new(open(&start.config, serve, &lifecycle, watched));
        let mut sync_tasks = SyncTasks::start(&api.lists, serve.data_dir.path.clone(), &lifecycle);
        sync_tasks
            .apply(serve.render.clone(), serve.spawn.clone())
            .map_err(|error| Failure::code(error.exit_code(), error.to_string()))?;
        tokio::spawn(monitor(api.clone(), lifecycle.readiness.condition("backend", false)));
        listen(listener, serve, &api, &lifecycle, tls.as_ref());
        let sync_tasks = Arc::new(Mutex::new(Some(sync_tasks)));
        tokio::spawn(end(sync_tasks.clone(), lifecycle.drain.clone(), lifecycle.drain.guard()));
        let targets = ReloadTargets { guard, tls, sync_tasks };
        lifecycle.run(|new: Config, _| targets.apply(new)).await;
        Ok(())
    });
    runtime.shutdown_background();
    ended
}

/// Only a `[[spawn]]` uses the directory.
fn check_data_dir(serve: &ServeConfig) -> Result<(), Failure> {
    if serve.spawn.is_empty() { Ok(()) } else { serve.data_dir.check_none_is_left_behind() }
}

fn open(config: &Config, serve: &ServeConfig, lifecycle: &Lifecycle, guard: watch::Receiver<Guard>) -> Api {
    let (client, bounds, counters) = (config.client.clone(), serve.bounds, Counters::default());
    lifecycle
        .metrics
        .register(|registry| counters.register(registry.sub_registry_with_prefix("reception_agent")));
    let permits = Arc::new(Semaphore::new(bounds.registrations.min(Semaphore::MAX_PERMITS)));
    let drain = lifecycle.drain.clone();
    let (timeout, terms) = (config.timeout, config.terms(Duration::ZERO));
    let registration_tasks = KeyedTasks::new(permits.clone(), drain.clone());
    let candidate_tasks = KeyedTasks::new(permits, drain.clone());
    let registrations =
        Registrations::new(registration_tasks, client.clone(), timeout, drain.clone(), counters.clone());
    Api {
        lists: WatchedLists::new(client.clone(), bounds.watch_idle, bounds.watches),
        registrations: registrations.clone(),
        candidates: Candidates::new(
            candidate_tasks,
            client.clone(),
            registrations,
            terms,
            timeout,
            drain.clone(),
            counters.clone(),
        ),
        client,
        has_given_store: serve.has_given_store,
        guard,
        body: serve.body,
        buffer: Buffer::default(),
        bounds,
        streams: Arc::new(Semaphore::new(bounds.streams.min(Semaphore::MAX_PERMITS))),
        polls: Arc::new(Semaphore::new(bounds.polls.min(Semaphore::MAX_PERMITS))),
        ttl: config.ttl,
        timeout,
        counters,
        drain,
    }
}

fn listen(listener: Listener, serve: &ServeConfig, api: &Arc<Api>, lifecycle: &Lifecycle, tls: Option<&Tls>) {
    let local = listener.addr();
    log_listening("api", local);
    let server = Server::new(listener, serve.limits.clone(), lifecycle.drain.clone()).with_tls(tls.cloned());
    let (api, admin) = (api.clone(), lifecycle.admin.clone());
    let make = move |peer: &Peer| {
        let (api, admin) = (api.clone(), admin.clone());
        let has_certificate = peer.tls.as_ref().is_some_and(|tls| tls.certificate.is_some());
        let caller = Caller { peer: peer.addr, local, has_certificate, connection: peer.connection };
        service_fn(move |request: Request<Incoming>| {
            let (api, admin) = (api.clone(), admin.clone());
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
}

/// Stops the file and proxy tasks at shutdown. The guard makes shutdown wait for them.
async fn end(sync_tasks: Arc<Mutex<Option<SyncTasks>>>, drain: Drain, _guard: drain::Guard) {
    drain.draining().await;
    let sync_tasks = sync_tasks.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(sync_tasks) = sync_tasks {
        sync_tasks.end(&drain).await;
    }
}

/// Drops idle lists, and reports the state of the others.
async fn monitor(api: Arc<Api>, condition: ConditionHandle) {
    let (begin, mut failures) = (tokio::time::Instant::now(), OutageLog::default());
    let outages = api.client.outages();
    loop {
        api.lists.sweep();
        let health = api.lists.health();
        let count = |number: usize| i64::try_from(number).unwrap_or(i64::MAX);
        api.counters.watches.set(count(health.watched));
        api.counters.stale.set(count(health.stale));
        api.counters.unreadable.set(count(api.client.unreadable()));
        api.counters.instances.set(count(api.registrations.count()));
        api.counters.candidates.set(count(api.candidates.count()));
        let outage = outages.borrow().clone();
        api.counters.outages.inc_by(outage.count - api.counters.outages.get());
        api.counters.reachable.set(i64::from(health.reached && outage.why.is_none()));
        let detail = match &health.why {
            None if !health.reached => "the store has not responded yet".to_owned(),
            None => format!("{} lists are up to date", health.watched),
            Some(why) => format!("{} of {} lists are stale: {why}", health.stale, health.watched),
        };
        condition.set(health.reached && health.why.is_none(), detail);
        outage_log::log(failures.update(begin.elapsed(), health.why), "reading lists");
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The parts that a reload changes.
struct ReloadTargets {
    guard: watch::Sender<Guard>,
    tls: Option<Tls>,
    /// `None` once shutdown has begun.
    sync_tasks: Arc<Mutex<Option<SyncTasks>>>,
}

impl ReloadTargets {
    /// Fallible steps come first, so that a rejected reload changes nothing.
    fn apply(&self, new: Config) -> Result<(), String> {
        let Some(serve) = new.serve else { return Ok(()) };
        check_data_dir(&serve).map_err(|failure| failure.to_string())?;
        Tls::can_become(self.tls.as_ref(), serve.tls.as_ref())?;
        let mut sync_tasks = self.sync_tasks.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(sync_tasks) = sync_tasks.as_mut() {
            sync_tasks.apply(serve.render, serve.spawn).map_err(|error| error.to_string())?;
        }
        if let (Some(tls), Some(new)) = (&self.tls, serve.tls) {
            tls.replace(new.config);
        }
        self.guard.send_replace(serve.guard);
        Ok(())
    }
}
