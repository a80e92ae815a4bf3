//! This machine's state directory, before the runner first uses it and after it last has.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use indicatif::HumanBytes;
use service_needs::single_file::UNFINISHED;

use crate::data::aside::{content, discard, parent, set_aside};
use crate::host::Host;
use crate::host::disk::{Disk, Kind};
use crate::settings::{DATA, Settings};

/// For the store, and for the runner's own files.
const SPARE_BYTES: u64 = 256 << 20;

pub(crate) struct StateDir<'a> {
    host: &'a Host,
    disk: &'a dyn Disk,
    path: &'a Path,
}

impl<'a> StateDir<'a> {
    pub(crate) fn of(host: &'a Host, settings: &'a Settings) -> Self {
        Self { host, disk: &*host.disk, path: settings.state_dir() }
    }

    /// The copy, which has each of the service's directories under its whole path.
    pub(crate) fn data(&self) -> PathBuf {
        self.path.join(DATA)
    }

    pub(crate) fn has_copy(&self) -> anyhow::Result<bool> {
        Ok(!content(self.disk, &self.data())?.is_empty())
    }

    pub(crate) fn check_unused(&self) -> anyhow::Result<()> {
        let shown = self.path.display();
        ensure!(
            content(self.disk, self.path)?.is_empty(),
            "{shown} has files, perhaps of an earlier group: move them away, or choose another --state-dir"
        );
        Ok(())
    }

    pub(crate) fn check_room(&self, data_bytes: u64) -> anyhow::Result<()> {
        let free = self.disk.volume(self.path)?.free_bytes;
        let needed = data_bytes.saturating_add(SPARE_BYTES);

        ensure!(
            free >= needed,
            "{} needs {}, and its disk has {} free: make room",
            self.path.display(),
            HumanBytes(needed),
            HumanBytes(free)
        );
        Ok(())
    }

    pub(crate) fn unused_sibling(&self, word: &str) -> anyhow::Result<PathBuf> {
        unused_sibling(self.disk, self.path, word)
    }

    /// Removes the state directory. Of the service's data, it deletes only the `redundant` paths, of which the caller
    /// has just seen another copy. If any other data is left, all that is left is kept.
    pub(crate) fn clear(&self, redundant: &[PathBuf]) -> anyhow::Result<()> {
        let disk = self.disk;
        redundant.iter().try_for_each(|path| discard(disk, path, self.path))?;

        if self.has_data()? {
            set_aside(disk, self.path, |_| true, |number| self.kept(number))?;
        }
        for name in disk.names(self.path)? {
            if name != "lost+found" {
                disk.remove(&self.path.join(name))?;
            }
        }

        if !self.is_mount_point()? {
            disk.remove(self.path)?;
        }
        disk.sync(self.path)
    }

    /// Tells the operator of all that [`Self::clear`] has kept, also in an attempt that was interrupted.
    pub(crate) fn name_what_is_kept(&self) -> anyhow::Result<()> {
        let is_kept = |path: &PathBuf| {
            let number = path.extension().and_then(|text| text.to_str()?.strip_prefix("kept-")?.parse().ok());
            number.is_some_and(|number| *path == self.kept(number))
        };
        let top = parent(self.path);
        let kept = self.disk.names(top)?.into_iter().map(|name| top.join(name)).filter(is_kept);

        self.host.say_list(
            "These have files of the service that may be nowhere else. Delete them when you no longer need them:",
            kept.map(|path| path.display().to_string()),
        );
        Ok(())
    }

    fn kept(&self, number: usize) -> PathBuf {
        sibling(self.path, "kept", number)
    }

    pub(crate) fn is_mount_point(&self) -> anyhow::Result<bool> {
        Ok(!self.disk.volume(self.path)?.is_same_mount(self.disk.volume(parent(self.path))?))
    }

    /// Whether it has any file that is not the runner's own, such as a version that a repair has kept.
    fn has_data(&self) -> anyhow::Result<bool> {
        let mut names = self.disk.names(self.path)?;
        names.retain(|name| name != UNFINISHED && !self.host.runner.is_bookkeeping(&name.to_string_lossy()));

        let mut pending: Vec<PathBuf> = names.iter().map(|name| self.path.join(name)).collect();
        while let Some(path) = pending.pop() {
            if self.disk.kind(&path)? == Some(Kind::File) {
                return Ok(true);
            }
            pending.extend(self.disk.names(&path)?.iter().map(|name| path.join(name)));
        }
        Ok(false)
    }
}

/// A name beside a state directory, such as `wiki.before-1`, that nothing has yet.
pub(crate) fn unused_sibling(disk: &dyn Disk, state_dir: &Path, word: &str) -> anyhow::Result<PathBuf> {
    let mut number = 1;
    while disk.exists(&sibling(state_dir, word, number))? {
        number += 1;
    }
    Ok(sibling(state_dir, word, number))
}

fn sibling(state_dir: &Path, word: &str, number: usize) -> PathBuf {
    state_dir.with_added_extension(format!("{word}-{number}"))
}
