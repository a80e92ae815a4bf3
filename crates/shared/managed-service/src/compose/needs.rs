//! What a project needs of a machine's Docker engine, and whether this machine has it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use terminal_text::{operand, word};

use super::definition::Definition;
use super::project::installed_compose;
use crate::docker;
use crate::engine::{self, Network, volume_directory};
use crate::sync::sync_file_system;
use crate::tool::Tool;

/// What a machine that joins must have for a project, as another machine tells it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineNeeds {
    images: BTreeMap<String, NeededImage>,
    networks: BTreeMap<String, NeededNetwork>,
    /// The mirrored directory of each volume, by its name.
    volumes: BTreeMap<String, PathBuf>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct NeededImage {
    fingerprint: String,
    pulled_as: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct NeededNetwork {
    driver: String,
    /// Those of `docker network create`.
    options: Vec<String>,
}

/// Something that a machine lacks, and that can be added without harm.
#[derive(Debug, PartialEq, Eq)]
enum Addition {
    Network { name: String, options: Vec<String> },
    Link(VolumeLink),
}

/// Leads from the group's directory of a volume to the one in this engine's other `data-root`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VolumeLink {
    pub(super) of_group: PathBuf,
    pub(super) of_engine: PathBuf,
}

impl EngineNeeds {
    /// Those of a project that this machine could run.
    pub(super) fn of(
        docker: &Tool,
        definition: &Definition,
        name: &str,
        mirrored: &[PathBuf],
    ) -> anyhow::Result<Self> {
        let mut needs = Self { volumes: mirrored_volumes(definition, name, mirrored), ..Self::default() };

        for (name, image) in engine::images(docker, &definition.all_images(name)) {
            let pulled_as = image.pulled_as().map(str::to_owned);
            needs.images.insert(name, NeededImage { fingerprint: image.fingerprint(), pulled_as });
        }

        let external = definition.external_networks();
        for network in engine::networks(docker, external.keys())? {
            let options = network_options(&network, external.get(&network.name) == Some(&true));
            needs.networks.insert(network.name, NeededNetwork { driver: network.driver, options });
        }
        Ok(needs)
    }

    /// Returns what [`Self::provide`] would add, each as a short phrase. It blocks, and changes nothing.
    ///
    /// # Errors
    /// What the operator has to do first. `source` is the machine that has these needs.
    pub fn check(&self, source: &str) -> anyhow::Result<Vec<String>> {
        let docker = Tool::new("docker");
        installed_compose(&docker)?;
        docker::check_engine(&docker)?;
        self.check_images(&docker, source)?;

        let describe = |addition: Addition| match addition {
            Addition::Network { name, .. } => format!("the Docker network {name}"),
            Addition::Link(VolumeLink { of_group, of_engine }) => {
                format!("the link {}, to this engine's {}", of_group.display(), of_engine.display())
            }
        };
        Ok(self.additions(&docker)?.into_iter().map(describe).collect())
    }

    /// Adds the networks and links that this machine lacks. It blocks, and can be repeated.
    ///
    /// # Errors
    /// If Docker or the disk refuses.
    pub fn provide(&self) -> anyhow::Result<()> {
        let docker = Tool::new("docker");
        for addition in self.additions(&docker)? {
            match addition {
                Addition::Network { name, options } => {
                    docker.with(["network", "create"]).with(options).with(["--", &name]).output()?;
                }
                Addition::Link(link) => link.create()?,
            }
        }
        Ok(())
    }

    fn check_images(&self, docker: &Tool, source: &str) -> anyhow::Result<()> {
        let own = engine::images(docker, &self.images.keys().cloned().collect());
        let is_lacking = |(name, needed): &(&String, &NeededImage)| {
            own.get(*name).is_none_or(|image| image.fingerprint() != needed.fingerprint)
        };

        let lacking: Vec<_> = self.images.iter().filter(is_lacking).collect();
        ensure!(lacking.is_empty(), "{}", how_to_get(&lacking, source));
        Ok(())
    }

    fn additions(&self, docker: &Tool) -> anyhow::Result<Vec<Addition>> {
        let mut additions = Vec::new();
        for name in engine::missing(docker, "network", self.networks.keys())? {
            let NeededNetwork { driver, options } = self.networks[name].clone();
            // Other kinds depend on the machine's interfaces.
            ensure!(
                driver == "bridge",
                "the network {name} is missing: create it with `docker network create --driver {}`",
                word(&driver)
            );
            additions.push(Addition::Network { name: name.clone(), options });
        }

        for link in VolumeLink::missing(&self.volumes, &docker::data_root(docker)?) {
            if link.of_group.symlink_metadata().is_ok() {
                bail!(
                    "the group has a volume in {}, but Docker uses {} here: move the first away, so that a link can \
                     take its place",
                    link.of_group.display(),
                    link.of_engine.display()
                );
            }
            additions.push(Addition::Link(link));
        }
        Ok(additions)
    }
}

