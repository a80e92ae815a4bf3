//! One run of the service, from its admission to the verdict on its end (rule 2).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::drain::Drain;
use supervise::{Boottime, Child, Exit, Spec, Status, Why};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Wrapper;
use super::responses::{self, Response};
use super::upstream::Upstream;
use super::writes::Writes;
use crate::directory::Directory;
use crate::protocol::{Admission, Condition, Data, Progress, Recorded, Service};

const LOOK_FOR_PORT_EVERY: Duration = Duration::from_millis(10);
/// A read may be a stream that never ends, so it gets less time at a stop than a write.
const PATIENCE_WITH_READS: Duration = Duration::from_secs(2);
const SIGTERM: i32 = 15;
const SIGKILL: i32 = 9;
/// With SIGILL, SIGABRT, SIGBUS and SIGSEGV. A shell exits with 128 plus the signal that has ended its command.
const FATAL_SIGNALS: [i32; 5] = [4, 6, 7, SIGKILL, 11];

/// Why a run ends. A later reason replaces an earlier one only if it is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    /// The proxy or a signal has asked for it.
    Stop,
    /// The service is ending by itself, or something in the command is restarting it.
    PortClosed,
    /// Nothing says what a write has done.
    Broke,
    /// The files have been removed.
    Vanished,
}

pub(super) struct Run {
    pub(super) admission: Admission,
    /// The ticket, as requests name it.
    pub(super) ticket: String,
    pub(super) upstream: Rc<Upstream>,
    pub(super) writes: RefCell<Writes<Rc<Response>>>,
    pub(super) reads_in_flight: Drain,
    pub(super) writes_in_flight: Drain,
    ending: watch::Sender<Option<Ending>>,
}

impl Run {
    fn new(admission: Admission, address: String, writes: Writes<Rc<Response>>) -> Self {
        Self {
            admission,
            ticket: admission.ticket.to_string(),
            upstream: Upstream::new(address),
            writes: writes.into(),
            reads_in_flight: Drain::new(),
            writes_in_flight: Drain::new(),
            ending: watch::Sender::new(None),
        }
    }

    pub(super) fn end(&self, why: Ending) {
        self.ending.send_modify(|known| *known = (*known).max(Some(why)));

        // No request begins from now on, and until a drain knows that, it is never idle.
        self.reads_in_flight.begin();
        self.writes_in_flight.begin();
    }

    pub(super) fn ending(&self) -> Option<Ending> {
        *self.ending.borrow()
    }

    async fn until_ending(&self) {
        let _ = self.ending.subscribe().wait_for(Option::is_some).await;
    }

    fn data(&self) -> Data {
        let progress = self.writes.borrow().progress();
        Data::Recorded(Recorded { admission: self.admission, condition: Condition::Intact, progress })
    }
}

impl Wrapper {
    /// Rule 9.
    pub(super) async fn is_port_open(&self) -> bool {
        tokio::net::TcpStream::connect(&self.config.service).await.is_ok()
    }

    /// Returns when the service listens.
    pub(super) async fn start_service(
        self: &Rc<Self>,
        admission: Admission,
        keeps_progress: bool,
    ) -> anyhow::Result<()> {
        let data = self.state().data;
        let writes = match data {
            Data::Recorded(Recorded { progress, condition, .. }) if keeps_progress => {
                let saved = (condition == Condition::Intact).then(|| responses::load(&self.directory));
                Writes::new(progress, saved.transpose()?.unwrap_or_default())
            }
            _ => Writes::new(Progress::default(), []),
        };
        let run = Rc::new(Run::new(admission, self.config.service.clone(), writes));

        self.run.replace(Some(run.clone()));
        self.set_state(Service::Starting, data);
        tokio::task::spawn_local(self.clone().supervise(run, data == Data::Empty));

        let _ = self.state.subscribe().wait_for(|state| state.service != Service::Starting).await;
        ensure!(
            self.state().service == Service::Running,
            "the service has not started: see the wrapper's log"
        );
        Ok(())
    }

