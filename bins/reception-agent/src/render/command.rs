//! Runs an operator's check or notification command with a timeout.

use std::ffi::OsString;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use supervise::{Boottime, Io, Spec, Why};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::JoinHandle;

/// Bytes of output kept per stream.
const MAX_OUTPUT: usize = 4096;
/// Time between SIGTERM and SIGKILL for a command that times out.
const GRACE: Duration = Duration::from_secs(2);
/// How long to keep reading output after the command exits: processes that it left running may hold the pipes
/// open forever.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(200);

/// The result of a command.
#[derive(Debug)]
pub struct CommandResult {
    /// An error says how it failed, as in `ended with 1`.
    pub result: Result<(), String>,
    /// Its stdout and stderr, truncated.
    pub output: [String; 2],
    /// How many processes it left running.
    pub left: u32,
}

/// Runs a command to completion. Its descendants survive a normal exit, but are killed with it on timeout.
/// Dropping the future kills them all.
///
/// # Errors
/// When it cannot be started.
pub async fn run(
    words: &[String],
    timeout: Duration,
    variables: &[(&str, OsString)],
) -> Result<CommandResult, String> {
    let (program, args) = words.split_first().ok_or("the command is empty")?;
    let mut spec = Spec::new(program).args(args).leave_descendants();
    for (name, value) in variables {
        spec = spec.env(name, value);
    }
    // The command must not notify systemd on the agent's behalf, and the backend URL may contain a password.
    for variable in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "RECEPTION_AGENT_BACKEND"] {
        spec = spec.env_remove(variable);
    }
    let spec = spec.stdout(Io::Pipe).stderr(Io::Pipe).grace(GRACE);
    // The guard sends SIGTERM one grace period before the deadline.
    let mut child = spec.spawn(Boottime::now() + timeout + GRACE).await.map_err(|error| error.to_string())?;
    let captured = [CapturedOutput::of(child.stdout()), CapturedOutput::of(child.stderr())];
    let exit = child.wait().await;
    let [stdout, stderr] = captured;
    let (stdout, stderr) = tokio::join!(stdout.text(), stderr.text());
    let left = if exit.why == Why::Exited { exit.orphans } else { 0 };
    Ok(CommandResult { result: exit.succeeded(timeout), output: [stdout, stderr], left })
}

/// Keeps the start of a stream and drains the rest, so that the command neither blocks on a full pipe nor
/// dies from a closed one.
struct CapturedOutput {
    kept: Arc<Mutex<(Vec<u8>, usize)>>,
    reads: JoinHandle<()>,
}

impl CapturedOutput {
    fn of(stream: Option<impl AsyncRead + Unpin + Send + 'static>) -> Self {
        let kept = Arc::<Mutex<(Vec<u8>, usize)>>::default();
        let keeps = kept.clone();
        let reads = tokio::spawn(async move {
            let (Some(mut stream), mut buffer) = (stream, [0; 4096]) else { return };
            while let Ok(length @ 1..) = stream.read(&mut buffer).await {
                let (text, left_out) = &mut *locked(&keeps);
                let length_kept = length.min(MAX_OUTPUT - text.len());
                text.extend_from_slice(&buffer[..length_kept]);
                *left_out += length - length_kept;
            }
        });
        Self { kept, reads }
    }

    async fn text(self) -> String {
        let _ = tokio::time::timeout(OUTPUT_TIMEOUT, self.reads).await;
        let (text, left_out) = &*locked(&self.kept);
        let mut text = String::from_utf8_lossy(text).trim_end().to_owned();
        if *left_out > 0 {
            text.push_str(&format!(" ... and {left_out} more bytes"));
        }
        text
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
