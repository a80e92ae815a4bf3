//! Runs a daemon from its start to its shutdown: signals, reloads and the drain.
use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

use crate::admin::Admin;
use crate::cli::Start;
use crate::drain::Drain;
use crate::host::Host;
use crate::log::LogControl;
use crate::metrics::{Metrics, ReloadState};
use crate::readiness::Readiness;
use crate::settings::{Config, Loaded, Values, changed_at_start, key, lost_protections};
use crate::signals::{Request, Signals};
use crate::systemd::Notifier;

/// A reload that takes longer counts as stuck: the watchdog of the service manager is no longer fed.
const LONGEST_RELOAD: Duration = Duration::from_secs(300);
/// From the end of the drain until the process has ended.
const LAST_STEPS: Duration = Duration::from_secs(5);
/// The pause before a reload that has failed for the time being is repeated.
const RELOAD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Why a daemon did not apply a reloaded configuration.
#[derive(Debug)]
pub enum ReloadError<C> {
    /// Something is wrong with the configuration.
    Rejected(String),
    /// Something else is in the way, such as a full disk. A program that has rendered the file sends only one SIGHUP,
    /// so the reload is repeated until it succeeds or a newer one replaces it.
    Temporary {
        /// What is in the way.
        problem: String,
        /// The configuration, for the next try.
        config: Box<C>,
    },
}

/// A valid configuration that could not be applied yet.
struct PostponedReload<C> {
    loaded: Loaded,
    config: C,
    due: Instant,
}

/// Everything that exists as long as the daemon runs. Created once, before the listeners are opened.
#[derive(Debug)]
pub struct Lifecycle {
    /// Signals the shutdown, and counts work in flight.
    pub drain: Drain,
    /// The conditions behind `/readyz`.
    pub readiness: Readiness,
    /// The registry behind `/metrics`.
    pub metrics: Metrics,
    /// The admin routes.
    pub admin: Admin,
    /// Time allowed for the daemon's own shutdown steps, in addition to `--drain-timeout`. Zero by default.
    pub own_end: Duration,
    loaded: Loaded,
    log: LogControl,
    reloads: ReloadState,
    host: Host,
    signals: Signals,
    notifier: Notifier,
    reload_pending: bool,
}

impl Lifecycle {
    /// Installs the signal handlers: from now on SIGTERM drains the daemon instead of killing it.
    pub fn new<C>(start: &Start<C>) -> std::io::Result<Self> {
        let program = start.loaded.program();
        let (drain, readiness, metrics) = (Drain::new(), Readiness::new(), Metrics::new(program));
        Ok(Self {
            admin: Admin::new(program, readiness.clone(), metrics.clone()),
            reloads: ReloadState::new(&metrics, &readiness),
            loaded: start.loaded.clone(),
            log: start.log.clone(),
            host: start.host.clone(),
            signals: start.host.signals()?,
            notifier: Notifier::from_environment(),
            own_end: Duration::ZERO,
            drain,
            readiness,
            metrics,
            reload_pending: false,
        })
    }

