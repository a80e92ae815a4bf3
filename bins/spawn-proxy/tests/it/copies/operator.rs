//! An operator's shell, beside a proxy and three copies.

use std::env;
use std::fs;
use std::path::Path;

use serde_json::Value;
use testkit::{Process, Program, TempDir, eventually};

use super::service::Service;
use crate::harness::{Flags, ProxyProcess, SOON};

/// Asks the test for a copy, since the data of a [`Service`] is in the test's memory. It fails if `refuse` exists.
const CLONE_SCRIPT: &str = r#"cd "$(dirname "$0")"
if [ -e refuse ]; then echo "the disk is full"; exit 1; fi
echo "$SPAWN_CLONE_FROM $SPAWN_CLONE_TO" > draft && mv draft request
while [ -e request ]; do sleep 0.02; done
"#;

pub(super) struct Site {
    pub(super) proxy: ProxyProcess,
    pub(super) copies: [Service; 3],
    pub(super) dir: TempDir,
}

/// A command line that has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) code: i32,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Site {
    /// Starts a proxy that has a clone command.
    pub(super) async fn start(flags: Flags, copies: [Service; 3]) -> Self {
        let dir = TempDir::new();
        let command = format!("sh {}", dir.write("clone.sh", CLONE_SCRIPT).display());
        Self { proxy: flags.and(&["--clone-command", &command]).spawn().await, copies, dir }
    }

    pub(super) async fn without_clone_command(flags: Flags, copies: [Service; 3]) -> Self {
        Self { proxy: flags.spawn().await, copies, dir: TempDir::new() }
    }

    /// `spawn-proxy` with these words, in which `A`, `B` and `C` stand for the copies.
    pub(super) fn line(&self, words: &str) -> String {
        let address = |word: &str| match ["A", "B", "C"].iter().position(|letter| *letter == word) {
            Some(index) => self.copies[index].addr.to_string(),
            None => word.to_owned(),
        };
        let words: Vec<String> = words.split(' ').map(address).collect();
        format!("spawn-proxy {} --api-port {}", words.join(" "), self.proxy.api.port())
    }

    /// Runs [`Self::line`] without any input.
    pub(super) async fn run(&self, words: &str) -> Ended {
        self.paste(&self.line(words)).await
    }

    /// Runs a line in a shell, and makes the copies that the clone command asks for meanwhile.
    pub(super) async fn paste(&self, line: &str) -> Ended {
        self.finish(shell(line)).await
    }

    pub(super) async fn finish(&self, mut process: Process) -> Ended {
        eventually("the command to end", SOON * 2, async || {
            self.serve_clone_command();
            process.exit_status()
        })
        .await;
        Ended::of(process).await
    }

    fn serve_clone_command(&self) {
        let Ok(request) = fs::read_to_string(self.dir.join("request")) else { return };
        let addresses: Vec<&str> = request.split_whitespace().collect();

        self.copy(addresses[1]).set_data(self.copy(addresses[0]).data());
        fs::remove_file(self.dir.join("request")).unwrap();
    }

    pub(super) async fn clone_command_runs(&self) {
        eventually("the clone command to run", SOON, async || {
            self.dir.join("request").exists().then_some(())
        })
        .await;
    }

    pub(super) fn copy(&self, address: &str) -> &Service {
        self.copies.iter().find(|copy| copy.addr.to_string() == address).expect(address)
    }

    pub(super) fn counters(&self) -> [u64; 3] {
        self.copies.each_ref().map(|copy| copy.data().counter)
    }

    pub(super) async fn status_json(&self) -> Value {
        serde_json::from_str(&self.run("status --json").await.stdout).unwrap()
    }

    /// The state of each node, as `status` shows it.
    pub(super) async fn states(&self) -> Vec<String> {
        let status = self.proxy.api("/status").await;
        let nodes = status["data"]["parts"].as_array().unwrap().iter().filter(|part| part["kind"] == "node");
        nodes.map(|node| node["state"].as_str().unwrap().to_owned()).collect()
    }
}

/// Starts a shell that finds `spawn-proxy`, and has no input.
pub(super) fn shell(line: &str) -> Process {
    let bin = Path::new(env!("CARGO_BIN_EXE_spawn-proxy")).parent().unwrap();
    let path = format!("{}:{}", bin.display(), env::var("PATH").unwrap());
    Program::new("/bin/sh").args(["-c", line]).env("PATH", path).start()
}

impl Ended {
    pub(super) async fn of(mut process: Process) -> Self {
        let code = process.ended(SOON).await.code().unwrap();
        Self { code, stdout: process.stdout().join("\n"), stderr: process.log().join("\n") }
    }

    /// The lines that are commands.
    pub(super) fn commands(&self) -> Vec<String> {
        let lines = self.stdout.lines().map(str::trim);
        lines.filter(|line| line.starts_with("spawn-proxy ")).map(str::to_owned).collect()
    }

    /// The command that the error message ends with.
    pub(super) fn suggestion(&self) -> &str {
        self.stderr.rsplit('`').nth(1).expect(&self.stderr)
    }

    #[track_caller]
    pub(super) fn assert_succeeded(&self) {
        assert_eq!(self.code, 0, "{}\n{}", self.stdout, self.stderr);
    }

    #[track_caller]
    pub(super) fn assert_failed(&self, code: i32, message: &str) {
        assert!(
            self.code == code && self.stderr.contains(message),
            "{}: {}\n{}",
            self.code,
            self.stdout,
            self.stderr
        );
    }
}
