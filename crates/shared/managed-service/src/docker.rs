//! The Docker engine, and the containers that it runs.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::description::Description;
use crate::report::PublishedPort;
use crate::slice::Slice;
use crate::tool::Tool;

/// Marks the containers that a runner has started. Its value tells the runners of one machine apart.
pub(crate) const LABEL: &str = "muster.runner";
/// Where a container gets the permit. It cannot start if the source of that mount is missing.
pub(crate) const PERMIT_IN_CONTAINER: &str = "/.muster-permit";

/// How an engine wants to be told a container's cgroup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CgroupDriver {
    Systemd,
    Cgroupfs,
}

impl CgroupDriver {
    pub(crate) fn parent(self, slice: &Slice) -> String {
        match self {
            Self::Systemd => slice.unit(),
            Self::Cgroupfs => format!("/{}", slice.relative_cgroup()),
        }
    }
}

/// The output of `docker info`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Info {
    server_errors: Vec<String>,
    name: String,
    docker_root_dir: PathBuf,
    cgroup_driver: String,
    cgroup_version: String,
    security_options: Option<Vec<String>>,
}

/// Checks that the engine can put containers into a slice of this machine.
pub(crate) fn check_engine(docker: &Tool) -> anyhow::Result<CgroupDriver> {
    let printed = docker.with(["info", "--format", "{{json .}}"]).output()?;
    let info: Info = serde_json::from_str(&printed).context("cannot read the output of `docker info`")?;
    ensure!(
        info.server_errors.is_empty(),
        "the Docker engine does not respond: {}",
        info.server_errors.join("; ")
    );

    let is_here =
        info.name == rustix::system::uname().nodename().to_string_lossy() && info.docker_root_dir.is_dir();
    ensure!(
        is_here,
        "the Docker engine runs on {}, and not beside the runner: start the runner there",
        info.name
    );

    let is_rootless = info.security_options.iter().flatten().any(|option| option.contains("rootless"));
    ensure!(!is_rootless, "the Docker engine is rootless: use the system's engine");
    ensure!(
        info.cgroup_version == "2",
        "the Docker engine does not use cgroup v2: upgrade it to 20.10 or later"
    );

    Ok(if info.cgroup_driver == "systemd" { CgroupDriver::Systemd } else { CgroupDriver::Cgroupfs })
}

/// The options of `docker run` that put the container into the slice, and make it need the permit.
pub(crate) fn slice_options(slice: &Slice, driver: CgroupDriver) -> [String; 2] {
    [
        format!("--cgroup-parent={}", driver.parent(slice)),
        format!(
            "--mount=type=bind,source={},target={PERMIT_IN_CONTAINER},readonly",
            slice.permit().display()
        ),
    ]
}

/// Kills the containers whose [`LABEL`] has this value, and keeps their restart policies from starting them again.
pub(crate) fn stop_command(docker: &Tool, value: &str) -> Tool {
    let line = format!(
        r#"ids=$("$@" ps -q --filter label={LABEL}={value}) || exit; [ -z "$ids" ] || "$@" stop -t 0 $ids"#
    );
    Tool::new("sh").with(["-c", &line, "sh"]).with(&docker.0)
}

/// All containers with this label, also those that have stopped.
pub(crate) fn containers(docker: &Tool, label: &str) -> anyhow::Result<Vec<Container>> {
    // One may be removed between the two calls, as compose replaces it.
    list_and_inspect(docker, label).or_else(|_| list_and_inspect(docker, label))
}

fn list_and_inspect(docker: &Tool, label: &str) -> anyhow::Result<Vec<Container>> {
    let ids = docker.with(["ps", "--all", "--quiet", "--filter", &format!("label={label}")]).output()?;
    if ids.trim().is_empty() {
        return Ok(Vec::new());
    }

    let printed = docker.with(["container", "inspect"]).with(ids.split_whitespace()).output()?;
    serde_json::from_str(&printed).context("cannot read the output of `docker inspect`")
}

/// The output of `docker inspect`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Container {
    name: String,
    pub(crate) state: State,
    config: Config,
    host_config: HostConfig,
    mounts: Vec<Mount>,
    network_settings: NetworkSettings,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct State {
    pub(crate) running: bool,
    pub(crate) pid: i32,
    pub(crate) exit_code: i32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    labels: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    restart_policy: RestartPolicy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Mount {
    /// That of a volume.
    name: String,
    destination: PathBuf,
    source: PathBuf,
    #[serde(rename = "RW")]
    is_writable: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NetworkSettings {
    /// By the container's side, such as `80/tcp`.
    ports: Option<BTreeMap<String, Option<Vec<Binding>>>>,
    networks: Option<BTreeMap<String, Network>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Binding {
    host_ip: String,
    host_port: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Network {
    #[serde(rename = "IPAddress")]
    address: String,
    #[serde(rename = "Gateway")]
    gateway: String,
}

impl Container {
    pub(crate) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.config.labels.as_ref()?.get(key).map(String::as_str)
    }

    pub(crate) fn has_restart_policy(&self) -> bool {
        !matches!(self.host_config.restart_policy.name.as_str(), "" | "no")
    }

    pub(crate) fn writable_directories(&self) -> impl Iterator<Item = &Path> {
        let writable = self.mounts.iter().filter(|mount| mount.is_writable);
        writable.map(|mount| mount.source.as_path()).filter(|source| source.is_dir())
    }

    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.networks().filter_map(|network| network.address.parse().ok()).collect()
    }

    pub(crate) fn gateway(&self) -> Option<IpAddr> {
        self.networks().find_map(|network| network.gateway.parse().ok())
    }

    fn networks(&self) -> impl Iterator<Item = &Network> {
        self.network_settings.networks.iter().flat_map(BTreeMap::values)
    }

    /// Adds its volumes and its published ports.
    pub(crate) fn add_to(&self, description: &mut Description) {
        for mount in self.mounts.iter().filter(|mount| mount.is_writable && mount.source.is_dir()) {
            let is_anonymous = mount.name.len() == 64 && mount.name.chars().all(|c| c.is_ascii_hexdigit());
            if !is_anonymous {
                description.directories.insert(mount.source.clone());
            } else if !crate::places::is_volatile(&mount.destination) {
                let place = format!("{} in {}", mount.destination.display(), self.name());
                description
                    .not_covered
                    .push(format!("{place}, whose volume has no name: give it one in the compose file"));
            }
        }

        for (inside, bindings) in self.network_settings.ports.iter().flatten() {
            for Binding { host_ip, host_port } in bindings.iter().flatten() {
                let address = host_ip
                    .parse()
                    .ok()
                    .zip(host_port.parse().ok())
                    .map(|(ip, port)| SocketAddr::new(ip, port));
                match inside.ends_with("/tcp") {
                    true => description.ports.extend(address),
                    false => description
                        .not_covered
                        .push(format!("UDP port {host_port}, which will work only on the primary")),
                }
            }
        }
        description.not_covered.dedup();
    }

    /// Its published ports, without those on a loopback address.
    pub(crate) fn public_ports(&self) -> Vec<PublishedPort> {
        let is_public =
            |binding: &&Binding| !binding.host_ip.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());

        let mut ports = Vec::new();
        for (inside, bindings) in self.network_settings.ports.iter().flatten() {
            let kind = if inside.ends_with("/udp") { PublishedPort::Udp } else { PublishedPort::Tcp };
            let public = bindings.iter().flatten().filter(is_public);
            ports.extend(public.filter_map(|binding| binding.host_port.parse().ok()).map(kind));
        }
        ports
    }
}
