//! Test helpers: nodes, their API and their event streams.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::time::Duration;

use cluster_node::app;
use cluster_node::settings::PROGRAM;
use daemon::cli::Embedded;
use serde_json::{Value, json};
use testkit::http::{Response, ask, get};
use testkit::{Process, Program, Raw, TempDir, eventually, free_port};

/// Long enough for anything that is not stuck.
pub(crate) const SOON: Duration = Duration::from_secs(30);
pub(crate) const EXE: &str = env!("CARGO_BIN_EXE_cluster-node");
pub(crate) const SECRET: &str = "a secret that all nodes share";
pub(crate) const OTHER: &str = "another secret that is as long";

/// Names and addresses of a cluster, and the files of its nodes.
pub(crate) struct Plan {
    pub(crate) dir: Arc<TempDir>,
    /// What the nodes that start from now on run.
    pub(crate) executable: PathBuf,
    ports: Vec<u16>,
    flags: Vec<String>,
}

impl Plan {
    /// A plan for the nodes n1, n2, ...
    pub(crate) fn of(nodes: usize) -> Self {
        let dir = Arc::new(TempDir::new());
        let ports = (0..nodes).map(|_| free_port()).collect();
        let plan = Self { dir, executable: EXE.into(), ports, flags: Vec::new() };
        (1..=nodes).for_each(|at| drop(plan.secret(at, SECRET)));
        plan
    }

    pub(crate) fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    /// Writes the secret file of a node.
    pub(crate) fn secret(&self, at: usize, text: &str) -> PathBuf {
        private(&self.dir, &format!("secret-{at}"), text)
    }

    pub(crate) fn address(&self, at: usize) -> String {
        format!("tcp://127.0.0.1:{}", self.ports[at - 1])
    }

    pub(crate) fn peer(&self, at: usize) -> String {
        format!("n{at}={}", self.address(at))
    }

    /// A node with all others as its peers.
    pub(crate) fn program(&self, at: usize) -> Program {
        let others = (1..=self.ports.len()).filter(|other| *other != at);
        others.fold(self.lone(at), |program, other| program.arg("--peer").arg(self.peer(other)))
    }

    /// A node without peers.
    pub(crate) fn lone(&self, at: usize) -> Program {
        let (name, secret) = (format!("n{at}"), self.dir.join(format!("secret-{at}")));
        let flags = ["--api", "127.0.0.1:0", "--connect-interval", "100ms", "--log-format", "json"];
        Program::new(&self.executable)
            .name(&name)
            .args(["--name", &name, "--listen", &self.address(at)])
            .arg("--secret-file")
            .arg(secret)
            .arg("--data-dir")
            .arg(self.dir.join("data"))
            .args(flags)
            .args(&self.flags)
    }

    /// Starts all nodes inside the test's process, and waits until they have joined.
    pub(crate) async fn start(&self) -> Vec<Node> {
        self.all(Node::start).await
    }

    /// Like `start`, as processes.
    pub(crate) async fn spawn(&self) -> Vec<Node> {
        self.all(Node::spawn).await
    }

    async fn all(&self, start: impl AsyncFn(&Program, usize) -> Node) -> Vec<Node> {
        let mut nodes = Vec::new();
        for at in 1..=self.ports.len() {
            let node = start(&self.program(at), at).await;
            nodes.push(Node { _dir: Some(Arc::clone(&self.dir)), ..node });
        }
        joined(&nodes).await;
        nodes
    }
}

/// Waits until each of these nodes sees all the others online.
pub(crate) async fn joined(nodes: &[Node]) {
    for node in nodes {
        for other in nodes.iter().filter(|other| other.name != node.name) {
            node.sees(&other.name, "Online").await;
        }
    }
}

/// A file that nobody else may read.
pub(crate) fn private(dir: &Path, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    std::fs::write(&path, format!("{text}\n")).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    path
}

/// A running node, with a login token.
pub(crate) struct Node {
    pub(crate) process: Process,
    pub(crate) name: String,
    pub(crate) api: SocketAddr,
    pub(crate) token: String,
    /// Keeps the node's files until the node is dropped.
    _dir: Option<Arc<TempDir>>,
}

impl Node {
    /// Starts the node inside the test's process. It ends without a drain, whatever its flags say.
    pub(crate) async fn start(program: &Program, at: usize) -> Self {
        let program = program.clone().args(["--drain-timeout", "0s"]);
        Self::of(program.embed(|flags, log| Embedded::start(&PROGRAM, app::run, flags, log)).await, at).await
    }

    /// Starts the node as a process: for tests of signals, crashes, exit codes, memory and stderr.
    pub(crate) async fn spawn(program: &Program, at: usize) -> Self {
        Self::of(program.start(), at).await
    }

    async fn of(mut process: Process, at: usize) -> Self {
        let api = process.listening("api").await;
        let mut node = Self { process, name: format!("n{at}"), api, token: String::new(), _dir: None };
        node.token = login(api, SECRET).await;
        node
    }

    /// Restarts the same program after it was killed or has exited.
    pub(crate) async fn restart(&mut self) {
        self.process.restart();
        self.api = self.process.listening("api").await;
        self.token = login(self.api, SECRET).await;
    }

