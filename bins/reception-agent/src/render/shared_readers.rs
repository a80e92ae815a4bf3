//! Files with the same signal or command have the same readers, who are notified once for all of them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::notify::OnChange;

/// How long a notification waits for other files. One that hangs in its check must not hold up the rest.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The readers of all files. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SharedReaders(Arc<Mutex<Vec<Weak<Readers>>>>);

#[derive(Debug)]
struct Readers {
    on_change: OnChange,
    /// The files that are about to be written.
    writing: watch::Sender<BTreeSet<PathBuf>>,
    /// When the last successful notification began. Locked during a notification.
    notified_at: tokio::sync::Mutex<Option<Instant>>,
}

/// The readers of one file.
#[derive(Debug)]
pub struct FileReaders {
    readers: Arc<Readers>,
    path: PathBuf,
}

impl SharedReaders {
    /// The readers of this file. A command that is told the file's path runs for each file.
    pub fn of(&self, path: &Path, on_change: &OnChange) -> FileReaders {
        let is_shared = *on_change != OnChange::None && !on_change.uses_path();
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|readers| readers.strong_count() > 0);
        let known = all.iter().filter_map(Weak::upgrade).find(|readers| readers.on_change == *on_change);
        let readers = known.filter(|_| is_shared).unwrap_or_else(|| {
            let (writing, notified_at) = Default::default();
            let readers = Arc::new(Readers { on_change: on_change.clone(), writing, notified_at });
            all.extend(is_shared.then(|| Arc::downgrade(&readers)));
            readers
        });
        FileReaders { readers, path: path.to_owned() }
    }
}

impl FileReaders {
    /// Says whether this file is about to be written, which makes notifications for the others wait.
    pub fn set_writing(&self, writing: bool) {
        self.readers.writing.send_if_modified(|files| {
            if writing { files.insert(self.path.clone()) } else { files.remove(&self.path) }
        });
    }

    /// Notifies the readers, unless that was done for another file since `written`.
    ///
    /// # Errors
    /// Why they may not have been notified.
    pub async fn notify(&self, written: Instant) -> Result<(), String> {
        self.set_writing(false);
        let mut writing = self.readers.writing.subscribe();
        let _ = tokio::time::timeout(LONGEST_WAIT, writing.wait_for(BTreeSet::is_empty)).await;
        let mut notified_at = self.readers.notified_at.lock().await;
        if notified_at.is_none_or(|at| at <= written) {
            let began = Instant::now();
            self.readers.on_change.notify(&self.path).await?;
            *notified_at = Some(began);
        }
        Ok(())
    }
}

impl Drop for FileReaders {
    fn drop(&mut self) {
        self.set_writing(false);
    }
}
