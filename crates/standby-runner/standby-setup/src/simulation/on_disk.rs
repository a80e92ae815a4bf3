//! The disk, as a simulated process uses it.

use std::any::Any;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::ensure;

use super::files::{MOUNTS, Node, mount_of};
use super::trial::Process;
use super::world::DIRECTORIES;
use crate::host::disk::{Disk, Kind, Measure, Volume};

pub(super) const BYTES_OF_A_FILE: u64 = 1 << 20;

impl Process {
    fn open<'a>(&self, path: &'a Path) -> anyhow::Result<&'a str> {
        let path = path.to_str().unwrap();
        self.reach_disk(path)?;
        Ok(path)
    }

    fn tree(&self, top: &str) -> Vec<(String, Node)> {
        self.look(|machine| machine.files.tree(top))
    }

    /// What a rename or a copy to a new name takes along.
    fn source_for(&self, from: &str, to: &Path) -> anyhow::Result<Vec<(String, Node)>> {
        let source = self.tree(from);
        let has_parent = !self.tree(to.parent().unwrap().to_str().unwrap()).is_empty();
        ensure!(!source.is_empty() && has_parent, "{from} or the parent of {to:?} is missing");
        ensure!(self.tree(to.to_str().unwrap()).is_empty(), "{to:?} exists");
        Ok(source)
    }
}

impl Disk for Process {
    fn read(&self, file: &Path) -> anyhow::Result<Option<String>> {
        let file = self.open(file)?;
        Ok(self.look(|machine| machine.files.text(file).map(str::to_owned)))
    }

    fn write(&self, file: &Path, text: &str, _mode: u32) -> anyhow::Result<()> {
        let file = self.open(file)?;
        self.change(&format!("write {file}"), |machine| machine.files.write_durably(file, text));
        Ok(())
    }

    fn kind(&self, path: &Path) -> anyhow::Result<Option<Kind>> {
        let path = self.open(path)?;
        let kind_of = |node: &Node| if *node == Node::Directory { Kind::Directory } else { Kind::File };
        Ok(self.look(|machine| machine.files.get(path).map(kind_of)))
    }

    fn names(&self, directory: &Path) -> anyhow::Result<Vec<OsString>> {
        let tree = self.tree(self.open(directory)?);
        let below = tree.iter().filter_map(|(rest, _)| rest.get(1..));
        Ok(below.filter(|name| !name.contains('/')).map(OsString::from).collect())
    }

    fn create_directory(&self, directory: &Path, _mode: u32) -> anyhow::Result<()> {
        let path = self.open(directory)?;
        if self.look(|machine| machine.files.get(path).is_none()) {
            self.change(&format!("create {path}"), |machine| machine.files.put(path, Node::Directory));
        }
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        let from = self.open(from)?;
        let source = self.source_for(from, to)?;
        let to = to.to_str().unwrap();
        ensure!(
            mount_of(from) == mount_of(to) && !MOUNTS.contains(&from),
            "{from} cannot be renamed to {to}"
        );

        self.change(&format!("rename {from} to {to}"), |machine| {
            machine.files.remove(from);
            source.into_iter().for_each(|(rest, node)| machine.files.put(&format!("{to}{rest}"), node));
        });
        Ok(())
    }

    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        let top = self.open(path)?;
        for (rest, _) in self.tree(top).iter().rev() {
            let path = format!("{top}{rest}");
            ensure!(!MOUNTS.contains(&&*path), "{path} is a mount point");
            self.change(&format!("remove {path}"), |machine| machine.files.remove(&path));
        }
        Ok(())
    }

    fn sync(&self, path: &Path) -> anyhow::Result<()> {
        let path = self.open(path)?;
        if !self.look(|machine| machine.files.is_synced(path)) {
            self.change(&format!("sync {path}"), |machine| machine.files.sync(path));
        }
        Ok(())
    }

    fn copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        for (rest, node) in self.source_for(self.open(from)?, to)? {
            let path = format!("{}{rest}", self.open(to)?);
            let is_file = node != Node::Directory;

            if is_file {
                self.change(&format!("begin {path}"), |machine| {
                    machine.files.put(&path, Node::File("half".into()))
                });
            }
            if !(is_file && self.look(|machine| machine.spoils_copies)) {
                self.change(&format!("copy {path}"), |machine| machine.files.put(&path, node));
            }
        }
        Ok(())
    }

    fn link_or_copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.copy(from, to)
    }

    fn open_to_others(&self, path: &Path) -> anyhow::Result<Option<PathBuf>> {
        let is_in_home = self.open(path)?.starts_with("/home/ann/");
        Ok(is_in_home.then(|| "/home/ann".into()))
    }

    fn copy_attributes(&self, _from: &Path, to: &Path) -> anyhow::Result<()> {
        self.open(to).map(drop)
    }

    fn difference(&self, original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>> {
        Ok((self.tree(self.open(original)?) != self.tree(self.open(copy)?)).then(|| copy.to_owned()))
    }

    fn volume(&self, path: &Path) -> anyhow::Result<Volume> {
        let mount = mount_of(self.open(path)?);
        let free_bytes = self.look(|machine| machine.free_bytes[mount]);
        Ok(Volume { device: mount as u64, mount: mount as u64, free_bytes })
    }

    fn measure(&self, directories: &[PathBuf]) -> anyhow::Result<Vec<Measure>> {
        let measure = |directory: &PathBuf| {
            let files =
                self.tree(self.open(directory)?).iter().filter(|(_, node)| *node != Node::Directory).count();
            Ok(Measure {
                volume: self.volume(directory)?,
                used_bytes: files as u64 * BYTES_OF_A_FILE,
                inner_mount: None,
            })
        };
        directories.iter().map(measure).collect()
    }

    fn uncover(&self, directory: &Path) -> anyhow::Result<()> {
        // A runner uncovers any other itself, when it releases that.
        let is_of_setup = DIRECTORIES.iter().any(|own| directory == *own);
        ensure!(!is_of_setup || self.look(|machine| machine.runner.is_none()), "the runner still runs");
        Ok(())
    }

    fn newest_file(&self, directory: &Path) -> Option<(PathBuf, SystemTime)> {
        Some((directory.join("srv/wiki/index"), SystemTime::UNIX_EPOCH))
    }

    fn lock(&self, _file: &Path) -> anyhow::Result<Option<Box<dyn Any>>> {
        Ok(Some(Box::new(())))
    }
}
