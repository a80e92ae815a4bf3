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
    /// The project builds it. Some engines give such an image a digest too.
    #[serde(default)]
    is_built: bool,
    /// Nothing shows that a registry has it, whether or not it has a digest.
    #[serde(default)]
    may_be_local: bool,
}

/// How a machine gets the images of a project whose server is gone.
#[derive(Debug, Default)]
pub struct ImagePlan {
    /// The names of those that are to be loaded from a backup.
    pub loaded: Vec<String>,
    /// The images of which the machine has another version, which its owner accepts.
    pub accepted: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct NeededNetwork {
    driver: String,
    /// Options for `docker network create`.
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
    /// The needs of a project that this machine could run.
    pub(super) fn of(
        docker: &Tool,
        definition: &Definition,
        name: &str,
        mirrored: &[PathBuf],
    ) -> anyhow::Result<Self> {
        let mut needs = Self { volumes: mirrored_volumes(definition, name, mirrored), ..Self::default() };

        let built = definition.built_images(name);
        for (name, image) in engine::images(docker, &definition.all_images(name)) {
            let pulled_as = image.pulled_as().map(str::to_owned);
            let is_built = built.contains(&name);
            let may_be_local = !name.contains('@') && !image.is_known_to_registry();
            needs.images.insert(
                name,
                NeededImage { fingerprint: image.fingerprint(), pulled_as, is_built, may_be_local },
            );
        }

        let external = definition.external_networks();
        for network in engine::networks(docker, external.keys())? {
            let options = network_options(&network, external.get(&network.name) == Some(&true));
            needs.networks.insert(network.name, NeededNetwork { driver: network.driver, options });
        }
        Ok(needs)
    }

    /// The name and the fingerprint of each image that no registry is known to have.
    pub fn own_images(&self) -> impl Iterator<Item = (&str, &str)> {
        let own = self
            .images
            .iter()
            .filter(|(_, image)| image.is_built || image.may_be_local || image.pulled_as.is_none());
        own.map(|(name, image)| (name.as_str(), image.fingerprint.as_str()))
    }

    /// Decides on the images, after which [`Self::check`] leaves them out. `kept` are the names of those that a backup
    /// has. It blocks, and changes nothing on this machine.
    ///
    /// # Errors
    /// What the operator has to do first.
    pub fn plan_images(&mut self, kept: &[&str], accepts_others: bool) -> anyhow::Result<ImagePlan> {
        let docker = Tool::new("docker");
        installed_compose(&docker)?;
        docker::check_engine(&docker)?;

        let own = engine::images(&docker, &self.images.keys().cloned().collect());
        let fingerprints = own.into_iter().map(|(name, image)| (name, image.fingerprint())).collect();
        plan_images(std::mem::take(&mut self.images), &fingerprints, kept, accepts_others)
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

/// `own` has the fingerprints of this machine's images.
fn plan_images(
    needed: BTreeMap<String, NeededImage>,
    own: &BTreeMap<String, String>,
    kept: &[&str],
    accepts_others: bool,
) -> anyhow::Result<ImagePlan> {
    let mut plan = ImagePlan::default();
    let mut advice = Vec::new();

    for (name, image) in needed {
        match own.get(&name) {
            Some(fingerprint) if *fingerprint == image.fingerprint => {}
            Some(_) if accepts_others => plan.accepted.push(name),
            _ if kept.contains(&name.as_str()) => plan.loaded.push(name),
            _ => advice.push(match exact_pull(&name, &image).filter(|_| !image.is_built) {
                Some(pull) => format!("run `{pull}`"),
                None => format!("build {} again", word(&name)),
            }),
        }
    }

    ensure!(
        advice.is_empty(),
        "this machine lacks images that the service had, or has other versions, and the backup does not have them: {}; \
         to run another version than the service had, add --accept-images",
        advice.join(", and ")
    );
    Ok(plan)
}

/// A plain `docker pull` may get a newer image than the one that runs.
fn exact_pull(name: &str, image: &NeededImage) -> Option<String> {
    let exact = operand(image.pulled_as.as_ref()?);
    let tag =
        if name.contains('@') { String::new() } else { format!(" && docker tag {exact} {}", word(name)) };
    Some(format!("docker pull {exact}{tag}"))
}

/// A second build gives another image.
fn how_to_get(lacking: &[(&String, &NeededImage)], source: &str) -> String {
    // ssh passes its arguments to a second shell.
    let names = lacking.iter().map(|(name, _)| word(word(name))).collect::<Vec<_>>().join(" ");
    let pulls: Option<Vec<String>> = lacking.iter().map(|(name, image)| exact_pull(name, image)).collect();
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

    fn image(pulled_as: Option<&str>) -> NeededImage {
        NeededImage {
            fingerprint: "0f".to_owned(),
            pulled_as: pulled_as.map(str::to_owned),
            is_built: false,
            may_be_local: false,
        }
    }

    #[test]
    fn a_rebuilt_image_runs_only_if_its_owner_says_so_and_no_advice_needs_the_lost_server() {
        let rebuilt = [("web".to_owned(), "ee".to_owned())].into();
        let plan = |own, kept, accepts_others| {
            plan_images([("web".to_owned(), image(None))].into(), own, kept, accepts_others)
        };

        assert_eq!(plan(&rebuilt, &["web"], false).unwrap().loaded, ["web"]);
        assert_eq!(plan(&rebuilt, &["web"], true).unwrap().accepted, ["web"]);
        assert!(plan(&rebuilt, &[], false).unwrap_err().to_string().contains("add --accept-images"));
        assert!(plan(&BTreeMap::new(), &[], true).unwrap_err().to_string().contains("build web again"));
    }

    #[test]
    fn a_pull_is_advised_only_where_it_gives_the_same_image() {
        let advice = |pulled_as: Option<&str>| {
            let image = image(pulled_as);
            how_to_get(&[(&"db:1".to_owned(), &image)], "10.0.0.1")
        };

        assert!(advice(None).ends_with("run `ssh 10.0.0.1 docker save db:1 | docker load`"));
        assert!(
            advice(Some("db@sha256:0f"))
                .ends_with("docker pull db@sha256:0f && docker tag db@sha256:0f db:1`")
        );
    }
}
