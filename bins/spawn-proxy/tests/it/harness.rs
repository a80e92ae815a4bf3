//! Test harness: a real spawn-proxy in front of scripted nodes.

use std::borrow::Borrow;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use daemon::cli::Embedded;
use serde_json::Value;
use spawn_proxy::app;
use spawn_proxy::settings::PROGRAM;
use testkit::http::{Response, ask, get};
use testkit::{Process, Program, RecorderNode, TempDir, eventually};

/// Long enough for anything that is not stuck.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// The setting with which reads may go to a node that is behind.
pub(crate) const EVENTUAL: &str = "reads.consistency = 'eventual'";

/// The setting with which a node that differs stays in service.
pub(crate) const REPORT: &str = "updates.on-divergence = 'report'";

/// A running proxy.
pub(crate) struct Proxy {
    pub(crate) addr: SocketAddr,
    pub(crate) api: SocketAddr,
    /// Stops before its directory is removed.
    _embedded: Option<Process>,
    pub(crate) dir: TempDir,
}

/// A proxy in a process of its own, for tests of signals, crashes, exit codes, memory, children and the log on stderr.
pub(crate) struct ProxyProcess {
    pub(crate) process: Process,
    proxy: Proxy,
}

/// Command line for a proxy on free ports, with its own data directory.
#[derive(Clone)]
pub(crate) struct Flags(Vec<String>);

impl Flags {
    pub(crate) fn new() -> Self {
        Self(Vec::new()).and(&["--log-format", "json"])
    }

    pub(crate) fn and(mut self, flags: &[&str]) -> Self {
        self.0.extend(flags.iter().map(ToString::to_string));
        self
    }

    /// Adds a settings file with this text.
    pub(crate) fn settings(self, dir: &TempDir, text: &str) -> Self {
        self.and(&["--config", dir.write("settings.toml", text).to_str().unwrap()])
    }

    pub(crate) fn node(self, addr: SocketAddr) -> Self {
        self.and(&["--node", &addr.to_string()])
    }

    pub(crate) fn nodes<'a>(self, nodes: impl IntoIterator<Item = &'a RecorderNode>) -> Self {
        nodes.into_iter().fold(self, |flags, node| flags.node(node.addr()))
    }

    /// Starts the proxy inside the test's process.
    pub(crate) async fn start(self) -> Proxy {
        self.start_in(TempDir::new()).await
    }

    pub(crate) async fn start_in(self, dir: TempDir) -> Proxy {
        // The end of a test does not wait for the requests that it left open.
        let program = self.unless_given("--drain-timeout", "0s").program(&dir);
        let mut embedded = program.embed(|flags, log| Embedded::start(&PROGRAM, app::run, flags, log)).await;
        let (addr, api) = (embedded.listening("proxy").await, embedded.listening("api").await);
        Proxy { addr, api, dir, _embedded: Some(embedded) }
    }

    /// Starts the proxy as a process.
    pub(crate) async fn spawn(self) -> ProxyProcess {
        self.spawn_in(TempDir::new()).await
    }

    pub(crate) async fn spawn_in(self, dir: TempDir) -> ProxyProcess {
        let process = self.program(&dir).start();
        ProxyProcess::of(process, dir).await
    }

    pub(crate) fn program(&self, dir: &TempDir) -> Program {
        self.program_of(env!("CARGO_BIN_EXE_spawn-proxy").as_ref(), dir)
    }

    pub(crate) fn program_of(&self, executable: &Path, dir: &TempDir) -> Program {
        Program::new(executable).args(self.clone().with_defaults(dir).0)
    }

    fn with_defaults(self, dir: &TempDir) -> Self {
        self.unless_given("--host", "127.0.0.1")
            .unless_given("--check-sec", "1")
            .unless_given("--port", "0")
            .unless_given("--api-port", "0")
            .and(&["--data-dir", &dir.join("data").to_string_lossy()])
    }

    fn unless_given(self, flag: &str, value: &str) -> Self {
        if self.has(flag) { self } else { self.and(&[flag, value]) }
    }

    fn has(&self, flag: &str) -> bool {
        self.0.iter().any(|own| own == flag)
    }
}

