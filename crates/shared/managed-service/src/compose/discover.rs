//! Finds out from the containers that run how their project was started, so that a runner starts the same one.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use terminal_text::word;

use super::definition::Definition;
use super::describe::check_can_be_mirrored;
use super::drift::Comparison;
use super::labels::{self, Invocation};
use super::project::{NAME_VARIABLE, Project};
use super::selection::{ComposeProject, PinnedVolume, Selection, Variables};
use crate::docker::{self, Container, LABEL};
use crate::engine;
use crate::places::is_volatile;
use crate::tool::Tool;

/// The project that runs from this file, or in this directory. If none does, it is the one that was given.
pub(crate) fn as_running(given: &ComposeProject) -> anyhow::Result<ComposeProject> {
    let docker = Tool::new("docker");
    let mut containers = docker::containers(&docker, labels::PROJECT)?;
    containers.retain(|container| !container.is_one_off());

    let Some(invocation) = choose(&containers, given)? else { return Ok(given.clone()) };
    containers.retain(|container| container.label(labels::PROJECT) == Some(&invocation.name));
    ensure!(
        containers.iter().all(|container| container.label(LABEL).is_none() || !container.state.running),
        "a runner has started the project {} already: see `standby-runner status`",
        invocation.name
    );

    containers.retain(|container| container.label(LABEL).is_none() && is_part_of_project(container));
    if let Some(failing) = containers.iter().find(|container| container.state.restarting) {
        bail!("the container {} keeps exiting: repair it, or stop it with `docker stop`", failing.name());
    }
    reproduce(invocation, &containers)
}

fn choose(containers: &[Container], given: &ComposeProject) -> anyhow::Result<Option<Invocation>> {
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let named = real(&given.file);
    let running = |invocation: &Invocation| {
        let is_its = |container: &&Container| container.label(labels::PROJECT) == Some(&invocation.name);
        containers.iter().filter(is_its).find(|container| container.state.running)
    };
    let is_meant = |invocation: &Invocation| {
        let Some(container) = running(invocation) else { return false };
        let directory = real(&invocation.directory);
        // A runner starts the project from a file of its own.
        let is_under_runner = container.label(LABEL).is_some() && named.parent() == Some(&directory);
        is_under_runner || directory == named || invocation.files.iter().any(|file| real(file) == named)
    };

    let mut candidates = Invocation::of_each_project(containers, &|path| path.is_file());
    candidates.retain(is_meant);
    if let Ok(name) = std::env::var(NAME_VARIABLE) {
        candidates.retain(|candidate| candidate.name == name);
    }

    if let [one, other, ..] = &candidates[..] {
        bail!(
            "the projects {} and {} both run from {}: choose one, as with `{NAME_VARIABLE}={}` before this command",
            one.name,
            other.name,
            given.file.display(),
            word(&one.name)
        );
    }
    Ok(candidates.pop())
}

/// A container that someone has stopped is not. One that has done its job, as a migration does, is.
fn is_part_of_project(container: &Container) -> bool {
    let is_job = !container.is_always_restarted() && container.requested_ports().is_empty();
    container.state.running || is_job && container.state.exit_code == 0
}