    /// Returns when all of its processes have ended, and the record says how.
    pub(super) async fn stop_service(&self) {
        self.run.borrow().iter().for_each(|run| run.end(Ending::Stop));
        let _ = self.state.subscribe().wait_for(|state| state.service == Service::Stopped).await;
    }

    async fn supervise(self: Rc<Self>, run: Rc<Run>, was_empty: bool) {
        let lived = self.live(&run, was_empty).await;
        self.run.take();

        // If not even this can be read, the data is left to a person.
        let data = self.on_disk(Directory::inspect).await.unwrap_or(Data::Unrecorded);
        self.set_state(Service::Stopped, data);
        if let Err(error) = lived {
            self.fail(error);
        }
    }

    async fn live(&self, run: &Rc<Run>, was_empty: bool) -> anyhow::Result<()> {
        // Some services refuse to set themselves up beside a hidden directory (rule 7).
        if !was_empty {
            self.record_run(run).await?;
        }

        let child = self.spec()?.spawn(Boottime::NEVER).await?;
        tracing::info!(pid = child.pid(), expected_at = self.config.service, "the service has been started");
        let started = self.until_listening(run, &child).await;

        if started.is_ok() && run.ending().is_none() {
            self.set_state(Service::Running, run.data());
            tracing::info!("the service listens");
            tokio::select! {
                () = run.until_ending() => {}
                _ = child.wait() => run.end(Ending::PortClosed),
            }
        }

        self.set_state(Service::Stopping, self.state().data);
        let condition = self.end_processes(run, &child).await;
        self.record_end(run, condition).await;
        started
    }

    fn spec(&self) -> anyhow::Result<Spec> {
        let (program, arguments) = self.command.split_first().context("there is no command")?;
        let spec = Spec::new(program).args(arguments).stop_grace(self.config.stop_timeout);

        // The wrapper speaks to systemd for both.
        let spec =
            ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"].into_iter().fold(spec, Spec::env_remove);
        Ok(spec.keep(self.directory.lock()?))
    }

    async fn record_run(&self, run: &Run) -> anyhow::Result<()> {
        let admission = run.admission;
        let progress = run.writes.borrow().progress();
        self.on_disk(move |directory| directory.begin_run(admission, progress)).await
    }

    async fn until_listening(&self, run: &Run, child: &Child) -> anyhow::Result<()> {
        let port_opens = async {
            while !self.is_port_open().await {
                sleep(LOOK_FOR_PORT_EVERY).await;
            }
        };

        tokio::select! {
            () = port_opens => {}
            () = run.until_ending() => return Ok(()),
            exit = child.wait() => {
                // It may have been in the middle of a migration.
                run.end(Ending::Broke);
                let how = exit.succeeded(Duration::ZERO).err().unwrap_or_else(|| "exited".to_owned());
                bail!("the service {how} before it listened on {}: see its output, and check --service", self.config.service);
            }
        }

        // Again, with the files that the service has made.
        self.record_run(run).await.inspect_err(|_| run.end(Ending::Broke))
    }

    async fn end_processes(&self, run: &Run, child: &Child) -> Condition {
        // A write that is cut short leaves the data unknown, so it is waited for. The service is still there to finish it.
        let is_idle = run.ending() < Some(Ending::Broke) && {
            let reads = run.reads_in_flight.wait_idle(PATIENCE_WITH_READS);
            tokio::join!(run.writes_in_flight.wait_idle(self.config.drain_timeout), reads).0
        };
        if is_idle && self.directory.has_vanished() {
            run.end(Ending::Vanished);
        }
        run.upstream.close_idle();

        // A service that has closed its port may be shutting down in order. If it stays, only a part of it has ended.
        let is_left_over = run.ending() == Some(Ending::PortClosed)
            && timeout(self.config.stop_timeout, child.wait()).await.is_err();
        let _ = child.stop();
        let exit = child.wait().await;
        run.writes_in_flight.wait_idle(self.config.drain_timeout).await;

        // A service that was already stuck says nothing of how a source would stop.
        self.resists_stop.set(is_idle && !is_left_over && exit.why == Why::Stopped && !is_orderly(exit));
        let condition = match run.ending() {
            Some(Ending::Vanished) => Condition::Changed,
            Some(Ending::Stop | Ending::PortClosed) if is_idle && !is_left_over && is_orderly(exit) => {
                Condition::Intact
            }
            _ => Condition::Crashed,
        };
        log_end(condition, exit);
        condition
    }

