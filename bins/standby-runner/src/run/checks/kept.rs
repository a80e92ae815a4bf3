//! The files that a machine keeps for its operator, and what `status` says about them.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mirror::Scope;
use tokio::time::sleep;

use crate::copy::{OUTVOTED, RESCUED};
use crate::protocol::Answer;
use crate::run::state::board::Observations;
use crate::run::state::node::{Node, Topic};

const LIST_EVERY: Duration = Duration::from_secs(1);
/// Files are kept during a refill, and should be named by the time that it ends.
const LIST_EVERY_OUT_OF_SYNC: Duration = Duration::from_millis(50);

const ABOUT_OUTVOTED: &str = "has versions of files that a repair has replaced: check that the service's own are right, and then delete them";
const ABOUT_RESCUED: &str = "has versions of files that only this machine had, such as writes that the group lost \
                             in a power cut, a rollback or a promotion: take what you need, and then delete them";

/// Saves a part of this copy that a refill is about to overwrite. Waits for the disk.
pub(crate) fn rescue(node: &Node, scope: &Scope) -> Answer<()> {
    let directory = node.copy.path().join(RESCUED);
    let Err(error) = mirror::rescue(&node.copy.tree, scope, &directory) else { return Ok(()) };

    let remedy = if mirror::is_full(&error) { "make room there" } else { "check the disk" };
    let why = format!(
        "this copy is not refilled, because it has versions of files that no other has, and cannot keep them in {} \
         ({error}): {remedy}, or stop this runner, move {} to another disk, and start it again",
        directory.display(),
        node.copy.path().display()
    );
    node.lasting_problem(Topic::Disk, why.clone());
    Err(why)
}

/// `status` names each directory for as long as it has files, also after a restart.
pub(crate) async fn keep_showing(node: Arc<Node>) {
    let section = node.board.section();
    loop {
        let was_in_sync = node.is_in_sync();
        section.publish(node.on_disk(|copy| problems(copy.path())).await);
        sleep(if was_in_sync { LIST_EVERY } else { LIST_EVERY_OUT_OF_SYNC }).await;
    }
}

fn problems(state_dir: &Path) -> Observations {
    let kinds = [(OUTVOTED, ABOUT_OUTVOTED), (RESCUED, ABOUT_RESCUED)];
    Observations::of_problems(
        kinds.into_iter().filter_map(|(name, about)| problem(&state_dir.join(name), about)),
    )
}

fn problem(directory: &Path, about: &str) -> Option<String> {
    let shown = directory.display();
    match has_finished_entries(directory) {
        Ok(has_files) => has_files.then(|| format!("{shown} {about}")),
        Err(error) => Some(format!("cannot read {shown} ({error}): check the disk and the permissions")),
    }
}

fn has_finished_entries(directory: &Path) -> io::Result<bool> {
    let entries = match directory.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        listed => listed?,
    };

    for entry in entries {
        if entry?.file_name() != mirror::UNFINISHED {
            return Ok(true);
        }
    }
    Ok(false)
}