/// Finds the selection with which the files give these containers.
fn reproduce(invocation: Invocation, containers: &[Container]) -> anyhow::Result<ComposeProject> {
    let Invocation { name, directory, mut files, env_files } = invocation;
    let file = files.remove(0);
    let selection = Selection {
        name: Some(name.clone()),
        further_files: files,
        directory: (file.parent() != Some(&directory)).then(|| directory.clone()),
        env_files,
        ..Selection::default()
    };

    let mut found = ComposeProject { file, selection };
    let mut project = Project::of_settings(&found)?;
    let used = project.used_variables();
    let in_env_files = project.variables_in_env_files();

    let mut first_error = None;
    for variables in likely_variables(&used, &in_env_files, &directory, containers) {
        project.selection = Selection { variables, ..found.selection.clone() };

        match complete(&mut project, &name, containers) {
            Ok(definition) => {
                check_can_be_mirrored(&project, &definition, &name)?;
                found.selection = project.selection;
                return Ok(found);
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(explain(first_error.context("the project cannot be read")?, &used))
}

fn explain(error: anyhow::Error, used_variables: &BTreeSet<String>) -> anyhow::Error {
    if used_variables.is_empty() {
        return error;
    }
    anyhow!("{error:#}. If `compose up` got variables from its shell, give this command the same ones")
}

/// No label has the variables of the shell that ran `compose up`. So these are tried: those of this process, none,
/// and those that the containers have under the same names. One from an env file must stay there, to be edited.
fn likely_variables(
    used: &BTreeSet<String>,
    in_env_files: &BTreeSet<String>,
    directory: &Path,
    containers: &[Container],
) -> Vec<Variables> {
    let with_values = |value_of: &dyn Fn(&str) -> Option<String>| -> Variables {
        used.iter().filter_map(|name| Some((name.clone(), value_of(name)?))).collect()
    };
    let of_shell = |name: &str| match name {
        "PWD" => Some(directory.display().to_string()),
        _ => std::env::var(name).ok(),
    };
    let of_containers =
        |name: &str| containers.iter().find_map(|container| container.variable(name)).map(str::to_owned);

    let mut candidates = vec![
        with_values(&of_shell),
        Variables::new(),
        with_values(&|name| {
            of_shell(name).or_else(|| of_containers(name).filter(|_| !in_env_files.contains(name)))
        }),
    ];
    candidates.dedup();
    candidates
}

/// Adds the profiles, services and volumes to the project's selection, and fails unless the result is what runs.
fn complete(project: &mut Project, name: &str, containers: &[Container]) -> anyhow::Result<Definition> {
    let mut definition = project.read_with_all_profiles()?;
    let running: BTreeSet<String> =
        containers.iter().map(|container| container.service().to_owned()).collect();
    if let Some(orphan) =
        containers.iter().find(|one| one.state.running && !definition.has_service(one.service()))
    {
        bail!(
            "the container {} runs, but the project's files have no service {}: stop it, or add that",
            orphan.name(),
            orphan.service()
        );
    }

    (project.selection.profiles, project.selection.services) = definition.selection_of(&running);
    project.selection.volumes = unnamed_volumes(containers, &definition);
    definition.select(&project.selection)?;

    check_secrets(project, &definition)?;
    check_counts(&definition, containers)?;
    let images = engine::images(&project.docker, &definition.all_images(name));
    for container in containers {
        let image = images.get(&definition.image_of(container.service(), name));
        let comparison = Comparison { definition: &definition, project: name, container, image };

        if let Some(difference) = comparison.difference() {
            bail!(
                "the container {} differs from the project's files in {difference}, so the runner would start \
                 something else: undo that change, or apply it with `compose up`",
                container.name()
            );
        }
    }
    Ok(definition)
}

/// Compose would miss such a variable only as it starts the container.
fn check_secrets(project: &Project, definition: &Definition) -> anyhow::Result<()> {
    let in_env_files = project.variables_in_env_files();
    for name in definition.secret_variables() {
        ensure!(
            project.selection.variables.contains_key(name) || in_env_files.contains(name),
            "the project takes a secret or a config from the variable {name}, which is not set"
        );
    }
    Ok(())
}

fn check_counts(definition: &Definition, containers: &[Container]) -> anyhow::Result<()> {
    for service in definition.services.keys() {
        let count = containers.iter().filter(|container| container.service() == service).count();
        let defined = definition.replicas(service);
        ensure!(
            count as u64 == defined,
            "the service {service} has {count} containers, but the runner would start {defined}: run `compose up`, or \
             correct the file"
        );
    }
    Ok(())
}

/// Several containers of one service cannot be given one name, since each has a volume of its own.
fn unnamed_volumes(containers: &[Container], definition: &Definition) -> Vec<PinnedVolume> {
    let mut volumes = Vec::new();
    for container in containers.iter().filter(|container| definition.replicas(container.service()) == 1) {
        let unnamed = container.mounts.iter().filter(|mount| mount.is_anonymous());
        volumes.extend(unnamed.filter(|mount| !is_volatile(&mount.destination)).map(|mount| PinnedVolume {
            service: container.service().to_owned(),
            name: mount.name.clone(),
            target: mount.destination.clone(),
        }));
    }

    // Docker lists mounts in any order, and a repeated `setup` has to come to the same settings.
    volumes.sort_by_key(|volume| (volume.service.clone(), volume.target.clone()));
    volumes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn container(fields: Value) -> Container {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn a_container_that_was_stopped_is_left_out_and_a_finished_job_is_not() {
        let always = json!({"RestartPolicy": {"Name": "unless-stopped"}});
        let with_port = json!({"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}});

        assert!(is_part_of_project(&container(json!({"State": {"Running": true}, "HostConfig": always}))));
        assert!(is_part_of_project(&container(json!({"State": {"ExitCode": 0}}))));
        assert!(!is_part_of_project(&container(json!({"State": {"ExitCode": 137}}))));
        assert!(!is_part_of_project(&container(json!({"HostConfig": always}))));
        assert!(!is_part_of_project(&container(json!({"HostConfig": with_port}))));
    }

    #[test]
    fn variables_are_taken_from_the_containers_only_as_a_last_resort() {
        let used = ["PWD", "NOTES_PASSWORD", "NOTES_UNSET", "NOTES_FILED"].map(str::to_owned).into();
        let containers =
            [container(json!({"Config": {"Env": ["NOTES_PASSWORD=a", "NOTES_FILED=b", "OTHER=c"]}}))];

        let candidates =
            likely_variables(&used, &["NOTES_FILED".to_owned()].into(), Path::new("/srv/notes"), &containers);
        assert_eq!(
            json!(candidates),
            json!([{"PWD": "/srv/notes"}, {}, {"PWD": "/srv/notes", "NOTES_PASSWORD": "a"}])
        );
    }
}
