//! `once`: runs the command on only one of the hosts that call it at the same time.

mod elsewhere;

use std::io::Write;
use std::time::Duration;

use anyhow::Context;
use daemon::drain::Drain;
use daemon::forward::Forwarded;
use daemon::settings::key;
use daemon::signals::{Request, Signals};
use daemon::{Failure, Start};
use gone::lease::State;
use gone::lock::Id;
use gone::{Keeper, Options};
use runner::health::HealthConfig;
use runner::lease::check_expiry_conflict;
use supervise::Io;
use terminal_text::printable;
use tokio::sync::watch;
use tokio::time::Instant;

use self::elsewhere::Verdict;
use crate::config::{Call, ChildPolicy, Config, OnExit, OnceConfig, ReloadableConfig};
use crate::job::Job;
use crate::last_exit::{LastExit, OtherRun};
use crate::last_success::{self, LastSuccess};
use crate::run::child::ChildCommand;
use crate::run::event_loop::EventLoop;
use crate::run::progress::Progress;
use crate::run::state_machine::{OVERRAN, StateMachine};
use crate::run::status::RunnerStatus;
use crate::run::terminal::Foreground;
use crate::{fencing, host, preflight};

/// Runs the command, or prints which host does.
///
/// # Errors
/// Why it failed, or the command's exit code.
pub fn run(start: &Start<Call>, config: &Config) -> anyhow::Result<()> {
    let (Some(id), Some(once)) = (&config.id, &config.once) else {
        return Err(Failure::usage("--id is required").into());
    };
    preflight::require_program(&once.command[0])?;
    if !once.ignores_fencing {
        fencing::require_fenced(fencing::hazard_of_once(&once.command).as_ref())?;
        fencing::keep_job_killable()?;
    }

    let runtime = threads::runtime(2)?;
    let release_timeout = start.loaded.values().duration(key!("drain-timeout"));
    let ended = runtime.block_on(async {
        supervise::reap_orphans()?;
        let drain = Drain::new();
        tokio::spawn(end_on_signal(Signals::install()?, drain.clone()));
        loop {
            if let Some(outcome) = contend(config, id, once, release_timeout, &drain).await? {
                return anyhow::Ok(outcome);
            }
        }
    });
    runtime.shutdown_background();
    match ended? {
        Outcome::Ran(0) => Ok(()),
        Outcome::Ran(OVERRAN) if once.at_most.is_some() => {
            Err(Failure::code(OVERRAN, "the command timed out: find out why, or raise --at-most").into())
        }
        Outcome::Ran(code) => Err(Failure::code(code, format!("the command exited with code {code}")).into()),
        // On stdout, so that a crontab line can discard it and still report errors.
        Outcome::Elsewhere(who) => {
            writeln!(std::io::stdout(), "{}", printable(&who)).context("writing to standard output")
        }
    }
}

/// The outcome of `once`.
enum Outcome {
    /// The command ran here, with this exit code.
    Ran(u8),
    /// The command runs or ran elsewhere; the text says where.
    Elsewhere(String),
}

