//! A pause: the log takes no new writes, so that all nodes come to stand at the same one.
//!
//! It is stored with the list of nodes, because a restart or a takeover in the middle of a migration must not end it.

use std::io;

use tokio::sync::{RwLock, RwLockReadGuard, watch};

use super::Nodes;
use super::store::StoredNodes;

/// Whether writes are paused.
#[derive(Debug)]
pub struct Pause {
    is_on: watch::Sender<bool>,
    /// Each write holds it for reading while it is appended.
    appends: RwLock<()>,
}

impl Pause {
    pub(super) fn new(is_on: bool) -> Self {
        Self { is_on: watch::Sender::new(is_on), appends: RwLock::default() }
    }

    /// Whether writes are paused now.
    pub fn is_on(&self) -> bool {
        *self.is_on.borrow()
    }

    /// Resolves when writes are not paused.
    pub async fn until_off(&self) {
        let _ = self.is_on.subscribe().wait_for(|is_on| !is_on).await;
    }

    /// The right to append one write; `None` during a pause.
    pub async fn pass(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let pass = self.appends.read().await;
        (!self.is_on()).then_some(pass)
    }
}

impl Nodes {
    /// Begins or ends a pause. When a beginning returns, no write is on its way into the log.
    ///
    /// # Errors
    /// If that cannot be stored.
    pub async fn set_paused(&self, is_paused: bool) -> io::Result<()> {
        let mut editor = self.editor.lock().await;
        let stored = StoredNodes { is_paused, ..editor.stored.clone() };
        editor.publish(stored).await?;

        self.pause.is_on.send_replace(is_paused);
        tracing::warn!("an operator has {} the writes", if is_paused { "paused" } else { "resumed" });
        // An append may need the editor, to park a node.
        drop(editor);

        drop(self.pause.appends.write().await);
        Ok(())
    }
}