    pub(crate) fn path(&self, rest: &str) -> String {
        format!("/api/v1/cluster/{}{rest}", self.name)
    }

    pub(crate) async fn call(&self, method: &str, rest: &str, body: impl Into<Vec<u8>>) -> Response {
        let ask = ask(method, &self.path(rest)).header("Authorization", format!("Bearer {}", self.token));
        ask.body(body).of(self.api).await
    }

    /// Like [`Node::call`], but asserts success and returns the data.
    pub(crate) async fn done(&self, method: &str, rest: &str, body: impl Into<Vec<u8>>) -> Value {
        let answer = self.call(method, rest, body).await;
        assert_eq!(answer.status, 200, "{method} {rest}: {}", answer.text());
        let json = answer.json();
        assert_eq!((&json["success"], &json["error"]), (&json!(true), &json!("")), "{json}");
        json["data"].clone()
    }

    /// Like [`Node::call`], but asserts this error status and returns the error message.
    pub(crate) async fn fails(
        &self,
        status: u16,
        method: &str,
        rest: &str,
        body: impl Into<Vec<u8>>,
    ) -> String {
        sentence(&self.call(method, rest, body).await, status)
    }

    pub(crate) async fn state(&self) -> Value {
        let answer = get(self.api, &self.path("")).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()["data"].clone()
    }

    /// Waits until a peer has this status here.
    pub(crate) async fn sees(&self, peer: &str, status: &str) {
        let what = format!("{} to see {peer} as {status}", self.name);
        eventually(what, SOON, async || {
            (self.state().await["nodes"][peer]["status"] == status).then_some(())
        })
        .await;
    }

    /// Events from now on, or after the one of this id.
    pub(crate) async fn events(&self, after: Option<&str>) -> Stream {
        let after = after.map_or(String::new(), |id| format!("Last-Event-ID: {id}\r\n"));
        self.events_with(&format!("Host: localhost\r\n{after}")).await
    }

    /// Opens the event stream with these header lines.
    pub(crate) async fn events_with(&self, lines: &str) -> Stream {
        let mut raw = Raw::try_connect(self.api).await.unwrap();
        // HTTP/1.0 avoids chunked encoding.
        let head = format!("GET {} HTTP/1.0\r\n{lines}\r\n", self.path("/events"));
        raw.send(head).await;
        let head = String::from_utf8(raw.read_until(b"\r\n\r\n").await.unwrap()).unwrap();
        assert!(head.contains(" 200 ") && head.contains("text/event-stream"), "{head}");
        Stream(raw)
    }
}

/// The error message of a response, which must have this status.
pub(crate) fn sentence(answer: &Response, status: u16) -> String {
    let json = answer.json();
    assert_eq!(answer.status, status, "{json}");
    assert_eq!((&json["success"], &json["data"]), (&json!(false), &Value::Null), "{json}");
    json["error"].as_str().unwrap().to_owned()
}

pub(crate) async fn try_login(api: SocketAddr, password: &str) -> Response {
    let body = json!({ "username": "ann", "password": password }).to_string();
    ask("POST", "/api/v1/login").body(body).of(api).await
}

pub(crate) async fn login(api: SocketAddr, password: &str) -> String {
    let answer = try_login(api, password).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["data"]["token"].as_str().unwrap().to_owned()
}

/// An open event stream.
pub(crate) struct Stream(Raw);

/// An event of a stream.
#[derive(Debug, Clone)]
pub(crate) struct StreamEvent {
    pub(crate) id: String,
    pub(crate) kind: String,
    pub(crate) data: Value,
}

impl Stream {
    /// The next event; `None` at the end of the stream.
    pub(crate) async fn try_next(&mut self) -> Option<StreamEvent> {
        loop {
            let read = tokio::time::timeout(testkit::scaled(SOON), self.0.read_until(b"\n\n"));
            let text = String::from_utf8(read.await.expect("an event in time").ok()?).unwrap();
            let field = |name: &str| {
                let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
                value.unwrap_or_default().to_owned()
            };
            let kind = field("event");
            if !kind.is_empty() {
                return Some(StreamEvent {
                    id: field("id"),
                    kind,
                    data: serde_json::from_str(&field("data")).unwrap(),
                });
            }
        }
    }

    /// The next event of this kind.
    pub(crate) async fn next(&mut self, kind: &str) -> StreamEvent {
        loop {
            let event = self.try_next().await.expect("the stream goes on");
            if event.kind == kind {
                return event;
            }
        }
    }
}

/// Runs cluster-node to completion on a blocking thread.
pub(crate) async fn run(args: Vec<String>) -> Output {
    tokio::task::spawn_blocking(move || Command::new(EXE).args(args).output().unwrap()).await.unwrap()
}

pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

impl Node {
    /// Runs a subcommand against this node. Returns its exit code, stdout and stderr.
    pub(crate) async fn command(&self, plan: &Plan, arguments: &[&str]) -> (i32, String, String) {
        let secret = plan.dir.join("secret-1").display().to_string();
        let output =
            run(words(&[arguments, &["--api", &self.api.to_string(), "--secret-file", &secret]].concat()))
                .await;

        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }
}