impl VolumeLink {
    /// For the volumes that this engine would not look for in their mirrored directories. It blocks.
    pub(super) fn missing(volumes: &BTreeMap<String, PathBuf>, data_root: &Path) -> Vec<Self> {
        // A primary mounts over `_data` itself, so the link is the directory above.
        let above = |data: &Path| data.parent().unwrap_or(data).to_owned();
        let link_of = |(name, mirrored): (&String, &PathBuf)| Self {
            of_group: above(mirrored),
            of_engine: above(&volume_directory(data_root, name)),
        };

        let links = volumes.iter().map(link_of);
        links.filter(|link| real_path(&link.of_group) != real_path(&link.of_engine)).collect()
    }

    fn create(&self) -> anyhow::Result<()> {
        let above = self.of_group.parent().unwrap_or(&self.of_group);
        fs::create_dir_all(self.of_engine.join("_data"))
            .and_then(|()| fs::create_dir_all(above))
            .and_then(|()| symlink(&self.of_engine, &self.of_group))
            .with_context(|| format!("cannot create the link {}", self.of_group.display()))?;

        sync_file_system(&self.of_engine)?;
        sync_file_system(above)
    }
}

/// The volumes of a project that are among the mirrored directories, in whichever `data-root`.
pub(super) fn mirrored_volumes(
    definition: &Definition,
    name: &str,
    mirrored: &[PathBuf],
) -> BTreeMap<String, PathBuf> {
    let with_directory = |volume: String| {
        let ending = volume_directory(Path::new(""), &volume);
        let directory = mirrored.iter().find(|directory| directory.ends_with(&ending))?;
        Some((volume, directory.clone()))
    };
    definition.volumes(name).into_keys().filter_map(with_directory).collect()
}

/// Resolves the links in as much of the path as exists.
fn real_path(path: &Path) -> PathBuf {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Ok(real), _) => real,
        (Err(_), Some((parent, name))) => real_path(parent).join(name),
        (Err(_), None) => path.to_owned(),
    }
}

/// A range of addresses may be taken on another machine, so it is asked for only where the project depends on it.
fn network_options(network: &Network, has_fixed_addresses: bool) -> Vec<String> {
    let mut options = Vec::new();
    options.extend(network.internal.then(|| "--internal".to_owned()));
    options.extend(network.has_ipv6.then(|| "--ipv6".to_owned()));
    if has_fixed_addresses || network.has_ipv6 {
        options.extend(network.subnets().iter().map(|subnet| format!("--subnet={subnet}")));
    }
    options
}

/// A plain `docker pull` may get a newer image than the one that runs, and a second build gives another one.
fn how_to_get(lacking: &[(&String, &NeededImage)], source: &str) -> String {
    // ssh passes its arguments to a second shell.
    let names = lacking.iter().map(|(name, _)| word(word(name))).collect::<Vec<_>>().join(" ");
    let pull = |(name, image): &(&String, &NeededImage)| {
        let exact = operand(image.pulled_as.as_ref()?);
        let tag =
            if name.contains('@') { String::new() } else { format!(" && docker tag {exact} {}", word(name)) };
        Some(format!("docker pull {exact}{tag}"))
    };

    let pulls: Option<Vec<String>> = lacking.iter().map(pull).collect();
    let other_way = pulls.map(|pulls| format!(", or `{}`", pulls.join(" && "))).unwrap_or_default();
    format!(
        "this machine lacks images that {source} has, or has other versions: run `ssh {} docker save {names} | \
         docker load`{other_way}",
        operand(source)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_to_the_volume_in_another_data_root() {
        let top = testkit::TempDir::new();
        let definition =
            Definition::parse("services: {db: {volumes: ['data:/data', 'cache:/cache']}}").unwrap();
        let mirrored = [top.join("uploads"), volume_directory(&top.join("theirs"), "notes_data")];
        let volumes = mirrored_volumes(&definition, "notes", &mirrored);
        assert_eq!(VolumeLink::missing(&volumes, &top.join("theirs")), []);

        let [link] = &VolumeLink::missing(&volumes, &top.join("ours"))[..] else { panic!("not one link") };
        link.create().unwrap();

        assert_eq!(real_path(&mirrored[1]), real_path(&top.join("ours/volumes/notes_data/_data")));
        assert_eq!(VolumeLink::missing(&volumes, &top.join("ours")), []);
    }

    #[test]
    fn a_pull_is_advised_only_where_it_gives_the_same_image() {
        let advice = |pulled_as: Option<&str>| {
            let image = NeededImage { fingerprint: String::new(), pulled_as: pulled_as.map(str::to_owned) };
            how_to_get(&[(&"db:1".to_owned(), &image)], "10.0.0.1")
        };

        assert!(advice(None).ends_with("run `ssh 10.0.0.1 docker save db:1 | docker load`"));
        assert!(
            advice(Some("db@sha256:0f"))
                .ends_with("docker pull db@sha256:0f && docker tag db@sha256:0f db:1`")
        );
    }
}
