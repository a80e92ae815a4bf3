//! Daemon startup and graceful shutdown, and subcommand dispatch.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use arc_swap::ArcSwap;
use daemon::http::{Buffer, Exchanges, Listener, Peer, Server, bind_per_core};
use daemon::lifecycle::Lifecycle;
use daemon::log::log_listening;
use daemon::settings::{Values, key};
use daemon::tls::Tls;
use daemon::{Failure, Start};

use crate::config::Config;
use crate::key_file::KeyFile;
use crate::metrics::Metrics;
use crate::server::{Client, ReloadableConfig, Shared, Worker, refuse};
use crate::services::watch::{POLL_INTERVAL, watch};
use crate::services_file::{ServicesFile, lock};
use crate::{confirm, diff, lookup};

/// Runs a subcommand, or the daemon until it is stopped.
///
/// # Errors
/// Startup or the subcommand failed.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    match start.subcommand {
        Some("lookup") => look_up(&start),
        Some("diff") => compare(&start),
        Some("confirm-empty") => {
            start.one_shot();
            confirm::run(&start, start.arguments.all("service"), &mut std::io::stdout().lock())
        }
        _ => serve(&start),
    }
}

fn serve(start: &Start<Config>) -> anyhow::Result<()> {
    let config = &start.config;
    let control = threads::runtime(1)?;
    let inside = control.enter();
    let listeners = bind_per_core(&config.address, config.workers)?;
    let tls = Tls::of(config.tls.as_ref());
    let reloadable = ReloadableConfig::read(config).map_err(Failure::configuration)?;
    let lifecycle = Lifecycle::new(start)?;
    let services_file = ServicesFile::new(config, &lifecycle);
    let catalog = services_file.catalog();
    let services_file = Arc::new(Mutex::new(services_file));
    let shared = Arc::new(Shared {
        catalog,
        services_file: services_file.clone(),
        reloadable: ArcSwap::from_pointee(reloadable),
        buffer: Buffer::default(),
        metrics: Metrics::default(),
        admin: lifecycle.admin.clone(),
    });
    lifecycle.metrics.register(|registry| {
        let registry = registry.sub_registry_with_prefix("keyrouter");
        shared.metrics.register(registry, shared.catalog.clone(), shared.buffer.clone());
    });
    lock(&services_file).read();
    let threads = listen(listeners, config, &lifecycle, &shared, tls.as_ref())?;
    control.block_on(async {
        tokio::spawn(follow(services_file.clone()));
        let apply = |new: Config, _: &Values| apply(&new, &shared, tls.as_ref(), &services_file);
        // Reload the services file even if the new configuration is invalid.
        lifecycle.run_and(apply, || lock(&services_file).read()).await;
    });
    drop(inside);
    // A hung disk must not delay shutdown.
    control.shutdown_background();
    for thread in threads {
        thread.join().map_err(|_| Failure::running("a worker thread panicked"))??;
    }
    Ok(())
}

/// Reloads the services file when its content changes, for as long as that is wanted.
async fn follow(services_file: Arc<Mutex<ServicesFile>>) {
    let (source, last_read) = {
        let services_file = lock(&services_file);
        (services_file.reloader().source().clone(), services_file.reloader().last_read())
    };
    let interest = || lock(&services_file).interest();
    let take = |change| tokio::task::block_in_place(|| lock(&services_file).take(change));

    watch(source, last_read, interest, POLL_INTERVAL, take).await;
}

/// Applies a reloaded configuration. Fallible steps come first, so that a failure changes nothing.
fn apply(
    new: &Config,
    shared: &Shared,
    tls: Option<&Tls>,
    services_file: &Mutex<ServicesFile>,
) -> Result<(), String> {
    Tls::can_become(tls, new.tls.as_ref())?;
    let reloadable = ReloadableConfig::read(new)?;
    if let (Some(tls), Some(new)) = (tls, &new.tls) {
        tls.replace(new.config.clone());
    }
    shared.reloadable.store(Arc::new(reloadable));
    lock(services_file).set_options(new.reading);
    Ok(())
}

/// Starts one thread per listener, each with its own runtime and connections.
fn listen(
    listeners: Vec<Listener>,
    config: &Config,
    lifecycle: &Lifecycle,
    shared: &Arc<Shared>,
    tls: Option<&Tls>,
) -> anyhow::Result<Vec<JoinHandle<std::io::Result<()>>>> {
    if let Some(first) = listeners.first() {
        log_listening("api", first.addr());
    }
    let mut threads = Vec::new();
    for (number, listener) in listeners.into_iter().enumerate() {
        let own = listener.addr().ip();
        let server =
            Server::new(listener, config.limits.clone(), lifecycle.drain.clone()).with_tls(tls.cloned());
        let runtime = threads::local_runtime()?;
        let shared = shared.clone();
        let run = move || {
            let worker = Rc::new(Worker::new(shared));
            let make = move |peer: &Peer| {
                let (worker, client) = (worker.clone(), Client::new(peer, own));
                let answer = move |request| {
                    let worker = worker.clone();
                    async move { worker.answer(client, request).await }
                };
                Exchanges::new(answer, refuse)
            };
            let ended = tokio::task::LocalSet::new().block_on(&runtime, server.serve_local(make));
            // Do not wait for a hung disk: `/confirm-empty` also reads the file.
            runtime.shutdown_background();
            ended
        };
        threads.push(threads::spawn(format!("worker-{number}"), run)?);
    }
    Ok(threads)
}

fn look_up(start: &Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let values = start.loaded.values();
    let min: i64 = values.integer(key!("min"));
    let argument = |name| start.arguments.get(name).unwrap_or_default();
    let keys = match argument("key") {
        "-" => lookup::Keys::File(KeyFile::open("-")?),
        key => lookup::Keys::One(key.as_bytes()),
    };
    lookup::run(
        &start.config.services,
        &start.config.reading,
        argument("service"),
        keys,
        (min, values.opt_integer(key!("max")).unwrap_or(min.max(1))),
        &mut std::io::stdout().lock(),
    )
}

fn compare(start: &Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let values = start.loaded.values();
    let argument = |name| PathBuf::from(start.arguments.get(name).unwrap_or_default());
    diff::run(
        [&argument("old"), &argument("new")],
        &start.config.reading,
        diff::Keys::open(&values.text(key!("keys")))?,
        values.switch(key!("json")),
        &mut std::io::stdout().lock(),
        &mut std::io::stderr(),
    )
}
