//! Wake-ups: an eventfd for a polling thread, and a signal for the owner task.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use rustix::event::{EventfdFlags, eventfd};
use tokio::sync::Notify;

use crate::counters::Counters;

/// An eventfd that is written to once.
#[derive(Debug)]
pub(crate) struct Waker(OwnedFd);

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?))
    }

    pub(crate) fn wake(&self) {
        // Fails only when the counter is full, and then the descriptor is readable anyway.
        let _ = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

/// Tells the owner that one of its sockets has work.
#[derive(Debug)]
pub(crate) struct Signal {
    raised: AtomicBool,
    waker: Arc<Notify>,
    pub(crate) counters: Counters,
}

impl Signal {
    pub(crate) fn new(waker: Arc<Notify>) -> Self {
        Self { raised: AtomicBool::new(false), waker, counters: Counters::default() }
    }

    /// Call after publishing the work.
    pub(crate) fn raise(&self) {
        if !self.raised.swap(true, SeqCst) {
            self.waker.notify_one();
        }
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.raised.load(SeqCst)
    }

    /// Call before checking for work.
    pub(crate) fn lower(&self) {
        self.raised.store(false, SeqCst);
    }
}
