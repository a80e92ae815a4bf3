//! Helpers that start agents and observe them.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use daemon::cli::Embedded;
use reception_agent::app;
use reception_agent::settings::PROGRAM;
use serde_json::Value;
use testkit::http::{Response, ask};
use testkit::{Beats, Process, Program, Share, Store, TempDir, eventually};

use crate::role;

/// Long enough for anything that is not stuck.
pub(crate) const SOON: Duration = Duration::from_secs(30);

/// Tick of a fast ZooKeeper, which allows sessions as short as 400 ms.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// For a command of `register` that never listens, so that the agent neither waits for its port nor dials it.
pub(crate) const NO_PORT: [&str; 2] = ["--check-cmd", "true"];

pub(crate) const EXE: &str = env!("CARGO_BIN_EXE_reception-agent");

/// A store in a local directory.
pub(crate) struct Folder(TempDir);

impl Folder {
    pub(crate) fn new() -> Self {
        Self(TempDir::new())
    }

    pub(crate) fn url(&self) -> String {
        format!("file:{}", self.0.join("store").display())
    }

    pub(crate) fn dir(&self) -> &TempDir {
        &self.0
    }
}

/// An agent with these arguments and this store.
pub(crate) fn agent(store: &str, words: &[&str]) -> Program {
    Program::new(EXE).args(words).args(["--backend", store])
}

/// A candidate for the new election `job`, whose command records heartbeats.
/// The command must stay last in the arguments.
pub(crate) fn beating(store: &str, id: &str, flags: &[&str], beats: &Beats) -> Program {
    let program = agent(store, &["elect", "job", "--fresh", "--id", id]).name(id).args(flags);
    program.env(testkit::beats::FOLDER, beats.folder()).arg("--").args(role::words())
}

/// Runs the agent to completion on a blocking thread.
pub(crate) async fn call(store: &str, words: &[&str]) -> Output {
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let store = store.to_owned();
    let run = move || {
        let split = words.iter().position(|word| word == "--").unwrap_or(words.len());
        let (flags, command) = words.split_at(split);
        Command::new(EXE).args(flags).args(["--backend", &store]).args(command).output().unwrap()
    };
    tokio::task::spawn_blocking(run).await.unwrap()
}

/// Like [`call`], but expects success and returns stdout.
pub(crate) async fn done(store: &str, words: &[&str]) -> String {
    let output = call(store, words).await;
    assert!(output.status.success(), "{words:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Like [`call`], but expects this exit code and returns stderr.
pub(crate) async fn fails(code: i32, store: &str, words: &[&str]) -> String {
    let output = call(store, words).await;
    assert_eq!(output.status.code(), Some(code), "{words:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Parses a call's output as JSON.
pub(crate) async fn json(store: &str, words: &[&str]) -> Value {
    serde_json::from_str(&done(store, words).await).unwrap()
}

/// Waits until the process printed what `find` looks for.
pub(crate) async fn prints<T>(process: &Process, what: &str, find: impl Fn(&[String]) -> Option<T>) -> T {
    eventually(format!("{what} on stdout"), SOON, async || find(&process.stdout())).await
}

/// Starts `serve` inside the test's process, and returns it with its API address.
pub(crate) async fn serve(store: &str, flags: &[&str]) -> (Process, SocketAddr) {
    let program = serving(store, &[&["--drain-timeout", "1s"], flags].concat());
    with_api(program.embed(|flags, log| Embedded::start(&PROGRAM, app::run, flags, log)).await).await
}

/// Like [`serve`], as a process: for tests of signals, exit codes, memory, children and stderr.
pub(crate) async fn spawn_serve(store: &str, flags: &[&str]) -> (Process, SocketAddr) {
    with_api(serving(store, flags).start()).await
}

fn serving(store: &str, flags: &[&str]) -> Program {
    agent(store, &["serve", "--api", "127.0.0.1:0"]).args(flags).name("serve")
}

async fn with_api(mut agent: Process) -> (Process, SocketAddr) {
    let api = agent.listening("api").await;
    (agent, api)
}

pub(crate) async fn send(api: SocketAddr, method: &str, target: &str, body: &str) -> Response {
    ask(method, target).body(body).of(api).await
}

/// The ids of a list.
pub(crate) fn ids(list: &Value) -> Vec<&str> {
    list["services"].as_array().unwrap().iter().map(|service| service["id"].as_str().unwrap()).collect()
}

pub(crate) fn signal(pid: i32, signal: rustix::process::Signal) {
    // The process may already have exited.
    let _ = rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), signal);
}

pub(crate) fn is_gone(pid: i32) -> bool {
    !Path::new(&format!("/proc/{pid}")).exists()
}

/// A share in each store that needs a server.
pub(crate) async fn served_stores() -> [Share; 3] {
    [Store::Consul.share().await, Store::Etcd.share().await, Store::ZooKeeper.share().await]
}

/// Registers an instance at `10.0.0.7:PORT`, and waits until the store has it. Consul's ids and names are shared
/// with other tests, so the id is `NAME-PORT`.
pub(crate) async fn registered(store: &str, name: &str, port: u16, flags: &[&str]) -> Process {
    let instance = registering(store, name, port, flags);
    prints(&instance, "the id", |lines| lines.first().cloned()).await;
    instance
}

/// Like [`registered`], without waiting.
pub(crate) fn registering(store: &str, name: &str, port: u16, flags: &[&str]) -> Process {
    let (id, port) = (format!("{name}-{port}"), port.to_string());
    agent(store, &["register", name, "--id", &id, "--address", "10.0.0.7", "--port", &port])
        .args(flags)
        .start()
}

/// Waits until the file has this content.
pub(crate) async fn file_becomes(path: &Path, content: &str) {
    eventually(format!("{} to be {content:?}", path.display()), SOON, async || {
        (std::fs::read_to_string(path).ok()? == content).then_some(())
    })
    .await;
}
