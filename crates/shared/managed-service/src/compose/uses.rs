//! What the services of a definition use: images, volumes, networks and files of the host. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde_json::{Map, Value};

use super::definition::{Definition, tcp_mapping};
use super::storage::is_time_zone;

type Service = Map<String, Value>;

/// The key of the hooks that run in containers of their own.
pub(super) const PRE_START: &str = "pre_start";

/// An entry of a service's `volumes`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DefinedMount {
    pub(super) source: Source,
    pub(super) target: PathBuf,
    pub(super) is_read_only: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Source {
    Host(PathBuf),
    /// By its key in the file.
    Volume(String),
    /// By its name, or that of the service which builds it.
    Image(String),
    /// A volume without a name, or memory.
    Unnamed,
}

impl Definition {
    /// The name of a service's image. `project` is the project's name.
    pub(super) fn image_of(&self, service: &str, project: &str) -> String {
        let named = self.services.get(service).and_then(|service| service.get("image")?.as_str());
        let separator = if self.is_of_version_1() { '_' } else { '-' };
        named.map_or_else(|| format!("{project}{separator}{service}"), str::to_owned)
    }

    /// The images that the starting services run, run their hooks in, or mount. Built ones too.
    pub(super) fn all_images(&self, project: &str) -> BTreeSet<String> {
        let mut images = BTreeSet::new();
        for (name, service) in self.starting() {
            images.insert(self.image_of(name, project));

            let of_hooks = list(service, PRE_START).iter().filter_map(|hook| hook["image"].as_str());
            images.extend(of_hooks.map(str::to_owned));

            for mount in mounts(service) {
                if let Source::Image(source) = mount.source {
                    let is_built =
                        self.services.get(&source).is_some_and(|other| !other.contains_key("image"));
                    images.insert(if is_built { self.image_of(&source, project) } else { source });
                }
            }
        }
        images
    }

    /// The images that the project builds.
    pub(super) fn built_images(&self, project: &str) -> BTreeSet<String> {
        let built = self.starting().filter(|(_, service)| service.contains_key("build"));
        built.map(|(name, _)| self.image_of(name, project)).collect()
    }

    /// The Dockerfiles on this machine. docker-compose 1 reads no project that lacks one of their directories.
    pub(super) fn dockerfiles(&self) -> Vec<PathBuf> {
        let dockerfile = |service: &Service| {
            let build = service.get("build")?;
            let context = PathBuf::from(unescaped(build["context"].as_str()?));
            let name = build["dockerfile"].as_str().unwrap_or("Dockerfile");
            context.is_absolute().then(|| context.join(name))
        };
        self.services.values().filter_map(dockerfile).collect()
    }

    /// The name that Docker has for the volume with this key.
    pub(super) fn volume_name(&self, key: &str, project: &str) -> String {
        let volume = self.declared("volumes", key);
        external_name(key, volume)
            .or_else(|| volume["name"].as_str().map(str::to_owned))
            .unwrap_or_else(|| format!("{project}_{key}"))
    }

    /// The names of the volumes in use, each with whether compose expects it to exist.
    pub(super) fn volumes(&self, project: &str) -> BTreeMap<String, bool> {
        let mut volumes = BTreeMap::new();
        for mount in self.starting().flat_map(|(_, service)| mounts(service)) {
            if let Source::Volume(key) = mount.source {
                let is_external = external_name(&key, self.declared("volumes", &key)).is_some();
                volumes.insert(self.volume_name(&key, project), is_external);
            }
        }
        volumes
    }

    /// The networks that compose expects to exist, each with whether a service has a fixed address in it.
    pub(super) fn external_networks(&self) -> BTreeMap<String, bool> {
        let mut networks = BTreeMap::new();
        for (_, service) in self.starting() {
            for (key, has_fixed_address) in network_keys(service) {
                if let Some(name) = external_name(key, self.declared("networks", key)) {
                    *networks.entry(name).or_default() |= has_fixed_address;
                }
            }

            let mode = service.get("network_mode").and_then(Value::as_str);
            if let Some(name) = mode.filter(|mode| is_name_of_network(mode)) {
                networks.entry(name.to_owned()).or_default();
            }
        }
        networks
    }

