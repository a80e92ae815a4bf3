//! `run`: contends for the lease, and runs the command while it holds the lease.

pub mod address;
pub mod child;
mod current_child;
pub mod event_loop;
pub mod messages;
pub mod progress;
pub mod state_machine;
pub mod status;
pub mod step_down;
pub mod terminal;
pub mod timetable;
mod unread;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use daemon::drain::Drain;
use daemon::forward::Forwarded;
use daemon::lifecycle::Lifecycle;
use daemon::log::log_listening;
use daemon::settings::Values;
use daemon::signals::{Request, Signals};
use daemon::{Failure, Start};
use gone::clock::Timer;
use gone::message::stdin::Form;
use gone::message::{Inbox, InboxOptions, PublishedKey};
use gone::{Keeper, Options};
use managed_service::{Managed, Plan, Proof, Service};
use runner::api::{Api, BoundApi, Routes};
use runner::lease::check_expiry_conflict;
use runner::service::Condition;
use runner::will::Will;
use supervise::Io;
use tokio::sync::watch;

use crate::config::{Call, Config, ReloadableConfig, RunConfig, Scheduled};
use crate::{fencing, preflight};
use child::ChildCommand;
use event_loop::{EventLoop, StdinMessages};
use progress::Progress;
use state_machine::StateMachine;
use status::RunnerStatus;
use terminal::Foreground;
use timetable::{LedgerNote, Timetable};

/// How long the API keeps serving after the child has exited.
const API_DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// How long the event loop may take beyond the child's grace.
const SHUTDOWN_MARGIN: Duration = Duration::from_secs(1);

/// Runs until it is stopped, or until the child exits with `--on-exit exit`.
///
/// # Errors
/// Why it did not start, or the child's exit code with `--on-exit exit`.
pub fn run(start: &Start<Call>, config: &Config) -> anyhow::Result<()> {
    let (Some(id), Some(run)) = (&config.id, &config.run) else {
        return Err(Failure::usage("--id is required").into());
    };
    // Otherwise this host could hold the lease for days before anybody noticed.
    if let (Some(_), Service::Command(words)) = (&run.scheduled, &run.service) {
        preflight::require_program(&words[0])?;
    }
    if !run.ignores_fencing {
        fencing::keep_job_killable()?;
    }
    let open_files = runner::command::raise_open_files();
    let runtime = threads::runtime(2)?;
    let ended = runtime.block_on(async {
        let mut lifecycle = Lifecycle::new(start)?;
        let forwarded = Forwarded::install()?;
        let Some(taken_over) = lifecycle.start(take_over(id.to_string(), run)).await else { return Ok(None) };
        let (managed, condition) = taken_over?;
        supervise::reap_orphans()?;
        let published_key = (config.key.is_none() && !config.compat).then(PublishedKey::generate);
        let opening = open_inbox(config, run, published_key.as_ref());
        let Some(inbox) = lifecycle.start(opening).await else { return Ok(None) };
        let inbox = Arc::new(inbox?);

        let form = run.form.filter(|_| !managed.launch.is_driver);
        let command = ChildCommand {
            launch: managed.launch.clone(),
            id: id.as_str().to_owned(),
            expiry: run.timing.expiry,
            grace: run.timing.grace,
            stop_grace: run.stop_grace,
            open_files,
            stdin: if form.is_some() { Io::Pipe } else { Io::Null },
            acknowledges: run.child_acknowledges && form.is_some(),
            scheduled_for: None,
            will: None,
        };
        let proof = managed.proof();
        RunSetup { config, run, command, proof, form, condition, inbox, published_key, forwarded }
            .serve(lifecycle)
            .await
    });
    // Blocking work that hangs on a disk or a resolver must not delay the exit.
    runtime.shutdown_background();
    match ended? {
        None | Some(0) => Ok(()),
        Some(code) => Err(Failure::code(code, format!("the command exited with code {code}")).into()),
    }
}

