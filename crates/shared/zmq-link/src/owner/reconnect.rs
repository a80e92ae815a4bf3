//! Reconnects a DEALER where libzmq gives up.
//!
//! libzmq reconnects after a broken connection, but never after a rejected key or a protocol error. A
//! rejected key may be allowed later, so we reconnect with exponential back-off.

use std::time::{Duration, Instant};

use common::Backoff;
use zmq::Socket;

use crate::options::DealerOptions;
use crate::owner::monitor::ConnectionState;
use crate::owner::open;

/// Minimum delay: if libzmq is going to retry, it says so within this time.
const SHORTEST: Duration = Duration::from_millis(100);

/// Reconnects one DEALER.
#[derive(Debug)]
pub(super) struct Reconnector {
    options: DealerOptions,
    backoff: Backoff,
    /// When to reconnect, unless libzmq does.
    at: Option<Instant>,
}

impl Reconnector {
    pub(super) fn new(options: DealerOptions) -> Self {
        let longest = options.reconnect_max.max(SHORTEST);
        let first = options.reconnect.max(SHORTEST).min(longest);
        Self { backoff: Backoff::new(first, longest), at: None, options }
    }

    /// Records the connection's new state, if any, and reconnects when due. Returns when to poll again.
    pub(super) fn poll(
        &mut self,
        socket: &mut Socket,
        state: Option<ConnectionState>,
        now: Instant,
    ) -> Option<Instant> {
        self.on_state(state, now);
        if self.at.is_some_and(|at| at <= now) {
            self.at = None;
            // Fails if libzmq has already dropped the endpoint.
            let _ = socket.disconnect(&self.options.endpoint);
            if let Err(error) = open::connect(socket, &self.options) {
                tracing::warn!(socket = self.options.socket.name, %error, "cannot reconnect yet, retrying");
                self.on_state(Some(ConnectionState::Down), now);
            }
        }
        self.at
    }

    fn on_state(&mut self, state: Option<ConnectionState>, now: Instant) {
        match state {
            None => {}
            Some(ConnectionState::Up) => {
                self.at = None;
                self.backoff.reset();
            }
            Some(ConnectionState::Connecting) => self.at = None,
            // 1.0: without jitter.
            Some(ConnectionState::Down) => self.at = Some(now + self.backoff.next(1.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::ServerSecurity;

    #[test]
    fn reconnect_pauses_double_up_to_a_limit_and_reset() {
        let options = DealerOptions::new("test", "tcp://127.0.0.1:1", ServerSecurity::PlainText);
        let (mut reconnector, now) = (Reconnector::new(options), Instant::now());
        let mut pauses = Vec::new();
        for _ in 0..7 {
            reconnector.on_state(Some(ConnectionState::Down), now);
            pauses.push(reconnector.at.unwrap().duration_since(now).as_millis());
            reconnector.on_state(Some(ConnectionState::Connecting), now);
            assert_eq!(reconnector.at, None, "libzmq does it");
        }
        assert_eq!(pauses, [100, 200, 400, 800, 1600, 2000, 2000]);
        reconnector.on_state(Some(ConnectionState::Up), now);
        reconnector.on_state(Some(ConnectionState::Down), now);
        assert_eq!(reconnector.at, Some(now + SHORTEST));
        reconnector.on_state(None, now);
        assert_eq!(reconnector.at, Some(now + SHORTEST));
    }
}
