//! The guard's child. It lives as long as the service does, and so stands in for it.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use rustix::fs::{FileType, Stat, fstat};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGHUP, SIGQUIT, SIGTERM, SIGURG, SIGUSR1, SIGUSR2, SIGWINCH};
use signal_hook::iterator::Signals;
use terminal_text::printable;

use crate::compose::{Deployment, RunningProject};
use crate::manager::{Manager, Progress};
use crate::report::{Activity, Report, Requests};
use crate::slice::Slice;
use crate::systemd::Units;

/// The first argument of a driver.
pub(crate) const ROLE: &str = "service-driver";
/// The signal at which a driver asks its manager at once, and reports what has changed.
pub const LOOK_NOW: i32 = SIGURG;

/// How often it asks the manager while units change their state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often it asks while the main processes live. Asking starts a program, so it is not cheap.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The service is down meanwhile.
const STOP_AFTER_FAILURE: Duration = Duration::from_secs(10);
const MOST_PENDING_SIGNALS: usize = 64;

/// What a driver does. It is its second argument, as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// With the directory of the drop-ins.
    Units(Slice, Units, String),
    Project(Slice, Deployment),
    /// Becomes `compose up` with these arguments, which then watches the containers itself.
    AttachedProject(Slice, Deployment, Vec<String>),
}

impl Task {
    pub(crate) fn command(&self) -> anyhow::Result<Vec<String>> {
        Ok(vec!["/proc/self/exe".to_owned(), ROLE.to_owned(), serde_json::to_string(self)?])
    }
}

/// Returns the driver's exit code, which is the service's if that has one.
pub(crate) fn run(task: &OsStr) -> i32 {
    // For `ps` and the journal, which would show `exe`.
    let _ = rustix::thread::set_name(c"service-driver");

    perform(task).unwrap_or_else(|error| {
        report_end(format!("the service did not start: {error:#}"));
        1
    })
}

fn perform(task: &OsStr) -> anyhow::Result<i32> {
    let task = serde_json::from_slice(task.as_encoded_bytes()).context("only a runner can start a driver")?;
    match task {
        Task::Units(slice, units, directory) => drive(&slice, units.in_slice(slice.clone(), directory)),
        Task::Project(slice, deployment) => drive(&slice, RunningProject::new(&slice, deployment)?),
        Task::AttachedProject(slice, deployment, arguments) => {
            let up = deployment.attached_up(&slice, &arguments)?;
            Err(anyhow!("cannot run {}: {}", up.0[0], up.command().exec()))
        }
    }
}

fn drive(slice: &Slice, mut manager: impl Manager) -> anyhow::Result<i32> {
    let signals = catch_signals()?;

    let ending = match manager.start() {
        Ok(()) => watch(slice, &mut manager, &signals),
        // The guard's SIGTERM goes to the tool too.
        Err(_) if signals.try_iter().any(|signal| signal == SIGTERM) => None,
        Err(error) => Some((1, format!("the service did not start: {error:#}"))),
    };

    // The guard limits a stop that it has asked for. A stop that fails leaves the rest to the guard too.
    let Some((code, reason)) = ending else {
        let _ = manager.stop_command().output_without_timeout();
        return Ok(0);
    };

    // What still runs stops in its own order, such as the database of an application that has crashed.
    let _ = manager.stop_command().output_within(STOP_AFTER_FAILURE);
    report_end(reason);
    Ok(code)
}

/// Returns the exit code and the reason if the service ends by itself, and `None` at SIGTERM.
fn watch(slice: &Slice, manager: &mut impl Manager, signals: &Receiver<i32>) -> Option<(i32, String)> {
    let mut reported = None;
    let mut requests = Requests::default();
    let mut has_had_processes = false;
    loop {
        let progress = match manager.progress() {
            Ok(progress) => progress,
            Err(error)
                if has_had_processes && !slice.is_populated() && requests.activity != Activity::Down =>
            {
                return Some((1, format!("the service has ended, and {error:#}")));
            }
            // A manager that is being restarted cannot respond, and its service runs on.
            Err(_) => Progress::Changing,
        };

        if manager.requests() != requests {
            requests = manager.requests();
            report(&Report::Requests(requests.clone()));
        }

        let main_pids = match progress {
            Progress::Ended { code, reason } => return Some((code, reason)),
            Progress::Changing => None,
            Progress::Running { main_pids, started } => {
                if let Some(pid) = main_pids.iter().find(|pid| !slice.may_contain(**pid)) {
                    let reason = format!("its process {pid} has left {}", slice.unit());
                    return Some((
                        1,
                        format!("the service was stopped, because {reason}, and could not be fenced"),
                    ));
                }
                if reported.as_ref() != Some(&started) {
                    report(&Report::Started(started.clone()));
                    reported = Some(started);
                }
                has_had_processes = !main_pids.is_empty() || manager.next_look().is_some();
                Some(main_pids)
            }
        };

        match wait_for_change(main_pids.as_deref(), manager.next_look(), signals) {
            Some(SIGTERM) => return None,
            Some(SIGHUP) if manager.reload() => {}
            Some(LOOK_NOW) | None => {}
            Some(signal) => pass_on(signal, main_pids.as_deref().unwrap_or_default()),
        }
    }
}

/// Waits until it is worth asking the manager again, or returns the signal that comes first.
fn wait_for_change(
    main_pids: Option<&[i32]>,
    next_look: Option<Instant>,
    signals: &Receiver<i32>,
) -> Option<i32> {
    let is_alive = |pid: &i32| Pid::from_raw(*pid).is_some_and(|pid| test_kill_process(pid).is_ok());

    let idle_time = if main_pids.is_some() { IDLE_INTERVAL } else { Duration::ZERO };
    let deadline = next_look.unwrap_or_else(|| Instant::now() + idle_time);
    loop {
        if let Ok(signal) = signals.recv_timeout(POLL_INTERVAL) {
            return Some(signal);
        }
        let is_unchanged = main_pids.unwrap_or_default().iter().all(is_alive);
        if !is_unchanged || Instant::now() >= deadline {
            return None;
        }
    }
}

fn pass_on(signal: i32, main_pids: &[i32]) {
    let Some(signal) = Signal::from_named_raw(signal) else { return };
    for pid in main_pids.iter().copied().filter_map(Pid::from_raw) {
        // It may have ended just now.
        let _ = kill_process(pid, signal);
    }
}

fn catch_signals() -> anyhow::Result<Receiver<i32>> {
    let mut caught = Signals::new([SIGTERM, SIGHUP, SIGUSR1, SIGUSR2, SIGQUIT, SIGWINCH, LOOK_NOW])?;
    let (sender, signals) = mpsc::sync_channel(MOST_PENDING_SIGNALS);

    std::thread::Builder::new().spawn(move || caught.forever().try_for_each(|signal| sender.send(signal)))?;
    Ok(signals)
}

/// A runner that takes no reports gets the reason in its log, like a command's last words.
fn report_end(reason: String) {
    let is_pipe = |output: Stat| FileType::from_raw_mode(output.st_mode) == FileType::Fifo;
    if !fstat(std::io::stdout()).is_ok_and(is_pipe) {
        let _ = writeln!(std::io::stderr(), "{}", printable(&reason));
    }
    report(&Report::Ended(reason));
}

fn report(report: &Report) {
    if let Ok(line) = serde_json::to_string(report) {
        // A runner that does not read has ended, and the guard is about to end this process too.
        let _ = writeln!(std::io::stdout(), "{line}");
    }
}
