//! A description of a directory tree that shares no code with the mirror.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::buffer::spare_capacity;

/// One line for each path: type, mode, owner, links, content, extended attributes and mtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot(pub BTreeMap<PathBuf, String>);

/// Describes a directory and all below it. What cannot be read is described by its error and its full path, so
/// a tree that still changes differs from every other.
pub fn snapshot(top: &Path) -> Snapshot {
    let (mut lines, mut first_names) = (BTreeMap::new(), HashMap::new());
    let mut pending = vec![PathBuf::from(".")];
    while let Some(name) = pending.pop() {
        let path = top.join(&name);
        let line = fs::symlink_metadata(&path).and_then(|found| {
            if found.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.push(name.join(entry?.file_name()));
                }
                pending.sort();
            }
            describe(&path, &found, first_names.entry(found.ino()).or_insert_with(|| name.clone()))
        });
        lines.insert(name, line.unwrap_or_else(|error| format!("{}: {error}", path.display())));
    }
    Snapshot(lines)
}

fn describe(path: &Path, found: &fs::Metadata, first_name: &Path) -> io::Result<String> {
    let mut line = format!("{:o} {}:{}", found.mode(), found.uid(), found.gid());
    if !found.is_dir() {
        line +=
            &format!(" size={} device={} links={} {first_name:?}", found.len(), found.rdev(), found.nlink());
    }
    if found.is_symlink() {
        line += &format!(" -> {:?}", fs::read_link(path)?);
    } else if found.is_file() {
        let (file, mut hash, mut part) = (File::open(path)?, DefaultHasher::new(), Vec::new());
        while (&file).take(1 << 20).read_to_end(&mut part)? > 0 {
            hash.write(&part);
            part.clear();
        }
        line += &format!(" content={:x}", hash.finish());
    }
    let mut list = Vec::with_capacity(1 << 16);
    rustix::fs::llistxattr(path, spare_capacity(&mut list))?;
    let mut names: Vec<_> = list.split(|byte| *byte == 0).collect();
    names.retain(|name| !matches!(*name, b"" | b"security.selinux"));
    names.sort();
    for name in names {
        let mut value = Vec::with_capacity(1 << 16);
        rustix::fs::lgetxattr(path, name, spare_capacity(&mut value))?;
        line += &format!(" {}={}", name.escape_ascii(), value.escape_ascii());
    }
    Ok(format!("{line} mtime={}.{:09}", found.mtime(), found.mtime_nsec()))
}

impl Snapshot {
    /// For trees that were written at different times.
    pub fn without_times(mut self) -> Self {
        self.0.values_mut().for_each(|line| line.truncate(line.rfind(" mtime=").unwrap_or(line.len())));
        self
    }

    /// Like `assert_eq!`, but shows only the first paths that differ.
    #[track_caller]
    pub fn assert_equals(&self, other: &Self) {
        let paths = self.0.keys().chain(other.0.keys().filter(|path| !self.0.contains_key(*path)));
        let both = paths.map(|path| (path, self.0.get(path), other.0.get(path)));
        let differing = both.filter(|(_, left, right)| left != right).take(10);
        let shown: Vec<_> =
            differing.map(|(path, left, right)| format!("{path:?}\n  {left:?}\n  {right:?}")).collect();
        assert!(shown.is_empty(), "the trees differ:\n{}", shown.join("\n"));
    }
}
