//! The wrapper's process. It has one thread, and leaves what blocks to others.
//!
//! The `router` gives each request to `forward`, which passes it to the service, or to `control`, which carries out the
//! proxy's commands. Those start and stop the `service`, and `refill` it.

mod answer;
mod control;
mod forward;
mod refill;
mod responses;
mod router;
mod service;
mod spool;
mod upstream;
mod writes;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use daemon::drain::Drain;
use daemon::http::{Limits, Server, bind};
use daemon::lifecycle::Lifecycle;
use daemon::readiness::ConditionHandle;
use daemon::settings::Address;
use daemon::tls::Tls;
use http_body::Body;
use http1::BoxError;
use tokio::sync::watch;

use self::refill::Copies;
use self::router::Router;
use self::service::Run;
use crate::Keys;
use crate::directory::Directory;
use crate::protocol::{Data, Id, Report, Service};

/// Each request takes up to this many descriptors: two connections, and two files for its bodies.
const DESCRIPTORS_PER_REQUEST: usize = 4;

type AnyBody = Pin<Box<dyn Body<Data = Bytes, Error = BoxError>>>;

/// The settings of a wrapper.
#[derive(Debug, Clone)]
pub struct Config {
    /// Where proxies and other wrappers reach it.
    pub listen: Address,
    /// Where the service listens, as `HOST:PORT`.
    pub service: String,
    /// The directory with all of the service's data.
    pub data: PathBuf,
    /// From the secret.
    pub keys: Keys,
    /// The service syncs its files before it responds, so the wrapper need not.
    pub service_syncs: bool,
    /// See [`Report::version`].
    pub version: Option<String>,
    /// How long a stop waits for the writes in flight.
    pub drain_timeout: Duration,
    /// How long it then waits for the service.
    pub stop_timeout: Duration,
}

/// What a command can be meant for.
#[derive(Debug, Clone, Copy)]
struct State {
    id: Id,
    service: Service,
    data: Data,
}

struct Wrapper {
    config: Config,
    command: Vec<String>,
    /// A reload replaces them.
    keys: RefCell<Keys>,
    directory: Arc<Directory>,
    state: watch::Sender<State>,
    /// From a start until all of the service's processes have ended.
    run: RefCell<Option<Rc<Run>>>,
    /// Held by each command that depends on the state.
    commands: tokio::sync::Mutex<()>,
    copies: Copies,
    resists_stop: Cell<bool>,
    condition: ConditionHandle,
    drain: Drain,
    /// Why the wrapper ends, unless it was told to.
    failure: RefCell<Option<anyhow::Error>>,
}

/// Runs `command` whenever a proxy admits it, until the lifecycle ends. `keys_of` finds the keys in reloaded settings.
///
/// # Errors
/// If the address or the directory cannot be used, or the service does not start.
pub async fn run<C: daemon::settings::Config>(
    config: Config,
    command: Vec<String>,
    mut lifecycle: Lifecycle,
    keys_of: impl Fn(C) -> Option<Keys>,
) -> anyhow::Result<()> {
    let descriptors = daemon::files::raise_limit().unwrap_or(usize::MAX);
    let listener = bind(&config.listen)?;
    let wrapper = Rc::new(Wrapper::open(config, command, &lifecycle)?);
    daemon::log::log_listening("wrapper", listener.addr());
    tracing::info!(dir = %wrapper.directory.root().display(), "the service starts when the proxy admits it");

    let tls = Tls::new(wrapper.config.keys.server_config());
    let server = Server::new(listener, limits(descriptors), lifecycle.drain.clone());
    let server = server.with_tls(Some(tls.clone())).accepting_plain();
    let router = Router::new(wrapper.clone(), lifecycle.admin.clone());

    lifecycle.own_end = wrapper.config.stop_timeout;
    let reload = |config: C, _: &_| {
        let keys = keys_of(config).ok_or("the settings of the wrapper are missing")?;
        tls.replace(keys.server_config());
        wrapper.keys.replace(keys);
        Ok(())
    };

    let served = async {
        let served = server.serve_local(move |peer| router.for_peer(peer)).await;
        wrapper.drain.begin();
        served
    };
    let (served, (), ()) = tokio::join!(served, wrapper.stop_at_the_end(), lifecycle.run(reload));

    served.context("the wrapper's listener has failed")?;
    wrapper.failure.take().map_or(Ok(()), Err)
}

/// The proxy has applied its own limits to each request, and decides how long its clients may take.
fn limits(descriptors: usize) -> Limits {
    let mut limits = Limits::new(descriptors / DESCRIPTORS_PER_REQUEST);
    limits.max_head_bytes = 1 << 20;
    limits.max_headers = 1024;
    limits.send_timeout = Duration::from_hours(1);
    limits
}

impl Wrapper {
    fn open(config: Config, command: Vec<String>, lifecycle: &Lifecycle) -> anyhow::Result<Self> {
        let directory = Directory::open(&config.data)?;
        let state = State { id: Id::random(), service: Service::Stopped, data: directory.inspect()? };

        // The proxy may be started only once the wrappers are ready, so they must not wait for it.
        let condition = lifecycle.readiness.condition("service", false);
        condition.set(false, describe(state.service));

        Ok(Self {
            command,
            keys: config.keys.clone().into(),
            directory: Arc::new(directory),
            state: watch::Sender::new(state),
            run: RefCell::default(),
            commands: tokio::sync::Mutex::default(),
            copies: Copies::default(),
            resists_stop: Cell::new(false),
            condition,
            drain: lifecycle.drain.clone(),
            failure: RefCell::default(),
            config,
        })
    }

    fn state(&self) -> State {
        *self.state.borrow()
    }

    fn set_state(&self, service: Service, data: Data) {
        self.state.send_replace(State { id: Id::random(), service, data });
        self.condition.set(service == Service::Running, describe(service));
    }

    fn report(&self) -> Report {
        let State { id, service, mut data } = self.state();
        if let (Data::Recorded(recorded), Some(run)) = (&mut data, &*self.run.borrow()) {
            recorded.progress = run.writes.borrow().progress();
        }

        Report {
            state: id,
            service,
            data,
            version: self.config.version.clone(),
            resists_stop: self.resists_stop.get(),
            fetched: self.copies.fetched(),
        }
    }

    /// Works on the directory, on another thread.
    async fn on_disk<T: Send + 'static>(&self, work: impl FnOnce(&Directory) -> T + Send + 'static) -> T {
        let directory = self.directory.clone();
        threads::blocking(move || work(&directory)).await
    }

    /// Ends the wrapper, so that its supervisor shows what it would show for the service alone.
    fn fail(&self, error: anyhow::Error) {
        self.failure.borrow_mut().get_or_insert(error);
        self.drain.begin();
    }

    async fn stop_at_the_end(&self) {
        let _busy = self.drain.guard();
        self.drain.draining().await;
        self.stop_service().await;
    }
}

fn describe(service: Service) -> &'static str {
    match service {
        Service::Stopped => "it waits for the proxy: see `spawn-proxy status` there",
        Service::Starting => "it has been started, and does not listen yet",
        Service::Running => "it runs",
        Service::Stopping => "it is being stopped",
    }
}
