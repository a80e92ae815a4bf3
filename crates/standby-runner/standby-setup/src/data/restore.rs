//! Puts the group's data back into the service's own directories. The group's copy is only read, so each step can be
//! repeated after a crash, whatever has appeared in those directories meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use service_needs::single_file::UNFINISHED;

use crate::data::aside::{content, discard, ensure_equal, parent, set_aside};
use crate::host::disk::{Disk, Kind};

/// The same files may take a little more room on another file system.
const SPARE_PERCENT: u64 = 2;

/// The same directory below another top.
pub(crate) fn below(top: &Path, directory: &Path) -> PathBuf {
    top.join(directory.strip_prefix("/").unwrap_or(directory))
}

pub(crate) struct Restore<'a> {
    pub(crate) disk: &'a dyn Disk,
    /// The service's directories.
    pub(crate) directories: &'a [PathBuf],
    /// The group's copy, which has each of them under its whole path.
    pub(crate) data: PathBuf,
    /// Where this machine's own files go.
    pub(crate) aside: &'a Path,
    pub(crate) method: Method,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Within one mount, files get a second name, which takes no room. The group's copy must not be used again.
    Link,
    Copy,
}

impl Restore<'_> {
    /// Finds what would stop the restore halfway. The service may still be running.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let mut bytes_by_device = BTreeMap::new();
        for directory in self.directories {
            let source = self.source_of(directory)?;
            let measures = self.disk.measure(&[source, directory.clone(), self.aside.to_owned()])?;
            let [copy, own, aside] = &measures[..] else { bail!("cannot measure {}", directory.display()) };
            if let Some(inner) = &own.inner_mount {
                bail!(
                    "a file system is mounted at {}, inside the service's directory: stop the runner, unmount it, \
                     and start the runner again",
                    inner.display()
                );
            }

            let moved_out = if own.volume.is_same_mount(aside.volume) { 0 } else { own.used_bytes };
            let is_linked = self.method == Method::Link && copy.volume.is_same_mount(own.volume);
            let moved_in = if is_linked { 0 } else { copy.used_bytes };
            let growth = moved_in.saturating_sub(moved_out);

            for (place, volume, bytes) in
                [(self.aside, aside.volume, moved_out), (directory, own.volume, growth)]
            {
                let needed: &mut u64 = bytes_by_device.entry(volume.device).or_default();
                *needed += bytes + bytes / 100 * SPARE_PERCENT;
                ensure!(
                    *needed <= volume.free_bytes,
                    "{} needs {} more, and its disk has {} free: make room",
                    place.display(),
                    HumanBytes(*needed),
                    HumanBytes(volume.free_bytes)
                );
            }
        }
        Ok(())
    }

    /// Empties the service's directories.
    pub(crate) fn set_originals_aside(&self) -> anyhow::Result<()> {
        for directory in self.directories {
            self.disk.uncover(directory)?;
            set_aside(self.disk, directory, |_| true, |number| below(&self.place(number), directory))?;
        }
        Ok(())
    }

    /// Returns the parts of the group's copy that are now on disk in the service's directories, and were compared there.
    pub(crate) fn put_data_back(&self) -> anyhow::Result<Vec<PathBuf>> {
        let put_back = |directory: &PathBuf| {
            let source = self.source_of(directory)?;
            self.fill(directory, &source).with_context(|| {
                format!(
                    "cannot copy the data to {}, so it stays in {}",
                    directory.display(),
                    source.display()
                )
            })?;
            Ok(source)
        };
        self.directories.iter().map(put_back).collect()
    }

    /// Deletes what [`Self::put_data_back`] has just returned. The data may be hard links to it, and some services
    /// refuse a file that has a second name, so this comes before the service starts.
    pub(crate) fn discard_sources(&self, sources: &[PathBuf]) -> anyhow::Result<()> {
        sources.iter().try_for_each(|source| discard(self.disk, source, parent(&self.data)))
    }

    /// The first is for this machine's own files, and the others for what appears between two attempts.
    fn place(&self, number: usize) -> PathBuf {
        match number {
            1 => self.aside.to_owned(),
            _ => self.aside.join(format!("later-{}", number - 1)),
        }
    }

    fn source_of(&self, directory: &Path) -> anyhow::Result<PathBuf> {
        let source = below(&self.data, directory);
        ensure!(
            self.disk.kind(&source)? == Some(Kind::Directory),
            "the group's copy has no {}: mount the disk of {} if it is missing, or remove that from `directories`",
            directory.display(),
            self.data.display()
        );
        Ok(source)
    }

    fn fill(&self, directory: &Path, source: &Path) -> anyhow::Result<()> {
        let disk = self.disk;
        disk.uncover(directory)?;
        disk.create_directory(directory, 0o755)?;
        self.clear_the_way(directory, source)?;

        let unfinished = directory.join(UNFINISHED);
        match self.method {
            Method::Link => disk.link_or_copy(source, &unfinished)?,
            Method::Copy => disk.copy(source, &unfinished)?,
        }
        disk.sync(directory)?;

        let names = content(disk, source)?;
        for name in &names {
            disk.rename(&unfinished.join(name), &directory.join(name))?;
        }
        disk.remove(&unfinished)?;
        disk.copy_attributes(source, directory)?;
        disk.sync(directory)?;

        names.iter().try_for_each(|name| ensure_equal(disk, &source.join(name), &directory.join(name)))
    }

    /// An entry that exists may be from an earlier attempt, or from a program such as systemd-tmpfiles. Its name does
    /// not tell which.
    ///
    /// Names that the copy lacks are left alone. Version 0.4 moved the entries, so after its interrupted `leave` they
    /// are a part of the data.
    fn clear_the_way(&self, directory: &Path, source: &Path) -> anyhow::Result<()> {
        let disk = self.disk;
        let names: BTreeSet<_> = content(disk, source)?.into_iter().collect();

        for name in &names {
            let entry = directory.join(name);
            if disk.exists(&entry)? && self.adds_nothing(&entry, &source.join(name))? {
                discard(disk, &entry, directory)?;
            }
        }
        set_aside(
            disk,
            directory,
            |name| names.contains(name),
            |number| below(&self.place(number + 1), directory),
        )
    }

    fn adds_nothing(&self, entry: &Path, in_copy: &Path) -> anyhow::Result<bool> {
        let is_empty = self.disk.kind(entry)? == Some(Kind::Directory) && self.disk.names(entry)?.is_empty();
        Ok(is_empty || self.disk.difference(in_copy, entry)?.is_none())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use testkit::{TempDir, snapshot};

    use super::*;
    use crate::linux::LocalDisk;

    const DATA: &str = "mkdir a b; echo 1 >a/file; ln a/file b/link; ln -s nowhere c; mkfifo d; truncate -s 3M e; chmod 750 .";

    fn run_in(directory: &Path, line: &str) {
        fs::create_dir_all(directory).unwrap();
        assert!(Command::new("sh").args(["-ec", line]).current_dir(directory).status().unwrap().success());
    }

    /// Runs a test with the service's directory on the copy's file system, and on another.
    fn on_both_file_systems(test: impl Fn(&Restore<'_>, &Path)) {
        let near = TempDir::new();
        let far = Path::new("/dev/shm").join(format!("restore-test-{:x}", rand::random::<u64>()));

        for directory in [near.join("service"), far] {
            let state = TempDir::new();
            let restore = Restore {
                disk: &LocalDisk,
                directories: std::slice::from_ref(&directory),
                data: state.join("data"),
                aside: &state.join("before"),
                method: Method::Link,
            };
            run_in(&below(&restore.data, &directory), DATA);

            test(&restore, &directory);
            fs::remove_dir_all(&directory).unwrap();
        }
    }

    #[test]
    fn what_appears_between_two_attempts_is_kept_and_not_taken_for_the_data() {
        on_both_file_systems(|restore, directory| {
            run_in(directory, "mkdir a; echo old >a/file; ln a/file own");
            let original = snapshot(directory).without_times();
            let data = snapshot(&below(&restore.data, directory)).without_times();

            restore.check().unwrap();
            restore.set_originals_aside().unwrap();
            run_in(directory, "mkdir a b; echo new >a/stranger");
            restore.put_data_back().unwrap();
            restore.put_data_back().unwrap();
            fs::remove_dir_all(&restore.data).unwrap();

            assert_eq!(snapshot(directory).without_times(), data);
            assert_eq!(snapshot(&below(restore.aside, directory)).without_times(), original);
            assert!(below(&restore.place(2), directory).join("a/stranger").exists());
            assert!(!restore.place(3).exists());
        });
    }

    #[test]
    fn what_version_0_4_has_moved_already_stays() {
        on_both_file_systems(|restore, directory| {
            run_in(directory, "echo moved >early");
            run_in(&below(&restore.data, directory), &format!("mkdir {UNFINISHED}"));

            restore.put_data_back().unwrap();
            assert_eq!(LocalDisk.names(directory).unwrap(), ["a", "b", "c", "d", "e", "early"]);
        });
    }
}
