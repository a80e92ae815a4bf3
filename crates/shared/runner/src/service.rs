//! Reads what a runner runs: a command, units or a compose project. While the runner lives, it keeps an eye on those.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daemon::settings::{Problems, Values, key};
use managed_service::{ComposeProject, Findings, Inspector, Launch, Managed, Options, Plan, Service};
use supervise::Spec;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::command;
pub use crate::settings::{COMPOSE, COMPOSE_WITH, UNIT};

const INSPECT_EVERY: Duration = Duration::from_secs(5);
/// A manager that takes longer than this would not start the service in time either.
const SLOW_INSPECTION: Duration = Duration::from_secs(10);
/// How long `status` mentions containers that were stopped.
const STRAYS_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// The service of `run`. `command_variable` is the environment variable of [`command::COMMAND`].
pub fn read(values: &Values, problems: &mut Problems, command_variable: &str) -> Option<Service> {
    let Some(service) = read_installed(values, problems) else {
        return command::words(values, problems, command_variable).map(Service::Command);
    };

    if !values.texts(key!("command")).is_empty() {
        problems.report_combination(
            values,
            key!("command"),
            "`unit` and `compose` take its place: remove one of them",
        );
    }
    Some(service)
}

/// The service, if the setting `unit` or `compose` names it.
pub fn read_installed(values: &Values, problems: &mut Problems) -> Option<Service> {
    if values.opt_path(key!("compose")).is_some() && !values.texts(key!("unit")).is_empty() {
        problems.report_combination(
            values,
            key!("compose"),
            "a service is either `unit` or `compose`: remove one of them",
        );
    }
    named_service(values).unwrap_or_else(|mistake| {
        problems.report(values, key!("compose-with"), mistake);
        values.opt_path(key!("compose")).map(|file| Service::Compose(file.into()))
    })
}

/// The error is what is wrong with `compose-with`, which not every runner has.
fn named_service(values: &Values) -> Result<Option<Service>, String> {
    let units = values.texts(key!("unit"));
    let entries =
        if values.knows(key!("compose-with")) { values.texts(key!("compose-with")) } else { Vec::new() };

    match values.opt_path(key!("compose")) {
        Some(file) => {
            let project = ComposeProject::new(std::path::absolute(&file).unwrap_or(file), &entries)?;
            Ok(Some(Service::Compose(project)))
        }
        None if !entries.is_empty() => {
            Err("it needs the setting `compose`: add that, or remove this".to_owned())
        }
        None => Ok((!units.is_empty()).then_some(Service::Units(units))),
    }
}

/// Extra check for `--check-config`: warns if this host lacks the units or the project, or what they need. Only a
/// warning, as for a [command](command::check).
pub fn check(values: &Values, problems: &mut Problems, command_variable: &str) {
    let installed = values.knows(key!("unit")).then(|| named_service(values).ok()?).flatten();
    let Some(service) = installed else { return command::check(values, problems, command_variable) };
    let key = if matches!(service, Service::Units(_)) { key!("unit") } else { key!("compose") };

    let options = Options { owner: managed_service::STANDBY, id: "check", ..Options::default() };
    if let Err(error) = Plan::new(&service, &options) {
        problems.warn(values, key, format!("{error:#}"));
    }
}

/// The specification of the child. `lock_variable` is the environment variable with the lock URL.
pub fn spec(launch: &Launch, lock_variable: &str) -> Spec {
    command::spec(&launch.words, lock_variable).fence(launch.fence.clone())
}

/// What this machine knows about its units or containers.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// The last inspection.
    pub findings: Findings,
    /// Why the service might run twice, or has.
    pub warnings: Vec<String>,
}

/// Tells where this machine has a file of the service now.
pub type Locate = Arc<dyn Fn(&Path) -> PathBuf + Send + Sync>;

/// Asks for an inspection before its time.
#[derive(Debug)]
pub struct InspectionRequests(mpsc::Sender<oneshot::Sender<()>>);

impl InspectionRequests {
    /// Returns when the [`Condition`] is that of an inspection that has begun after this call.
    pub async fn inspect_now(&self) {
        let (done, until_done) = oneshot::channel();
        // A command has no inspections.
        if self.0.send(done).await.is_ok() {
            let _ = until_done.await;
        }
    }
}

/// Inspects the service once, and then goes on in the background for as long as the result has a receiver. So
/// containers of the project that ran beside the runner have stopped when this returns.
pub async fn inspect(managed: &Managed, locate: Locate) -> (watch::Receiver<Condition>, InspectionRequests) {
    let (condition, receiver) =
        watch::channel(Condition { warnings: managed.warnings.clone(), ..Condition::default() });
    let (requests, mut requested) = mpsc::channel(1);
    let Some(inspector) = managed.inspector() else { return (receiver, InspectionRequests(requests)) };

    let mut inspections =
        Inspections { condition, locate, lasting_warnings: managed.warnings.clone(), strays: None };
    let mut inspector = inspections.run(inspector).await;
    tokio::spawn(async move {
        while !inspections.condition.is_closed() {
            let done = tokio::select! {
                () = sleep(INSPECT_EVERY) => None,
                Some(done) = requested.recv() => Some(done),
            };

            inspector = inspections.run(inspector).await;
            if let Some(done) = done {
                let _ = done.send(());
            }
        }
    });
    (receiver, InspectionRequests(requests))
}

struct Inspections {
    condition: watch::Sender<Condition>,
    locate: Locate,
    lasting_warnings: Vec<String>,
    /// The last warning about stray containers, and its time.
    strays: Option<(String, Instant)>,
}

impl Inspections {
    async fn run(&mut self, mut inspector: Inspector) -> Inspector {
        let locate = self.locate.clone();
        let inspection = threads::blocking(move || (inspector.inspect(&*locate), inspector));
        tokio::pin!(inspection);

        let (findings, inspector) = match timeout(SLOW_INSPECTION, &mut inspection).await {
            Ok(inspected) => inspected,
            Err(_) => {
                let obstacle = Some("systemd or Docker is slow to respond: check it".to_owned());
                self.publish(Findings { obstacle, ..Findings::default() });
                inspection.await
            }
        };
        self.publish(findings);
        inspector
    }

    fn publish(&mut self, findings: Findings) {
        let is_new =
            |obstacle: &&String| self.condition.borrow().findings.obstacle.as_ref() != Some(obstacle);
        if let Some(obstacle) = findings.obstacle.as_ref().filter(is_new) {
            tracing::warn!("the service could not start here, because {obstacle}");
        }

        if !findings.stopped_strays.is_empty() {
            let names = findings.stopped_strays.join(", ");
            let warning =
                format!("the runner has stopped {names}, which it had not started: leave `compose up` to it");
            tracing::warn!("{warning}");
            self.strays = Some((warning, Instant::now()));
        }

        let recent =
            self.strays.iter().filter(|(_, at)| at.elapsed() < STRAYS_SHOWN_FOR).map(|(warning, _)| warning);
        let mut warnings: Vec<String> = self.lasting_warnings.iter().chain(recent).cloned().collect();

        for unit in &findings.unfenced_units {
            let warning = format!(
                "{unit} has become a part of the service, and would go on running in a failover: stop it, and the runner \
                 takes it along from the service's next start"
            );
            if !self.condition.borrow().warnings.contains(&warning) {
                tracing::warn!("{warning}");
            }
            warnings.push(warning);
        }
        self.condition.send_replace(Condition { findings, warnings });
    }
}
