//! Starts `deploy/docker-compose.stack.yml` with its one command, and follows its guide.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use system_tests::{DAEMONS, root};
use testkit::http::get;
use testkit::{TempDir, binary, free_port, needs};

use crate::containers::{clear_stale, run, try_run};
use crate::guide;

/// The variables that choose ports, and the ports that the guide shows.
const PORTS: [(&str, u16); 4] = [
    ("SPAWN_PROXY_PORT", 7117),
    ("SPAWN_PROXY_API_PORT", 7118),
    ("KEYROUTER_PORT", 8080),
    ("RECEPTION_AGENT_PORT", 7130),
];

/// The project. Dropping this removes its containers, volumes and images.
struct Stack {
    project: String,
    env: Vec<(String, String)>,
    ports: [u16; 4],
    secrets: TempDir,
}

impl Stack {
    /// There is no image with the project's tag yet, so the first command has to build them all.
    fn new() -> Self {
        let project = format!("muster-test-{}-stack", std::process::id());
        let secrets = TempDir::new();
        let ports = PORTS.map(|_| free_port());

        let stand_in = binary("testkit", "consul-template");
        for name in DAEMONS.iter().chain(&["demo"]) {
            binary(name, name);
        }
        let binaries = stand_in.parent().unwrap();

        let env_file = secrets.join("env");
        run(Command::new(root().join("scripts/secrets")).arg(&*secrets).env("ENV_FILE", &env_file));
        let written = std::fs::read_to_string(env_file).unwrap();
        let user = written.trim().strip_prefix("MUSTER_USER=").unwrap();

        let env = [
            ("COMPOSE_PROJECT_NAME", project.clone()),
            ("MUSTER_TAG", project.clone()),
            ("MUSTER_USER", user.to_owned()),
            ("MUSTER_SECRETS", secrets.display().to_string()),
            ("MUSTER_HEALTH_INTERVAL", "10s".to_owned()),
            ("BINARIES", binaries.display().to_string()),
        ];
        let port_variables = PORTS.iter().zip(ports).map(|((name, _), port)| (*name, port.to_string()));
        let env =
            env.into_iter().chain(port_variables).map(|(name, value)| (name.to_owned(), value)).collect();

        Self { project, env, ports, secrets }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(root().join("scripts/stack"));
        command.args(words.split(' ')).envs(self.env.iter().cloned());
        command
    }

    async fn follow_guide(&self) -> usize {
        let ports = PORTS
            .iter()
            .zip(self.ports)
            .map(|((_, shown), own)| (format!("127.0.0.1:{shown}"), format!("127.0.0.1:{own}")));
        let secrets = ("deploy/secrets".to_owned(), self.secrets.display().to_string());
        let replacements: Vec<_> = ports.chain([secrets]).collect();

        guide::follow("docs/guide/stack.md", &replacements, &self.env).await
    }

    /// How often the daemon whose API has this port has reloaded since its start.
    async fn reloads(&self, port: u16) -> u32 {
        let metrics = get(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), "/metrics").await.text();
        let count = metrics.lines().find_map(|line| line.strip_prefix("config_reloads_total "));
        count.unwrap_or_else(|| panic!("no reloads in {metrics}")).parse().unwrap()
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", run(&mut self.command("logs --no-color --tail 40")));
        }
        if let Err(failure) = try_run(&mut self.command("down --volumes --timeout 1")) {
            eprintln!("not everything was removed: {failure}");
        }

        let names = DAEMONS.iter().chain(&["demo", "keyrouter-templated", "spawn-proxy-templated"]);
        let images = names.map(|name| format!("muster/{name}:{}", self.project));
        let _ = try_run(Command::new("docker").args(["image", "rm"]).args(images));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_starts_the_stack_and_its_guide_is_true() {
    needs::docker();
    clear_stale();
    let stack = Stack::new();

    run(&mut stack.command("up -d"));
    let tried = stack.follow_guide().await;

    assert!(tried >= 10, "only {tried} blocks of the guide are marked");
    // An instance came and one went. Neither daemon watches its file, and a restart would have reset the count.
    let [_, spawn_proxy, keyrouter, _] = stack.ports;
    assert!(stack.reloads(spawn_proxy).await >= 2);
    assert!(stack.reloads(keyrouter).await >= 2);
}
