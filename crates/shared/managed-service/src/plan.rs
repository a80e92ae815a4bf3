//! Chooses how a service is fenced, from what it is and what this machine can do.
//!
//! The settings `unit` and `compose` get a slice, or are refused. A command that has always worked is never refused:
//! it gets a slice if that is possible, and otherwise a stop command and a warning.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::ensure;
use daemon::Failure;
use supervise::Fence;

use crate::aftermath;
use crate::compose::{self, ComposeProject, Deployment, EngineNeeds, Project};
use crate::description::Description;
use crate::docker::{self, CgroupDriver, LABEL};
use crate::driver::Task;
use crate::managed::{Launch, Managed, Parts};
use crate::options::Options;
use crate::recognise::{HiddenCall, Recognised, named_services, recognise};
use crate::requirements;
use crate::scripts;
use crate::slice::Slice;
use crate::systemd::{self, Units};
use crate::tool::Tool;

/// Options of `compose up` with which it would return while the containers run.
const DETACHING: [&str; 3] = ["-d", "--detach", "--wait"];

/// What a runner runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Service {
    /// A program with its arguments.
    Command(Vec<String>),
    /// systemd units.
    Units(Vec<String>),
    /// A compose project.
    Compose(ComposeProject),
}

impl Service {
    /// For a compose project, the one that runs from its file, with all that it was started with. It blocks.
    ///
    /// # Errors
    /// If a runner could not start the same containers from the project's files, or not mirror their data.
    pub fn as_running(&self) -> anyhow::Result<Self> {
        match self {
            Self::Compose(project) => compose::as_running(project).map(Self::Compose),
            Self::Command(_) | Self::Units(_) => Ok(self.clone()),
        }
    }

    /// The warning about a command that calls Docker or systemd where no runner can fence that, as in a script.
    pub fn hidden_call_warning(&self) -> Option<String> {
        let Self::Command(words) = self else { return None };
        let (what, advice) = match hidden_call_of(words)? {
            HiddenCall::Container => {
                ("a container", "use the setting `compose`, or make `docker run` itself the command")
            }
            HiddenCall::Unit => ("a unit", "use the setting `unit`"),
        };
        Some(format!(
            "the command seems to start {what}, which the runner cannot stop, and so may run twice: {advice}"
        ))
    }
}

fn hidden_call_of(words: &[String]) -> Option<HiddenCall> {
    if recognise(words).is_some() { None } else { scripts::call_behind(&words.join(" ")) }
}

/// How a service will be run. Making a plan changes nothing.
#[derive(Debug)]
pub struct Plan {
    method: Method,
    warnings: Vec<String>,
    /// Those of the warnings that are about something which nothing would stop.
    unfenced: Vec<String>,
    /// The kept ports that lead into a container.
    published_ports: Vec<u16>,
}

#[derive(Debug)]
enum Method {
    /// The command runs without a slice.
    Direct(Launch),
    Container {
        slice: Slice,
        docker: Tool,
        arguments: Vec<String>,
        cgroup_driver: CgroupDriver,
    },
    /// `directory` gets the drop-ins.
    Units {
        slice: Slice,
        units: Units,
        directory: &'static str,
    },
    /// With the arguments of the operator's own `compose up`, if that is the command.
    Project {
        slice: Slice,
        deployment: Box<Deployment>,
        up_arguments: Option<Vec<String>>,
    },
}

impl Plan {
    /// Blocks while it asks systemd or Docker.
    ///
    /// # Errors
    /// What this machine lacks for the setting `unit` or `compose`.
    pub fn new(service: &Service, options: &Options<'_>) -> anyhow::Result<Self> {
        match service {
            Service::Command(words) => Ok(Self::of_command(service, words, options)),
            Service::Units(names) => {
                Self::of_units(names, systemd::PERMANENT, options).map_err(refusal("unit"))
            }
            Service::Compose(project) => Self::of_project(project, options),
        }
    }

    fn of(method: Method) -> Self {
        Self { method, warnings: Vec::new(), unfenced: Vec::new(), published_ports: Vec::new() }
    }

    /// Why a part of the service would go on running when its lease has ended, with the remedy.
    pub fn unfenced(&self) -> &[String] {
        &self.unfenced
    }

    fn with_unfenced(self, unfenced: Vec<String>) -> Self {
        Self { warnings: unfenced.clone(), unfenced, ..self }
    }

    fn of_units(names: &[String], directory: &'static str, options: &Options<'_>) -> anyhow::Result<Self> {
        requirements::of_units()?;
        let slice = Slice::new(options.owner, options.id)?;
        let units = Units::find(names)?;

        let unfenced = units.unfenced()?;
        Ok(Self::of(Method::Units { slice, units, directory }).with_unfenced(unfenced))
    }