impl ProxyProcess {
    pub(crate) async fn of(mut process: Process, dir: TempDir) -> Self {
        let addr = process.listening("proxy").await;
        let api = process.listening("api").await;
        Self { process, proxy: Proxy { addr, api, dir, _embedded: None } }
    }

    /// Starts another program in place of the process, which must have ended.
    pub(crate) async fn replace_with(&mut self, program: &Program) {
        self.process = program.start();
        self.proxy.addr = self.process.listening("proxy").await;
        self.proxy.api = self.process.listening("api").await;
    }

    /// Kills the process if it runs, and starts it again with the same arguments. Its ports may change.
    pub(crate) async fn restart(&mut self) {
        self.process.restart();
        self.proxy.addr = self.process.listening("proxy").await;
        self.proxy.api = self.process.listening("api").await;
    }
}

impl Deref for ProxyProcess {
    type Target = Proxy;

    fn deref(&self) -> &Proxy {
        &self.proxy
    }
}

impl Borrow<Proxy> for ProxyProcess {
    fn borrow(&self) -> &Proxy {
        self
    }
}

impl Proxy {
    pub(crate) async fn get(&self, target: &str) -> Response {
        get(self.addr, target).await
    }

    pub(crate) async fn put(&self, target: &str, body: &str) -> Response {
        ask("PUT", target).body(body).of(self.addr).await
    }

    pub(crate) async fn api(&self, target: &str) -> Value {
        get(self.api, target).await.json()
    }

    /// Fetches a list from the API and returns its `results`.
    pub(crate) async fn results(&self, target: &str) -> Vec<Value> {
        let body = self.api(target).await;
        body["data"]["results"].as_array().cloned().unwrap_or_else(|| panic!("no results in {body}"))
    }

    /// The `detail` of a node's row in `/status`.
    pub(crate) async fn status_detail(&self, node: SocketAddr) -> String {
        let status = self.api("/status").await;
        let parts = status["data"]["parts"].as_array().unwrap();
        let part = parts.iter().find(|part| part["name"] == node.to_string()).unwrap();

        part["detail"].as_str().unwrap().to_owned()
    }

    /// Sends a JSON change for a node and returns the status.
    pub(crate) async fn change(&self, addr: SocketAddr, change: &str) -> u16 {
        self.change_with(addr, "", change).await
    }

    pub(crate) async fn change_with(&self, addr: SocketAddr, query: &str, change: &str) -> u16 {
        let target = format!("/nodes/{}/{}{query}", addr.ip(), addr.port());
        ask("PUT", &target).header("Content-Type", "application/json").body(change).of(self.api).await.status
    }

    /// The number of pending writes for a node.
    pub(crate) async fn pending(&self, addr: SocketAddr) -> u64 {
        let queues = self.results("/queues").await;
        let own = queues.iter().find(|queue| queue["node"] == addr.to_string());
        own.and_then(|queue| queue["pending"].as_u64())
            .unwrap_or_else(|| panic!("no queue of {addr} in {queues:?}"))
    }

    /// Waits until every queue is empty.
    pub(crate) async fn caught_up(&self) {
        eventually("all queues to be empty", SOON * 4, async || {
            let queues = self.results("/queues").await;
            queues.iter().all(|queue| queue["pending"] == 0).then_some(())
        })
        .await;
    }

    /// Waits until the proxy considers a node healthy, or unhealthy if `expected` is false.
    pub(crate) async fn healthy(&self, addr: SocketAddr, expected: bool) {
        let line = format!("node=\"{addr}\"");
        eventually(format!("{addr} to be healthy: {expected}"), SOON, async || {
            let text = get(self.api, "/metrics").await.text();
            let up = text.lines().find(|l| l.starts_with("spawn_proxy_node_up{") && l.contains(&line));
            let value: f64 = up?.rsplit(' ').next()?.parse().ok()?;
            ((value == 1.0) == expected).then_some(())
        })
        .await;
    }
}
