//! Runs daemons as processes: starts, suspends and kills them, reads their logs, and leaves none running.

use std::any::Any;
use std::collections::VecDeque;
use std::ffi::{OsStr, OsString};
use std::io::{BufRead, BufReader, PipeWriter, Read};
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::eventually;

/// Timeout for a daemon to start listening, and to exit after SIGTERM.
const LIMIT: Duration = Duration::from_secs(60);
/// How long to wait for an exited process's last output: its children may hold the pipe open.
const LAST_LINES: Duration = Duration::from_secs(2);
/// How long to wait for the other threads of an embedded program that has ended: it may leave some behind.
const LAST_THREADS: Duration = Duration::from_millis(200);
/// Maximum number of lines stored per stream. Beyond it, lines are dropped from the middle.
const MAX_LINES: usize = 20_000;
const EMBEDDED: &str = "the program runs inside the test: start it as a process for this";

/// A program and its arguments; can be started repeatedly.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    name: String,
    args: Vec<OsString>,
    env: Vec<(OsString, OsString)>,
    folder: Option<PathBuf>,
}

impl Program {
    /// The program at `path`, named after its file.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        Self { path, name, args: Vec::new(), env: Vec::new(), folder: None }
    }

    /// Sets the name shown above its log.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Adds an argument.
    pub fn arg(mut self, arg: impl AsRef<OsStr>) -> Self {
        self.args.push(arg.as_ref().to_owned());
        self
    }

    /// Adds arguments.
    pub fn args(mut self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Self {
        self.args.extend(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, key: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Self {
        self.env.push((key.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Sets the working directory.
    pub fn folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.folder = Some(folder.into());
        self
    }

    /// Starts the program. Panics if it cannot be spawned.
    pub fn start(&self) -> Process {
        let mut command = Command::new(&self.path);
        command.args(&self.args).envs(self.env.iter().map(|(key, value)| (key, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if let Some(folder) = &self.folder {
            command.current_dir(folder);
        }
        let mut child =
            command.spawn().unwrap_or_else(|error| panic!("starting {}: {error}", self.path.display()));
        let (logged, printed) = (Lines::default(), Lines::default());
        let readers = vec![
            logged.follow(child.stderr.take().expect("stderr is a pipe")),
            printed.follow(child.stdout.take().expect("stdout is a pipe")),
        ];
        let running = Some(Running::Child(child));
        Process { program: self.clone(), running, logged, printed, readers, earlier: VecDeque::new() }
    }

    /// Runs the program inside the test's process instead. `start` gets the arguments and a stderr, and returns
    /// a value that stops the program when it is dropped. A panic in its log fails the test.
    ///
    /// The result has a log, but no signals, exit status, memory or stdout.
    pub async fn embed<T: Send + Sync + 'static>(
        &self,
        start: impl FnOnce(Vec<OsString>, PipeWriter) -> T + Send + 'static,
    ) -> Process {
        assert!(self.env.is_empty() && self.folder.is_none(), "only a process has its own environment");
        let (log, stderr) = std::io::pipe().expect("a pipe can be made");
        let (program, logged, printed) = (self.clone(), Lines::default(), Lines::default());
        let readers = vec![logged.follow(log)];
        let mut process =
            Process { program, running: None, logged, printed, readers, earlier: VecDeque::new() };
        let args = self.args.clone();
        let started = tokio::task::spawn_blocking(move || start(args, stderr)).await;
        process.running = Some(Running::Embedded(Box::new(started.expect("the program starts"))));
        process
    }
}

#[derive(Debug)]
enum Running {
    Child(Child),
    Embedded(Box<dyn Any + Send + Sync>),
}

/// A running process. Killed on drop; its log is printed when the test is failing.
#[derive(Debug)]
pub struct Process {
    program: Program,
    running: Option<Running>,
    logged: Lines,
    printed: Lines,
    readers: Vec<JoinHandle<()>>,
    /// What it logged before it was restarted, to be shown on failure.
    earlier: VecDeque<String>,
}

impl Process {
    /// Its process id.
    pub fn pid(&self) -> u32 {
        let Some(Running::Child(child)) = &self.running else { panic!("{EMBEDDED}") };
        child.id()
    }

    fn child(&mut self) -> &mut Child {
        let Some(Running::Child(child)) = &mut self.running else { panic!("{EMBEDDED}") };
        child
    }

    /// Waits for the `listening` log line of this role and returns its address, with a wildcard replaced by
    /// loopback.
    pub async fn listening(&mut self, role: &str) -> SocketAddr {
        let what = format!("{} to log that it listens as {role}", self.program.name);
        let logged = self.logged.clone();
        eventually(what, LIMIT, async || {
            if let Some(addr) = logged.lock().iter().find_map(|line| listening_line(line, role)) {
                return Some(addr);
            }
            self.assert_alive();
            None
        })
        .await
    }

    /// Waits for a log line that contains `text`, and returns it.
    pub async fn logs(&mut self, text: &str) -> String {
        let what = format!("{} to log {text:?}", self.program.name);
        eventually(what, LIMIT, async || self.logged.lock().iter().find(|line| line.contains(text)).cloned())
            .await
    }

    /// Its stderr lines so far.
    pub fn log(&self) -> Vec<String> {
        self.logged.lock().iter().cloned().collect()
    }

    /// Its stdout lines so far.
    pub fn stdout(&self) -> Vec<String> {
        self.printed.lock().iter().cloned().collect()
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill9(&mut self) -> ExitStatus {
        // Fails only if the process has already exited, which the wait then reports.
        let _ = self.child().kill();
        self.child().wait().expect("an own child can be waited for")
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::TERM);
        self.ended(LIMIT).await
    }

    /// Waits until the process has exited and its last output has been read.
    pub async fn ended(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} to end", self.program.name);
        let status = eventually(what, limit, async || self.exit_status()).await;
        let all_read = async {
            while !self.readers.iter().all(JoinHandle::is_finished) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = tokio::time::timeout(LAST_LINES, all_read).await;
        status
    }

    /// The exit status, or `None` while it is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child().try_wait().expect("an own child can be asked for")
    }

    /// Kills the process if needed, and starts it again with the same arguments and an empty log.
    pub fn restart(&mut self) {
        self.kill9();
        let program = self.program.clone();
        let before = std::mem::replace(self, program.start());
        self.earlier.extend(before.earlier.iter().cloned().chain(before.log()));
    }

    /// Sends SIGSTOP and waits until the process is suspended.
    pub fn sigstop(&self) {
        self.signal(Signal::STOP);
        // Its threads keep running until one of them is scheduled and handles the signal.
        let begin = Instant::now();
        while self.runs() && begin.elapsed() < LIMIT {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether the process is neither suspended nor dead.
    fn runs(&self) -> bool {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).unwrap_or_default();
        stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['T', 't', 'Z', 'X']))
    }

    /// Resumes the process with SIGCONT.
    pub fn sigcont(&self) {
        self.signal(Signal::CONT);
    }

    /// Sends SIGHUP to request a reload.
    pub fn hup(&self) {
        self.signal(Signal::HUP);
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        // The child has not been reaped, so its PID cannot have been reused. Ignore the error if it has
        // exited.
        let _ = Pid::from_raw(self.pid().cast_signed()).map(|pid| kill_process(pid, signal));
    }

    /// Resident memory in bytes.
    pub fn rss(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0) * 1024
    }

    pub(crate) fn assert_alive(&mut self) {
        if let Some(Running::Child(_)) = self.running
            && let Some(status) = self.exit_status()
        {
            panic!("{} ended early: {status}", self.program.name);
        }
    }

    #[expect(clippy::print_stderr, reason = "a failed test shows what its daemons logged")]
    fn print_log(&self) {
        eprintln!("---- log of {}", self.program.name);
        for line in self.earlier.iter().chain(self.logged.lock().iter()) {
            eprintln!("{line}");
        }
        eprintln!("---- end of the log of {}", self.program.name);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut failed = false;
        match self.running.take() {
            Some(Running::Child(mut child)) => drop((child.kill(), child.wait())),
            Some(Running::Embedded(program)) => {
                failed = std::panic::catch_unwind(AssertUnwindSafe(|| drop(program))).is_err();
                // The log ends with the program's last thread, which may panic after the main one has ended.
                let begin = Instant::now();
                while !self.readers.iter().all(JoinHandle::is_finished) && begin.elapsed() < LAST_THREADS {
                    std::thread::sleep(Duration::from_millis(1));
                }
                failed |= self.logged.lock().iter().any(|line| line.contains("panicked at"));
            }
            None => {}
        }
        if failed || std::thread::panicking() {
            self.print_log();
        }
        assert!(!failed || std::thread::panicking(), "{} panicked or did not end well", self.program.name);
    }
}

/// The lines of one stream, read by a dedicated thread so that a full pipe never stalls a daemon.
#[derive(Clone, Debug, Default)]
struct Lines(Arc<Mutex<VecDeque<String>>>);

impl Lines {
    fn lock(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn follow(&self, stream: impl Read + Send + 'static) -> JoinHandle<()> {
        let lines = self.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
                let mut stored = lines.lock();
                if stored.len() == MAX_LINES {
                    // Drop from the middle: listen addresses are at the start, failure reasons at the end.
                    stored.remove(MAX_LINES / 2);
                }
                stored.push_back(String::from_utf8_lossy(&line).into_owned());
            }
        })
    }
}

/// The address of a `listening` line of this role, in JSON (flat or with `fields`) or text.
fn listening_line(line: &str, role: &str) -> Option<SocketAddr> {
    let (found, addr) = match serde_json::from_str::<serde_json::Value>(line) {
        Ok(json) => {
            let fields = json.get("fields").unwrap_or(&json);
            let text = |key: &str| fields.get(key).and_then(|value| value.as_str()).map(str::to_owned);
            if text("message")? != "listening" {
                return None;
            }
            (text("role")?, text("addr")?)
        }
        Err(_) => {
            let (_, fields) = line.split_once("listening ")?;
            let text = |key: &str| {
                let value =
                    fields.split_whitespace().find_map(|field| field.strip_prefix(key)?.strip_prefix('='));
                value.map(|value| value.trim_matches('"').to_owned())
            };
            (text("role")?, text("addr")?)
        }
    };
    let mut addr: SocketAddr = addr.parse().ok()?;
    if addr.ip().is_unspecified() {
        addr.set_ip(if addr.is_ipv4() {
            [127, 0, 0, 1].into()
        } else {
            std::net::Ipv6Addr::LOCALHOST.into()
        });
    }
    (found == role).then_some(addr)
}

#[cfg(test)]
mod tests {
    use super::listening_line;

    #[test]
    fn the_address_is_read_from_every_form_of_the_line() {
        let addr = Some("127.0.0.1:80".parse().unwrap());
        let nested =
            r#"{"level":"INFO","fields":{"message":"listening","role":"api","addr":"127.0.0.1:80"}}"#;
        assert_eq!(listening_line(nested, "api"), addr);
        let flat = r#"{"level":"INFO","message":"listening","role":"api","addr":"0.0.0.0:80"}"#;
        assert_eq!(listening_line(flat, "api"), addr);
        assert_eq!(listening_line(flat, "proxy"), None);
        let text = r#"2026-01-01T00:00:00Z  INFO daemon: listening role="api" addr=127.0.0.1:80"#;
        assert_eq!(listening_line(text, "api"), addr);
        assert_eq!(listening_line("ready", "api"), None);
    }
}
