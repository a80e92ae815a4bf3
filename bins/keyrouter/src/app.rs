//! From a configuration to a running daemon, and back to an orderly end.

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
use crate::metrics::Metrics;
use crate::server::{Client, ReloadableConfig, Shared, Worker, refuse};
use crate::services::watch::{POLL_INTERVAL, watch};
use crate::services_file::{ServicesFile, lock};
use crate::{confirm, diff, lookup};

/// Runs the daemon until it is stopped, or a subcommand.
///
/// # Errors
/// What kept it from starting, or what the subcommand could not do, in one sentence.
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
    let control = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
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
        if config.watch || !lock(&services_file).reloader().status().is_loaded() {
            tokio::spawn(follow(services_file.clone(), config.watch));
        }
        let apply = |new: Config, _: &Values| apply(&new, &shared, tls.as_ref(), &services_file);
        // The file of services speaks for itself: it is read whatever the configuration is like.
        lifecycle.run_and(apply, || lock(&services_file).read()).await;
    });
    drop(inside);
    // A disk that hangs must not delay the shutdown.
    control.shutdown_background();
    for thread in threads {
        thread.join().map_err(|_| Failure::running("a worker thread panicked"))??;
    }
    Ok(())
}

/// Takes the file of services whenever its content changes; unless `always`, only until there are services.
async fn follow(services_file: Arc<Mutex<ServicesFile>>, always: bool) {
    let (path, last_read) = {
        let services_file = lock(&services_file);
        (services_file.reloader().path().to_owned(), services_file.reloader().last_read())
    };
    let max_size = {
        let services_file = services_file.clone();
        move || lock(&services_file).max_size()
    };
    watch(path, last_read, max_size, POLL_INTERVAL, move |read| {
        tokio::task::block_in_place(|| {
            let mut services_file = lock(&services_file);
            // SIGHUP may have brought them.
            if always || !services_file.reloader().status().is_loaded() {
                services_file.take(read);
            }
            always || !services_file.reloader().status().is_loaded()
        })
    })
    .await;
}

/// What can fail comes first, so that a refusal leaves everything as it was.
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

/// One thread per listener, each with a runtime and connections of its own.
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
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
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
            // As above: `/confirm-empty` reads the file, too.
            runtime.shutdown_background();
            ended
        };
        threads.push(std::thread::Builder::new().name(format!("worker-{number}")).spawn(run)?);
    }
    Ok(threads)
}

fn look_up(start: &Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let values = start.loaded.values();
    let min: i64 = values.integer(key!("min"));
    let argument = |name| start.arguments.get(name).unwrap_or_default();
    lookup::run(
        &start.config.services,
        &start.config.reading,
        argument("service"),
        argument("key").as_bytes(),
        (min, values.opt_integer(key!("max")).unwrap_or(min.max(1))),
        &mut std::io::stdout().lock(),
    )
}

fn compare(start: &Start<Config>) -> anyhow::Result<()> {
    start.one_shot();
    let values = start.loaded.values();
    let argument = |name| PathBuf::from(start.arguments.get(name).unwrap_or_default());
    diff::run(
        &argument("old"),
        &argument("new"),
        &start.config.reading,
        values.integer(key!("keys")),
        values.switch(key!("json")),
        &mut std::io::stdout().lock(),
    )
}
