//! What the parts of `backup --follow` share: `contact`, `receiving`, `upkeep` and `verifying`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use standby_backup::{Follower, Origin, Retention};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};

use crate::peer::Keys;

/// What a problem is about. The first is the most telling.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Contact,
    Receiving,
    /// From here on, a problem is a fault of the backup, however current that is.
    Copying,
    Comparing,
    Describing,
    Repairing,
    Tidying,
    Verifying,
}

/// The primary is told of no more.
const MOST_FAULTS: usize = 5;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Primary {
    pub(super) address: String,
    pub(super) origin: Origin,
}

pub(super) struct Following {
    /// The group's name.
    pub(super) id: String,
    pub(super) directory: PathBuf,
    pub(super) keys: Keys,
    pub(super) retention: Retention,
    pub(super) follower: Follower,
    /// The last machine that has answered as the primary.
    pub(super) primary: watch::Sender<Option<Primary>>,
    /// The backup has a newer state.
    pub(super) advanced: Notify,
    pub(super) problems: Mutex<BTreeMap<Topic, String>>,
}

impl Following {
    /// It blocks.
    pub(super) fn until_primary(&self) -> Primary {
        let mut primaries = self.primary.subscribe();
        let found = Handle::current().block_on(primaries.wait_for(Option::is_some));
        found.ok().and_then(|primary| primary.clone()).expect("the sender is ours")
    }

    /// Logs a problem unless it is known, and has `status` show it until it is solved.
    pub(super) fn problem(&self, topic: Topic, text: String) {
        if self.problems.lock().insert(topic, text.clone()).as_ref() != Some(&text) {
            tracing::warn!("{text}");
        }
    }

    /// Returns whether there was a problem.
    pub(super) fn solved(&self, topic: Topic) -> bool {
        self.problems.lock().remove(&topic).is_some()
    }

    /// Sets or ends the problem of a topic, as its work has turned out.
    pub(super) fn outcome(&self, topic: Topic, failure: Option<String>) {
        match failure {
            Some(text) => self.problem(topic, text),
            None => _ = self.solved(topic),
        }
    }

    /// See [`crate::protocol::Backup::faults`]. It blocks.
    pub(super) fn faults(&self) -> Vec<String> {
        let mut faults = self.follower.archive().faults().unwrap_or_else(|error| vec![format!("{error:#}")]);
        faults.extend(self.problems.lock().range(Topic::Copying..).map(|(_, text)| text.clone()));

        if faults.len() > MOST_FAULTS {
            let more = faults.split_off(MOST_FAULTS - 1).len();
            faults.push(format!(
                "it has {more} more faults: run `standby-runner restore --list` on its machine"
            ));
        }
        faults
    }

    pub(super) fn explain_disk_error(&self, error: &io::Error) -> String {
        let directory = self.directory.display();
        match error.kind() {
            _ if mirror::is_full(error) => {
                format!("its disk is full, and it deletes nothing early: make room for {directory}")
            }
            io::ErrorKind::PermissionDenied => {
                format!("it cannot write {error}: run it as root, so that files keep their owners")
            }
            io::ErrorKind::TooManyLinks => {
                format!(
                    "its file system allows a file fewer names than the server's ({error}): move it to XFS"
                )
            }
            _ => format!("it cannot write to {directory} ({error}): check that disk"),
        }
    }
}

/// How `status` shows a backup, and `remove` takes it.
pub(super) fn name_of(directory: &Path) -> String {
    format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), directory.display())
}
