//! The bare directory below the mount. What is written there is in no copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use mirror::{MountInfo, mounts_of};

use crate::layout::Layout;
use crate::mount_name::is_ours;

/// A tree with more directories is taken for data.
const MOST_DIRECTORIES: usize = 1000;

/// Empty directories do not count, because the upgrade of a package puts its own back.
pub(crate) fn has_files(bare: &Path) -> anyhow::Result<bool> {
    let mut pending = vec![bare.to_owned()];
    for _ in 0..MOST_DIRECTORIES {
        let Some(directory) = pending.pop() else { return Ok(false) };
        for entry in directory.read_dir().with_context(|| format!("cannot read {}", directory.display()))? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                return Ok(true);
            }
            if entry.file_name() != "lost+found" {
                pending.push(entry.path());
            }
        }
    }
    Ok(true)
}

/// Finds a process that has the bare directory mounted for writing, and would never see our mount. That is typically a container
/// which a restart policy has started. A command that adopted it would serve clients from the bare directory.
pub(crate) fn obstacle(layout: &Layout) -> Option<String> {
    layout.places().iter().find_map(|bare| obstacle_at(bare))
}

pub(crate) fn obstacle_at(bare: &Path) -> Option<String> {
    let (device, inner_path) = place_on_disk(bare, &mounts_of("self").ok()?)?;
    let shows_bare = |mount: &MountInfo| mount.device == device && mount.root.starts_with(&inner_path);
    let can_write_to_bare = |mounts: Vec<MountInfo>| {
        let is_covered =
            |mount: &MountInfo| mounts.iter().any(|other| is_ours(other) && other.path == mount.path);
        let mut of_bare = mounts.iter().filter(|mount| shows_bare(mount));
        of_bare.any(|mount| !mount.is_read_only && !mount.receives_mounts && !is_covered(mount))
    };

    let mut seen_namespaces = BTreeSet::from([fs::read_link("/proc/self/ns/mnt").ok()?]);
    let processes = proc_info::pids().ok()?.map(|pid| pid.to_string());
    let mut first_of_each_namespace = processes.filter(|pid| {
        fs::read_link(format!("/proc/{pid}/ns/mnt")).is_ok_and(|namespace| seen_namespaces.insert(namespace))
    });
    let pid = first_of_each_namespace.find(|pid| mounts_of(pid).is_ok_and(can_write_to_bare))?;

    Some(format!(
        "process {pid} has the bare directory {} mounted, where it would miss the service's files: stop that \
         container, and remove its restart policy",
        bare.display()
    ))
}

/// The device of the bare directory, and its path within that file system.
fn place_on_disk(bare: &Path, mounts: &[MountInfo]) -> Option<(String, PathBuf)> {
    let above = mounts.iter().filter(|mount| bare.starts_with(&mount.path) && !is_ours(mount));
    let nearest = above.max_by_key(|mount| mount.path.components().count())?;

    Some((nearest.device.clone(), nearest.root.join(bare.strip_prefix(&nearest.path).ok()?)))
}
