//! Runs a daemon on a thread of another program, for tests.
use std::ffi::OsString;
use std::io::PipeWriter;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::Duration;

use super::entry::{Start, main_with};
use crate::host::Host;
use crate::settings::{Config, Environment, Program};
use crate::signals::PendingRequests;

/// Timeout for the start, and for the shutdown.
const LIMIT: Duration = Duration::from_secs(60);

/// A daemon inside this process. It takes no settings from the environment and no requests from signals.
///
/// Dropping it shuts it down like SIGTERM, and panics unless it ends with exit code 0 within a minute.
#[derive(Debug)]
pub struct Embedded {
    requests: Arc<PendingRequests>,
    /// The mutex lets tasks share the daemon.
    ended: Mutex<Receiver<u8>>,
}

impl Embedded {
    /// Runs a daemon like [`main`](super::main), with these flags, and returns when it has started. Its log and
    /// the panics of its threads go to `stderr`.
    ///
    /// # Panics
    /// If it ends instead, or takes more than a minute.
    pub fn start<C: Config + 'static>(
        program: &'static Program,
        run: fn(Start<C>) -> anyhow::Result<()>,
        flags: Vec<OsString>,
        stderr: PipeWriter,
    ) -> Self {
        log_panics();
        let requests = Arc::<PendingRequests>::default();
        let (started, has_started) = sync_channel(1);
        let host = Host::Program { requests: requests.clone(), started, stderr: Arc::new(stderr) };
        let arguments = std::iter::once(program.name.into()).chain(flags);
        let (end, ended) = sync_channel(1);
        std::thread::spawn(move || end.send(main_with(program, arguments, Environment::new(), host, run)));
        let daemon = Self { requests, ended: Mutex::new(ended) };
        assert!(has_started.recv_timeout(LIMIT).is_ok(), "{} did not start", program.name);
        daemon
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.requests.drain();
        // The daemon of a failed test may be stuck.
        if !std::thread::panicking() {
            let ended = self.ended.get_mut().unwrap_or_else(PoisonError::into_inner);
            assert_eq!(ended.recv_timeout(LIMIT), Ok(0), "the daemon's exit code");
        }
    }
}

/// Copies each panic to the log of its thread. A runtime would otherwise hide that a task has died.
fn log_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            tracing::error!("{panic}");
            print(panic);
        }));
    });
}
