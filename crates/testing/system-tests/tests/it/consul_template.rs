//! Runs the commands of `docs/guide/consul-template.md` with a consul-template stand-in and a real Consul.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use system_tests::{DAEMONS, blocks, files, read};
use testkit::http::{ask, get};
use testkit::{ConsulServer, Process, Program, RecorderNode, TempDir, binary, eventually, free_port};

use crate::units::known_to_any_systemd;

mod real_engine;

const PAGE: &str = "docs/guide/consul-template.md";
/// Long enough for `-wait` and a busy machine.
const SOON: Duration = Duration::from_secs(60);

/// The command of each daemon, in the order of the page.
fn commands() -> Vec<(&'static str, String)> {
    let texts = blocks(&read(PAGE)).into_iter().map(|block| block.text);
    let texts: Vec<String> = texts.filter(|text| text.contains("consul-template -consul-addr")).collect();
    let of = |name: &'static str| {
        let own = texts.iter().find(|text| text.contains(&format!("; exec {name} ")));
        (name, own.unwrap_or_else(|| panic!("{PAGE} has no command for {name}")).clone())
    };
    DAEMONS.map(of).into()
}

/// A command or a template, with the paths and the Consul of this test.
fn localized(text: &str, folder: &TempDir, consul: &str) -> String {
    let path = |name: &str| folder.join(name).display().to_string();
    text.replace("127.0.0.1:8500", consul)
        .replace("/run/", &format!("{}/", path("run")))
        .replace("/var/lib/", &format!("{}/", path("lib")))
        .replace("/etc/cluster-node/secret", &path("secret"))
        .replace("/usr/local/bin/nightly-job\"", "sleep\", \"600\"")
        .replace("/etc/standby-runner/wiki.secret", &path("secret"))
        .replace("/usr/local/bin/wiki", "/bin/true")
        .replace("user = \"www-data\"", "")
        .replace("$(hostname)", "n1")
}

/// A daemon under consul-template.
struct Beside {
    name: &'static str,
    supervisor: Process,
    api: SocketAddr,
    /// Where a spawn-proxy listens for clients.
    clients: SocketAddr,
    file: PathBuf,
}

impl Beside {
    fn start(name: &'static str, command: &str, folder: &TempDir, consul: &str) -> Self {
        let own = |text: &str| localized(text, folder, consul);
        let (_, rest) = command.split_once("-template \"").expect("it has a template");
        let (template, rest) = rest.split_once(':').expect("from where to where");
        folder.write(template, own(&read(template)));
        let file = own(&rest[..rest.find('"').expect("the end of the file's name")]);
        let clients = SocketAddr::from(([127, 0, 0, 1], free_port()));
        let port = free_port();
        let api = format!("127.0.0.1:{port}");
        let bin =
            binary("testkit", "consul-template-stand-in").parent().expect("it lies in a folder").to_owned();
        binary(name, name);
        let supervisor = Program::new("/bin/bash")
            .name(name)
            // `exec`, so that signals reach consul-template.
            .args([
                "-c",
                &own(command).replace("consul-template -consul", "exec consul-template-stand-in -consul"),
            ])
            .env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default()))
            .env("KEYROUTER_ADDRESS", &api)
            .env("SPAWN_PROXY_HOST", "127.0.0.1")
            .env("SPAWN_PROXY_PORT", clients.port().to_string())
            .env("SPAWN_PROXY_API_PORT", port.to_string())
            .env("GONE_RUNNER_API", &api)
            .env("RECEPTION_AGENT_API", &api)
            .env("CLUSTER_NODE_API", &api)
            .env("CLUSTER_NODE_LISTEN", format!("tcp://127.0.0.1:{}", free_port()))
            .env("STANDBY_RUNNER_API", &api)
            .env("STANDBY_RUNNER_ADVERTISE", format!("127.0.0.1:{}", free_port()))
            .env("STANDBY_RUNNER_PORT", format!("127.0.0.1:{}=127.0.0.1:{}", free_port(), free_port()))
            .folder(&**folder)
            .start();
        Self { name, supervisor, api: api.parse().expect("an address"), clients, file: file.into() }
    }

    /// A metric without labels; `None` while the daemon does not answer.
    async fn metric(&self, name: &str) -> Option<f64> {
        let text = ask("GET", "/metrics").try_of(self.api).await.ok()?.text();
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until the daemon has reloaded a file that contains `text`. Returns its reload count.
    async fn follows(&mut self, text: &str, reloads: f64) -> f64 {
        eventually(format!("{} to follow {text:?}", self.name), SOON, async || {
            assert!(self.supervisor.exit_status().is_none(), "consul-template ended");
            let there = std::fs::read_to_string(&self.file).is_ok_and(|file| file.contains(text));
            let now = self.metric("config_reloads_total").await?;
            (there && now > reloads && self.metric("config_last_reload_ok").await? == 1.0).then_some(now)
        })
        .await
    }
}

