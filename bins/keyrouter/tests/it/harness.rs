//! Runs a real keyrouter with a services file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use daemon::cli::Embedded;
use keyrouter::app;
use keyrouter::settings::PROGRAM;
use serde_json::Value;
use testkit::http::{Response, ask, get};
use testkit::{Process, Program, TempDir, eventually};

/// Long enough for anything that is not stuck.
pub(crate) const SOON: Duration = Duration::from_secs(30);

pub(crate) struct Router {
    pub(crate) process: Process,
    pub(crate) addr: SocketAddr,
    pub(crate) file: PathBuf,
    pub(crate) dir: TempDir,
}

/// A services file with one service.
pub(crate) fn service(name: &str, nodes: &[impl AsRef<str>]) -> String {
    // A JSON string is also a valid TOML string.
    let quote = |text: &str| Value::from(text).to_string();
    let nodes: Vec<String> = nodes.iter().map(|node| quote(node.as_ref())).collect();
    format!("[[Services]]\nName = {}\nNodes = [{}]\n", quote(name), nodes.join(", "))
}

/// `count` nodes named `name-0:80` and so on.
pub(crate) fn nodes(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{name}-{number}:80")).collect()
}

/// The keyrouter command for this services file.
pub(crate) fn program(file: &Path, flags: &[&str]) -> Program {
    Program::new(env!("CARGO_BIN_EXE_keyrouter"))
        .args(["--address", "127.0.0.1:0", "--log-format", "json", "--services"])
        .arg(file)
        .args(flags)
}

impl Router {
    /// Starts inside the test's process, with this file and these flags.
    pub(crate) async fn start(services: &str, flags: &[&str]) -> Self {
        let dir = TempDir::new();
        let file = dir.write("services.toml", services);
        Self::start_in(dir, file, flags).await
    }

    /// Starts with whatever is at `file`.
    pub(crate) async fn start_in(dir: TempDir, file: PathBuf, flags: &[&str]) -> Self {
        let program = program(&file, &[&["--drain-timeout", "0s"], flags].concat());
        let process = program.embed(|flags, log| Embedded::start(&PROGRAM, app::run, flags, log)).await;
        Self::of(process, dir, file).await
    }

    /// Like `start`, as a process: for tests of signals, exit codes, memory and stderr.
    pub(crate) async fn spawn(services: &str, flags: &[&str]) -> Self {
        let dir = TempDir::new();
        let file = dir.write("services.toml", services);
        Self::spawn_in(dir, file, flags).await
    }

    pub(crate) async fn spawn_in(dir: TempDir, file: PathBuf, flags: &[&str]) -> Self {
        Self::of(program(&file, flags).start(), dir, file).await
    }

    pub(crate) async fn of(mut process: Process, dir: TempDir, file: PathBuf) -> Self {
        let addr = process.listening("api").await;
        Self { process, addr, file, dir }
    }

    pub(crate) async fn get(&self, target: &str) -> Response {
        get(self.addr, target).await
    }

    pub(crate) async fn post_json(&self, target: &str, body: impl Into<Vec<u8>>) -> Response {
        ask("POST", target).header("Content-Type", "application/json").body(body).of(self.addr).await
    }

    /// The nodes of a key.
    pub(crate) async fn nodes(&self, service: &str, key: &str, max: usize) -> Vec<String> {
        let answer = self.get(&format!("/service/{service}?key={key}&min=0&max={max}")).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json().as_array().unwrap().iter().map(|node| node.as_str().unwrap().to_owned()).collect()
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self, services: &str) {
        let new = self.dir.write("services.toml.new", services);
        std::fs::rename(new, &self.file).unwrap();
    }

    /// Sends SIGHUP and waits for the reload to finish, successfully or not.
    pub(crate) async fn hup_and_loaded(&self) {
        let before = self.metric("config_reloads_total").await;
        self.process.hup();
        eventually("the reload to be counted", SOON, async || {
            (self.metric("config_reloads_total").await > before).then_some(())
        })
        .await;
    }

    /// The value of a metric, given its name and labels as exposed; 0 if the series does not exist yet.
    pub(crate) async fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics").await.text();
        let line = text.lines().find(|line| line.split(' ').next() == Some(name));
        assert!(line.is_some() || name.contains('{'), "no {name} in {text}");
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0.0)
    }

    /// Status of `/readyz` and one of its conditions.
    pub(crate) async fn condition(&self, name: &str) -> (u16, bool, String) {
        let answer = self.get("/readyz").await;
        let report = answer.json();
        let found = report["conditions"].as_array().unwrap().iter().find(|found| found["name"] == name);
        let found = found.unwrap_or_else(|| panic!("no {name} in {report}"));
        (answer.status, found["ok"] == true, found["detail"].as_str().unwrap().to_owned())
    }

    /// The generation of a service.
    pub(crate) async fn generation(&self, service: &str) -> u64 {
        self.info(service).await["generation"].as_u64().unwrap()
    }

    /// The `/nodes` response for a service.
    pub(crate) async fn info(&self, service: &str) -> Value {
        let answer = self.get(&format!("/nodes/{service}")).await;
        assert_eq!(answer.status, 200, "{}", answer.text());
        answer.json()
    }
}

/// The message of an error response.
pub(crate) fn error(answer: &Response) -> String {
    assert_eq!(answer.header("content-type"), Some("application/json"));
    answer.json()["error"].as_str().unwrap_or_else(|| panic!("no error in {}", answer.text())).to_owned()
}