    fn of_project(named: &ComposeProject, options: &Options<'_>) -> anyhow::Result<Self> {
        let refuse = refusal("compose");
        requirements::of_slice().map_err(&refuse)?;
        let slice = Slice::new(options.owner, options.id).map_err(&refuse)?;
        let project = Project::of_settings(named).map_err(&refuse)?;

        let is_mirrored = options.mirrored.iter().any(|directory| named.file.starts_with(directory));
        let published_ports = match compose::published_among_kept(&project, options) {
            Ok(published) => published,
            // This machine's own version may be missing or outdated. Each start reads the file again.
            Err(_) if is_mirrored => options.kept_ports.clone(),
            Err(reason) => return Err(refuse(reason)),
        };

        // No refusal, because the engine may be back when the runner is restarted.
        let deployment = Box::new(Deployment::new(project, options)?);
        Ok(Self { published_ports, ..Self::of(Method::Project { slice, deployment, up_arguments: None }) })
    }

    fn of_command(service: &Service, words: &[String], options: &Options<'_>) -> Self {
        let Some(recognised) = recognise(words) else {
            let launch = Launch { words: words.to_vec(), ..Launch::default() };
            let unfenced = service.hidden_call_warning().into_iter().collect();
            return Self::of(Method::Direct(launch)).with_unfenced(unfenced);
        };

        let recognised = attached(recognised);
        Self::with_slice(&recognised, options).unwrap_or_else(|reason| {
            let (manager, setting) = match recognised {
                Recognised::SystemctlStart { .. } => ("systemd", "unit"),
                _ => ("Docker", "compose"),
            };
            let hazard = format!(
                "the runner can only ask {manager} to stop the service, so it may run twice if that is slow or fails. \
                 The setting `{setting}` rules that out, but here {reason:#}"
            );
            Self::of(Method::Direct(with_stop_command(&recognised))).with_unfenced(vec![hazard])
        })
    }

    fn with_slice(command: &Recognised, options: &Options<'_>) -> anyhow::Result<Self> {
        requirements::of_slice()?;
        let slice = Slice::new(options.owner, options.id)?;
        let needs_driver = !matches!(command, Recognised::DockerRun { .. });
        ensure!(
            !(needs_driver && options.changes_user),
            "the command does not run as root: leave out --user"
        );

        let method = match command.clone() {
            Recognised::SystemctlStart { systemctl, units } => {
                ensure!(systemctl.0.len() == 1, "systemctl has options for another manager or mode");
                // An operator who has not asked for drop-ins should not find them after leaving.
                return Self::of_units(&units, systemd::UNTIL_REBOOT, options);
            }
            Recognised::DockerRun { docker, arguments } => {
                let has_own_cgroup = arguments.iter().any(|word| word.starts_with("--cgroup-parent"));
                ensure!(!has_own_cgroup, "the command has a --cgroup-parent: remove it");
                Method::Container { slice, cgroup_driver: docker::check_engine(&docker)?, docker, arguments }
            }
            Recognised::ComposeUp { docker, compose, options, arguments } => {
                // The others may be meant to run on every machine, and must be neither recreated nor stopped.
                ensure!(
                    named_services(&arguments).is_empty(),
                    "the command starts only a part of its project: give that a file of its own"
                );
                let deployment =
                    Box::new(Deployment::attached(Project::of_options(docker, compose, options)?)?);
                deployment.project.read()?;

                Method::Project { slice, deployment, up_arguments: Some(arguments) }
            }
        };
        Ok(Self::of(method))
    }

    /// Whether the compose file publishes this kept port. Otherwise the service binds it on the host.
    pub fn publishes(&self, port: u16) -> bool {
        self.published_ports.contains(&port)
    }

    /// The names of the units or containers that run now.
    ///
    /// # Errors
    /// If systemd or Docker does not tell.
    pub fn running_parts(&self) -> anyhow::Result<Vec<String>> {
        match &self.method {
            Method::Units { units, .. } => units.running(),
            Method::Project { deployment, .. } => deployment.project.running_strays(),
            Method::Direct(_) | Method::Container { .. } => Ok(Vec::new()),
        }
    }

    /// What the units or containers use. Of a command, little is known before it runs.
    ///
    /// # Errors
    /// If systemd or Docker does not tell.
    pub fn describe(&self) -> anyhow::Result<Description> {
        let description = match &self.method {
            Method::Units { units, .. } => units.describe()?,
            Method::Project { deployment, .. } => deployment.describe()?,
            Method::Direct(launch) => {
                Description { starts: vec![launch.words.join(" ")], ..Description::default() }
            }
            Method::Container { .. } => Description::default(),
        };
        Ok(Description { unfenced: self.unfenced.clone(), ..description })
    }