/// Returns `None` if the command is still to be run: the other host ran another one, or could not start it.
async fn contend(
    config: &Config,
    id: &Id,
    once: &OnceConfig,
    release_timeout: Duration,
    drain: &Drain,
) -> anyhow::Result<Option<Outcome>> {
    let deadline = Instant::now() + config.timeout;
    let called_at = last_success::wall_clock();
    let forwarded = Forwarded::install()?;
    tokio::select! {
        checked = preflight::require_memory(config.lock.as_ref(), config.timeout) => checked?,
        () = drain.draining() => return Err(interrupted().into()),
    }

    let host = host::own_name();
    let last_success = once.every.as_ref().map(|(id, every)| {
        LastSuccess::new(config.lock.clone(), id.clone(), &host, *every, once.timing.expiry, config.timeout)
    });
    if let Some(who) = recent_success(id, last_success.as_ref(), drain).await? {
        return Ok(Some(Outcome::Elsewhere(who)));
    }
    let last_exit = LastExit::new(config, id, once, &host);
    let options = Options { timing: once.timing, address: host.clone(), fresh: once.fresh, compat: false };
    let handle = Keeper::new(config.lock.clone(), id.as_str(), options)?.once().start()?;
    let states = handle.watch();
    let runner_status = RunnerStatus::new(id.as_str(), &host, states.clone());
    let metrics = runner_status.metrics.clone();
    let unreachable = tokio::spawn(give_up_when_unreachable(
        states.clone(),
        handle.outages(),
        deadline,
        config.timeout,
        config.lock.address(),
        drain.clone(),
    ));
    let reloadable = fixed_settings(once, release_timeout);
    let runner = StateMachine::new(reloadable.policy);
    let (_sender, reloadable) = watch::channel(reloadable);
    let event_loop = EventLoop {
        handle,
        runner,
        command: command(id, once),
        messages: None,
        step_downs: None,
        progress: Progress::default(),
        last_success: last_success.clone(),
        last_exit: last_exit.clone(),
        timetable: None,
        at_most: once.at_most,
        runner_status,
        reloadable,
        drain: drain.clone(),
        forwarded,
    };
    let code = event_loop.run().await;
    check_expiry_conflict(&states)?;
    if let Some(code) = code {
        return Ok(Some(Outcome::Ran(code)));
    }
    unreachable.abort();
    let ended_by = if drain.is_draining() {
        Some(unreachable.await.unwrap_or_else(|_| "interrupted by a signal".to_owned()))
    } else {
        None
    };
    let (started, acquired) = (metrics.starts.get() > 0, metrics.acquisitions.get() > 0);
    // Even with the lease, the event loop starts nothing if another host has just succeeded.
    if acquired
        && !started
        && ended_by.is_none()
        && let Some(who) = recent_success(id, last_success.as_ref(), drain).await?
    {
        return Ok(Some(Outcome::Elsewhere(who)));
    }
    let other = match (last_exit.as_ref().and_then(LastExit::earlier), problem(started, acquired, ended_by)) {
        (Some(earlier), _) if once.wait => earlier,
        (Some(earlier), _) => {
            return Ok(Some(Outcome::Elsewhere(format!("{id} ran on {} just now", earlier.host))));
        }
        (None, Some(problem)) => return Err(Failure::running(problem).into()),
        (None, None) => match last_exit.filter(|_| once.wait) {
            Some(last_exit) => wait_for_other(&last_exit, drain).await?,
            None => return leave_to_other(config, id, once, called_at).await,
        },
    };
    if other.is_other_command {
        tracing::info!(
            host = other.host,
            "another command has run under this id; this one is still to be run"
        );
        return Ok(None);
    }
    require_success(id, other, last_success.as_ref(), drain).await.map(Some)
}

async fn wait_for_other(last_exit: &LastExit, drain: &Drain) -> anyhow::Result<OtherRun> {
    tokio::select! {
        run = last_exit.wait() => run.context("cannot tell how the other host's run ended"),
        () = drain.draining() => {
            Err(Failure::running("the other host's run was not waited for: interrupted by a signal").into())
        }
    }
}

/// Fails unless the other host's run succeeded.
async fn require_success(
    id: &Id,
    OtherRun { host, code, .. }: OtherRun,
    last_success: Option<&LastSuccess>,
    drain: &Drain,
) -> anyhow::Result<Outcome> {
    let problem = match code {
        Some(0) => return Ok(Outcome::Elsewhere(format!("{id} succeeded on {host}"))),
        Some(code) => format!("{id} failed on {host} with code {code}: see the output there"),
        // That host may have started nothing because a third one had just succeeded.
        None => match recent_success(id, last_success, drain).await? {
            Some(who) => return Ok(Outcome::Elsewhere(who)),
            None => format!("{id} ended on {host} without a result: see the output there, and run it again"),
        },
    };
    Err(Failure::running(problem).into())
}

/// What `run` can reload.
fn fixed_settings(once: &OnceConfig, release_timeout: Duration) -> ReloadableConfig {
    let policy = ChildPolicy {
        on_exit: OnExit::Exit,
        failures: 1,
        check_start: Duration::ZERO,
        at_least: once.at_least,
    };

    ReloadableConfig { policy, health: HealthConfig::default(), release_timeout }
}

fn command(id: &Id, once: &OnceConfig) -> ChildCommand {
    ChildCommand {
        launch: managed_service::job_launch(&once.command),
        id: id.as_str().to_owned(),
        expiry: once.timing.expiry,
        grace: once.timing.grace,
        stop_grace: once.timing.grace,
        open_files: None,
        stdin: Io::Inherit,
        acknowledges: false,
        scheduled_for: None,
        // Other hosts would take a released lease for a run that has ended.
        will: None,
    }
}

