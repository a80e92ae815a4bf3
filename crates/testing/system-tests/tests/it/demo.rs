//! Runs `scripts/run` in a temporary tree, on free ports.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use system_tests::{DAEMONS, root};
use testkit::{TempDir, binary, free_port, needs, scaled};

/// How many ports `scripts/run` takes.
const PORTS: usize = 30;
/// Seconds after which a call is killed. The script's own timeouts are shorter.
const LIMIT: &str = "300";

/// A running demo of all of Muster. Stopped on drop.
pub(crate) struct Demo {
    tree: TempDir,
    bin: PathBuf,
    ports: String,
}

impl Demo {
    /// Starts the demo with `scripts/run --detach`, using this build's binaries.
    pub(crate) fn start() -> Self {
        needs::fuse();
        let demo = Self::prepare();
        let output = demo.call("scripts/run --detach");
        assert!(output.status.success(), "scripts/run: {}", both(&output));
        demo
    }

    /// Starts the demo in the foreground and waits until it is up.
    pub(crate) fn start_in_the_foreground() -> (Self, Child) {
        let demo = Self::prepare();
        let mut child = demo
            .command(demo.tree.join("scripts/run"))
            .stdout(Stdio::null())
            .spawn()
            .expect("bash can be run");
        let limit = Instant::now() + scaled(Duration::from_secs(120));
        while !demo.path("endpoints.json").exists() {
            assert!(
                child.try_wait().expect("an own child").is_none() && Instant::now() < limit,
                "it does not start"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
        (demo, child)
    }

    fn prepare() -> Self {
        for name in DAEMONS.iter().chain(&["demo"]) {
            binary(name, name);
        }
        let bin = binary("demo", "demo").parent().expect("a program lies in a folder").to_owned();
        let tree = TempDir::new();
        // The script locates its tree by its own path, so these symlinks give it a separate `target`.
        for name in ["scripts", "README.md"] {
            std::os::unix::fs::symlink(root().join(name), tree.join(name))
                .expect("a link in a fresh directory");
        }
        let ports: Vec<String> = (0..PORTS).map(|_| free_port().to_string()).collect();
        Self { tree, bin, ports: ports.join(" ") }
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&*self.tree).env("MUSTER_BIN", &self.bin).env("MUSTER_RUN_PORTS", &self.ports);
        command
    }

    /// Runs a shell command in the tree and returns its stdout. Panics on failure.
    pub(crate) fn sh(&self, line: &str) -> String {
        let output = self.call(line);
        assert!(output.status.success(), "{line}: {}\n{}", output.status, both(&output));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn call(&self, line: &str) -> Output {
        let mut command = self.command("timeout");
        command.args([LIMIT, "bash", "-c", line]);
        command.output().expect("bash can be run")
    }

    /// The content of `endpoints.json`: the addresses of all components.
    pub(crate) fn endpoints(&self) -> Value {
        let text = std::fs::read_to_string(self.path("endpoints.json")).expect("it is written at the start");
        serde_json::from_str(&text).expect("it is JSON")
    }

    /// The address of a component: `address("spawn-proxy", "proxy")`.
    pub(crate) fn address(&self, name: &str, what: &str) -> SocketAddr {
        let url = self.endpoints()[name][what].as_str().map(str::to_owned);
        let url = url.unwrap_or_else(|| panic!("{name} has no {what}"));
        url.trim_start_matches("http://").parse().expect("an address with a port")
    }

    /// The address of a component's API.
    pub(crate) fn api(&self, name: impl AsRef<str>) -> SocketAddr {
        self.address(name.as_ref(), "api")
    }

    /// The API of a daemon, or of the first of its kind.
    pub(crate) fn first_api(&self, daemon: &str) -> SocketAddr {
        if self.endpoints()[daemon].is_null() { self.api(format!("{daemon}-1")) } else { self.api(daemon) }
    }

    /// The path of a file in the demo's state directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.tree.join("target/demo").join(name)
    }

    /// The names and pids that `scripts/run` has recorded.
    pub(crate) fn processes(&self) -> Vec<(String, u32)> {
        let text = std::fs::read_to_string(self.path("pids")).unwrap_or_default();
        let one = |line: &str| {
            let mut words = line.split_whitespace();
            Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
        };
        text.lines().filter_map(one).collect()
    }

    #[expect(clippy::print_stderr, reason = "a failed test shows what its daemons logged")]
    fn print_logs(&self) {
        for (name, _) in self.processes() {
            let text = std::fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!(
                "---- the end of the log of {name}\n{}",
                lines[lines.len().saturating_sub(15)..].join("\n")
            );
        }
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
        self.call("scripts/run --stop");
    }
}

fn both(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

#[test]
fn each_part_can_be_killed_and_started_again() {
    let demo = Demo::start();
    // One of each kind.
    for (name, _) in demo.processes().iter().filter(|(name, _)| !name.ends_with(['2', '3'])) {
        for call in ["--kill", "--start"] {
            let said = demo.sh(&format!("scripts/run {call} {name} 2>&1"));
            assert_eq!(said, "", "scripts/run {call} {name}");
        }
    }
    // `--start` returns only when the job runs again.
    let token = || demo.sh("tail -n 1 target/demo/job.log | cut -d ' ' -f 4");
    for names in ["gone-runner-1 gone-runner-2", "redis"] {
        demo.sh(&format!("scripts/run --kill {names}"));
        let before = token();
        demo.sh(&format!("scripts/run --start {names}"));
        assert_ne!(token(), before, "the job does not run after --start {names}");
    }
}

/// The services register in any order, and the proxy must not take the first for the only one with all data.
#[test]
fn each_service_that_returns_empty_is_filled() {
    let demo = Demo::start();
    let run = |line: &str| demo.sh(&format!(". target/demo/env; {line}"));

    for number in 1..=3 {
        assert_eq!(run(&format!("curl -s -X PUT -d hello $proxy/kv/before-{number}")), "created\n");
        // A write that is still in the node's queue would reach it after its return.
        let has_write = format!("curl -fs $demo_{number}/kv/before-{number}");
        run(&format!("for n in $(seq 600); do {has_write} && break; sleep 0.1; done"));

        run(&format!("scripts/run --kill demo-{number}"));
        assert_eq!(run(&format!("scripts/run --start demo-{number} 2>&1")), "");
        assert_eq!(run(&has_write), "hello", "demo-{number}");
    }
}