    /// What another machine's Docker engine must have. `None` unless the service is a compose project.
    ///
    /// # Errors
    /// If the project cannot be read, or Docker does not tell.
    pub fn engine_needs(&self) -> anyhow::Result<Option<EngineNeeds>> {
        match &self.method {
            Method::Project { deployment, .. } => deployment.engine_needs().map(Some),
            Method::Units { .. } | Method::Direct(_) | Method::Container { .. } => Ok(None),
        }
    }

    /// The files without which a compose project cannot be read. Empty for other services.
    ///
    /// # Errors
    /// If this machine's own version of the project cannot be read.
    pub fn project_files(&self) -> anyhow::Result<Vec<PathBuf>> {
        match &self.method {
            Method::Project { deployment, .. } => deployment.defining_files(),
            Method::Units { .. } | Method::Direct(_) | Method::Container { .. } => Ok(Vec::new()),
        }
    }

    /// Whether some runner has taken the service over on this machine.
    pub fn is_under_runner(&self) -> bool {
        match &self.method {
            Method::Units { units, .. } => units.have_drop_ins(),
            Method::Project { deployment, .. } => deployment.project.is_under_runner().unwrap_or(false),
            Method::Direct(_) | Method::Container { .. } => false,
        }
    }

    /// Undoes [`Self::install`], and starts the service as it was installed. Its runner must have stopped.
    ///
    /// # Errors
    /// If it does not start.
    pub fn resume_alone(&self) -> anyhow::Result<()> {
        match &self.method {
            Method::Units { slice, units, .. } => units.resume_alone(slice),
            Method::Project { deployment, .. } => deployment.project.resume_alone(),
            Method::Direct(_) | Method::Container { .. } => Ok(()),
        }
    }

    /// Undoes [`Self::install`] for a unit that the service had and no longer has, and perhaps starts it.
    ///
    /// # Errors
    /// If systemd refuses.
    pub fn give_back(&self, unit: &str, starts: bool) -> anyhow::Result<()> {
        match &self.method {
            Method::Units { slice, units, directory } => units.give_back(unit, starts, directory, slice),
            Method::Project { .. } | Method::Direct(_) | Method::Container { .. } => Ok(()),
        }
    }

    /// Undoes [`Self::install`], and keeps the service stopped, also after a boot.
    ///
    /// # Errors
    /// If systemd or Docker refuses.
    pub fn retire(&self) -> anyhow::Result<()> {
        match &self.method {
            Method::Units { slice, units, .. } => units.retire(slice),
            Method::Project { deployment, .. } => deployment.project.retire(),
            Method::Direct(_) | Method::Container { .. } => Ok(()),
        }
    }

    /// Claims the slice, writes the drop-ins of units, and stops them if they run. It also logs the warnings.
    ///
    /// # Errors
    /// If another runner has the slice, or systemd refuses.
    pub fn install(self) -> anyhow::Result<Managed> {
        let Self { method, warnings, unfenced, .. } = self;
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));

        let (launch, claim, parts) = match method {
            Method::Direct(launch) => {
                aftermath::record(&launch.fence);
                (launch, None, Parts::None)
            }
            Method::Container { slice, docker, arguments, cgroup_driver } => {
                let claim = slice.claim_any()?;
                let name = claim.slice.name();
                let run =
                    labelled_run(&docker, name).with(docker::slice_options(&claim.slice, cgroup_driver));

                let fence = claim.fence(&docker::stop_command(&docker, name))?;
                (Launch { words: run.with(arguments).0, fence, is_driver: false }, Some(claim), Parts::None)
            }
            Method::Units { slice, units, directory } => {
                let claim = slice.clone().claim()?;
                let fence = claim.fence(&units.stop_command(&slice))?;
                units.take_over(directory, &slice)?;

                let words = Task::Units(slice.clone(), units.clone(), directory.to_owned()).command()?;
                (Launch { words, fence, is_driver: true }, Some(claim), Parts::Units(slice, units))
            }
            Method::Project { slice, deployment, up_arguments } => {
                let claim = slice.claim_any()?;
                let fence =
                    claim.fence(&docker::stop_command(&deployment.project.docker, claim.slice.name()))?;
                deployment.store_variables(&claim.slice)?;

                let is_driver = up_arguments.is_none();
                let task = match up_arguments {
                    Some(arguments) => {
                        Task::AttachedProject(claim.slice.clone(), *deployment.clone(), arguments)
                    }
                    None => Task::Project(claim.slice.clone(), *deployment.clone()),
                };
                (Launch { words: task.command()?, fence, is_driver }, Some(claim), Parts::Project(deployment))
            }
        };
        Ok(Managed { launch, warnings, unfenced, claim, parts })
    }
}

