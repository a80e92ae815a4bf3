//! One run of a project: starts its containers, and restarts those that exit.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Instant;

use terminal_text::{printable, printable_lines};

use super::definition::{Definition, TakenPort};
use super::project::LONGEST_START;
use super::restarts::{Policy, Reaction, Restarts};
use super::selection::Variables;
use super::storage::is_of_each_machine;
use super::{Deployment, UP};
use crate::docker::{self, Container, LABEL};
use crate::engine::Backing;
use crate::manager::{Manager, Progress, runner_variables};
use crate::report::{ContainerPort, Started};
use crate::slice::Slice;
use crate::tool::Tool;

const SHOWN_LOG_LINES: &str = "20";

pub(crate) struct RunningProject {
    docker: Tool,
    compose: Tool,
    /// Those of the tool. Secrets and configs may come from them.
    variables: Variables,
    /// The services that stand for hooks.
    hooks: Vec<String>,
    label: String,
    /// As the files have it.
    definition: Definition,
    /// Otherwise the end of one container is that of all.
    restarts_singly: bool,
    ports: Vec<TakenPort>,
    /// The services behind those ports, and those that they depend on.
    vital: BTreeSet<String>,
    /// For each container that has been seen, by its name.
    restarts: BTreeMap<String, Restarts>,
    /// The main processes at the first look.
    first_pids: Option<Vec<i32>>,
    backings: Option<BTreeMap<String, Backing>>,
    /// From the last look at which each taken port had a container.
    started: Option<Started>,
}

impl RunningProject {
    pub(crate) fn new(slice: &Slice, mut deployment: Deployment) -> anyhow::Result<Self> {
        deployment.load_variables(slice)?;
        let reading = deployment.project.read_here()?;
        let docker = deployment.project.docker.clone();

        let mut changed = reading.definition.clone();
        let ports = changed.take_ports(&deployment.kept_ports)?;
        let hooks = changed.turn_hooks_into_services(&reading.name);
        changed.hand_to_runner(&runner_variables());

        // A project that is named by its file alone may rely on compose to get its images.
        if !deployment.project.selection.is_empty() {
            deployment.check_images(&reading, &deployment.fingerprints(&reading))?;
            changed.use_present_images(&reading.name);
        }

        deployment.check_volume_links(&reading.definition, &reading.name)?;

        Ok(Self {
            docker,
            compose: deployment.tool_for(slice, changed)?,
            variables: deployment.project.environment(),
            hooks,
            label: format!("{LABEL}={}", slice.name()),
            vital: reading
                .definition
                .with_dependencies(ports.iter().map(|port| port.service.clone()).collect()),
            definition: reading.definition,
            restarts_singly: deployment.has_standbys,
            ports,
            restarts: BTreeMap::new(),
            first_pids: None,
            backings: None,
            started: None,
        })
    }

    /// Restarts the containers that are due. Returns the end of the project, if one of them means that.
    fn restart_exited(&mut self, containers: &[Container]) -> Option<Progress> {
        let is_present = |name: &&String| containers.iter().any(|container| container.name() == *name);
        if let Some(name) = self.restarts.keys().find(|name| !is_present(name)) {
            return Some(Progress::Ended { code: 0, reason: format!("the container {name} was removed") });
        }

        for container in containers {
            let now = Instant::now();
            let policy = self.definition.services.get(container.service()).map_or(Policy::Never, Policy::of);
            let restarts = self.restarts.entry(container.name().to_owned()).or_insert(Restarts::new(
                policy,
                self.vital.contains(container.service()),
                now,
            ));
            if container.state.running {
                restarts.runs();
                continue;
            }

            match restarts.exited(container.state.exit_code, now) {
                Reaction::EndProject => return Some(self.ended_by(container)),
                Reaction::RestartAt(due) if due <= now => {
                    restarts.restarted(now);
                    self.restart(container);
                }
                Reaction::RestartAt(_) | Reaction::Leave => {}
            }
        }
        None
    }

    /// If this fails, the container still has not run at the next look, and that counts as another exit.
    fn restart(&self, container: &Container) {
        let name = container.name();
        let code = container.state.exit_code;
        let _ = writeln!(std::io::stderr(), "the container {name} exited with code {code}, restarting it");

        if let Err(error) = self.docker.with(["start", name]).output() {
            let _ = writeln!(std::io::stderr(), "{}", printable(&format!("{error:#}")));
        }
    }

