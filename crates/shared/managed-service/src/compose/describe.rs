//! Reads from the containers of a project what it uses.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::bail;
use jiff::Timestamp;

use super::definition::Definition;
use super::project::Project;
use super::storage::{HostPath, Treatment};
use crate::description::{Description, pids_in_cgroup};
use crate::docker::{self, Container, Mount};
use crate::engine::{self, Backing};
use crate::open_files::OpenFiles;
use crate::places::is_volatile;
use crate::slice::cgroup_of;

const MOST_DESCRIPTORS: usize = 100_000;

/// A project, while it is being described.
struct Survey<'a> {
    project: &'a Project,
    definition: &'a Definition,
    data_root: PathBuf,
    backings: BTreeMap<String, Backing>,
    description: Description,
    lone_files: Vec<LoneFile>,
}

/// A file that a container may write to, and whose directory cannot be mirrored.
struct LoneFile {
    path: PathBuf,
    container: String,
    /// Otherwise it probably has settings, and was only mounted without `:ro`.
    is_written: bool,
}

/// Looks at the containers that no runner has started.
fn survey<'a>(project: &'a Project, definition: &'a Definition, name: &str) -> anyhow::Result<Survey<'a>> {
    let mut containers = project.strays(name)?;
    containers.retain(|container| definition.has_service(container.service()));

    let images = engine::images(&project.docker, &definition.all_images(name));
    let id_of = |image: String| (image.clone(), images.get(&image).map(|found| found.id.clone()));
    let description = Description {
        name: name.to_owned(),
        images: definition.all_images(name).into_iter().map(id_of).collect(),
        settings: project.defining_files(definition),
        ..Description::default()
    };

    let mut survey = Survey {
        project,
        definition,
        data_root: docker::data_root(&project.docker)?,
        backings: docker::backings_of(&project.docker, &containers)?,
        description,
        lone_files: Vec::new(),
    };
    for container in &containers {
        let cgroup = cgroup_of(container.state.pid).filter(|_| container.state.running);
        let pids = cgroup.map(|cgroup| pids_in_cgroup(&cgroup)).unwrap_or_default();
        let written = OpenFiles::of(&pids, MOST_DESCRIPTORS).written.into_values().flatten().collect();

        container.mounts.iter().for_each(|mount| survey.add_mount(container, mount, &written));
        survey.add_ports(container);
        survey.description.containers.insert(container.name().to_owned(), pids.clone());

        // Docker does not know the ports of such a container, so its sockets have to tell.
        if container.is_on_host_network() {
            survey.description.pids.extend(pids);
        }
    }
    survey.add_lone_files();
    survey.add_neighbours(&containers);

    if !project.selection.services.is_empty() {
        let started = project.selection.services.join(", ");
        survey.note(format!(
            "the project's services other than {started}, which do not run now, and stay stopped"
        ));
    }
    Ok(survey)
}

/// What the containers use that no runner has started.
pub(super) fn describe(
    project: &Project,
    definition: &Definition,
    name: &str,
) -> anyhow::Result<Description> {
    Ok(survey(project, definition, name)?.description)
}

/// Fails if a container writes a file that no mirrored directory could cover.
pub(super) fn check_can_be_mirrored(
    project: &Project,
    definition: &Definition,
    name: &str,
) -> anyhow::Result<()> {
    let lone_files = survey(project, definition, name)?.lone_files;

    if let Some(LoneFile { path, container, .. }) = lone_files.iter().find(|file| file.is_written) {
        bail!(
            "{container} seems to write to {}, and only a directory of the service's own can be mirrored: move the \
             file into one, or mount it with `:ro` if it is only read",
            path.display()
        );
    }
    Ok(())
}

