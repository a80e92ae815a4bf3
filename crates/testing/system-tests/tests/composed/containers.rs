//! Runs the compose file in Docker, with a project name and ports unique to this run.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_yaml_ng::Value;
use system_tests::{DAEMONS, read, root};
use testkit::{TempDir, binary, eventually, free_port};

use crate::guide;
use crate::stage::{Places, SOON, Stage};

/// The variables of the compose file that choose ports.
const PORTS: [&str; 12] = [
    "SPAWN_PROXY_PORT",
    "SPAWN_PROXY_API_PORT",
    "KEYROUTER_PORT",
    "RECEPTION_AGENT_PORT",
    "DEMO_1_PORT",
    "DEMO_2_PORT",
    "DEMO_3_PORT",
    "CLUSTER_NODE_1_PORT",
    "CLUSTER_NODE_2_PORT",
    "CLUSTER_NODE_3_PORT",
    "GONE_RUNNER_1_PORT",
    "GONE_RUNNER_2_PORT",
];

pub(crate) fn compose() -> Command {
    Command::new(root().join("scripts/compose"))
}

/// The Compose that `scripts/test --all` fetches, unless Docker has version 2 or later itself.
pub(crate) fn compose_2() -> Option<PathBuf> {
    let is_built_in = quiet(Command::new("docker").args(["compose", "version"]));
    let program = binary("spawn-proxy", "spawn-proxy");

    (!is_built_in).then(|| program.parent().unwrap().with_file_name("tools/docker-compose-2"))
}

