//! Lets a command have the periodic checks look now, so that it sees a change that was made a moment ago.

use std::time::Duration;

use tokio::sync::{broadcast, mpsc};

const MOST_WAITING: usize = 16;

/// A command waits until each check has dropped its copy of this.
pub(crate) type Request = mpsc::Sender<()>;

pub(crate) struct Rechecks(broadcast::Sender<Request>);

impl Rechecks {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(MOST_WAITING))
    }

    /// Returns when all checks have looked.
    pub(crate) async fn ask(&self) {
        let (request, mut dropped) = mpsc::channel(1);
        drop(self.0.send(request));
        dropped.recv().await;
    }

    /// For a check that looks at once, at each request, and after `pause` without one.
    pub(crate) fn subscribe(&self, pause: Duration) -> Turns {
        Turns { requests: self.0.subscribe(), pause, has_begun: false }
    }
}

pub(crate) struct Turns {
    requests: broadcast::Receiver<Request>,
    pause: Duration,
    has_begun: bool,
}

impl Turns {
    /// Waits for the next turn. The check keeps the result until it has published what it has found.
    pub(crate) async fn next(&mut self) -> Option<Request> {
        if !std::mem::replace(&mut self.has_begun, true) {
            return None;
        }
        tokio::time::timeout(self.pause, self.requests.recv()).await.ok()?.ok()
    }
}
