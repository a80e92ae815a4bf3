//! A compose project as `compose config` prints it, and the changes that tie it to a runner. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::{Context, bail};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::docker::{LABEL, PERMIT_IN_CONTAINER};

/// The whole project, with all files merged and all variables replaced.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(super) services: BTreeMap<String, Map<String, Value>>,
    pub(super) rest: Map<String, Value>,
}

/// What puts the containers into a slice.
pub(super) struct Placement {
    pub(super) cgroup_parent: String,
    pub(super) permit: String,
    pub(super) label: String,
}

/// A port that the runner publishes in place of Docker.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TakenPort {
    pub(crate) public: u16,
    pub(super) service: String,
    pub(super) port: u16,
    /// It was published on a loopback address.
    pub(super) is_local: bool,
}

/// Only the variables, each as the text that it has in the file.
#[derive(Deserialize)]
struct Environments {
    services: BTreeMap<String, Environment>,
}

#[derive(Deserialize)]
struct Environment {
    environment: Option<BTreeMap<String, Option<String>>>,
}

impl Definition {
    pub(super) fn parse(yaml: &str) -> anyhow::Result<Self> {
        let mut rest: Map<String, Value> = serde_yaml_ng::from_str(yaml)?;
        let services = rest.remove("services").context("it has no services")?;
        let mut services: BTreeMap<String, Map<String, Value>> = serde_json::from_value(services)?;

        // docker-compose 1 prints a password like 12e34 without quotes, and to our parser that is a number.
        let Environments { services: environments } = serde_yaml_ng::from_str(yaml)?;
        for (name, Environment { environment }) in environments {
            if let Some((service, environment)) = services.get_mut(&name).zip(environment) {
                service.insert("environment".into(), json!(environment));
            }
        }
        Ok(Self { services, rest })
    }

    /// For the compose tool to read. JSON is YAML, and has no words that change their meaning without quotes.
    pub(super) fn to_json(&self) -> String {
        let mut all = self.rest.clone();
        all.insert("services".into(), json!(self.services));
        format!("{:#}\n", Value::Object(all))
    }

    /// The project's name. docker-compose 1 does not print it.
    pub(super) fn name(&self) -> Option<&str> {
        self.rest.get("name")?.as_str()
    }

    pub(super) fn is_of_version_1(&self) -> bool {
        self.name().is_none()
    }

    /// How many containers a service has.
    pub(super) fn replicas(&self, service: &str) -> u64 {
        let defined = |service: &Map<String, Value>| {
            service.get("scale").or(service.get("deploy").map(|deploy| &deploy["replicas"]))?.as_u64()
        };
        self.services.get(service).and_then(defined).unwrap_or(1)
    }

    pub(super) fn has_service(&self, name: &str) -> bool {
        self.services.contains_key(name)
    }