impl Survey<'_> {
    /// `written` are the files that the container has open for writing, by their paths inside it.
    fn add_mount(&mut self, container: &Container, mount: &Mount, written: &BTreeSet<PathBuf>) {
        let place = format!("{} in {}", mount.destination.display(), container.name());
        let is_pinned = self.project.selection.volumes.iter().any(|volume| volume.name == mount.name);
        if mount.is_anonymous() && !is_pinned {
            if !is_volatile(&mount.destination) {
                self.note(format!("{place}, whose volume has no name: give it one in the compose file"));
            }
            return;
        }

        match mount.backing(&self.backings) {
            Backing::Memory => {}
            Backing::Elsewhere(kind) => {
                self.note(format!("{place}, whose volume is of the type {kind}: let every machine reach it"));
            }
            Backing::Directory(path) => self.add_path(
                container,
                HostPath::look_at(&path, mount.is_writable),
                written.contains(&mount.destination),
            ),
        }
    }

    fn add_path(&mut self, container: &Container, found: HostPath, is_open: bool) {
        match found.treatment(&self.data_root) {
            Treatment::Mirror(directory) => drop(self.description.directories.insert(directory)),
            Treatment::Copy => {
                self.description.settings.extend(found.path.canonicalize());
                self.description.settings.insert(found.path);
            }
            Treatment::Leave => {}
            Treatment::NotCovered(reason) => self.note(format!("{}, {reason}", found.path.display())),
            Treatment::Impossible => self.lone_files.push(LoneFile {
                is_written: is_open || has_changed_since(&found.path, &container.created),
                path: found.path,
                container: container.name().to_owned(),
            }),
        }
    }

    /// Keeps those that no mirrored directory covers. They are copied, so `status` fails when one is written.
    fn add_lone_files(&mut self) {
        let mirrored = &self.description.directories;
        self.lone_files.retain(|file| !mirrored.iter().any(|directory| file.path.starts_with(directory)));

        for LoneFile { path, container, .. } in &self.lone_files {
            let note = format!("what {container} may write to {}, which is only copied", path.display());
            self.description.not_covered.push(note);
            self.description.settings.insert(path.clone());
        }
    }

    fn add_ports(&mut self, container: &Container) {
        let fixed = self.definition.published_ports();
        for (address, is_tcp) in container.published() {
            let port = address.port();
            if !is_tcp {
                self.description.udp_ports.insert(port);
            } else if fixed.contains(&port) {
                self.description.ports.insert(address);
            } else {
                self.note(format!(
                    "port {port} of {}, which the compose file does not name",
                    container.name()
                ));
            }
        }
    }

    /// Such as a reverse proxy of another project, which finds this one by name.
    fn add_neighbours(&mut self, containers: &[Container]) {
        let own: BTreeSet<&str> = containers.iter().map(Container::name).collect();
        let external = self.definition.external_networks();

        // A missing network is reported where it matters: by `join`, and by each runner.
        for network in engine::networks(&self.project.docker, external.keys()).unwrap_or_default() {
            for other in network.container_names().filter(|name| !own.contains(name)) {
                self.note(format!(
                    "the container {other} in the network {}, which belongs to another project and does not move",
                    network.name
                ));
            }
        }
    }

    fn note(&mut self, not_covered: String) {
        if !self.description.not_covered.contains(&not_covered) {
            self.description.not_covered.push(not_covered);
        }
    }
}

/// True if that cannot be told. `time` is as Docker prints it.
fn has_changed_since(file: &Path, time: &str) -> bool {
    let modified = file.metadata().and_then(|file| file.modified()).ok();
    let modified = modified.and_then(|modified| Timestamp::try_from(modified).ok());
    modified.zip(time.parse::<Timestamp>().ok()).is_none_or(|(modified, since)| modified > since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_counts_as_written_unless_it_is_older_than_its_container() {
        let top = testkit::TempDir::new();
        let file = top.write("notes.db", "");

        assert!(has_changed_since(&file, "2001-01-01T00:00:00.123456789Z"));
        assert!(!has_changed_since(&file, "2999-01-01T00:00:00.123456789Z"));
        assert!(has_changed_since(&file, ""));
    }
}