/// The launch of a job that runs once. What it has Docker or systemd run is stopped if the job is, and otherwise
/// left running, since a job may well exist to start something.
pub fn job_launch(words: &[String]) -> Launch {
    let mut launch = match recognise(words) {
        Some(command @ Recognised::DockerRun { .. }) => with_stop_command(&command),
        Some(command) => Launch { words: words.to_vec(), ..with_stop_command(&command) },
        None => Launch { words: words.to_vec(), ..Launch::default() },
    };
    launch.fence.spares_after_exit = true;
    launch
}

/// Whether a job that runs once starts a container that [`job_launch`] could not stop, as in a script. It blocks.
pub fn job_hides_container(words: &[String]) -> bool {
    hidden_call_of(words) == Some(HiddenCall::Container)
}

/// A restart of the runner will not help with these.
fn refusal(setting: &str) -> impl Fn(anyhow::Error) -> anyhow::Error {
    move |reason| Failure::configuration(format!("cannot use the setting `{setting}`: {reason:#}")).into()
}

/// A runner takes the end of its command for the end of the service.
fn attached(mut command: Recognised) -> Recognised {
    if let Recognised::ComposeUp { arguments, .. } = &mut command {
        arguments.retain(|argument| !DETACHING.contains(&argument.as_str()));
    }
    command
}

fn labelled_run(docker: &Tool, label: &str) -> Tool {
    docker.with(["run", &format!("--label={LABEL}={label}")])
}

/// Fences a command without a slice, which any user can do.
fn with_stop_command(command: &Recognised) -> Launch {
    let (start, stop) = match command {
        Recognised::DockerRun { docker, arguments } => {
            let label = format!("{:016x}", rand::random::<u64>());
            (labelled_run(docker, &label).with(arguments), docker::stop_command(docker, &label))
        }
        Recognised::ComposeUp { compose, options, arguments, .. } => {
            let compose = compose.with(options);
            (
                compose.with(["up"]).with(arguments),
                compose.with(["stop", "-t", "0"]).with(named_services(arguments)),
            )
        }
        Recognised::SystemctlStart { systemctl, units } => {
            (systemctl.with(["start", "--wait"]).with(units), systemctl.with(["stop"]).with(units))
        }
    };

    let fence = Fence { stop_command: stop.0.into_iter().map(OsString::from).collect(), ..Fence::default() };
    Launch { words: start.0, fence, is_driver: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split(' ').map(str::to_owned).collect()
    }

    fn stop_line(launch: &Launch) -> String {
        launch.fence.stop_command.join(" ".as_ref()).into_string().unwrap()
    }

    #[test]
    fn without_a_slice_a_command_stays_attached_and_is_stopped_by_its_own_tool() {
        for (given, start, stop) in [
            (
                "docker compose -f a up -d a -t 5 b",
                "docker compose -f a up a -t 5 b",
                "docker compose -f a stop -t 0 a b",
            ),
            ("systemctl --user start a", "systemctl --user start --wait a", "systemctl --user stop a"),
        ] {
            let launch = with_stop_command(&attached(recognise(&words(given)).unwrap()));
            assert_eq!((launch.words.join(" "), stop_line(&launch)), (start.into(), stop.into()));
        }
    }

    #[test]
    fn a_job_runs_as_it_was_written_and_may_leave_its_service_running() {
        let launch = job_launch(&words("systemctl restart nginx"));
        assert_eq!(launch.words, words("systemctl restart nginx"));
        assert!(launch.fence.spares_after_exit && stop_line(&launch) == "systemctl stop nginx");

        let launch = job_launch(&words("docker -H far run -d web"));
        let label = launch.words[4].strip_prefix("--label=").unwrap();
        assert_eq!(launch.words, words(&format!("docker -H far run --label={label} -d web")));
        assert!(stop_line(&launch).contains(label) && stop_line(&launch).ends_with(" docker -H far"));
    }

    #[test]
    fn a_script_that_starts_a_container_gets_a_warning() {
        let directory = testkit::TempDir::new();
        let script = directory.write("start", "#!/bin/sh\nexec docker run --rm web\n").display().to_string();
        let warning = |line: &str| Service::Command(words(line)).hidden_call_warning().unwrap_or_default();

        assert!(
            warning(&script).contains("`compose`")
                && warning(&format!("bash {script}")).contains("`compose`")
        );
        assert!(warning("sudo systemctl start wiki").contains("`unit`"));
        assert_eq!((warning("docker run web"), warning("wiki serve")), Default::default());
    }
}