    /// The services that Docker would have restarted even after an exit with 0.
    pub(super) fn daemons(&self) -> BTreeSet<String> {
        let is_daemon = |service: &Map<String, Value>| {
            matches!(service.get("restart").and_then(Value::as_str), Some("always" | "unless-stopped"))
        };
        self.services.iter().filter(|(_, service)| is_daemon(service)).map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn place(&mut self, placement: &Placement) {
        // Without these options `docker compose` has Docker create a missing source. docker-compose 1 never does, and
        // does not know the second one.
        let options = match self.name() {
            Some(_) => json!({"propagation": "rprivate", "create_host_path": false}),
            None => json!({"propagation": "rprivate"}),
        };
        let permit = json!({
            "type": "bind", "source": placement.permit, "target": PERMIT_IN_CONTAINER, "read_only": true, "bind": options,
        });

        for service in self.services.values_mut() {
            service.insert("cgroup_parent".into(), json!(placement.cgroup_parent));
            service.entry("labels").or_insert(json!({}))[LABEL] = json!(placement.label);
            if let Some(volumes) = service.entry("volumes").or_insert(json!([])).as_array_mut() {
                volumes.push(permit.clone());
            }
        }
    }

    /// Leaves restarts to the runner, and makes each container the same on all machines.
    pub(super) fn hand_to_runner(&mut self, variables: &[(&str, String)]) {
        for (name, service) in &mut self.services {
            service.insert("restart".into(), json!("no"));
            if let Some(deploy) = service.get_mut("deploy").and_then(Value::as_object_mut) {
                deploy.remove("restart_policy");
            }

            // By default the host name is the container's id. Some services keep it in their files.
            if !shares_host_name(service) {
                service.entry("hostname").or_insert(json!(name.replace('_', "-")));
            }
            for (variable, value) in variables {
                service.entry("environment").or_insert(json!({}))[variable] = json!(value.replace('$', "$$"));
            }
        }
    }

    /// Keeps a start from pulling or building. `project` is the project's name.
    pub(super) fn use_present_images(&mut self, project: &str) {
        let images: Vec<String> = self.services.keys().map(|name| self.image_of(name, project)).collect();

        for (service, image) in self.services.values_mut().zip(images) {
            service.remove("build");
            service.remove("pull_policy");
            service.insert("image".into(), json!(image));
        }
    }

    /// Removes these published TCP ports, and returns where they led. One that is not published is fine if a service
    /// is on the host's network.
    pub(crate) fn take_ports(&mut self, public_ports: &[u16]) -> anyhow::Result<Vec<TakenPort>> {
        let mut taken = Vec::new();
        for (name, service) in &mut self.services {
            let Some(ports) = service.get_mut("ports").and_then(Value::as_array_mut) else { continue };
            ports.retain(|entry| {
                let mapping = tcp_mapping(entry).filter(|(public, _)| public_ports.contains(public));
                let is_local = is_on_loopback(entry);
                taken.extend(mapping.map(|(public, port)| TakenPort {
                    public,
                    service: name.clone(),
                    port,
                    is_local,
                }));
                mapping.is_none()
            });
        }

        let is_unknown = |public: &&u16| taken.iter().all(|port| port.public != **public);
        if let Some(public) = public_ports.iter().find(is_unknown).filter(|_| !self.uses_host_network()) {
            bail!(
                "no service of the project publishes TCP port {public}: name a port as the compose file does"
            );
        }
        Ok(taken)
    }

    fn uses_host_network(&self) -> bool {
        self.services.values().any(|service| service.get("network_mode").is_some_and(|mode| mode == "host"))
    }
}

fn shares_host_name(service: &Map<String, Value>) -> bool {
    let mode = service.get("network_mode").and_then(Value::as_str).unwrap_or_default();
    mode == "host" || mode.contains(':') || service.contains_key("uts")
}

fn is_on_loopback(entry: &Value) -> bool {
    let of_short_form = entry.as_str().and_then(|short| short.rsplitn(3, ':').nth(2));
    let host = of_short_form.or_else(|| entry.get("host_ip")?.as_str()).unwrap_or_default();
    host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// The host's port and the container's, of an entry like `127.0.0.1:8080:80/tcp` or its long form.
pub(super) fn tcp_mapping(entry: &Value) -> Option<(u16, u16)> {
    let number = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned).parse().ok();

    if let Some(short) = entry.as_str() {
        let mut parts = short.strip_suffix("/tcp").unwrap_or(short).rsplit(':');
        let port = parts.next()?.parse().ok()?;
        return Some((parts.next()?.parse().ok()?, port));
    }
    let is_tcp = entry.get("protocol").is_none_or(|protocol| protocol == "tcp");
    number(entry.get("published")?).zip(number(entry.get("target")?)).filter(|_| is_tcp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As docker-compose 1.29 prints it.
    const VERSION_1: &str = "
services:
  db:
    environment:
      PASSWORD: 12e34
      UNSET: null
    image: notes-db
    restart: always
    volumes:
    - data:/data:rw
  my_web:
    build:
      context: /srv/notes
    image: notes-web
    ports:
    - published: 8080
      target: 80
    - 127.0.0.1:8443:443/tcp
    - 0.0.0.0:8080:80/udp
version: '3.9'
volumes:
  data: {}
";
    /// As `docker compose` prints it.
    const VERSION_2: &str = r#"
name: notes
services:
  web:
    hostname: own
    deploy:
      restart_policy:
        condition: any
    ports:
      - {mode: ingress, target: 80, published: "8080", protocol: tcp}
      - {mode: ingress, target: 80, published: "8080", protocol: udp}
  agent:
    network_mode: service:web
"#;

    fn services(definition: &Definition) -> Value {
        serde_json::from_str::<Value>(&definition.to_json()).unwrap()["services"].take()
    }

    #[test]
    fn each_service_is_placed_and_keeps_its_own_settings() {
        let mut definition = Definition::parse(VERSION_1).unwrap();
        assert_eq!(definition.daemons(), ["db".to_owned()].into());
        assert_eq!(definition.built_images("notes"), ["notes-web".to_owned()].into());

        definition.place(&Placement {
            cgroup_parent: "a.slice".into(),
            permit: "/run/p".into(),
            label: "a".into(),
        });
        definition.hand_to_runner(&[("GONE_ID", "a$b".into())]);
        let expected = json!({
            "environment": {"PASSWORD": "12e34", "UNSET": null, "GONE_ID": "a$$b"},
            "image": "notes-db",
            "restart": "no",
            "volumes": ["data:/data:rw", {"type": "bind", "source": "/run/p", "target": "/.muster-permit", "read_only": true, "bind": {"propagation": "rprivate"}}],
            "cgroup_parent": "a.slice",
            "labels": {"muster.runner": "a"},
            "hostname": "db",
        });
        assert_eq!(services(&definition)["db"], expected);
        assert_eq!(services(&definition)["my_web"]["hostname"], "my-web");
    }

    #[test]
    fn a_chosen_or_shared_host_name_stays() {
        let mut definition = Definition::parse(VERSION_2).unwrap();
        definition.hand_to_runner(&[]);

        let services = services(&definition);
        assert_eq!((&services["web"]["hostname"], &services["web"]["deploy"]), (&json!("own"), &json!({})));
        assert_eq!(services["agent"].get("hostname"), None);
        assert_eq!(definition.name(), Some("notes"));
    }

    #[test]
    fn a_port_on_loopback_is_known_in_each_form() {
        for local in
            [json!("127.0.0.1:1:2/tcp"), json!("[::1]:1:2"), json!("::1:1:2"), json!({ "host_ip": "::1" })]
        {
            assert!(is_on_loopback(&local), "{local}");
        }
        for open in [json!("1:2"), json!("0.0.0.0:1:2"), json!({ "published": 1 })] {
            assert!(!is_on_loopback(&open), "{open}");
        }
    }

    #[test]
    fn only_the_named_tcp_ports_are_taken() {
        let taken = |public, service: &str, port, is_local| TakenPort {
            public,
            service: service.into(),
            port,
            is_local,
        };

        let mut first = Definition::parse(VERSION_1).unwrap();
        assert_eq!(
            first.take_ports(&[8443, 8080]).unwrap(),
            [taken(8080, "my_web", 80, false), taken(8443, "my_web", 443, true)]
        );
        assert_eq!(services(&first)["my_web"]["ports"], json!(["0.0.0.0:8080:80/udp"]));

        let mut second = Definition::parse(VERSION_2).unwrap();
        assert!(second.clone().take_ports(&[80]).unwrap_err().to_string().contains("publishes TCP port 80:"));
        assert_eq!(second.take_ports(&[8080]).unwrap(), [taken(8080, "web", 80, false)]);
        assert_eq!(services(&second)["web"]["ports"][0]["protocol"], "udp");
    }
}
