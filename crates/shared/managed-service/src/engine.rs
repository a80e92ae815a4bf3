//! What a Docker engine has besides containers: images, volumes and networks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::tool::Tool;

/// The settings of an image that decide what a container does. Engines disagree about which others they print.
const DECISIVE_SETTINGS: [&str; 5] = ["Cmd", "Entrypoint", "Env", "User", "WorkingDir"];

/// The output of `docker image inspect`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Image {
    pub(crate) id: String,
    created: String,
    repo_digests: Option<Vec<String>>,
    config: Value,
    #[serde(rename = "RootFS")]
    root: Value,
}

/// The output of `docker volume inspect`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Volume {
    name: String,
    driver: String,
    mountpoint: PathBuf,
    options: Option<BTreeMap<String, String>>,
}

/// Where a volume has its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Backing {
    Directory(PathBuf),
    Memory,
    /// A server, a device or a plugin, by its type.
    Elsewhere(String),
}

/// The output of `docker network inspect`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Network {
    pub(crate) name: String,
    pub(crate) driver: String,
    pub(crate) internal: bool,
    #[serde(rename = "EnableIPv6")]
    pub(crate) has_ipv6: bool,
    #[serde(rename = "IPAM")]
    addresses: Value,
    containers: Option<BTreeMap<String, Value>>,
}

impl Image {
    /// Equal for equal images. Their ids are not: containerd's store and the classic one derive them differently.
    pub(crate) fn fingerprint(&self) -> String {
        let is_unset = |value: &Value| value.is_null() || *value == "" || *value == json!([]);
        let settings = DECISIVE_SETTINGS.map(|key| Some(&self.config[key]).filter(|value| !is_unset(value)));

        let content = json!([self.root["Layers"], settings]).to_string();
        Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// In seconds since 1970.
    pub(crate) fn built_at(&self) -> Option<i64> {
        self.created.parse().ok().map(jiff::Timestamp::as_second)
    }

    /// Whether a registry is known to have it. The classic store has a digest only for an image that was pulled or
    /// pushed. containerd's store makes one from the id for every tag, so there it proves nothing.
    pub(crate) fn is_known_to_registry(&self) -> bool {
        self.pulled_as().is_some_and(|name| name.rsplit('@').next() != Some(self.id.as_str()))
    }

    /// The name under which a registry has exactly this image, if any has it.
    pub(crate) fn pulled_as(&self) -> Option<&str> {
        self.repo_digests.as_ref()?.first().map(String::as_str)
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        value_of(name, self.config["Env"].as_array()?.iter().filter_map(Value::as_str))
    }
}

impl Volume {
    fn backing(&self) -> Backing {
        let option = |key: &str| self.options.as_ref()?.get(key).map(String::as_str);
        let is_bind =
            option("o").is_some_and(|all| all.split(',').any(|one| matches!(one, "bind" | "rbind")));

        match (option("device"), option("type")) {
            _ if self.driver != "local" => Backing::Elsewhere(self.driver.clone()),
            (None, _) => Backing::Directory(self.mountpoint.clone()),
            (Some(device), _) if is_bind => Backing::Directory(device.into()),
            (_, Some("tmpfs")) => Backing::Memory,
            (Some(device), kind) => Backing::Elsewhere(kind.unwrap_or(device).to_owned()),
        }
    }
}

impl Network {
    pub(crate) fn subnets(&self) -> Vec<String> {
        let ranges = self.addresses["Config"].as_array().into_iter().flatten();
        ranges.filter_map(|range| range["Subnet"].as_str()).map(str::to_owned).collect()
    }

    pub(crate) fn container_names(&self) -> impl Iterator<Item = &str> {
        self.containers.iter().flat_map(BTreeMap::values).filter_map(|container| container["Name"].as_str())
    }
}

/// The value of a variable among entries like `NAME=value`.
pub(crate) fn value_of<'a>(name: &str, mut entries: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
}

/// Where an engine with this data directory keeps the files of a plain volume.
pub(crate) fn volume_directory(data_root: &Path, name: &str) -> PathBuf {
    data_root.join("volumes").join(name).join("_data")
}