    /// What has to be on the host before a start: read-only binds, secrets, configs and devices.
    pub(super) fn host_files(&self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        for (_, service) in self.starting() {
            for mount in mounts(service) {
                if let Source::Host(path) = mount.source
                    && (mount.is_read_only || is_time_zone(&path))
                {
                    files.insert(path);
                }
            }
            files.extend(self.secret_files(service));
            files.extend(devices(service));
        }
        files
    }

    /// The files of a service's secrets and configs.
    pub(super) fn secret_files(&self, service: &Service) -> Vec<PathBuf> {
        let paths = self.secrets(service).filter_map(|secret| secret["file"].as_str());
        paths.map(|path| PathBuf::from(unescaped(path))).collect()
    }

    /// The variables from which the starting services get secrets and configs. `compose config` leaves those open.
    pub(super) fn secret_variables(&self) -> impl Iterator<Item = &str> {
        let secrets = self.starting().flat_map(|(_, service)| self.secrets(service));
        secrets.filter_map(|secret| secret["environment"].as_str())
    }

    /// The declarations of a service's secrets and configs.
    fn secrets<'a>(&'a self, service: &'a Service) -> impl Iterator<Item = &'a Value> {
        ["secrets", "configs"].into_iter().flat_map(move |kind| {
            let keys =
                list(service, kind).iter().filter_map(|entry| entry.as_str().or(entry["source"].as_str()));
            keys.map(move |key| self.declared(kind, key))
        })
    }

    /// The TCP ports of the host that the files name.
    pub(super) fn published_ports(&self) -> BTreeSet<u16> {
        self.starting().flat_map(|(_, service)| published_ports(service)).collect()
    }

    /// A service keeps its `profiles` only for as long as none of them is known to be on.
    fn starting(&self) -> impl Iterator<Item = (&String, &Service)> {
        self.services.iter().filter(|(_, service)| !service.contains_key("profiles"))
    }

    fn declared(&self, kind: &str, key: &str) -> &Value {
        self.rest.get(kind).map_or(&Value::Null, |all| &all[key])
    }
}

/// `compose config` doubles each dollar sign, so that its output can be read again.
pub(super) fn unescaped(text: &str) -> String {
    text.replace("$$", "$")
}

pub(super) fn list<'a>(service: &'a Service, key: &str) -> &'a [Value] {
    service.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub(super) fn published_ports(service: &Service) -> impl Iterator<Item = u16> {
    list(service, "ports").iter().filter_map(tcp_mapping).map(|(public, _)| public)
}

pub(super) fn mounts(service: &Service) -> Vec<DefinedMount> {
    list(service, "volumes").iter().filter_map(DefinedMount::parse).collect()
}

impl DefinedMount {
    pub(super) fn parse(entry: &Value) -> Option<Self> {
        if entry["type"] == "image" {
            let source = Source::Image(entry["source"].as_str()?.to_owned());
            return Some(Self { source, ..Self::new(None, entry["target"].as_str()?, true) });
        }
        let Some(short) = entry.as_str() else {
            let is_read_only = entry["read_only"] == true;
            return Some(Self::new(entry["source"].as_str(), entry["target"].as_str()?, is_read_only));
        };

        match short.split(':').collect::<Vec<_>>()[..] {
            [target] => Some(Self::new(None, target, false)),
            [source, target] => Some(Self::new(Some(source), target, false)),
            [source, target, mode] => {
                Some(Self::new(Some(source), target, mode.split(',').any(|option| option == "ro")))
            }
            _ => None,
        }
    }

