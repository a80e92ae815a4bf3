//! Wakes the requests that wait for the nodes.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// The two kinds of change: the rare ones of a node's role or health, and the frequent ones of its position.
#[derive(Debug, Default)]
pub struct Signals {
    nodes: watch::Sender<()>,
    progress: Notify,
    waiting: AtomicUsize,
}

impl Signals {
    /// The role or the health of a node has changed, or the table of nodes.
    pub fn nodes_changed(&self) {
        self.nodes.send_replace(());
        self.progressed();
    }

    /// Follows [`nodes_changed`](Self::nodes_changed).
    pub fn watch_nodes(&self) -> watch::Receiver<()> {
        self.nodes.subscribe()
    }

    /// The floor or the position of a node may have changed. Cheap while no read waits.
    pub fn progressed(&self) {
        if self.has_waiters() {
            self.progress.notify_waiters();
        }
    }

    /// Whether a read waits.
    pub fn has_waiters(&self) -> bool {
        self.waiting.load(SeqCst) > 0
    }

    /// Waits until `is_over`, which is asked after each change of either kind, or until the deadline.
    pub async fn wait(&self, deadline: Instant, is_over: impl Fn() -> bool) {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        self.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(&self.waiting);
        loop {
            let progress = self.progress.notified();
            if is_over() || Instant::now() >= deadline {
                return;
            }
            let _ = timeout_at(deadline, progress).await;
        }
    }
}