impl Drop for Beside {
    /// Stops consul-template gracefully: SIGKILL would orphan the daemon.
    fn drop(&mut self) {
        self.supervisor.signal(Signal::INT);
        let limit = Instant::now() + Duration::from_secs(20);
        while self.supervisor.exit_status().is_none() && Instant::now() < limit {
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Changes each daemon's data in Consul. Returns the text that each rendered file must then contain.
async fn change(consul: SocketAddr, number: u16) -> [String; 6] {
    let put = async |path: &str, body: String| {
        let answer = ask("PUT", path).body(body).of(consul).await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    };
    // Nothing listens on this port.
    let port = free_port();
    // Register each twice, as after a crash and a restart under a new id.
    for id in ["before", "now"] {
        for name in ["web", "spawn-proxy"] {
            let service = json!({ "ID": format!("{name}-{id}"), "Name": name, "Tags": ["keyrouter", "keyrouter-names"], "Address": "127.0.0.1", "Port": port });
            put("/v1/agent/service/register", service.to_string()).await;
        }
        let peer = json!({ "ID": id, "Service": "cluster-node", "Port": port });
        let peer = json!({ "Node": "n2", "Address": "127.0.0.1", "Service": peer });
        put("/v1/catalog/register", peer.to_string()).await;
    }
    let interval = format!("{}ms", 9000 + number);
    put("/v1/kv/gone-runner/nightly/check-interval", interval.clone()).await;
    let rate = format!("{}MiB", 20 + number);
    put("/v1/kv/standby-runner/wiki/verify-rate", rate.clone()).await;
    let address = format!("127.0.0.1:{port}");
    [format!("port = {port}"), address.clone(), interval, address.clone(), address, rate]
}

#[tokio::test]
async fn every_command_of_the_page_holds_through_changes_a_restart_of_consul_and_the_end() {
    let mut consul = ConsulServer::start().await;
    let folder = TempDir::new();
    let secret = folder.write("secret", "a secret of more than sixteen bytes\n");
    std::fs::create_dir_all(folder.join("deploy/etc")).unwrap();
    folder.write("deploy/etc/keyrouter.toml", read("deploy/etc/keyrouter.toml"));
    std::fs::set_permissions(secret, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    change(consul.addr(), 0).await;
    let address = consul.addr().to_string();
    let start = |(name, command): (&'static str, String)| Beside::start(name, &command, &folder, &address);
    let mut all: Vec<Beside> = commands().into_iter().map(start).collect();
    let mut begun = Vec::new();
    for one in &all {
        begun.push(
            eventually(format!("{} to run", one.name), SOON, async || {
                one.metric("process_start_time_seconds").await
            })
            .await,
        );
    }
    let mut reloads = [0.0; 6];
    for number in 1..=4 {
        if number == 4 {
            consul.restart().await;
        }
        let texts = change(consul.addr(), number).await;
        for ((one, text), reloads) in all.iter_mut().zip(&texts).zip(&mut reloads) {
            *reloads = one.follows(text, *reloads).await;
        }
    }
    let web = get(all[1].api, "/nodes/web").await.text();
    let port = web.split("127.0.0.1:").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    let nodes = get(all[0].api, "/nodes").await.text();
    assert!(nodes.contains(&format!("\"port\":{port}")), "spawn-proxy has {nodes}, keyrouter {web}");
    for (mut one, begun) in all.into_iter().zip(begun) {
        assert_eq!(one.metric("process_start_time_seconds").await, Some(begun), "{} was restarted", one.name);
        assert_eq!(one.supervisor.stop().await.code(), Some(0), "{}", one.name);
        assert_eq!(one.metric("process_start_time_seconds").await, None, "{} was left behind", one.name);
    }
}

/// Waits until a spawn-proxy has so many queues, and `is_wanted` holds for each.
async fn await_queues(proxy: &Beside, count: usize, is_wanted: impl Fn(&Value) -> bool) {
    eventually(format!("{count} queues"), SOON, async || {
        let body = ask("GET", "/queues").try_of(proxy.api).await.ok()?.json();
        let queues = body["data"]["results"].as_array()?;
        (queues.len() == count && queues.iter().all(&is_wanted)).then_some(())
    })
    .await;
}

async fn restart_agents_under_a_writing_client(mode: &str) {
    let consul = ConsulServer::start().await;
    let nodes = RecorderNode::start_many(3);
    let folders = [(); 3].map(|()| TempDir::new());
    let start_agent = |(node, folder): (&RecorderNode, &TempDir)| {
        let service = format!("service {{ name = \"web\" port = {} }}", node.addr().port());
        consul.client_agent(node.name(), folder, &service)
    };
    let mut agents: Vec<Process> = nodes.iter().zip(&folders).map(start_agent).collect();

    // A node that is listed only after the proxy has started would be new to it, and out of sync.
    eventually("Consul to list all nodes", SOON, async || {
        let listed = get(consul.addr(), "/v1/health/service/web?passing").await.json();
        (listed.as_array()?.len() == nodes.len()).then_some(())
    })
    .await;

    let folder = TempDir::new();
    std::fs::create_dir(folder.join("deploy")).unwrap();
    let (name, command) = commands().into_iter().find(|(name, _)| *name == "spawn-proxy").unwrap();
    let command = command.replace("spawn-proxy --config", &format!("spawn-proxy --mode {mode} --config"));
    let proxy = Beside::start(name, &command, &folder, &consul.addr().to_string());
    await_queues(&proxy, 3, |queue| queue["sync"].is_null()).await;

    let is_over = Cell::new(false);
    let client = async {
        let mut written = 0;
        while !is_over.get() {
            assert_eq!(ask("POST", "/orders").body("tea").of(proxy.clients).await.status, 200);
            assert_eq!(get(proxy.clients, "/orders").await.status, 200);
            written += 1;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        written
    };
    let restarts = async {
        for agent in &mut agents {
            agent.signal(Signal::INT);
            await_queues(&proxy, 2, |_| true).await;
            agent.ended(SOON).await;
            agent.restart();
            await_queues(&proxy, 3, |_| true).await;
        }
        is_over.set(true);
    };
    let (written, ()) = tokio::join!(client, restarts);

    await_queues(&proxy, 3, |queue| queue["pending"] == 0 && queue["state"] == "flowing").await;
    for node in &nodes {
        let received = node.entries().into_iter().map(|entry| entry.sequence);
        assert!(
            received.eq((1..=written).map(Some)),
            "{} has not got each of {written} writes once",
            node.name()
        );
    }
}

#[tokio::test]
async fn agents_that_restart_in_turn_cost_no_request_and_no_write_in_broadcast_mode() {
    restart_agents_under_a_writing_client("broadcast").await;
}

#[tokio::test]
async fn agents_that_restart_in_turn_cost_no_request_and_no_write_in_primary_mode() {
    restart_agents_under_a_writing_client("primary").await;
}

/// The drop-ins contain the page's commands, and systemd accepts them.
#[test]
fn the_drop_ins_run_the_commands_of_the_page() {
    let folder = TempDir::new();
    let words =
        |text: &str| text.split_whitespace().filter(|word| *word != "\\").collect::<Vec<_>>().join(" ");
    for (name, command) in commands() {
        let drop_in = read(format!("deploy/consul-template/{name}.conf"));
        let (_, run) = drop_in.split_once("ExecStart=/usr/bin/").unwrap();
        let run = words(run.split("\nRuntimeDirectory=").next().unwrap());
        let own = run
            .replace("%t/", "/run/")
            .replace("%S/", "/var/lib/")
            .replace(&format!("/etc/{name}/{name}.toml "), &format!("deploy/etc/{name}.toml "))
            .replace(&format!("/etc/{name}/"), "deploy/");
        assert!(words(&command).ends_with(&own), "{name}: {own}");
        let unit = known_to_any_systemd(name);
        let state = format!("--data-dir %S/{name}");
        assert_eq!(drop_in.contains(&state), unit.contains(&state), "{name} keeps its state elsewhere");
        let own = unit.lines().find(|line| line.starts_with("RuntimeDirectory="));
        assert!(own.is_none_or(|own| drop_in.lines().any(|line| line == own)), "{name}: not {own:?}");
        std::fs::create_dir(folder.join(format!("{name}.service.d"))).unwrap();
        folder.write(format!("{name}.service"), unit);
        folder.write(
            format!("{name}.service.d/consul-template.conf"),
            drop_in.replace("/usr/bin/consul-template", "/bin/true"),
        );
        let said = Command::new("systemd-analyze")
            .args(["verify", "--man=no"])
            .arg(folder.join(format!("{name}.service")))
            .env("SYSTEMD_UNIT_PATH", format!("{}:", folder.display()))
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&said.stderr).into_owned();
        assert!(!said.contains(name), "{name}: {said}");
    }
    assert_eq!(files("deploy/consul-template", ".conf").len(), DAEMONS.len());
}
