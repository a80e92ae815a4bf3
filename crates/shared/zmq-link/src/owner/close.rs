//! Closes a socket, or binds it again with another key.

use std::io;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::counters::{many, one};
use crate::error::{LinkError, SendError};
use crate::event::EventKind;
use crate::ffi;
use crate::key::KeyPair;
use crate::message::PeerId;
use crate::owner::driver::{Driver, NextService};
use crate::owner::open;
use crate::owner::pending::{CloseReport, Closing, Rebinding};

/// Extra time to wait, after the linger period, for libzmq to dispose of a socket.
const GRACE: Duration = Duration::from_millis(500);
/// Timeout for a rebind: libzmq closes the old listener asynchronously.
const REBIND_WITHIN: Duration = Duration::from_secs(2);
const REBIND_INTERVAL: Duration = Duration::from_millis(2);

impl Driver {
    /// Stops accepting messages and flushes the queue for up to `linger`.
    pub(super) fn close(&mut self, linger: Duration, reply: Option<oneshot::Sender<CloseReport>>) {
        let deadline = Instant::now() + linger;
        self.shared.outbox.close();
        let report = CloseReport { unsent: 0, unsent_bytes: 0, unread: 0, flushed: false };
        let closing =
            self.closing.get_or_insert(Closing { deadline, report, reply: Vec::new(), done: false });
        closing.deadline = closing.deadline.min(deadline);
        closing.reply.extend(reply);
    }

    /// Whether the socket is closed and the report was sent.
    pub(super) fn is_done(&self) -> bool {
        self.closing.as_ref().is_some_and(|closing| closing.done)
    }

    /// Advances a pending close or key change.
    pub(super) fn advance_close(&mut self, now: Instant, stopped: bool) -> NextService {
        let rebinding = self.try_rebind(now);
        let Some(closing) = &self.closing else { return rebinding };
        let deadline = closing.deadline;
        if self.socket.is_some() {
            if !self.waiting.is_empty() && now < deadline {
                return NextService { again: false, by: Some(deadline) };
            }
            self.drop_socket(deadline.saturating_duration_since(now));
            return NextService { again: true, by: Some(deadline + GRACE) };
        }
        if !stopped && now < deadline + GRACE {
            return NextService { again: false, by: Some(deadline + GRACE) };
        }
        // libzmq closes a socket before the deadline only if it has written everything.
        self.finish(stopped && now < deadline);
        NextService::default()
    }

    fn drop_socket(&mut self, linger: Duration) {
        let (unsent, unsent_bytes) = self.give_up();
        let unread = self.shared.inbox.unread();
        self.shared.inbox.close();
        many(&self.shared.counters().unread_at_close, unread);
        let Some(socket) = self.socket.take() else { return };
        // A non-zero linger lets us tell a flushed socket from one that was cut off.
        let linger = i32::try_from(linger.as_millis()).unwrap_or(i32::MAX);
        if let Err(error) = socket.set_linger(linger) {
            tracing::debug!(socket = &*self.shared.name, %error, "cannot set the linger time");
        }
        if let Some(closing) = &mut self.closing {
            closing.report = CloseReport { unsent, unsent_bytes, unread, flushed: false };
        }
    }

    fn finish(&mut self, flushed: bool) {
        let Some(closing) = &mut self.closing else { return };
        closing.done = true;
        closing.report.flushed = flushed;
        let report = closing.report;
        for reply in closing.reply.drain(..) {
            // The caller may have stopped waiting.
            let _ = reply.send(report);
        }
        let CloseReport { unsent, unsent_bytes, unread, flushed } = report;
        let socket = &*self.shared.name;
        if !flushed {
            // Debug only: this is normal when closing without linger, and often nothing was lost.
            tracing::debug!(socket, unread, "closed before libzmq confirmed the flush");
        }
        if unsent > 0 {
            tracing::warn!(socket, unsent, unsent_bytes, unread, flushed, "closed with messages unsent");
        }
        if report.unsent > 0 {
            let (to, messages, reason) = (PeerId::default(), report.unsent, SendError::Closed);
            self.shared.publish(None, EventKind::Undelivered { to, messages, reason });
        }
    }

    /// Starts replacing the listener with one that uses `key`.
    pub(super) fn rebind(&mut self, key: &KeyPair, reply: oneshot::Sender<Result<(), LinkError>>) {
        let outcome = match &mut self.socket {
            None => Err(LinkError::Closed),
            Some(_) if self.closing.is_some() || self.rebinding.is_some() => Err(LinkError::Closed),
            Some(socket) => open::change_key(socket, &self.options, key).and_then(|()| {
                match ffi::unbind(socket, &self.endpoint) {
                    // NotFound is fine: the previous rebind failed, so nothing is bound.
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(LinkError::Endpoint {
                        socket: self.options.name.clone(),
                        doing: "stop listening on",
                        endpoint: self.endpoint.clone(),
                        source: error,
                    }),
                    _ => Ok(()),
                }
            }),
        };
        match outcome {
            Ok(()) => {
                self.monitor.own_key(key.public().id());
                self.monitor.all_ended();
                self.rebinding = Some(Rebinding { deadline: Instant::now() + REBIND_WITHIN, reply });
            }
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    fn try_rebind(&mut self, now: Instant) -> NextService {
        let Some(Rebinding { deadline, reply }) = self.rebinding.take() else {
            return NextService::default();
        };
        let Some(socket) = &mut self.socket else {
            drop(reply.send(Err(LinkError::Closed)));
            return NextService::default();
        };
        match open::bind(socket, &self.options.name, &self.endpoint) {
            Err(_) if now < deadline => {
                self.rebinding = Some(Rebinding { deadline, reply });
                return NextService { again: false, by: Some(now + REBIND_INTERVAL) };
            }
            Err(failure) => {
                one(&self.shared.counters().bind_failed);
                let (socket, error) = (&*self.shared.name, failure.to_string());
                tracing::error!(socket, error, "cannot rebind the address: no client can connect");
                self.shared.publish(None, EventKind::BindFailed { error });
                drop(reply.send(Err(failure)));
            }
            Ok(_) => drop(reply.send(Ok(()))),
        }
        NextService::default()
    }
}