/// From here on, units and containers of the service run only under the lease.
async fn take_over(id: String, run: &RunConfig) -> anyhow::Result<(Managed, watch::Receiver<Condition>)> {
    let service = run.service.clone();
    let ignores_fencing = run.ignores_fencing;
    let managed = threads::blocking(move || {
        let options = managed_service::Options { owner: "gone", id: &id, ..Default::default() };
        let plan = Plan::new(&service, &options)?;
        if !ignores_fencing {
            fencing::require_fenced(plan.unfenced().first())?;
        }
        plan.install()
    });
    let managed = managed.await?;

    let (condition, _) = runner::service::inspect(&managed, Arc::new(Path::to_owned)).await;
    Ok((managed, condition))
}

async fn open_inbox(
    config: &Config,
    run: &RunConfig,
    published_key: Option<&PublishedKey>,
) -> anyhow::Result<Inbox> {
    let listen = match run.listen {
        Some(addr) => address::with_ipv4_fallback(addr),
        None => SocketAddr::new(address::address_towards_lock(&config.lock.address()).await, 0),
    };
    let options = InboxOptions {
        listen: format!("tcp://{listen}"),
        encryption: config.encryption().or_published(published_key)?,
        limits: run.limits,
        compat: config.compat,
    };
    Inbox::listen(options).await.context("cannot listen for messages")
}

/// Everything needed to contend for the lease.
struct RunSetup<'a> {
    config: &'a Config,
    run: &'a RunConfig,
    command: ChildCommand,
    proof: Option<Proof>,
    /// The format of messages, if the child takes any.
    form: Option<Form>,
    condition: watch::Receiver<Condition>,
    inbox: Arc<Inbox>,
    published_key: Option<PublishedKey>,
    forwarded: Forwarded,
}

impl RunSetup<'_> {
    /// Contends until it is stopped. Returns the child's exit code with `--on-exit exit`.
    async fn serve(self, mut lifecycle: Lifecycle) -> anyhow::Result<Option<u8>> {
        let Self { config, run, mut command, proof, form, condition, inbox, published_key, forwarded } = self;
        let bound = inbox
            .endpoint()
            .trim_start_matches("tcp://")
            .parse()
            .context("cannot parse the address of the message listener")?;
        log_listening("link", bound);
        let address = address::advertised_endpoint(run.advertise.as_ref(), bound);
        let options =
            Options { timing: run.timing, address: address.clone(), fresh: run.fresh, compat: config.compat };
        let mut contender =
            Keeper::new(config.lock.clone(), &command.id, options)?.stop_within(run.stop_grace);
        if let Some(key) = &published_key {
            contender = contender.publishing(key);
        }
        let api = config.api.as_ref().map(BoundApi::new).transpose()?;
        let timer = Arc::new(Timer::new().context("cannot create a timer")?);
        let (reloadable, watched) = watch::channel(run.reloadable.clone());

        let handle = contender.start()?;
        command.will = Will::make(&run.lock_url, &handle, proof);
        let states = handle.watch();
        let runner_status = RunnerStatus::new(&command.id, &address, states.clone());
        lifecycle.metrics.register(|registry| {
            runner_status.metrics.register(registry.sub_registry_with_prefix("gone_runner"));
        });
        tokio::spawn(runner_status.clone().follow(lifecycle.readiness.condition("lease", false)));
        tokio::spawn(status::watch_outages(runner_status.metrics.clone(), handle.outages()));
        let api_drain = Drain::new();
        let api = api.map(|api| {
            let routes = StatusRoute {
                runner_status: runner_status.clone(),
                inbox: inbox.clone(),
                condition: condition.clone(),
            };
            api.serve(Arc::new(routes), lifecycle.admin.clone(), api_drain.clone())
        });
        let (runner, drain) = (StateMachine::new(run.reloadable.policy), lifecycle.drain.clone());
        let step_downs = Some(step_down::requests(&inbox, &handle, &command.id, run.timing.expiry));
        let progress = Progress::default();
        step_down::report_progress(&inbox, &handle, &command.id, progress.clone(), watched.clone());
        let inbox_to_close = inbox.clone();
        let messages = Some(StdinMessages { inbox, form, timer });
        let timetable = timetable(config, run, &runner_status, &progress);
        let store_check = timetable.is_some().then(|| {
            tokio::spawn(timetable::refuse_evicting_store(config.lock.clone(), config.timeout, drain.clone()))
        });
        let event_loop = EventLoop {
            handle,
            runner,
            command,
            messages,
            step_downs,
            progress: if timetable.is_some() { Progress::default() } else { progress },
            last_success: None,
            last_exit: None,
            timetable,
            at_most: run.scheduled.as_ref().and_then(|scheduled| scheduled.at_most),
            runner_status,
            reloadable: watched,
            drain,
            forwarded,
        };
        // The drain is complete when the child is dead and the lease released.
        lifecycle.own_end = run.stop_grace + SHUTDOWN_MARGIN;
        let (drain, running) = (lifecycle.drain.clone(), lifecycle.drain.guard());
        let driven = tokio::spawn(async move {
            let code = event_loop.run().await;
            // With `--on-exit exit`, the runner exits with the child.
            drain.begin();
            drop(running);
            code
        });
        let (foreground, hung_up) = (Foreground::now(), lifecycle.drain.clone());
        let apply = move |new: Call, _: &Values| reload(&new, &reloadable, api.as_ref());
        // Checked after every SIGHUP and not in `apply`, which a failed reload skips.
        let end_with_terminal = move || {
            if foreground.is_closed() {
                tracing::info!("the terminal was closed: shutting down");
                hung_up.begin();
            }
            true
        };
        lifecycle.run_and(apply, end_with_terminal).await;
        // Waits even for a child that is stuck in the kernel.
        let code = tokio::select! {
            code = driven => code.context("the runner's event loop failed")?,
            () = another_signal(Signals::install()?) => end_at_once(),
        };
        api_drain.begin();
        api_drain.wait_idle(API_DRAIN_TIMEOUT).await;
        api_drain.expire();
        // Sends the last acknowledgements. A pending API request still holds the inbox, which then is not closed here.
        if let Some(inbox) = Arc::into_inner(inbox_to_close) {
            inbox.close(API_DRAIN_TIMEOUT).await;
        }
        check_expiry_conflict(&states)?;
        if let Some(store_check) = store_check {
            store_check.abort();
            if let Ok(Some(refusal)) = store_check.await {
                return Err(refusal.into());
            }
        }
        Ok(code)
    }
}

