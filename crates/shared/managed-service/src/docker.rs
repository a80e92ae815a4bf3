//! The Docker engine, and the containers that it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::engine::{self, Backing, value_of};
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

/// The engine's own directory.
pub(crate) fn data_root(docker: &Tool) -> anyhow::Result<PathBuf> {
    Ok(docker.with(["info", "--format", "{{.DockerRootDir}}"]).output()?.trim().into())
}

/// Where each volume of these containers has its files, by its name.
pub(crate) fn backings_of(
    docker: &Tool,
    containers: &[Container],
) -> anyhow::Result<BTreeMap<String, Backing>> {
    let mounts =
        containers.iter().flat_map(|container| &container.mounts).filter(|mount| !mount.has_no_data());
    let names: BTreeSet<&String> = mounts.map(|mount| &mount.name).filter(|name| !name.is_empty()).collect();
    engine::backings(docker, names)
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
    /// A time that sorts as text.
    pub(crate) created: String,
    /// The id of its image.
    pub(crate) image: String,
    pub(crate) state: State,
    config: Config,
    host_config: HostConfig,
    pub(crate) mounts: Vec<Mount>,
    network_settings: NetworkSettings,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct State {
    pub(crate) running: bool,
    pub(crate) restarting: bool,
    pub(crate) pid: i32,
    pub(crate) exit_code: i32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Config {
    labels: Option<BTreeMap<String, String>>,
    env: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HostConfig {
    restart_policy: RestartPolicy,
    network_mode: String,
    port_bindings: Option<BTreeMap<String, Option<Vec<Binding>>>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Mount {
    #[serde(rename = "Type")]
    kind: String,
    /// The name of the volume, if it is one.
    pub(crate) name: String,
    pub(crate) destination: PathBuf,
    pub(crate) source: PathBuf,
    #[serde(rename = "RW")]
    pub(crate) is_writable: bool,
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

impl Mount {
    /// Whether it is a volume whose name Docker has made up.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.name.len() == 64 && self.name.chars().all(|c| c.is_ascii_hexdigit())
    }

    /// Whether it is in memory, or shows an image.
    pub(crate) fn has_no_data(&self) -> bool {
        matches!(self.kind.as_str(), "tmpfs" | "image")
    }

    /// `volumes` is the result of [`backings_of`].
    pub(crate) fn backing(&self, volumes: &BTreeMap<String, Backing>) -> Backing {
        if self.has_no_data() {
            return Backing::Memory;
        }
        volumes.get(&self.name).cloned().unwrap_or_else(|| Backing::Directory(self.source.clone()))
    }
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

    pub(crate) fn is_always_restarted(&self) -> bool {
        matches!(self.host_config.restart_policy.name.as_str(), "always" | "unless-stopped")
    }

    /// Its service in a compose project.
    pub(crate) fn service(&self) -> &str {
        self.label("com.docker.compose.service").unwrap_or_default()
    }

    /// Whether `compose run` has started it, as for a migration, or it is that of a hook.
    pub(crate) fn is_one_off(&self) -> bool {
        self.label("com.docker.compose.oneoff") == Some("True")
            || self.label("com.docker.compose.hook").is_some()
    }

    pub(crate) fn is_on_host_network(&self) -> bool {
        self.host_config.network_mode == "host"
    }

    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        value_of(name, self.config.env.iter().flatten().map(String::as_str))
    }

    pub(crate) fn command(&self) -> &[String] {
        self.config.cmd.as_deref().unwrap_or_default()
    }

    /// The directories and regular files of the host that it may write to. It blocks.
    pub(crate) fn writable_paths(&self, volumes: &BTreeMap<String, Backing>) -> Vec<PathBuf> {
        let on_host = |mount: &Mount| match mount.backing(volumes) {
            Backing::Directory(path) => Some(path),
            Backing::Elsewhere(_) => Some(mount.source.clone()),
            Backing::Memory => None,
        };
        let is_scratch = |mount: &Mount| {
            let inside = &mount.destination;
            crate::places::has_logs(inside) || mount.is_anonymous() && crate::places::is_volatile(inside)
        };

        let writable = self.mounts.iter().filter(|mount| mount.is_writable && !is_scratch(mount));
        let paths = writable.filter_map(on_host).filter(|path| path.is_dir() || path.is_file());
        paths.collect()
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

    /// The ports of the host that it was created with, whether it runs or not.
    pub(crate) fn requested_ports(&self) -> BTreeSet<u16> {
        let bindings = self.host_config.port_bindings.iter().flat_map(BTreeMap::values).flatten().flatten();
        bindings.filter_map(|binding| binding.host_port.parse().ok()).collect()
    }

    /// The addresses at which Docker listens for it, each with whether it is one of TCP.
    pub(crate) fn published(&self) -> Vec<(SocketAddr, bool)> {
        let address_of = |binding: &Binding| {
            Some(SocketAddr::new(binding.host_ip.parse().ok()?, binding.host_port.parse().ok()?))
        };

        let mut published = Vec::new();
        for (inside, bindings) in self.network_settings.ports.iter().flatten() {
            let addresses = bindings.iter().flatten().filter_map(address_of);
            published.extend(addresses.map(|address| (address, inside.ends_with("/tcp"))));
        }
        published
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