    fn new(source: Option<&str>, target: &str, is_read_only: bool) -> Self {
        let source = match source.map(unescaped) {
            Some(path) if path.starts_with('/') => Source::Host(path.into()),
            Some(key) if !key.is_empty() => Source::Volume(key),
            _ => Source::Unnamed,
        };
        Self { source, target: unescaped(target).into(), is_read_only }
    }
}

fn devices(service: &Service) -> impl Iterator<Item = PathBuf> {
    let sources = list(service, "devices").iter().filter_map(|entry| match entry.as_str() {
        Some(short) => short.split(':').next(),
        None => entry["source"].as_str(),
    });
    sources.map(PathBuf::from).filter(|path| path.is_absolute())
}

/// `None` if compose creates this volume or network itself.
fn external_name(key: &str, declared: &Value) -> Option<String> {
    let external = &declared["external"];
    let name = external["name"].as_str().or(declared["name"].as_str()).unwrap_or(key);
    (*external == true || external.is_object()).then(|| name.to_owned())
}

/// Each with whether the service has a fixed address there.
fn network_keys(service: &Service) -> Vec<(&str, bool)> {
    let is_fixed =
        |options: &Value| options["ipv4_address"].is_string() || options["ipv6_address"].is_string();

    match service.get("networks") {
        Some(Value::Object(all)) => {
            all.iter().map(|(key, options)| (key.as_str(), is_fixed(options))).collect()
        }
        Some(Value::Array(keys)) => keys.iter().filter_map(Value::as_str).map(|key| (key, false)).collect(),
        _ if service.contains_key("network_mode") => Vec::new(),
        _ => vec![("default", false)],
    }
}

fn is_name_of_network(mode: &str) -> bool {
    !["host", "none", "bridge", "default", ""].contains(&mode) && !mode.contains(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROJECT: &str = "
services:
  web:
    build: {context: /srv/notes/web}
    networks: {front: {ipv4_address: 172.20.0.2}, back: null}
    secrets: [{source: key}]
    devices: ['/dev/dri:/dev/dri']
    volumes:
    - /srv/notes/a$$b.conf:/etc/a.conf:ro,z
    - /srv/notes/uploads:/uploads:rw
    - /cache
    - {type: volume, source: shared, target: /shared, read_only: true}
    - {type: image, source: 'assets:1', target: /assets}
  db: {image: 'db:1', volumes: ['data:/data:rw'], secrets: [password], pre_start: [{image: migrations}]}
  debug: {image: tools, profiles: [debug], network_mode: lab}
networks: {front: {external: true, name: proxy}, back: {}, default: {external: {name: old}}, unused: {external: true}}
volumes: {data: {}, shared: {external: true}}
secrets: {key: {file: /srv/notes/key}, password: {environment: PASSWORD}, unused: {environment: UNUSED}}
";

    #[test]
    fn a_project_needs_what_its_starting_services_use() {
        let definition = Definition::parse(PROJECT).unwrap();

        assert_eq!(
            definition.all_images("notes"),
            ["assets:1", "db:1", "migrations", "notes_web"].map(str::to_owned).into()
        );
        assert_eq!(definition.secret_variables().collect::<Vec<_>>(), ["PASSWORD"]);
        assert_eq!(definition.dockerfiles(), [PathBuf::from("/srv/notes/web/Dockerfile")]);
        assert_eq!(
            definition.volumes("notes"),
            [("notes_data".into(), false), ("shared".into(), true)].into()
        );
        assert_eq!(definition.external_networks(), [("old".into(), false), ("proxy".into(), true)].into());
        assert_eq!(
            definition.host_files(),
            ["/dev/dri", "/srv/notes/a$b.conf", "/srv/notes/key"].map(PathBuf::from).into()
        );
    }

    #[test]
    fn a_built_image_is_named_as_the_tool_names_it() {
        let definition = Definition::parse(&format!("name: notes\n{PROJECT}")).unwrap();
        assert_eq!(definition.image_of("web", "notes"), "notes-web");
    }
}
