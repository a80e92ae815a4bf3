//! Turns signals into requests: SIGHUP into a reload, SIGTERM and SIGINT into a shutdown.
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals as Caught;
use tokio::sync::Notify;

use crate::error::exit;

/// `timeout` and npm signal a process and then its group. Signals within this window are treated as one.
const SIGNAL_MERGE_WINDOW: Duration = Duration::from_millis(250);

/// The request that a signal makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request {
    /// Read the configuration again.
    Reload,
    /// Finish the work in flight and exit.
    Drain,
}

/// Receives the requests that signals make.
#[derive(Debug)]
pub struct Signals {
    pending: Arc<PendingRequests>,
    handle: Option<signal_hook::iterator::Handle>,
}

impl Signals {
    /// Installs the handlers on a dedicated thread, so that a second SIGTERM ends the process even if every
    /// runtime is stuck. A SIGHUP that has been pending since startup becomes one reload request.
    pub fn install() -> io::Result<Self> {
        let mut caught = Caught::new([SIGHUP, SIGINT, SIGTERM])?;
        crate::hangup::deliver();
        let handle = caught.handle();
        let pending = Arc::new(PendingRequests::default());
        let noted = pending.clone();
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            let mut first = None;
            for signal in caught.forever() {
                if signal == SIGHUP {
                    noted.reload();
                    continue;
                }
                let begun = *first.get_or_insert_with(Instant::now);
                if noted.drain() && begun.elapsed() > SIGNAL_MERGE_WINDOW {
                    tracing::warn!("second signal: exiting immediately");
                    crate::log::flush();
                    std::process::exit(exit::FAILED.into());
                }
            }
        })?;
        Ok(Self { pending, handle: Some(handle) })
    }

    /// Receives the requests that are made on `pending`, and leaves the process's signals alone.
    pub(crate) fn simulated(pending: Arc<PendingRequests>) -> Self {
        Self { pending, handle: None }
    }

    /// The next request. A shutdown comes first, and only once. Several SIGHUPs since the last reload are one request.
    pub async fn next(&mut self) -> Request {
        loop {
            if let Some(request) = self.pending.take() {
                return request;
            }
            self.pending.changed.notified().await;
        }
    }
}

/// Requests that were not handled yet.
#[derive(Debug, Default)]
pub(crate) struct PendingRequests {
    reload: AtomicBool,
    drain: AtomicBool,
    /// Whether a shutdown was ever requested.
    draining: AtomicBool,
    changed: Notify,
}

impl PendingRequests {
    fn reload(&self) {
        if self.draining.load(Ordering::Acquire) {
            tracing::info!("SIGHUP ignored: the daemon is draining");
        } else {
            self.reload.store(true, Ordering::Release);
            self.changed.notify_one();
        }
    }

    /// Requests a shutdown. Returns whether it was requested before.
    pub(crate) fn drain(&self) -> bool {
        let before = self.draining.swap(true, Ordering::AcqRel);
        if !before {
            self.drain.store(true, Ordering::Release);
            self.changed.notify_one();
        }
        before
    }

    fn take(&self) -> Option<Request> {
        if self.drain.swap(false, Ordering::AcqRel) {
            return Some(Request::Drain);
        }
        self.reload.swap(false, Ordering::AcqRel).then_some(Request::Reload)
    }
}

impl Drop for Signals {
    fn drop(&mut self) {
        if let Some(handle) = &self.handle {
            handle.close();
        }
    }
}

/// Makes writes to a closed pipe fail instead of ending the daemon. Rust's runtime does this, too, but a parent process
/// or a library may have changed it.
pub(crate) fn ignore_sigpipe() {
    // Any action replaces the default one, which would end the process.
    let nothing = Arc::new(AtomicBool::new(false));
    drop(signal_hook::flag::register(signal_hook::consts::SIGPIPE, nothing));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_reloads_are_one_and_the_end_comes_first() {
        let pending = PendingRequests::default();
        (0..200).for_each(|_| pending.reload());
        assert_eq!((pending.take(), pending.take()), (Some(Request::Reload), None));
        pending.reload();
        assert!(!pending.drain());
        assert_eq!(pending.take(), Some(Request::Drain));
        assert!(pending.drain(), "the second signal");
    }
}