/// Says which host has run the job within `--every`, if one has.
async fn recent_success(
    id: &Id,
    last_success: Option<&LastSuccess>,
    drain: &Drain,
) -> anyhow::Result<Option<String>> {
    let Some(last_success) = last_success else { return Ok(None) };
    let run = tokio::select! {
        run = last_success.recent() => run,
        () = drain.draining() => return Err(interrupted().into()),
    };
    let run = run.context("cannot read the job's last success from the lock store")?;
    Ok(run.map(|run| {
        let ago = last_success::wall_clock().saturating_sub(run.began).as_secs();
        format!("{id} succeeded on {}, begun {ago} s ago", run.host)
    }))
}

fn interrupted() -> Failure {
    Failure::running("the command was not run: interrupted by a signal")
}

/// Why the command did not run to completion; `None` if another host has the job. `ended_by` is what
/// interrupted the call, unless it was the lease.
fn problem(started: bool, acquired: bool, ended_by: Option<String>) -> Option<String> {
    match (started, ended_by) {
        (true, why) => {
            let why = why.unwrap_or_else(|| "the lease was lost".to_owned());
            Some(format!("the command was stopped before it finished: {why}"))
        }
        (false, Some(why)) => Some(format!("the command was not run: {why}")),
        (false, None) => acquired
            .then(|| "the command was not run: the lease ended before it could start; try again".to_owned()),
    }
}

async fn end_on_signal(mut signals: Signals, drain: Drain) {
    let foreground = Foreground::now();
    // There is nothing to reload, so SIGHUP is ignored unless the terminal was closed.
    while signals.next().await == Request::Reload && !foreground.is_closed() {}
    drain.begin();
    // While `signals` lives, a second signal ends the process.
    std::future::pending::<()>().await;
    drop(signals);
}

/// Aborts the call if the store has not answered by `deadline`, or is later unreachable for `timeout` while
/// nothing runs. Returns the reason.
async fn give_up_when_unreachable(
    mut states: watch::Receiver<State>,
    mut outages: watch::Receiver<Option<String>>,
    deadline: Instant,
    timeout: Duration,
    lock: String,
    drain: Drain,
) -> String {
    // Counted from the start: a host that sees the lease only after `--at-least` would run the command again.
    let answered = states.wait_for(|state| !matches!(state, State::Waiting { standing: None, .. }));
    if tokio::time::timeout_at(deadline, answered).await.is_err() {
        drain.begin();
        let why = outages.borrow().clone();
        return why.unwrap_or_else(|| format!("{lock}: no response within {timeout:?}"));
    }
    loop {
        let Ok(why) = outages.wait_for(Option::is_some).await.map(|why| why.clone().unwrap_or_default())
        else {
            return std::future::pending().await;
        };
        let answers = tokio::time::timeout(timeout, outages.wait_for(Option::is_none)).await;
        if answers.is_err() && matches!(*states.borrow(), State::Waiting { .. }) {
            drain.begin();
            return why;
        }
    }
}

/// Succeeds only if the store shows that the other host has run the command, or is running it in time.
async fn leave_to_other(
    config: &Config,
    id: &Id,
    once: &OnceConfig,
    called_at: Duration,
) -> anyhow::Result<Option<Outcome>> {
    let job = Job::read(config, id).await.context("cannot tell whether another host runs the command")?;

    match elsewhere::judge(&job, called_at, once.overdue_after()) {
        Verdict::Done(who) => Ok(Some(Outcome::Elsewhere(who))),
        Verdict::StillDue => Ok(None),
        Verdict::Failed(why) => Err(Failure::running(why).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::problem;

    #[test]
    fn a_command_that_did_not_run_here_is_an_error_unless_another_host_has_it() {
        assert_eq!(problem(false, false, None), None);
        for (started, acquired, ended_by, part) in [
            (false, true, None, "was not run: the lease ended before it could start"),
            (false, false, Some("no answer"), "was not run: no answer"),
            (false, true, Some("a signal"), "was not run: a signal"),
            (true, true, Some("a signal"), "was stopped before it finished: a signal"),
            (true, true, None, "was stopped before it finished: the lease was lost"),
        ] {
            let problem = problem(started, acquired, ended_by.map(str::to_owned));
            assert!(problem.as_ref().is_some_and(|problem| problem.contains(part)), "{problem:?}");
        }
    }
}
