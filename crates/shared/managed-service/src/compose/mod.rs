//! A service that is a compose project. Each run starts from a changed copy of its definition.

mod definition;
mod project;

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::docker::{self, CgroupDriver, Container, LABEL};
use crate::manager::{Manager, Progress, runner_variables};
use crate::report::{ContainerPort, Started};
use crate::slice::Slice;
use crate::tool::Tool;
pub(crate) use definition::Definition;
use definition::{Placement, TakenPort};
pub(crate) use project::Project;
use project::is_one_off;

/// The changed copy, in the slice's directory.
const CHANGED_FILE: &str = "compose.json";
/// A container from an earlier run would still have the mounts of that run.
const UP: [&str; 2] = ["up", "--force-recreate"];
/// Enough to pull or build images, and to wait for the health checks of dependencies.
const LONGEST_START: Duration = Duration::from_secs(30 * 60);
const SHOWN_LOG_LINES: &str = "20";

/// A project, and how it is run on this machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deployment {
    pub(crate) project: Project,
    pub(crate) cgroup_driver: CgroupDriver,
    /// The published ports that the runner takes over.
    pub(crate) kept_ports: Vec<u16>,
}

impl Deployment {
    /// The operator's own `compose up`, with its containers in the slice.
    pub(crate) fn attached_up(&self, slice: &Slice, arguments: &[String]) -> anyhow::Result<Tool> {
        let compose = self.tool_for(slice, self.project.read()?)?;
        Ok(compose.with(UP).with(arguments.iter().filter(|argument| *argument != "--no-recreate")))
    }

    /// Places the project in the slice, and returns the tool that acts on that version.
    fn tool_for(&self, slice: &Slice, mut definition: Definition) -> anyhow::Result<Tool> {
        definition.place(&Placement {
            cgroup_parent: self.cgroup_driver.parent(slice),
            permit: slice.permit().display().to_string(),
            label: slice.name().to_owned(),
        });

        let file = slice.write_private(CHANGED_FILE, &definition.to_json())?;
        Ok(self.project.tool(&[file]))
    }
}

/// One run of a project.
pub(crate) struct RunningProject {
    docker: Tool,
    compose: Tool,
    label: String,
    definition: Definition,
    /// The services that must not exit, not even with 0.
    daemons: BTreeSet<String>,
    ports: Vec<TakenPort>,
    /// The main processes at the first look.
    first_pids: Option<Vec<i32>>,
}

impl RunningProject {
    pub(crate) fn new(slice: &Slice, deployment: Deployment) -> anyhow::Result<Self> {
        let mut definition = deployment.project.read()?;
        let daemons = definition.daemons();
        let ports = definition.take_ports(&deployment.kept_ports)?;
        definition.hand_to_runner(&runner_variables());

        let compose = deployment.tool_for(slice, definition.clone())?;
        let label = format!("{LABEL}={}", slice.name());
        Ok(Self {
            docker: deployment.project.docker,
            compose,
            label,
            definition,
            daemons,
            ports,
            first_pids: None,
        })
    }

    fn describe(&self, containers: &[Container]) -> Started {
        let locate = |taken: &TakenPort| {
            let container = containers.iter().find(|container| service_of(container) == taken.service)?;
            Some(ContainerPort {
                public: taken.public,
                port: taken.port,
                pid: container.state.pid,
                addresses: container.addresses(),
                gateway: container.gateway(),
            })
        };

        Started {
            ports: self.ports.iter().filter_map(locate).collect(),
            published: containers.iter().flat_map(Container::public_ports).collect(),
            volumes: containers.iter().flat_map(Container::writable_directories).map(Into::into).collect(),
        }
    }

    /// The next run replaces the container, and its log with it.
    fn show_log(&self, container: &Container) {
        let logs = self.docker.with(["logs", "--tail", SHOWN_LOG_LINES, container.name()]);
        let both_streams = Tool::new("sh").with(["-c", r#"exec "$@" 2>&1"#, "sh"]).with(logs.0);

        if let Ok(lines) = both_streams.output() {
            let _ = write!(std::io::stderr(), "the last output of {}:\n{lines}", container.name());
        }
    }
}

impl Manager for RunningProject {
    fn start(&mut self) -> anyhow::Result<()> {
        self.compose.with(UP).with(["--detach"]).output_within(LONGEST_START).map(drop)
    }

    fn progress(&mut self) -> anyhow::Result<Progress> {
        let mut containers = docker::containers(&self.docker, &self.label)?;
        containers
            .retain(|container| self.definition.has_service(service_of(container)) && !is_one_off(container));

        if let Some(container) = first_to_end(&containers, &self.daemons) {
            self.show_log(container);
            let code = container.state.exit_code;
            let name = container.name();
            let reason =
                format!("the container {name} exited with code {code}: its output is in the runner's log");
            return Ok(Progress::Ended { code, reason });
        }

        containers.retain(|container| container.state.running);
        if containers.is_empty() {
            return Ok(Progress::Ended { code: 0, reason: "all containers have finished".to_owned() });
        }
        let main_pids: Vec<i32> = containers.iter().map(|container| container.state.pid).collect();

        // It has a new network namespace then, which the runner does not know.
        let first_pids = self.first_pids.get_or_insert_with(|| main_pids.clone());
        if let Some(container) =
            containers.iter().find(|container| !first_pids.contains(&container.state.pid))
        {
            return Ok(Progress::Ended {
                code: 0,
                reason: format!("the container {} was restarted", container.name()),
            });
        }
        Ok(Progress::Running { main_pids, started: self.describe(&containers) })
    }

    fn stop_command(&self) -> Tool {
        self.compose.with(["stop"])
    }

    fn reload(&mut self) -> bool {
        false
    }
}

fn service_of(container: &Container) -> &str {
    container.label("com.docker.compose.service").unwrap_or_default()
}

/// A container whose exit ends the whole service. One without a restart policy may finish, as a migration does.
fn first_to_end<'a>(containers: &'a [Container], daemons: &BTreeSet<String>) -> Option<&'a Container> {
    let mut stopped = containers.iter().filter(|container| !container.state.running);
    stopped.find(|container| container.state.exit_code != 0 || daemons.contains(service_of(container)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_job_that_succeeds_may_exit() {
        let ends = |service: &str, running: bool, code: i32| {
            let container = json!({
                "State": {"Running": running, "ExitCode": code},
                "Config": {"Labels": {"com.docker.compose.service": service}},
            });
            first_to_end(&[serde_json::from_value(container).unwrap()], &["db".to_owned()].into()).is_some()
        };

        assert!(!ends("db", true, 0) && !ends("migrate", false, 0));
        assert!(ends("db", false, 0) && ends("migrate", false, 1));
    }
}