fn timetable(
    config: &Config,
    run: &RunConfig,
    status: &RunnerStatus,
    progress: &Progress,
) -> Option<Timetable> {
    let Scheduled { schedule, ledger_id, .. } = run.scheduled.clone()?;
    let note = LedgerNote {
        lock: config.lock.clone(),
        id: ledger_id,
        expiry: run.timing.expiry,
        timeout: config.timeout,
    };

    Some(Timetable::new(schedule, note, status.metrics.clone(), progress.clone()))
}

struct StatusRoute {
    runner_status: RunnerStatus,
    inbox: Arc<Inbox>,
    condition: watch::Receiver<Condition>,
}

impl Routes for StatusRoute {
    fn status(&self) -> serde_json::Value {
        let Condition { findings, warnings } = self.condition.borrow().clone();

        let mut status = self.runner_status.status(&self.inbox);
        status["warnings"] = warnings.into();
        status["obstacle"] = findings.obstacle.into();
        status
    }
}

async fn another_signal(mut signals: Signals) {
    while signals.next().await == Request::Reload {
        tracing::info!("SIGHUP ignored: the runner is shutting down");
    }
}

/// Leaves the lease to the guard, which kills the child only after this process is gone.
fn end_at_once() -> ! {
    tracing::warn!("second signal: exiting immediately, the command will be killed");
    daemon::log::flush();
    std::process::exit(daemon::error::exit::FAILED.into())
}

fn reload(new: &Call, reloadable: &watch::Sender<ReloadableConfig>, api: Option<&Api>) -> Result<(), String> {
    let Call::WithStore(new) = new else { return Ok(()) };
    let Some(run) = &new.run else { return Ok(()) };
    if let (Some(api), Some(config)) = (api, &new.api) {
        api.reload(config)?;
    }
    reloadable.send_if_modified(|reloadable| {
        let changed = *reloadable != run.reloadable;
        reloadable.clone_from(&run.reloadable);
        changed
    });
    Ok(())
}