fn quiet(command: &mut Command) -> bool {
    let status = command.stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

/// The running containers. Dropping this removes them with their volumes and images.
#[derive(Debug)]
pub(crate) struct Containers {
    /// The Compose project name, also used as the image tag.
    pub(crate) project: String,
    env: Vec<(String, String)>,
    places: Places,
    secrets: TempDir,
}

impl Containers {
    pub(crate) async fn up() -> Self {
        clear_stale();
        let (secrets, job) = (TempDir::new(), TempDir::new());
        let project = format!("muster-test-{}", std::process::id());
        let ports: Vec<u16> = PORTS.iter().map(|_| free_port()).collect();
        let at = |number: usize| SocketAddr::from((Ipv4Addr::LOCALHOST, ports[number]));
        let places = Places {
            proxy: at(0),
            proxy_api: at(1),
            keyrouter: at(2),
            agent: at(3),
            demos: [at(4), at(5), at(6)],
            nodes: [at(7), at(8), at(9)],
            runners: [at(10), at(11)],
            job,
        };
        // A bind mount, so that the job's output can be read while containers are down.
        let folder = places.job.display();
        let volume = format!(
            "volumes:\n  job:\n    driver: local\n    driver_opts: {{ type: none, o: bind, device: '{folder}' }}\n"
        );
        let override_file = secrets.write("override.yml", volume);
        open_to_all(&places.job);
        let files = format!("deploy/docker-compose.yml:{}", override_file.display());
        let mut env: Vec<(String, String)> = vec![
            ("FILES".into(), files),
            ("COMPOSE_PROJECT_NAME".into(), project.clone()),
            ("MUSTER_TAG".into(), project.clone()),
            ("MUSTER_SECRETS".into(), secrets.join("secrets").display().to_string()),
            ("MUSTER_HEALTH_INTERVAL".into(), "10s".into()),
        ];
        env.extend(PORTS.iter().zip(ports).map(|(name, port)| ((*name).to_owned(), port.to_string())));
        let mut stage = Self { project, env, places, secrets };
        stage.forms();
        stage.build();
        stage.make_secrets();
        stage.compose(&["up", "-d"]);
        stage
    }

    /// Asserts that every compose file parses and that each service is hardened and has limits.
    fn forms(&self) {
        for (file, count) in [
            ("deploy/docker-compose.yml", 13),
            ("deploy/docker-compose.yml:deploy/docker-compose.proxies.yml", 22),
            ("deploy/docker-compose.consul-template.yml", 7),
            ("deploy/docker-compose.stack.yml", 10),
            ("deploy/docker-compose.shards.yml", 10),
            ("deploy/docker-compose.registry.yml", 4),
            ("deploy/docker-compose.standby.yml", 7),
        ] {
            file.split(':').for_each(assert_our_images_are_never_pulled);

            let mut command = compose();
            let form = run(command
                .env("FILES", file)
                .env("MUSTER_USER", "1:1")
                .env("SERVICES_DIR", "/srv")
                .env("REGISTRY_SECRET", "secret")
                .arg("config"));
            let form: Value = serde_yaml_ng::from_str(&form).expect("what config prints is YAML");
            let services = form["services"].as_mapping().expect("there are services");
            assert_eq!(services.len(), count, "{file}");
            for (name, service) in services {
                let name = name.as_str().expect("a name is text");
                assert_eq!(service["read_only"], Value::Bool(true), "{file}: {name}");
                assert_eq!(service["restart"], "unless-stopped", "{file}: {name}");
                assert_eq!(service["cap_drop"][0], "ALL", "{file}: {name}");
                assert_eq!(service["security_opt"][0], "no-new-privileges:true", "{file}: {name}");
                for key in ["user", "mem_limit", "cpus", "pids_limit", "stop_grace_period", "tmpfs"] {
                    assert!(!service[key].is_null(), "{file}: {name} has no {key}");
                }
                // On SIGTERM a consul-template without a child keeps running.
                let ends_by =
                    if service["entrypoint"][0] == "consul-template" { "SIGINT".into() } else { Value::Null };
                assert_eq!(service["stop_signal"], ends_by, "{file}: {name}");
                // Compose v1 prints a port as a string, v2 as a mapping.
                for port in service["ports"].as_sequence().into_iter().flatten() {
                    let host = port["host_ip"].as_str().or(port.as_str()).unwrap_or_default();
                    assert!(host.starts_with("127.0.0.1"), "{file}: {name} is open to others: {port:?}");
                }
            }
        }
    }

    /// Builds images from this test run's binaries, and checks one of them.
    fn build(&self) {
        let programs: Vec<PathBuf> =
            DAEMONS.iter().chain(&["demo"]).map(|name| testkit::binary(name, name)).collect();
        let folder = programs[0].parent().expect("a file is in a folder").to_owned();
        let target = folder.parent().expect("a profile's folder is in the target folder");
        let mut images = Command::new(root().join("scripts/images"));
        images.env("MUSTER_BIN", &folder).env("CARGO_TARGET_DIR", target).env("TAG", &self.project);
        run(&mut images);
        let image = format!("muster/keyrouter:{}", self.project);
        let read = [
            "run",
            "--rm",
            "--network",
            "none",
            "--entrypoint",
            "cat",
            &image,
            "/usr/share/sbom/keyrouter.json",
        ];
        assert!(docker(&read).contains("pkg:cargo/tokio@"), "the image has its bill of materials");
        assert!(docker(&["run", "--rm", "--network", "none", &image, "--help"]).contains("--services"));
        let form = "{{.Config.StopSignal}} {{index .Config.Labels \"org.opencontainers.image.version\"}}";
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(docker(&["inspect", "--format", form, &image]).trim(), format!("SIGTERM {version}"));
    }

    fn make_secrets(&mut self) {
        let env_file = self.secrets.join("env");
        let mut secrets = Command::new(root().join("scripts/secrets"));
        secrets.arg(self.secrets.join("secrets")).env("ENV_FILE", &env_file).env("TAG", &self.project);
        run(&mut secrets);
        let written = std::fs::read_to_string(env_file).expect("it says who reads the secrets");
        let user = written.trim().strip_prefix("MUSTER_USER=").expect("the one line that it has").to_owned();
        self.env.push(("MUSTER_USER".into(), user));
    }

    fn compose(&self, arguments: &[&str]) -> String {
        run(compose().args(arguments).envs(self.env.iter().map(|(key, value)| (key, value))))
    }

    /// Adds the containers of several proxies, as the guide describes. Returns HAProxy's address.
    pub(crate) fn add_proxies(&mut self) -> SocketAddr {
        let files = self.env.iter_mut().find(|(name, _)| name == "FILES").expect("it has files");
        files.1.push_str(":deploy/docker-compose.proxies.yml");
        let port = free_port();
        self.env.push(("HAPROXY_PORT".into(), port.to_string()));
        // Networks of one engine must not overlap.
        self.env.push(("MUSTER_LOG_NET".into(), format!("10.213.{}", 1 + port % 255)));
        self.compose(&["up", "-d"]);
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    /// Waits until `spawn-proxy healthcheck` succeeds inside a container.
    pub(crate) async fn healthy(&self, name: &str) {
        let container = self.container(name);
        let check = ["exec", &container, "spawn-proxy", "healthcheck"];
        eventually(format!("{name} to be healthy"), SOON, async || {
            tokio::task::block_in_place(|| quiet(Command::new("docker").args(check))).then_some(())
        })
        .await;
    }

    /// The container of a service. Compose v1 and v2 name them differently.
    fn container(&self, service: &str) -> String {
        let id = docker(&[
            "ps",
            "-aq",
            "--filter",
            &format!("label=com.docker.compose.project={}", self.project),
            "--filter",
            &format!("label=com.docker.compose.service={service}"),
        ]);
        assert!(!id.trim().is_empty(), "there is no container of {service}");
        id.trim().to_owned()
    }

    /// Follows the guide, with this run's paths and ports.
    pub(crate) async fn guide(&self) {
        let mut names =
            vec![("deploy/secrets".to_owned(), self.secrets.join("secrets").display().to_string())];
        let usual = [7117, 7118, 8080, 7130, 8081, 8082, 8083, 9481, 9482, 9483, 7141, 7142];
        let ports = self.env.iter().filter(|(name, _)| PORTS.contains(&name.as_str()));
        names.extend(
            usual.iter().zip(ports).map(|(usual, (_, own))| (format!(":{usual}"), format!(":{own}"))),
        );
        let tried = guide::follow("docs/guide/compose.md", &names, &self.env).await;
        assert!(tried >= 2, "only {tried} blocks of the guide are marked");
    }

    async fn act(&self, act: &[&str], service: &str) {
        let container = self.container(service);
        let mut words = act.to_vec();
        words.push(&container);
        // Let other tasks run meanwhile.
        tokio::task::block_in_place(|| docker(&words));
    }
}

impl Stage for Containers {
    fn places(&self) -> &Places {
        &self.places
    }

    fn token(&self, daemon: &str) -> Option<String> {
        let path = self.secrets.join("secrets").join(format!("{daemon}-token"));
        Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
    }

    async fn kill(&self, name: &str) {
        self.act(&["kill"], name).await;
    }

    async fn start(&self, name: &str) {
        self.act(&["start"], name).await;
    }

    async fn restart(&self, name: &str) {
        self.act(&["restart", "--time", "30"], name).await;
    }

    async fn freeze(&self, name: &str) {
        // `docker pause` fails if the container starts a process at the same moment.
        let container = self.container(name);
        eventually(format!("docker to freeze {name}"), SOON, async || {
            tokio::task::block_in_place(|| quiet(Command::new("docker").args(["pause", &container])))
                .then_some(())
        })
        .await;
    }

    async fn thaw(&self, name: &str) {
        self.act(&["unpause"], name).await;
    }

    async fn cut(&self, name: &str) {
        self.act(&["network", "disconnect", &format!("{}_muster", self.project)], name).await;
    }

    async fn heal(&self, name: &str) {
        let network = format!("{}_muster", self.project);
        self.act(&["network", "connect", "--alias", name, &network], name).await;
    }

    fn freezes_hosts(&self) -> bool {
        true
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.compose(&["logs", "--no-color", "--tail", "60"]));
        }
        // The engine may refuse to remove the empty network, which says nothing about the daemons.
        let down = ["down", "--volumes", "--timeout", "1"];
        if let Err(failure) = try_run(compose().args(down).envs(self.env.iter().cloned())) {
            eprintln!("not everything was removed: {failure}");
        }
        remove_images(&self.project);
    }
}

