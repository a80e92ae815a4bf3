//! Runs a daemon on a thread of another program, for tests.
use std::ffi::OsString;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::entry::{Start, main_with};
use crate::host::Host;
use crate::settings::{Config, Environment, Program};
use crate::signals::PendingRequests;

/// Timeout for the start, and for the shutdown.
const LIMIT: Duration = Duration::from_secs(60);

/// A daemon inside this process. It takes no settings from the environment and no requests from signals.
/// It logs to stderr.
#[derive(Debug)]
pub struct Embedded {
    requests: Arc<PendingRequests>,
    /// The mutex lets tasks share the daemon.
    ended: Mutex<Receiver<u8>>,
}

impl Embedded {
    /// Runs a daemon like [`main`](super::main), with these flags, and returns when it has started.
    ///
    /// # Errors
    /// Its exit code, if it ended instead or had to be stopped after a minute.
    pub fn start<C: Config + 'static>(
        program: &'static Program,
        flags: Vec<OsString>,
        run: fn(Start<C>) -> anyhow::Result<()>,
    ) -> Result<Self, u8> {
        let requests = Arc::<PendingRequests>::default();
        let (started, has_started) = sync_channel(1);
        let host = Host::Program { requests: requests.clone(), started };
        let arguments = std::iter::once(program.name.into()).chain(flags);
        let (end, ended) = sync_channel(1);
        std::thread::spawn(move || end.send(main_with(program, arguments, Environment::new(), host, run)));
        let daemon = Self { requests, ended: Mutex::new(ended) };
        if has_started.recv_timeout(LIMIT).is_ok() { Ok(daemon) } else { Err(daemon.stop()) }
    }

    /// Shuts it down like SIGTERM, and returns its exit code.
    ///
    /// # Panics
    /// If it does not end within a minute, or its main thread panicked.
    pub fn stop(self) -> u8 {
        self.requests.drain();
        let ended = self.ended.into_inner().unwrap_or_else(PoisonError::into_inner);
        ended.recv_timeout(LIMIT).expect("the daemon ends with an exit code")
    }
}
