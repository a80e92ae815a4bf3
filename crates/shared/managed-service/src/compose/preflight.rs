//! Finds out whether a project could start on this machine, without a registry and on the group's data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use terminal_text::operand;

use super::Deployment;
use super::definition::Definition;
use super::needs::{VolumeLink, mirrored_volumes};
use super::project::Reading;
use super::storage::{is_of_each_machine, is_time_zone};
use crate::engine::{self, Image};
use crate::places;

impl Deployment {
    /// The project's images that this machine has. The caller must know that the engine responds.
    pub(crate) fn images(&self, reading: &Reading) -> BTreeMap<String, Image> {
        engine::images(&self.project.docker, &reading.definition.all_images(&reading.name))
    }

    pub(super) fn fingerprints(&self, reading: &Reading) -> BTreeMap<String, String> {
        self.images(reading).into_iter().map(|(name, image)| (name, image.fingerprint())).collect()
    }

    /// It goes by the paths alone, since the project's files may not be mounted yet.
    pub(crate) fn create_volumes(&self, directories: &[PathBuf]) -> anyhow::Result<()> {
        let data_root = self.data_root.canonicalize().unwrap_or_else(|_| self.data_root.clone());
        let name_of = |directory: &PathBuf| {
            let name = directory.parent()?.file_name()?.to_str()?;
            (*directory == engine::volume_directory(&data_root, name)).then(|| name.to_owned())
        };
        let volumes: Vec<String> = directories.iter().filter_map(name_of).collect();

        let docker = &self.project.docker;
        for name in engine::missing(docker, "volume", &volumes)? {
            docker.with(["volume", "create", "--", name]).output()?;
        }
        Ok(())
    }

    /// The files that the project names now, which may be more than when its group was set up.
    pub(crate) fn single_files(&self, reading: &Reading) -> BTreeSet<PathBuf> {
        let mut files = self.project.sources();
        files.extend(reading.host_files());
        files.retain(|file| {
            is_time_zone(file) || file.is_file() && !is_of_each_machine(file) && !places::is_installed(file)
        });
        files
    }

    /// A failover should not wait for a download or a build, or depend on a registry. Only the copy of a service's
    /// data needs one version on all machines, so other runners may build.
    pub(crate) fn check_images(
        &self,
        reading: &Reading,
        present: &BTreeMap<String, String>,
    ) -> anyhow::Result<()> {
        let built = reading.definition.built_images(&reading.name);
        for image in reading.definition.all_images(&reading.name) {
            match (present.contains_key(&image), built.contains(&image)) {
                (false, false) => {
                    bail!("the image {image} is missing: run `docker pull {}`", operand(&image))
                }
                (false, true) if self.has_standbys => bail!(
                    "the image {image} is missing: build it on one machine, and copy it with `docker save {} | \
                     ssh HOST docker load`",
                    operand(&image)
                ),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks all but the images.
    pub(crate) fn check_surroundings(&self, reading: &Reading) -> anyhow::Result<()> {
        self.check_volume_links(&reading.definition, &reading.name)?;

        let docker = &self.project.docker;
        let networks = reading.definition.external_networks();
        if let Some(name) = engine::missing(docker, "network", networks.keys())?.first() {
            bail!("the network {name} is missing: run `docker network create {}`", operand(name));
        }

        // The runner creates those that get their files from the group.
        let mut volumes = reading.definition.volumes(&reading.name);
        let mirrored = mirrored_volumes(&reading.definition, &reading.name, &self.mirrored);
        volumes.retain(|name, is_external| *is_external && !mirrored.contains_key(name));
        if let Some(name) = engine::missing(docker, "volume", volumes.keys())?.first() {
            bail!(
                "the volume {name} is missing: create it with `docker volume create`, as on the other machines"
            );
        }

        for file in reading.host_files().iter().filter(|file| !self.is_mirrored(file)) {
            ensure!(file.exists(), "the project needs {}, which is missing: put it there", file.display());
        }
        Ok(())
    }

    /// Otherwise the service would start on this machine's own volume, which is empty or old.
    pub(super) fn check_volume_links(&self, definition: &Definition, name: &str) -> anyhow::Result<()> {
        let volumes: BTreeMap<String, PathBuf> = mirrored_volumes(definition, name, &self.mirrored);
        if let Some(VolumeLink { of_group, of_engine }) =
            VolumeLink::missing(&volumes, &self.data_root).first()
        {
            bail!(
                "the group has a volume in {}, but Docker uses {}: stop the runner, make the first a link to the \
                 second, and start it again",
                of_group.display(),
                of_engine.display()
            );
        }
        Ok(())
    }

    fn is_mirrored(&self, file: &Path) -> bool {
        self.mirrored.iter().any(|directory| file.starts_with(directory))
    }
}
