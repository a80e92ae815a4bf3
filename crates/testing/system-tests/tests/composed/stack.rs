//! Starts `deploy/docker-compose.stack.yml` with its one command, follows its guide, and does to it what people do with
//! Compose.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use system_tests::{DAEMONS, build_image, root};
use testkit::http::{ask, get};
use testkit::{TempDir, binary, eventually, free_port, needs};

use crate::containers::{clear_stale, compose_2, docker, remove_images, run, try_run};
use crate::guide;
use crate::stage::SOON;
use crate::writer::Writer;

/// The variables that choose ports, and the ports that the guide shows.
const PORTS: [(&str, u16); 4] = [
    ("SPAWN_PROXY_PORT", 7117),
    ("SPAWN_PROXY_API_PORT", 7118),
    ("KEYROUTER_PORT", 8080),
    ("RECEPTION_AGENT_PORT", 7130),
];

/// The value of `MUSTER_COMPOSE` for Compose 2 or later, unless the caller has chosen one.
fn compose_program() -> String {
    let fetched = || compose_2().map(|program| program.display().to_string());
    std::env::var("MUSTER_COMPOSE").ok().or_else(fetched).unwrap_or_default()
}

fn make_secrets(folder: &Path) {
    run(Command::new(root().join("scripts/secrets")).arg(folder).env("ENV_FILE", folder.join("env")));
}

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

        let stand_in = binary("testkit", "consul-template-stand-in");
        for name in DAEMONS.iter().chain(&["demo"]) {
            binary(name, name);
        }
        let binaries = stand_in.parent().unwrap();

        make_secrets(&secrets);
        let written = std::fs::read_to_string(secrets.join("env")).unwrap();
        let user = written.trim().strip_prefix("MUSTER_USER=").unwrap();

        let env = [
            ("COMPOSE_PROJECT_NAME", project.clone()),
            ("MUSTER_TAG", project.clone()),
            ("MUSTER_USER", user.to_owned()),
            ("MUSTER_SECRETS", secrets.display().to_string()),
            ("MUSTER_HEALTH_INTERVAL", "10s".to_owned()),
            ("MUSTER_BIN", binaries.display().to_string()),
            ("MUSTER_COMPOSE", compose_program()),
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

    /// Lets other tasks run meanwhile. Returns what the command has printed.
    fn run(&self, words: &str) -> String {
        tokio::task::block_in_place(|| run(&mut self.command(words)))
    }

    fn proxy(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports[0]))
    }

    fn image(&self, name: &str) -> String {
        format!("muster/{name}:{}", self.project)
    }

    /// Gives `web` an image that differs from the present one, as a new release would.
    fn release_new_image(&self) {
        let image = self.image("demo");
        tokio::task::block_in_place(|| build_image(&image, &format!("FROM {image}\nLABEL release=next\n")));
    }

    /// Waits until there are so many instances and all serve, and then looks for the writes in each one's own file.
    /// The proxy also counts the `missing` ones, which were scaled away and not forgotten.
    async fn assert_all_have_the_writes(&self, count: usize, missing: usize, writer: &Writer, after: &str) {
        let api = SocketAddr::from((Ipv4Addr::LOCALHOST, self.ports[1]));
        let all_usable = format!("{count} of {} usable", count + missing);
        eventually(format!("{all_usable} after {after}"), SOON, async || {
            let readiness = ask("GET", "/readyz").try_of(api).await.ok()?;
            readiness.text().contains(&all_usable).then_some(())
        })
        .await;

        let acknowledged = writer.after_one_more().await;
        let instances = self.run("ps -q web");
        assert_eq!(instances.lines().count(), count, "after {after}");

        for instance in instances.lines() {
            eventually(
                format!("{instance} to have all acknowledged writes after {after}"),
                SOON,
                async || {
                    let read = || docker(&["exec", instance, "cat", "/tmp/data/values"]);
                    let values = tokio::task::block_in_place(read);
                    acknowledged.iter().all(|key| values.contains(&format!("\"{key}\""))).then_some(())
                },
            )
            .await;
        }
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

        remove_images(&self.project);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_starts_the_stack_its_guide_is_true_and_it_keeps_its_data() {
    needs::docker();
    clear_stale();
    let stack = Stack::new();

    stack.run("up -d");
    // The README's second line follows at once.
    assert_eq!(ask("PUT", "/kv/first").body("write").of(stack.proxy()).await.status, 201);
    assert_only_what_it_uses_is_built(&stack);
    assert_stand_ins_are_named(&stack);
    assert_no_volume_is_anonymous(&stack);

    let tried = stack.follow_guide().await;
    assert!(tried >= 15, "only {tried} blocks of the guide are marked");
    // An instance came and one went. Neither daemon watches its file, and a restart would have reset the count.
    let [_, spawn_proxy, keyrouter, _] = stack.ports;
    assert!(stack.reloads(spawn_proxy).await >= 2);
    assert!(stack.reloads(keyrouter).await >= 2);

    keeps_its_data(&stack).await;
    revokes_a_replaced_token(&stack).await;
}

/// The container has all that the advised commands need in its environment.
fn assert_advice_has_no_flags(stack: &Stack) {
    let status = stack.command("exec -T spawn-proxy spawn-proxy status").output().unwrap();
    let said = String::from_utf8_lossy(&status.stdout);

    let advice = said.lines().find(|line| line.contains("spawn-proxy node forget"));
    assert!(advice.is_some_and(|advice| !advice.contains(" --")), "{said}");
}

async fn revokes_a_replaced_token(stack: &Stack) {
    let writer = Writer::start(stack.proxy());
    let token = || std::fs::read_to_string(stack.secrets.join("consul-token")).unwrap().trim().to_owned();
    let is_valid = |token: &str| {
        let mut read = stack.command(&format!("exec -T consul consul acl token read -self -token {token}"));
        tokio::task::block_in_place(|| try_run(&mut read)).is_ok()
    };
    let old_token = token();
    assert!(is_valid(&old_token));

    for name in ["consul-token", "consul-acl.json"] {
        std::fs::remove_file(stack.secrets.join(name)).unwrap();
    }
    make_secrets(&stack.secrets);
    // They stay registered with the old token, and one of them does not return.
    stack.run("kill web");
    stack.run("up -d --force-recreate --scale web=2");

    stack.assert_all_have_the_writes(2, 1, &writer, "a new token").await;
    eventually("the old token to be revoked", SOON, async || (!is_valid(&old_token)).then_some(())).await;
    assert!(is_valid(&token()));
    assert_eq!(stack.run("exec -T reception-agent reception-agent list web").lines().count(), 2);
}

fn assert_only_what_it_uses_is_built(stack: &Stack) {
    let built = docker(&["images", "--format", "{{.Repository}}:{{.Tag}}"]);

    assert!(built.contains(&stack.image("demo")), "{built}");
    assert!(!built.contains(&stack.image("standby-runner")), "{built}");
}

/// Scaling down and `down` would abandon it.
fn assert_no_volume_is_anonymous(stack: &Stack) {
    let containers = stack.run("ps -q");
    let mut inspect = vec!["inspect", "--format", "{{range .Mounts}}{{.Name}} {{end}}"];
    inspect.extend(containers.lines());

    let volumes = docker(&inspect);
    assert!(volumes.split_whitespace().all(|name| name.starts_with(&stack.project)), "{volumes}");
}

/// Whether there are any depends on whether this machine reaches a registry.
fn assert_stand_ins_are_named(stack: &Stack) {
    let consul = stack.run("ps -q consul");
    let image = docker(&["inspect", "--format", "{{.Config.Image}} {{.Config.Labels}}", consul.trim()]);
    let is_home_made = image.contains("muster.stand-in.consul:");
    assert_eq!(image.starts_with("muster/stand-in-consul:"), is_home_made, "{image}");

    let said = stack.command("up -d").output().unwrap().stderr;
    let said = String::from_utf8_lossy(&said);
    let is_named = said.lines().any(|line| line.starts_with("STAND-INS") && line.contains("consul:1.8.7"));
    assert_eq!(is_named, is_home_made, "{said}");
    assert!(!said.contains("building"), "the images were there: {said}");
}

/// The guide has left two instances, and the directories of two more, which lack the later writes.
async fn keeps_its_data(stack: &Stack) {
    let writer = Writer::start(stack.proxy());
    stack.release_new_image();

    let steps: [(&[&str], usize, usize); 5] = [
        (&["up -d --scale web=2"], 2, 0),
        (&["down", "up -d --scale web=1"], 1, 1),
        (&["up -d --scale web=0", "up -d"], 3, 0),
        (&["restart"], 3, 0),
        (&["up -d --force-recreate"], 3, 0),
    ];
    for (commands, count, missing) in steps {
        for command in commands {
            stack.run(command);
        }
        stack.assert_all_have_the_writes(count, missing, &writer, &commands.join(", ")).await;
        if missing > 0 {
            assert_advice_has_no_flags(stack);
        }
    }
}
