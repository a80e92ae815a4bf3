//! A Consul server for one test.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use crate::http;
use crate::port::free_port;
use crate::process::{Process, Program};
use crate::temp::TempDir;
use crate::wait::eventually;

/// A single-node `consul` server on free ports. Its data survives a restart.
#[derive(Debug)]
pub struct ConsulServer {
    addr: SocketAddr,
    gossip_port: u16,
    process: Process,
    folder: TempDir,
    /// Whether ACLs are on, so that requests without a token see nothing.
    hidden: bool,
}

impl ConsulServer {
    /// Starts the server and waits until it has a leader. Panics if `consul` is neither in PATH nor where
    /// `scripts/test --all` puts it.
    pub async fn start() -> Self {
        Self::with("").await
    }

    /// Like `start`, with extra HCL configuration merged into the defaults.
    pub async fn with(configuration: &str) -> Self {
        let folder = TempDir::new();
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let gossip_port = free_port();
        let role = ["-server", "-bootstrap-expect=1", "-node=one"];
        let process = start_agent(&folder, addr.port(), gossip_port, configuration, &role);

        let mut server = Self { addr, gossip_port, process, folder, hidden: configuration.contains("acl") };
        server.answers().await;
        server
    }

    /// Starts a client agent of this server, with its files in `folder`. SIGINT makes it leave with its services.
    pub fn client_agent(&self, name: &str, folder: &TempDir, configuration: &str) -> Process {
        let node = format!("-node={name}");
        let join = format!("-retry-join=127.0.0.1:{}", self.gossip_port);
        start_agent(folder, free_port(), free_port(), configuration, &[&node, &join, "-retry-interval=1s"])
    }

    /// The HTTP API address; valid even while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// `consul://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("consul://{}", self.addr)
    }

    /// The process, for killing, suspending and resuming it.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Restarts the server with the same port and data, killing it first if needed.
    pub async fn restart(&mut self) {
        self.process.restart();
        self.answers().await;
    }

    /// Restarts the server on the same port with its data wiped.
    pub async fn restart_empty(&mut self) {
        self.process.kill9();
        std::fs::remove_dir_all(self.folder.join("data")).expect("Consul's data can be removed");
        self.restart().await;
    }

    async fn answers(&mut self) {
        // After the election, also wait for the node to be registered: sessions need it.
        eventually("Consul to have a leader and its node", Duration::from_secs(30), async || {
            self.process.assert_alive();
            let answer = http::ask("GET", "/v1/health/node/one").try_of(self.addr).await.ok()?;
            let led = answer.header("x-consul-knownleader") == Some("true");
            (led && (self.hidden || answer.text().contains("serfHealth"))).then_some(())
        })
        .await;
    }
}

fn start_agent(
    folder: &TempDir,
    http_port: u16,
    gossip_port: u16,
    configuration: &str,
    role: &[&str],
) -> Process {
    let ports = format!(
        "http = {http_port} dns = -1 grpc = -1 serf_lan = {gossip_port} serf_wan = -1 server = {}",
        free_port()
    );
    let own = format!(
        "ports {{ {ports} }} performance {{ raft_multiplier = 1 }} disable_update_check = true \
         datacenter = \"test\""
    );
    let files = [folder.write("own.hcl", own), folder.write("more.hcl", configuration)];

    // Consul logs to stdout.
    Program::new("/bin/sh")
        .name("consul")
        .args(["-c", "exec \"$0\" \"$@\" >&2"])
        .arg(program())
        .args(["agent", "-bind=127.0.0.1", "-client=127.0.0.1"])
        .args(role)
        .args(["-config-file".as_ref(), files[0].as_os_str(), "-config-file".as_ref(), files[1].as_os_str()])
        .arg("-data-dir")
        .arg(folder.join("data"))
        .start()
}

/// Finds `consul` in PATH or `target/tools`.
fn program() -> PathBuf {
    crate::needs::extra("Consul");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let fetched = crate::profile_folder().with_file_name("tools");
    let found = std::env::split_paths(&path)
        .chain([fetched])
        .map(|folder| folder.join("consul"))
        .find(|program| program.is_file());
    found.expect("there is no consul here; scripts/test --all fetches it")
}
