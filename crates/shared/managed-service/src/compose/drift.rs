//! Compares a container with what the files say. The runner starts from the files, so where the two differ, it would
//! start another project than the one that runs. No I/O.
//!
//! The tools' own checksum of a service is no help: it changes with their version, and does not say what differs.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::definition::Definition;
use super::uses::{DefinedMount, Source, mounts, published_ports, unescaped};
use crate::docker::{Container, Mount};
use crate::engine::Image;

/// A container, and its service in the files.
pub(super) struct Comparison<'a> {
    pub(super) definition: &'a Definition,
    pub(super) project: &'a str,
    pub(super) container: &'a Container,
    /// The image that the files name, if this machine has it.
    pub(super) image: Option<&'a Image>,
}

impl Comparison<'_> {
    /// The first thing that differs, such as "its command". It never has a variable's value.
    pub(super) fn difference(&self) -> Option<String> {
        let service = self.definition.services.get(self.container.service())?;

        self.other_image()
            .or_else(|| self.other_variable(service))
            .or_else(|| self.missing_mount(service))
            .or_else(|| self.further_mount(service))
            .or_else(|| self.missing_port(service))
            .or_else(|| self.other_command(service))
    }

    fn other_image(&self) -> Option<String> {
        let is_same = self.image.is_some_and(|image| image.id == self.container.image);
        let name = self.definition.image_of(self.container.service(), self.project);
        (!is_same).then(|| format!("the image {name}"))
    }

    fn other_variable(&self, service: &Map<String, Value>) -> Option<String> {
        let differs = |(name, defined): &(&String, &Value)| {
            let actual = self.container.variable(name);
            match defined.as_str() {
                Some(value) => actual != Some(&unescaped(value)),
                // The file passes it on from the shell, if that has it.
                None => actual.is_some() && actual != self.image.and_then(|image| image.variable(name)),
            }
        };

        let (name, _) = service.get("environment")?.as_object()?.iter().find(differs)?;
        Some(format!("the variable {name}"))
    }

    fn missing_mount(&self, service: &Map<String, Value>) -> Option<String> {
        let is_missing = |defined: &DefinedMount| {
            let actual = self.container.mounts.iter().find(|mount| mount.destination == defined.target);
            match &defined.source {
                Source::Host(path) => actual.is_none_or(|mount| mount.source != *path),
                Source::Volume(key) => {
                    actual.is_none_or(|mount| mount.name != self.definition.volume_name(key, self.project))
                }
                Source::Image(_) => actual.is_none(),
                Source::Unnamed => false,
            }
        };

        let missing = mounts(service).into_iter().find(is_missing)?;
        Some(format!("what is mounted at {}", missing.target.display()))
    }

    fn further_mount(&self, service: &Map<String, Value>) -> Option<String> {
        if service.contains_key("volumes_from") {
            return None;
        }

        let named = mounts(service).into_iter().filter(|mount| mount.source != Source::Unnamed);
        let targets: BTreeSet<_> = named.map(|mount| mount.target).collect();
        let secrets = self.definition.secret_files(service);
        let is_further = |mount: &&Mount| {
            let is_defined = targets.contains(&mount.destination) || secrets.contains(&mount.source);
            !is_defined && !mount.is_anonymous() && !mount.has_no_data()
        };

        let further = self.container.mounts.iter().find(is_further)?;
        Some(format!("what is mounted at {}", further.destination.display()))
    }

    fn missing_port(&self, service: &Map<String, Value>) -> Option<String> {
        // Docker publishes nothing for a container that has finished, or is only on internal networks.
        let requested = self.container.requested_ports();
        let port = published_ports(service).find(|port| !requested.contains(port))?;
        Some(format!("port {port}"))
    }

    fn other_command(&self, service: &Map<String, Value>) -> Option<String> {
        let words = service.get("command")?.as_array().filter(|words| !words.is_empty())?;
        let defined: Vec<String> = words.iter().filter_map(Value::as_str).map(unescaped).collect();
        (defined != self.container.command()).then(|| "its command".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FILE: &str = "
services:
  db:
    image: db
    command: [serve, $$A]
    environment: {PASSWORD: a$$b, PASSED: null, OF_IMAGE: null}
    ports: ['8080:80/tcp']
    volumes: ['data:/data:rw', '/srv/conf/:/conf:ro']
";

    fn difference(file: &str, image_id: &str) -> Option<String> {
        let container = json!({
            "Image": "one",
            "Config": {
                "Labels": {"com.docker.compose.service": "db"},
                "Env": ["PASSWORD=a$b", "OF_IMAGE=1", "FROM_SHELL=1"],
                "Cmd": ["serve", "$A"],
            },
            "HostConfig": {"PortBindings": {"80/tcp": [{"HostPort": "8080"}]}},
            "Mounts": [
                {"Name": "notes_data", "Destination": "/data"},
                {"Source": "/srv/conf", "Destination": "/conf"},
                {"Name": "0f".repeat(32), "Destination": "/cache"},
            ],
        });
        let image = json!({"Id": image_id, "Config": {"Env": ["OF_IMAGE=1"]}});

        let comparison = Comparison {
            definition: &Definition::parse(file).unwrap(),
            project: "notes",
            container: &serde_json::from_value(container).unwrap(),
            image: Some(&serde_json::from_value(image).unwrap()),
        };
        comparison.difference()
    }

    #[test]
    fn each_change_since_the_start_is_named() {
        assert_eq!(difference(FILE, "one"), None);
        assert_eq!(difference(FILE, "pulled").unwrap(), "the image db");

        for (old, new, named) in [
            ("a$$b", "''", "the variable PASSWORD"),
            ("PASSED", "FROM_SHELL", "the variable FROM_SHELL"),
            ("data:/data", "/srv/db:/data", "what is mounted at /data"),
            ("data:/data", "other:/data", "what is mounted at /data"),
            (", '/srv/conf/:/conf:ro'", "", "what is mounted at /conf"),
            ("8080", "8081", "port 8081"),
            ("serve", "repair", "its command"),
        ] {
            assert_eq!(difference(&FILE.replace(old, new), "one").as_deref(), Some(named));
        }
    }
}
