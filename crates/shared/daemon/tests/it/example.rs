//! Runs the example daemon as a process.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_daemon-example");
/// A generous timeout; waits end as soon as their condition holds.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

pub(crate) fn call(arguments: &[&str]) -> Output {
    Command::new(PROGRAM).args(arguments).env("NO_COLOR", "1").output().unwrap()
}

pub(crate) fn outcome(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(start.elapsed() < LIMIT, "never: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub(crate) struct Daemon {
    pub(crate) child: Child,
    pub(crate) log: Arc<Mutex<String>>,
    pub(crate) reader: Option<JoinHandle<()>>,
}

impl Daemon {
    pub(crate) fn start(arguments: &[&str], environment: &[(&str, &Path)]) -> Self {
        let mut command = Command::new(PROGRAM);
        command.args(arguments).args(["--log-format", "json"]).envs(environment.iter().copied());
        Self::spawn(&mut command)
    }

    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let log = Arc::new(Mutex::new(String::new()));
        let (mut stderr, sink) = (BufReader::new(child.stderr.take().unwrap()), log.clone());
        let reader = std::thread::spawn(move || {
            let mut line = String::new();
            while stderr.read_line(&mut line).is_ok_and(|length| length > 0) {
                sink.lock().unwrap().push_str(&std::mem::take(&mut line));
            }
        });
        Self { child, log, reader: Some(reader) }
    }

    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    pub(crate) fn logged(&self, text: &str) {
        eventually(text, || self.log().contains(text).then_some(()));
    }

    /// The address in the `listening` line of this role.
    pub(crate) fn addr(&self, role: &str) -> SocketAddr {
        eventually("a listening line", || {
            let log = self.log();
            let of_role =
                |line: &&str| line.contains("\"listening\"") && line.contains(&format!("\"{role}\""));
            let line = log.lines().find(of_role)?;
            line.split("\"addr\":\"").nth(1)?.split('"').next()?.parse().ok()
        })
    }

    pub(crate) fn get(&self, role: &str, path: &str) -> String {
        let mut stream = TcpStream::connect(self.addr(role)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    pub(crate) fn ready(&self) {
        eventually("ready", || self.get("api", "/readyz").starts_with("HTTP/1.0 200").then_some(()));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits until the process has exited and its last lines have been read.
    pub(crate) fn ended(&mut self) -> i32 {
        let status = eventually("the end", || self.child.try_wait().unwrap());
        self.reader.take().unwrap().join().unwrap();
        status.code().unwrap_or(-1)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