    /// The end of a project whose containers are not restarted one by one.
    fn end_of_all(&mut self, containers: &[Container]) -> Option<Progress> {
        if let Some(container) = first_to_end(containers, &self.definition.daemons()) {
            return Some(self.ended_by(container));
        }

        let mut running = containers.iter().filter(|container| container.state.running);
        let first_pids = self.first_pids.get_or_insert_with(|| main_pids(containers));
        let restarted = running.find(|container| !first_pids.contains(&container.state.pid))?;
        Some(Progress::Ended { code: 0, reason: format!("the container {} was restarted", restarted.name()) })
    }

    fn ended_by(&self, container: &Container) -> Progress {
        self.show_log(container);

        let code = container.state.exit_code;
        let name = container.name();
        let reason =
            format!("the container {name} exited with code {code}: its output is in the runner's log");
        Progress::Ended { code, reason }
    }

    /// The next run replaces the container, and its log with it.
    fn show_log(&self, container: &Container) {
        let logs = self.docker.with(["logs", "--tail", SHOWN_LOG_LINES, container.name()]);
        let both_streams = Tool::new("sh").with(["-c", r#"exec "$@" 2>&1"#, "sh"]).with(logs.0);

        if let Ok(lines) = both_streams.output() {
            let _ = write!(
                std::io::stderr(),
                "the last output of {}:\n{}",
                container.name(),
                printable_lines(&lines)
            );
        }
    }

    fn describe(&mut self, containers: &[Container]) -> anyhow::Result<Started> {
        let backings = match self.backings.take() {
            Some(known) => known,
            None => docker::backings_of(&self.docker, containers)?,
        };
        let backings = &*self.backings.insert(backings);

        let locate = |taken: &TakenPort| {
            let container =
                containers.iter().find(|one| one.state.running && one.service() == taken.service)?;
            Some(ContainerPort {
                public: taken.public,
                port: taken.port,
                is_local: taken.is_local,
                pid: container.state.pid,
                addresses: container.addresses(),
                gateway: container.gateway(),
            })
        };

        let writable = containers.iter().flat_map(|container| container.writable_paths(backings));
        let may_be_data = writable.filter(|path| !is_of_each_machine(path));
        // The runner knows the mirrored directories by their real paths.
        let volumes: BTreeSet<_> = may_be_data.map(|path| path.canonicalize().unwrap_or(path)).collect();

        Ok(Started {
            ports: self.ports.iter().filter_map(locate).collect(),
            published: containers.iter().flat_map(Container::public_ports).collect(),
            volumes: volumes.into_iter().collect(),
        })
    }
}

impl Manager for RunningProject {
    fn start(&mut self) -> anyhow::Result<()> {
        self.compose.with(UP).with(["--detach"]).output_in(&self.variables, LONGEST_START)?;

        // Plain compose would call their containers orphans. They do no other harm.
        if !self.hooks.is_empty() {
            let _ = self.compose.with(["rm", "--force", "--volumes"]).with(&self.hooks).output();
        }
        Ok(())
    }

    fn progress(&mut self) -> anyhow::Result<Progress> {
        let mut containers = docker::containers(&self.docker, &self.label)?;
        containers
            .retain(|container| self.definition.has_service(container.service()) && !container.is_one_off());

        let end = if self.restarts_singly {
            self.restart_exited(&containers)
        } else {
            self.end_of_all(&containers)
        };
        if let Some(end) = end {
            return Ok(end);
        }

        let main_pids = main_pids(&containers);
        let is_restarting = self.next_look().is_some();
        if main_pids.is_empty() && !is_restarting {
            return Ok(Progress::Ended { code: 0, reason: "all containers have finished".to_owned() });
        }

        let started = self.describe(&containers)?;
        if started.ports.len() == self.ports.len() || !is_restarting {
            self.started = Some(started);
        }
        Ok(self
            .started
            .clone()
            .map_or(Progress::Changing, |started| Progress::Running { main_pids, started }))
    }

    fn next_look(&self) -> Option<Instant> {
        self.restarts.values().filter_map(Restarts::next_look).min()
    }

    fn stop_command(&self) -> Tool {
        self.compose.with(["stop"])
    }

    fn reload(&mut self) -> bool {
        false
    }
}

fn main_pids(containers: &[Container]) -> Vec<i32> {
    containers
        .iter()
        .filter(|container| container.state.running)
        .map(|container| container.state.pid)
        .collect()
}

/// A container whose exit ends the whole service. One without a restart policy may finish, as a migration does.
fn first_to_end<'a>(containers: &'a [Container], daemons: &BTreeSet<String>) -> Option<&'a Container> {
    let mut stopped = containers.iter().filter(|container| !container.state.running);
    stopped.find(|container| container.state.exit_code != 0 || daemons.contains(container.service()))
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