    /// Runs startup work that waits for something external, such as a database. Returns `None` if a shutdown
    /// is requested first.
    pub async fn start<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return Some(done),
                request = self.signals.next() => match request {
                    // The daemon is not running yet: `run` reloads later.
                    Request::Reload => self.reload_pending = true,
                    Request::Drain => return None,
                },
                () = pause(self.notifier.watchdog_interval()) => self.notifier.watchdog(),
            }
        }
    }

    /// Reports readiness to `/readyz` and the service manager, then handles signals until the daemon has
    /// drained. `apply` applies a reloaded configuration, or returns an error message and must then have
    /// changed nothing. It may block: the watchdog is fed for 5 minutes, and signals are still recorded. Any
    /// number of SIGHUPs meanwhile cause one more reload, and SIGTERM takes priority.
    ///
    /// Runs in any tokio runtime with time enabled.
    pub async fn run<C: Config>(self, apply: impl FnMut(C, &Values) -> Result<(), String>) {
        self.run_and(apply, || true).await;
    }

    /// Like `run`, for a daemon that reloads more than its configuration. Each reload ends by calling `also`,
    /// even if the configuration was rejected. `also` returns whether what it read was applied.
    pub async fn run_and<C: Config>(
        self,
        mut apply: impl FnMut(C, &Values) -> Result<(), String>,
        also: impl FnMut() -> bool,
    ) {
        self.handle_signals(|config, values| apply(config, values).map_err(ReloadError::Rejected), also)
            .await;
    }

    /// Like `run`, for a daemon whose reload can [fail for the time being](ReloadError::Temporary).
    pub async fn run_retrying<C: Config>(self, apply: impl FnMut(C, &Values) -> Result<(), ReloadError<C>>) {
        self.handle_signals(apply, || true).await;
    }

    async fn handle_signals<C: Config>(
        mut self,
        mut apply: impl FnMut(C, &Values) -> Result<(), ReloadError<C>>,
        mut also: impl FnMut() -> bool,
    ) {
        let mut postponed = None;
        self.readiness.started();
        self.notifier.ready();
        self.host.started();
        let watchdog = self.notifier.watchdog_interval();
        if std::mem::take(&mut self.reload_pending) {
            self.reload(&mut apply, &mut also, &mut postponed);
        }
        loop {
            let until_retry = postponed.as_ref().map(|reload| reload.due.duration_since(Instant::now()));
            tokio::select! {
                biased;
                // The daemon itself may begin the shutdown, too.
                () = self.drain.draining() => break,
                request = self.signals.next() => match request {
                    Request::Reload => self.reload(&mut apply, &mut also, &mut postponed),
                    Request::Drain => break,
                },
                () = pause(until_retry) => {
                    // Retries may come more often than the watchdog's turn, and start its pause anew.
                    self.notifier.watchdog();
                    self.repeat_reload(&mut apply, &mut postponed);
                }
                () = pause(watchdog) => self.notifier.watchdog(),
            }
        }
        let finish = self.finish();
        let mut finish = std::pin::pin!(finish);
        loop {
            tokio::select! {
                () = &mut finish => break,
                // The watchdog must not kill a daemon that waits for work in flight.
                () = pause(watchdog) => self.notifier.watchdog(),
            }
        }
    }

    /// Reads the configuration again and applies it. If it is rejected, an earlier `postponed` one stays due.
    fn reload<C: Config>(
        &mut self,
        apply: &mut impl FnMut(C, &Values) -> Result<(), ReloadError<C>>,
        also: &mut impl FnMut() -> bool,
        postponed: &mut Option<PostponedReload<C>>,
    ) {
        self.notifier.reloading();
        let notifier = self.notifier.clone();
        let reload = || {
            let read = self.loaded.reload::<C>().map_err(|problems| problems.to_string().replace('\n', "; "));
            let done = read.and_then(|(loaded, config)| self.try_apply(loaded, config, apply, postponed));
            (done, also())
        };
        let (done, all) = notifier.alive_during(LONGEST_RELOAD, reload);
        match done {
            Ok(()) => {
                self.reloads.succeeded();
                if all {
                    tracing::info!("reloaded");
                } else {
                    tracing::warn!(
                        "settings reloaded, but a referenced file was rejected: see the error above"
                    );
                }
            }
            Err(problem) => self.report_failure(&problem),
        }
        self.notifier.ready();
    }

    /// Tries a postponed reload again. The file is not read, because someone may be editing it.
    fn repeat_reload<C>(
        &mut self,
        apply: &mut impl FnMut(C, &Values) -> Result<(), ReloadError<C>>,
        postponed: &mut Option<PostponedReload<C>>,
    ) {
        let Some(PostponedReload { loaded, config, .. }) = postponed.take() else { return };
        let notifier = self.notifier.clone();

        match notifier.alive_during(LONGEST_RELOAD, || self.try_apply(loaded, config, apply, postponed)) {
            Ok(()) => {
                self.reloads.succeeded();
                tracing::info!("reloaded");
            }
            Err(problem) if postponed.is_some() => tracing::debug!("reload failed again: {problem}"),
            Err(problem) => self.report_failure(&problem),
        }
    }

    fn report_failure(&self, problem: &str) {
        self.reloads.failed(problem);
        tracing::error!("reload failed, keeping the previous configuration: {problem}");
    }

    fn try_apply<C>(
        &mut self,
        loaded: Loaded,
        config: C,
        apply: &mut impl FnMut(C, &Values) -> Result<(), ReloadError<C>>,
        postponed: &mut Option<PostponedReload<C>>,
    ) -> Result<(), String> {
        match apply(config, loaded.values()) {
            Ok(()) => {
                *postponed = None;
                self.adopt(loaded);
                Ok(())
            }
            Err(ReloadError::Rejected(problem)) => Err(problem),
            Err(ReloadError::Temporary { problem, config }) => {
                *postponed = Some(PostponedReload {
                    loaded,
                    config: *config,
                    due: Instant::now() + RELOAD_RETRY_DELAY,
                });
                Err(format!("{problem}; retrying until it succeeds"))
            }
        }
    }

    /// Takes over the settings that the daemon has applied.
    fn adopt(&mut self, loaded: Loaded) {
        for key in changed_at_start(self.loaded.values(), loaded.values()) {
            tracing::warn!("'{key}' was changed: it takes effect after a restart");
        }
        // Before the new log level applies, which might hide it.
        for warning in lost_protections(self.loaded.values(), loaded.values()) {
            tracing::warn!("{warning}");
        }
        self.log.apply(loaded.values());
        for warning in loaded.warnings() {
            tracing::warn!("{warning}");
        }
        self.loaded = loaded;
    }

    /// Shutdown: fails `/readyz`, waits for `drain-delay`, stops accepting, waits for work in flight, and drops the
    /// rest.
    async fn finish(&self) {
        let values = self.loaded.values();
        let (delay, timeout) = (values.duration(key!("drain-delay")), values.duration(key!("drain-timeout")));
        let timeout = timeout.saturating_add(self.own_end);
        self.readiness.draining();
        self.notifier.stopping(delay.saturating_add(timeout).saturating_add(LAST_STEPS));
        tracing::info!(timeout_ms = timeout.as_millis() as u64, "draining");
        if !self.drain.is_draining() {
            pause_for(delay).await;
        }
        self.drain.begin();
        if !self.drain.wait_idle(timeout).await {
            tracing::warn!(
                in_flight = self.drain.in_flight(),
                "drain timed out: dropping the remaining work"
            );
        }
        self.drain.expire();
        // Give tasks that see the expiry a moment to be dropped. This is not a second deadline.
        self.drain.wait_idle(Duration::from_millis(200)).await;
        tracing::info!("drained");
    }
}

async fn pause(interval: Option<Duration>) {
    match interval {
        Some(interval) => tokio::time::sleep(interval).await,
        None => std::future::pending().await,
    }
}

async fn pause_for(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}
