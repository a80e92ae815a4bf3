//! The file systems of this machine. Whatever may lie in a directory of the service is reached through `safe_path`.

use std::any::Any;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use daemon::durable;
use mirror::Tree;
use rustix::fs::{AtFlags, CWD, StatxFlags};
use safe_path::{Entry, Handle};
use service_needs::bare;
use service_needs::trees::{MOST_FILES, size_of, walk};
use terminal_text::word;

use super::compare::difference;
use super::uncovered::UncoveredView;
use crate::host::disk::{Disk, Kind, Measure, Volume};

/// How far the clock of the machine that wrote a file may have been ahead.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

pub(crate) struct LocalDisk;

impl LocalDisk {
    /// An overlay renames a file of its lower layer, but no directory. After a crash, each file is in one of the two
    /// places.
    fn move_entry_by_entry(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        let created = Entry::at(to).and_then(|entry| entry.create_private_directory());
        created.with_context(|| format!("cannot create {}", to.display()))?;
        self.copy_attributes(from, to)?;

        for name in self.names(from)? {
            self.rename(&from.join(&name), &to.join(&name))?;
        }

        // This fails if a file has appeared meanwhile.
        let removed =
            Entry::at(from).and_then(|entry| fs::remove_dir(entry.directory().alias().join(entry.name())));
        removed.with_context(|| format!("cannot remove {}", from.display()))
    }
}

impl Disk for LocalDisk {
    fn read(&self, file: &Path) -> anyhow::Result<Option<String>> {
        unless_absent(fs::read_to_string(file), file)
    }

    fn write(&self, file: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
        durable::write_with_directories(file, text.as_bytes(), mode)
            .with_context(|| format!("cannot write {}", file.display()))
    }

    fn kind(&self, path: &Path) -> anyhow::Result<Option<Kind>> {
        let found = unless_absent(Entry::at(path).and_then(|entry| entry.metadata()), path)?;
        Ok(found.map(|found| if found.is_dir() { Kind::Directory } else { Kind::File }))
    }

    fn names(&self, directory: &Path) -> anyhow::Result<Vec<OsString>> {
        let names = Handle::directory(directory).and_then(|directory| directory.names());
        Ok(unless_absent(names, directory)?.unwrap_or_default())
    }

    fn create_directory(&self, directory: &Path, mode: u32) -> anyhow::Result<()> {
        let created = Handle::create_directories(directory, mode).map(drop);
        created.with_context(|| format!("cannot create {}", directory.display()))
    }