/// The named images that the engine has. The caller must know that the engine responds.
pub(crate) fn images(docker: &Tool, names: &BTreeSet<String>) -> BTreeMap<String, Image> {
    if let Ok(all) = inspect(docker, "image", names) {
        return names.iter().cloned().zip(all).collect();
    }

    let find = |name: &String| Some((name.clone(), inspect(docker, "image", [name]).ok()?.pop()?));
    names.iter().filter_map(find).collect()
}

/// For each of these volumes, where it has its files.
pub(crate) fn backings<'a>(
    docker: &Tool,
    names: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<BTreeMap<String, Backing>> {
    let volumes: Vec<Volume> = inspect(docker, "volume", names)?;
    Ok(volumes.iter().map(|volume| (volume.name.clone(), volume.backing())).collect())
}

pub(crate) fn networks<'a>(
    docker: &Tool,
    names: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<Vec<Network>> {
    inspect(docker, "network", names)
}

/// The named volumes or networks that the engine lacks.
pub(crate) fn missing<'a>(
    docker: &Tool,
    kind: &str,
    names: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<Vec<&'a String>> {
    let mut names: Vec<&String> = names.into_iter().collect();
    if !names.is_empty() {
        let listed = docker.with([kind, "ls", "--format", "{{.Name}}"]).output()?;
        names.retain(|name| listed.lines().all(|line| line != *name));
    }
    Ok(names)
}

fn inspect<'a, T: DeserializeOwned>(
    docker: &Tool,
    kind: &str,
    names: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<Vec<T>> {
    let names: Vec<&String> = names.into_iter().collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }

    let printed = docker.with([kind, "inspect", "--"]).with(names).output()?;
    serde_json::from_str(&printed)
        .with_context(|| format!("cannot read the output of `docker {kind} inspect`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_known_by_its_layers_and_settings_in_either_store() {
        let fingerprint = |id: &str, layer: &str, config: Value| {
            let image = json!({"Id": id, "RootFS": {"Layers": [layer]}, "Config": config});
            serde_json::from_value::<Image>(image).unwrap().fingerprint()
        };
        let classic = json!({"Hostname": "", "User": "", "Entrypoint": null, "Env": ["A=1"], "Image": "x"});

        let original = fingerprint("config", "one", classic);
        assert_eq!(original, fingerprint("index", "one", json!({"Env": ["A=1"]})));
        assert_ne!(original, fingerprint("config", "two", json!({"Env": ["A=1"]})));
        assert_ne!(original, fingerprint("config", "one", json!({"Env": ["A=2"]})));
    }

    #[test]
    fn a_digest_of_containerds_store_does_not_prove_that_an_image_was_pulled() {
        let is_known = |digests: Value| {
            let image = json!({"Id": "sha256:0a", "RepoDigests": digests});
            serde_json::from_value::<Image>(image).unwrap().is_known_to_registry()
        };

        assert!(is_known(json!(["db@sha256:0b"])));
        assert!(!is_known(json!(["web@sha256:0a"])));
        assert!(!is_known(json!([])));
    }

    #[test]
    fn the_options_of_a_volume_tell_where_its_files_are() {
        let backing = |driver: &str, options: Value| {
            let volume = json!({"Driver": driver, "Mountpoint": "/d/volumes/a/_data", "Options": options});
            serde_json::from_value::<Volume>(volume).unwrap().backing()
        };

        assert_eq!(backing("local", json!(null)), Backing::Directory(volume_directory(Path::new("/d"), "a")));
        assert_eq!(
            backing("local", json!({"type": "none", "o": "rw,bind", "device": "/srv/db"})),
            Backing::Directory("/srv/db".into())
        );
        assert_eq!(backing("local", json!({"type": "tmpfs", "device": "tmpfs"})), Backing::Memory);
        assert_eq!(
            backing("local", json!({"type": "nfs", "device": ":/a"})),
            Backing::Elsewhere("nfs".into())
        );
        assert_eq!(backing("rclone", json!(null)), Backing::Elsewhere("rclone".into()));
    }
}
