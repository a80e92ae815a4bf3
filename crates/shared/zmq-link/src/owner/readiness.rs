//! Polls the descriptors on which libzmq signals events for a socket or its monitor.

use std::io;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll};

use tokio::io::unix::AsyncFd;
use zmq::Socket;

use crate::ffi;
use crate::owner::monitor::Monitor;

/// The descriptors of a socket and its monitor.
#[derive(Debug)]
pub(super) struct Readiness([AsyncFd<OwnedFd>; 2]);

impl Readiness {
    pub(super) fn of(socket: &Socket, monitor: &Monitor) -> io::Result<Self> {
        Ok(Self([ffi::watch(socket)?, ffi::watch(monitor.socket())?]))
    }

    /// Whether libzmq has signalled since the last call. Signals are edge-triggered, so the caller must then
    /// drain the socket.
    pub(super) fn poll(&self, context: &mut Context<'_>) -> bool {
        let is_ready = |fd: &AsyncFd<OwnedFd>| match fd.poll_read_ready(context) {
            Poll::Ready(Ok(mut ready)) => {
                ready.clear_ready();
                true
            }
            Poll::Ready(Err(_)) | Poll::Pending => false,
        };
        // Poll both, so that both are registered to wake this task.
        self.0.iter().map(is_ready).fold(false, |one, other| one | other)
    }
}