    /// A failure leaves the record as that of a crash, which is safe.
    async fn record_end(&self, run: &Run, condition: Condition) {
        let recorded = async {
            if condition == Condition::Intact && self.directory.has_record() {
                responses::save(&self.directory, run.writes.borrow().remembered())?;
            }
            self.on_disk(move |directory| directory.end_run(condition)).await
        };

        if let Err(error) = recorded.await {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot record that the service has stopped, so it counts as crashed"
            );
        }
    }
}

/// Whether each process has had the chance to write what it had buffered.
fn is_orderly(exit: Exit) -> bool {
    let has_ended_in_order = match (exit.why, exit.status) {
        // Many programs report the signal as a failure.
        (Why::Stopped, Status::Code(code)) => !FATAL_SIGNALS.contains(&(code - 128)),
        // Somebody else may have sent the signal, as systemd does to all processes of a unit.
        (Why::Exited, Status::Code(code)) => code == 0 || code == 128 + SIGTERM,
        (Why::Stopped | Why::Exited, Status::Signal(signal)) => signal == SIGTERM,
        _ => false,
    };
    has_ended_in_order && exit.orphans == 0
}

fn log_end(condition: Condition, exit: Exit) {
    let status = match exit.status {
        Status::Code(code) => format!("exit code {code}"),
        Status::Signal(signal) => format!("signal {signal}"),
        Status::Unknown => "unknown".to_owned(),
    };

    match condition {
        Condition::Intact => tracing::info!(status, "the service has stopped in order"),
        Condition::Crashed => tracing::warn!(
            status,
            killed = exit.orphans,
            "the service has not stopped in order, so it needs a refill"
        ),
        Condition::Changed => {
            tracing::error!("the service's files were removed while it ran, so it needs a refill")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Id;

    #[tokio::test]
    async fn a_run_that_ends_is_idle_once_its_last_write_has_finished() {
        let admission = Admission { log: Id(1), ticket: Id(2) };
        let run = Run::new(admission, String::new(), Writes::new(Progress::default(), []));
        let write = run.writes_in_flight.guard();

        run.end(Ending::Stop);
        assert!(run.reads_in_flight.wait_idle(Duration::ZERO).await);
        assert!(!run.writes_in_flight.wait_idle(Duration::ZERO).await);

        drop(write);
        assert!(run.writes_in_flight.wait_idle(Duration::ZERO).await);
    }

    #[test]
    fn a_stop_is_orderly_only_if_nothing_was_killed() {
        let judge = |why, status, orphans| is_orderly(Exit { status, why, orphans });

        assert!(judge(Why::Stopped, Status::Signal(SIGTERM), 0));
        assert!(judge(Why::Stopped, Status::Code(1), 0));
        assert!(judge(Why::Exited, Status::Code(0), 0));

        assert!(!judge(Why::Stopped, Status::Signal(SIGKILL), 0));
        assert!(!judge(Why::Stopped, Status::Code(137), 0));
        assert!(!judge(Why::Stopped, Status::Code(139), 0));
        assert!(!judge(Why::Stopped, Status::Code(0), 1));
        assert!(!judge(Why::Exited, Status::Code(1), 0));
        assert!(!judge(Why::GuardLost, Status::Unknown, 0));
    }
}
