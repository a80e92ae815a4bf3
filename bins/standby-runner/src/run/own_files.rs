//! On a standby: compares its own version of a directory with the primary's, before the mirror covers it.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use safe_path::Handle;
use service_needs::{FINGERPRINTED_BYTES, Fingerprints};
use standby_setup::OwnFiles;

use super::state::node::Node;
use crate::peer::{Peer, Purpose};
use crate::protocol::{Call, Fingerprint};

/// The primary compares the files of `status` in turn with these, so a call must be short.
const FILES_AT_ONCE: usize = 64;
const MOST_EXAMPLES: usize = 3;

/// It ends at the first files that the primary lacks.
pub(super) async fn compare(node: &Node, directory: &Path) -> anyhow::Result<OwnFiles> {
    let record = node.record().context("the record is unknown")?;
    let primary = record.primary_address().context("the group has no primary")?;
    let peer =
        Peer::connect(&node.keys, primary, Purpose::Calls).await.context("it cannot reach the primary")?;

    let mut found = OwnFiles { directory: directory.to_owned(), ..OwnFiles::default() };
    let mut files = Files { directories: vec![directory.to_owned()], pending: Vec::new() };

    while found.only_here.is_empty() {
        let (rest, batch) = threads::blocking(move || files.next_batch().map(|batch| (files, batch)))
            .await
            .with_context(|| format!("cannot read {}", directory.display()))?;
        files = rest;
        if batch.is_empty() {
            break;
        }

        // JSON takes only text. A name that is changed by that is absent there, which errs on the safe side.
        let paths: Vec<PathBuf> =
            batch.iter().map(|(path, _)| path.to_string_lossy().as_ref().into()).collect();
        let (theirs, _) = peer.call::<Vec<Fingerprint>>(&Call::Fingerprints(paths.clone())).await?;

        for ((path, (_, own)), theirs) in paths.into_iter().zip(batch).zip(theirs) {
            let examples = match theirs {
                Fingerprint::Present(_) if Some(&theirs) == own.as_ref() => continue,
                Fingerprint::Present(_) => &mut found.differing,
                Fingerprint::Absent | Fingerprint::Unreadable(_) => &mut found.only_here,
            };
            examples.extend((examples.len() < MOST_EXAMPLES).then_some(path));
        }
    }
    Ok(found)
}

/// The regular files and the links below some directories.
struct Files {
    directories: Vec<PathBuf>,
    pending: Vec<PathBuf>,
}

impl Files {
    /// Empty at the end. A file that is too large for a fingerprint of all its content has none, and so counts as differing.
    /// It blocks.
    fn next_batch(&mut self) -> io::Result<Vec<(PathBuf, Option<Fingerprint>)>> {
        while self.pending.len() < FILES_AT_ONCE {
            let Some(directory) = self.directories.pop() else { break };
            match self.list(&directory) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                listed => listed?,
            }
        }

        let paths = self.pending.split_off(self.pending.len().saturating_sub(FILES_AT_ONCE));
        let fingerprints = Fingerprints::default().of(&paths);
        let is_whole =
            |path: &Path| path.symlink_metadata().is_ok_and(|file| file.len() <= FINGERPRINTED_BYTES);

        let with_fingerprint = |(path, fingerprint): (PathBuf, Fingerprint)| {
            let fingerprint = is_whole(&path).then_some(fingerprint);
            (path, fingerprint)
        };
        Ok(paths.into_iter().zip(fingerprints).map(with_fingerprint).collect())
    }

    fn list(&mut self, path: &Path) -> io::Result<()> {
        let directory = Handle::directory(path)?;
        for name in directory.names()? {
            match directory.entry(&name).metadata() {
                Ok(found) if found.is_dir() => self.directories.push(path.join(name)),
                Ok(found) if found.is_file() || found.is_symlink() => self.pending.push(path.join(name)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}
