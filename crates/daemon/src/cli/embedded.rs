//! Runs a daemon on a thread of another program, for tests.
use std::ffi::OsString;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;

use super::entry::{Start, main_with};
use crate::host::Host;
use crate::settings::{Config, Environment, Program};
use crate::signals::PendingRequests;

/// A daemon inside this process. It ignores the environment's settings and signals, and logs to stderr.
#[derive(Debug)]
pub struct Embedded {
    requests: Arc<PendingRequests>,
    thread: JoinHandle<u8>,
}

impl Embedded {
    /// Runs a daemon like [`main`](super::main), with these flags, and returns when it has started.
    ///
    /// # Errors
    /// Its exit code, if it ended instead.
    pub fn start<C: Config + 'static>(
        program: &'static Program,
        flags: Vec<OsString>,
        run: fn(Start<C>) -> anyhow::Result<()>,
    ) -> Result<Self, u8> {
        let requests = Arc::<PendingRequests>::default();
        let (started, has_started) = sync_channel(1);
        let host = Host::Program { requests: requests.clone(), started };
        let arguments = std::iter::once(program.name.into()).chain(flags);
        let thread = std::thread::spawn(move || main_with(program, arguments, Environment::new(), host, run));
        let daemon = Self { requests, thread };
        if has_started.recv().is_ok() { Ok(daemon) } else { Err(daemon.stop()) }
    }

    /// Shuts it down like SIGTERM, and returns its exit code. If the daemon panicked, so does this.
    pub fn stop(self) -> u8 {
        self.requests.drain();
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}