    fn rename(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        match Entry::at(from).and_then(|from| from.rename(&Entry::at(to)?)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                bail!("{} has appeared just now: stop the program that writes there", to.display())
            }
            Err(error)
                if error.kind() == io::ErrorKind::CrossesDevices
                    && self.kind(from)? == Some(Kind::Directory)
                    && self.volume(from)?.is_same_mount(self.volume(to)?) =>
            {
                self.move_entry_by_entry(from, to)
            }
            renamed => {
                renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
            }
        }
    }

    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        let Some(entry) = unless_absent(Entry::at(path), path)? else { return Ok(()) };
        entry.remove().with_context(|| format!("cannot remove {}", path.display()))
    }

    fn sync(&self, path: &Path) -> anyhow::Result<()> {
        let synced = Handle::nearest_directory(path).and_then(|directory| directory.sync_file_system());
        synced.with_context(|| format!("cannot sync the file system of {}: check its disk", path.display()))
    }

    fn copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        create_from(from, to, mirror::copy_tree)
    }

    fn link_or_copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        ensure!(!self.exists(to)?, "cannot copy to {}, which exists", to.display());

        // Links can fail within one mount too, as between two projects with quotas.
        if self.volume(from)?.is_same_mount(self.volume(to)?)
            && create_from(from, to, mirror::link_tree).is_ok()
        {
            return Ok(());
        }
        self.remove(to)?;
        self.copy(from, to)
    }

    fn copy_attributes(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        let copy = || {
            let model = Handle::directory(from)?;
            let target = Handle::directory(to)?;
            let found = model.metadata()?;

            target.set_owner(Some(found.uid()), Some(found.gid()))?;
            for (name, value) in model.extended_attributes()? {
                target.set_extended_attribute(&name, &value)?;
            }
            target.set_mode(found.mode())
        };
        copy().with_context(|| format!("cannot give {} the attributes of {}", to.display(), from.display()))
    }

    fn difference(&self, original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>> {
        difference(original, copy)
    }

    fn volume(&self, path: &Path) -> anyhow::Result<Volume> {
        let volume = Handle::nearest_directory(path).and_then(|directory| volume_at(&directory.alias()));
        volume.with_context(|| format!("cannot read the file system of {}", path.display()))
    }

    fn open_to_others(&self, path: &Path) -> anyhow::Result<Option<PathBuf>> {
        safe_path::open_to_others(path).with_context(|| format!("cannot use {}", path.display()))
    }

    fn measure(&self, directories: &[PathBuf]) -> anyhow::Result<Vec<Measure>> {
        let places =
            directories.iter().map(|directory| real_path(directory)).collect::<anyhow::Result<Vec<_>>>()?;
        let view = UncoveredView::of(&places)?;

        let measure = |place: &PathBuf| {
            let volume = volume_at(nearest_existing(&view.path_of(place))?);
            Ok(Measure {
                volume: volume
                    .with_context(|| format!("cannot read the file system of {}", place.display()))?,
                used_bytes: size_of(&[view.path_of(place)]),
                inner_mount: view.mount_inside(place)?,
            })
        };
        places.iter().map(measure).collect()
    }

    fn newest_file(&self, directory: &Path) -> Option<(PathBuf, SystemTime)> {
        let now = SystemTime::now();
        let tops = [directory.to_owned()];
        let files = walk(&tops).take(MOST_FILES).filter(|(_, found)| found.is_file());
        let times = files.filter_map(|(path, found)| Some((path, found.modified().ok()?)));

        // Some services note in a file's time when it is due.
        times.filter(|(_, time)| *time <= now + CLOCK_SKEW).max_by_key(|(_, time)| *time)
    }

    fn lock(&self, file: &Path) -> anyhow::Result<Option<Box<dyn Any>>> {
        let lock =
            super::lock_file::try_lock(file).with_context(|| format!("cannot lock {}", file.display()))?;
        Ok(lock.map(|lock| Box::new(lock) as Box<dyn Any>))
    }

    fn uncover(&self, directory: &Path) -> anyhow::Result<()> {
        let shown = word(directory);
        mirror::remove_stale_mount(directory)
            .with_context(|| format!("{shown} is a stale mount: run `umount -l {shown}`"))?;
        ensure!(!bare::is_covered(&real_path(directory)?)?, "a runner still has {shown} mounted: stop it");
        bare::put_back(directory).with_context(|| format!("cannot give {shown} its own files back"))
    }
}

fn unless_absent<T>(result: io::Result<T>, path: &Path) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn nearest_existing(path: &Path) -> anyhow::Result<&Path> {
    for ancestor in path.ancestors() {
        if unless_absent(ancestor.metadata(), ancestor)?.is_some() {
            return Ok(ancestor);
        }
    }
    Ok(Path::new("."))
}

fn real_path(path: &Path) -> anyhow::Result<PathBuf> {
    safe_path::real_path(path).with_context(|| format!("cannot use {}", path.display()))
}

/// The new directory is private until `fill` gives it the attributes of the other.
fn create_from(from: &Path, to: &Path, fill: fn(&Tree, &Tree) -> io::Result<()>) -> anyhow::Result<()> {
    let create = || fill(&Tree::open(from)?, &Tree::of(&Entry::at(to)?.create_private_directory()?)?);
    create().with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

fn volume_at(path: &Path) -> io::Result<Volume> {
    let space = rustix::fs::statvfs(path)?;
    let found = rustix::fs::statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID)?;

    Ok(Volume {
        device: rustix::fs::makedev(found.stx_dev_major, found.stx_dev_minor),
        mount: found.stx_mnt_id,
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_does_not_exist_is_absent() {
        let top = testkit::TempDir::new();
        let missing = top.join("missing/file");
        assert_eq!(LocalDisk.read(&missing).unwrap(), None);
        assert!(LocalDisk.names(&missing).unwrap().is_empty());
        LocalDisk.remove_durably(&missing).unwrap();

        // Not even root can read through this.
        std::os::unix::fs::symlink("circle", top.join("circle")).unwrap();
        let unreadable = top.join("circle/file");
        assert!(LocalDisk.read(&unreadable).unwrap_err().to_string().contains("circle/file"));
        assert!(LocalDisk.names(&unreadable).is_err());
        assert!(LocalDisk.exists(&unreadable).is_err());
        assert!(LocalDisk.remove(&unreadable).is_err());
    }
}