/// Removes containers left behind by killed test runs.
pub(crate) fn clear_stale() {
    let all = docker(&["ps", "-a", "--format", "{{.ID}} {{.Label \"com.docker.compose.project\"}}"]);
    for (id, project) in all.lines().filter_map(|line| line.split_once(' ')) {
        let Some(name) = project.strip_prefix("muster-test-") else {
            continue;
        };
        let pid = name.split_once('-').map_or(name, |(pid, _)| pid);
        if !Path::new("/proc").join(pid).exists() {
            docker(&["rm", "--force", "--volumes", id]);
        }
    }
}

/// Removes all images that have this tag, as far as it can.
pub(crate) fn remove_images(tag: &str) {
    let all = docker(&["images", "--format", "{{.Repository}}:{{.Tag}}"]);
    let images = all.lines().filter(|image| image.ends_with(&format!(":{tag}")));

    let _ = try_run(Command::new("docker").args(["image", "rm"]).args(images));
}

pub(crate) fn open_to_all(folder: &Path) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o1777)).expect("it is ours");
}

pub(crate) fn docker(words: &[&str]) -> String {
    run(Command::new("docker").args(words))
}

/// Runs a command and returns its stdout. Panics on failure, or only prints it if already panicking.
pub(crate) fn run(command: &mut Command) -> String {
    try_run(command).unwrap_or_else(|failure| {
        assert!(std::thread::panicking(), "{failure}");
        eprintln!("{failure}");
        String::new()
    })
}

/// Runs a command and returns its stdout, or why it failed.
pub(crate) fn try_run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}: {}", output.status, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// It reads the file itself, because Compose 1 drops `pull_policy` when it merges two files.
fn assert_our_images_are_never_pulled(file: &str) {
    let mut form: Value = serde_yaml_ng::from_str(&read(file)).expect("it is YAML");
    // Each pass resolves one level of anchors that merge others.
    (0..4).for_each(|_| form.apply_merge().expect("its anchors are mappings"));

    let services = form["services"].as_mapping().expect("there are services");
    let is_ours =
        |service: &Value| service["image"].as_str().is_some_and(|image| image.starts_with("muster/"));
    for (name, service) in services.iter().filter(|(_, service)| is_ours(service)) {
        assert_eq!(service["pull_policy"], "never", "{file}: {name:?}");
    }
}
