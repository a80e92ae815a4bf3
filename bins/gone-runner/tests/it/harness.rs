//! Helpers to start and observe runners and senders.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use testkit::http::get;
use testkit::{Beats, Process, Program, Raw, Share, TempDir, eventually};

use crate::role;

/// Long enough for anything that is not stuck.
pub(crate) const SOON: Duration = Duration::from_secs(30);
/// The minimum expiry.
pub(crate) const EXPIRY: Duration = Duration::from_secs(1);
/// Factor by which a hand-over may exceed its guaranteed bound on a machine shared with builds.
pub(crate) const SHARED: u32 = 10;

pub(crate) const EXE: &str = env!("CARGO_BIN_EXE_gone-runner");

/// Builder for a runner: `run --id job` on this lock, with an API and an expiry that outlasts machine stalls.
#[derive(Clone)]
pub(crate) struct Setup {
    flags: Vec<String>,
    env: Vec<(String, String)>,
    command: Vec<String>,
}

impl Setup {
    pub(crate) fn over(lock: &str) -> Self {
        let flags = [
            "--id",
            "job",
            "--lock",
            lock,
            "--expiry",
            "10s",
            "--api",
            "127.0.0.1:0",
            "--log-format",
            "json",
        ];
        Self { flags: flags.map(str::to_owned).to_vec(), env: Vec::new(), command: Vec::new() }
    }

    /// With a lock in a folder of this host, which is free as soon as its holder is dead.
    pub(crate) fn in_folder(dir: &Path) -> Self {
        Self::over(&folder_lock(dir))
    }

    pub(crate) fn flags(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    pub(crate) fn env(mut self, key: &str, value: impl AsRef<Path>) -> Self {
        self.env.push((key.to_owned(), value.as_ref().to_str().unwrap().to_owned()));
        self
    }

    pub(crate) fn shell(mut self, script: &str) -> Self {
        self.command = ["/bin/sh", "-c", script].map(str::to_owned).to_vec();
        self
    }

    pub(crate) fn beating(self, beats: &Beats) -> Self {
        Self { command: role::words(), ..self }
            .env("ROLE", "beat")
            .env(testkit::beats::FOLDER, beats.folder())
    }

    pub(crate) fn recording(self, file: &Path) -> Self {
        Self { command: role::words(), ..self }.env("ROLE", "record").env("RECORD", file)
    }

    pub(crate) fn program(&self, name: &str) -> Program {
        self.program_of(Path::new(EXE), name)
    }

    pub(crate) fn program_of(&self, executable: &Path, name: &str) -> Program {
        let program =
            Program::new(executable).name(name).arg("run").args(&self.flags).arg("--").args(&self.command);
        self.env.iter().fold(program, |program, (key, value)| program.env(key, value))
    }

    pub(crate) fn start(&self, name: &str) -> Process {
        self.program(name).start()
    }
}

pub(crate) fn folder_lock(dir: &Path) -> String {
    format!("file:{}", dir.display())
}

/// The response of `/status`.
pub(crate) async fn status(runner: &mut Process) -> Value {
    let api: SocketAddr = runner.listening("api").await;
    get(api, "/status").await.json()
}

/// Waits until the runner holds the lease and its child runs. Returns the child's pid.
pub(crate) async fn holds(runner: &mut Process) -> i32 {
    let api = runner.listening("api").await;
    eventually("the runner to hold the lease", SOON, async || {
        let status = get(api, "/status").await.json();
        let pid = status["child"]["pid"].as_i64()?;
        (status["state"] == "held").then_some(i32::try_from(pid).unwrap())
    })
    .await
}

/// Waits until the child has written this line.
pub(crate) async fn prints(runner: &Process, line: &str) {
    eventually(format!("the child to print {line:?}"), SOON, async || {
        runner.stdout().iter().any(|printed| printed == line).then_some(())
    })
    .await;
}

/// Runs gone-runner to completion, on a blocking thread.
pub(crate) async fn call(args: &[&str], input: &str) -> Output {
    let (args, input) = (args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>(), input.to_owned());
    tokio::task::spawn_blocking(move || {
        let mut command = Command::new(EXE);
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // A call that fails early does not read its stdin.
        let _ = std::io::Write::write_all(&mut child.stdin.take().unwrap(), input.as_bytes());
        child.wait_with_output().unwrap()
    })
    .await
    .unwrap()
}

/// Like [`call`], for a call that must succeed. Returns its stdout.
pub(crate) async fn done(args: &[&str], input: &str) -> String {
    let output = call(args, input).await;
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Like [`call`], for a call that must fail with this code. Returns its stderr.
pub(crate) async fn fails(code: i32, args: &[&str], input: &str) -> String {
    let output = call(args, input).await;
    assert_eq!(output.status.code(), Some(code), "{args:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Sends one inline command, and returns the first line of the response.
pub(crate) async fn tell_redis(addr: SocketAddr, command: &str) -> String {
    let mut raw = Raw::try_connect(addr).await.unwrap();
    raw.send(format!("{command}\r\n")).await;
    String::from_utf8(raw.read_until(b"\r\n").await.unwrap()).unwrap()
}

/// Sends one inline command to a test's database. Returns the first line of the response, or the value of a
/// bulk string.
pub(crate) async fn tell_share(redis: &Share, command: &str) -> String {
    let mut raw = Raw::connect(redis.addr()).await;
    raw.send(format!("SELECT {}\r\n{command}\r\n", redis.prefix())).await;
    let mut line = async || String::from_utf8(raw.read_until(b"\r\n").await.unwrap()).unwrap();
    assert_eq!(line().await, "+OK\r\n");
    let head = line().await;
    let is_bulk = head.starts_with('$') && head != "$-1\r\n";
    if is_bulk { line().await } else { head }.trim_end().to_owned()
}

/// Ends the lease `job` in the store, so that nobody has to wait for its expiry.
pub(crate) async fn end_lease(redis: &Share) {
    assert_eq!(tell_share(redis, "HSET gone:{job} released 1").await, ":0", "the record has that field");
}

/// The lines of a file that may not exist yet.
pub(crate) fn lines(file: &Path) -> Vec<String> {
    std::fs::read_to_string(file).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// A temporary directory, and the path of a file in it that does not exist yet.
pub(crate) fn record() -> (TempDir, std::path::PathBuf) {
    let dir = TempDir::new();
    let file = dir.join("record");
    (dir, file)
}
