//! What a follower does when the primary finds that a new copy differs from its own files.

use std::io;

use mirror::{Applier, Change, RelativePath, Scope, Tree};

use crate::copy::{Copy, scope_of};
use crate::follower::Follower;

impl Follower {
    /// The copy differs at this path, although the service has not changed it. `receive` passes on the changes that
    /// create the primary's version in an empty directory.
    ///
    /// Both versions are kept aside. If both are files, the history goes on with the backup's, which has a checksum to
    /// show that it is as it arrived. Otherwise the service's next changes might not fit it, so it takes the primary's,
    /// and keeps the whole copy aside.
    ///
    /// # Errors
    /// Those of the disk.
    pub fn dispute(
        &self,
        copy: &Copy,
        path: &RelativePath,
        receive: impl FnOnce(&mut dyn FnMut(&Change<'_>) -> io::Result<()>) -> io::Result<()>,
    ) -> io::Result<()> {
        if !copy.is_sound_at(&scope_of([path])) {
            self.archive.suspect(copy, path);
            return Ok(());
        }

        let ours = copy.tree()?;
        let is_file_in =
            |tree: &Tree| tree.metadata(path).is_ok_and(|found| found.is_some_and(|it| it.is_file()));
        if is_file_in(&ours) && self.archive.disputes()?.iter().any(|known| known.path == *path) {
            return Ok(());
        }

        let dispute = self.archive.dispute(path, copy.point.next_change);
        dispute.record(|tree| mirror::link_part(&ours, Scope::of_trees([path]), tree))?;
        tracing::error!("{dispute}");

        let theirs = dispute.add_version_of_server(|tree| {
            let mut applier = Applier::new(tree.clone());
            receive(&mut |change| match tree.has_room() {
                true => applier.apply(change),
                false => Err(io::ErrorKind::StorageFull.into()),
            })
        });
        let theirs =
            theirs.inspect_err(|error| tracing::warn!(%error, "only the server has its version of {path}"));

        if !is_file_in(&ours) || theirs.is_ok_and(|theirs| !is_file_in(&theirs)) {
            // Whatever has lost this file may have lost others, which the new chain drops without a word.
            dispute.record(|tree| mirror::link_tree(&ours, tree))?;
            self.give_chain_up(format_args!("{path} is not the same kind of file on the server"));
        }
        Ok(())
    }
}
