//! Writes the files of one state into a directory.

use std::io;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use mirror::{Applier, Change, Tree};
use safe_path::Handle;

use crate::archive::Archive;
use crate::disk;
use crate::log::{Cursor, Depth, Entry, Reader};
use crate::mark::Mark;
use crate::moment::Clock;
use crate::timeline::State;

/// Why changes could not be replayed.
pub(crate) enum ReplayError {
    /// A sentence about the files of changes, and the last mark that was reached.
    Damage(String, Option<Mark>),
    Disk(io::Error),
}

impl Archive {
    /// Passes each change between two places to `apply`.
    pub(crate) fn replay(
        &self,
        from: Cursor,
        to: Cursor,
        mut apply: impl FnMut(&Change<'_>) -> io::Result<()>,
    ) -> Result<(), ReplayError> {
        if from == to {
            return Ok(());
        }

        let mut reached = None;
        let damage = |what: String, reached| ReplayError::Damage(what, reached);
        let mut reader = Reader::open(&self.changes(), from, Depth::Content)
            .map_err(|error| damage(error.to_string(), None))?;

        while reader.cursor() < to {
            match reader.next().map_err(|error| damage(error.to_string(), reached))? {
                None => return Err(damage(format!("{} ends too early", self.changes().display()), reached)),
                Some(Entry::Mark(mark)) => reached = Some(mark),
                Some(Entry::Description(_)) => {}
                Some(Entry::Changes(changes)) => {
                    let applied = changes.encoded().try_for_each(|encoded| apply(&Change::decode(encoded)?));
                    applied.map_err(ReplayError::Disk)?;
                }
            }
        }
        Ok(())
    }

    /// Fills an empty directory with real copies of the files, and syncs it.
    ///
    /// # Errors
    /// If the backup is damaged, or the files cannot be written. The directory then holds a part of them.
    pub fn restore(&self, state: &State, tree: &Tree, clock: &Clock) -> anyhow::Result<()> {
        let cannot_write = |error: io::Error| {
            let advice = match error.kind() {
                io::ErrorKind::PermissionDenied => "run this as root",
                _ if mirror::is_full(&error) => "make room on the disk",
                _ => "check both disks",
            };
            anyhow!("cannot restore {error}: {advice}")
        };
        let files = state.copy.files();
        let source = Tree::open(&files).with_context(|| format!("cannot read {}", files.display()))?;

        mirror::copy_tree(&source, tree).map_err(cannot_write)?;
        state.copy.check_contents(tree)?;
        if !state.copy.has_checksums() {
            tracing::warn!(target: "setup", "{} has no checksums, so damage in it would not be noticed", files.display());
        }

        let mut applier = Applier::new(tree.clone());
        add_sockets(&state.copy.point.sockets, &mut applier).map_err(cannot_write)?;

        let replayed = self.replay(state.copy.point.next_change, state.end, |change| applier.apply(change));
        replayed.map_err(|error| match error {
            ReplayError::Disk(error) => cannot_write(error),
            ReplayError::Damage(what, reached) => {
                let good = reached.unwrap_or(state.copy.mark()).second();
                anyhow!("{what}; the last good time before it is '{}', which --at restores", clock.show(good))
            }
        })?;
        tree.sync().map_err(cannot_write)
    }

    /// Like [`Self::restore`], for a directory that need not exist. It gets its name last, so that half a state is
    /// never taken for a whole one.
    ///
    /// # Errors
    /// Also if the directory has files.
    pub fn restore_as(&self, state: &State, target: &Path, clock: &Clock) -> anyhow::Result<()> {
        let shown = target.display();
        let is_free = !target.exists() || target.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        ensure!(is_free, "{shown} is not an empty directory, and nothing is overwritten: name a new one");
        ensure!(
            !is_in_use(target),
            "{shown} cannot be replaced, since it is in use: name a new directory inside it"
        );

        let cannot_create = || format!("cannot create {shown}");
        let (parent, name) = target.parent().zip(target.file_name()).with_context(cannot_create)?;
        let parent = Handle::create_directories(parent, 0o777).with_context(cannot_create)?;
        let partial =
            parent.entry(Path::new(name).with_added_extension(format!("partial-{}", std::process::id())));
        let tree =
            partial.create_private_directory().and_then(|new| Tree::of(&new)).with_context(cannot_create)?;

        let give_name = || disk::rename_entry(&partial, &parent.entry(name));
        let restored = self
            .restore(state, &tree, clock)
            .and_then(|()| give_name().with_context(|| format!("cannot replace {shown}")));
        restored.inspect_err(|_| drop(disk::remove_tree(&target.with_file_name(partial.name()))))
    }
}

/// Whether it is a mount point, or the directory of the shell that has called this.
fn is_in_use(directory: &Path) -> bool {
    let is_mount_point = mirror::mounts().is_ok_and(|mounts| mounts.iter().any(|(_, at)| at == directory));
    is_mount_point || std::env::current_dir().is_ok_and(|current| current == directory)
}

/// A later change may name a socket, which an archiver has left out of the copy.
fn add_sockets(changes: &[Vec<u8>], applier: &mut Applier) -> io::Result<()> {
    for encoded in changes {
        match applier.apply(&Change::decode(encoded)?) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            applied => applied?,
        }
    }
    Ok(())
}
