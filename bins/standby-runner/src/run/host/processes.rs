//! The processes of the running service, and what their paths mean on this machine. All of it may block.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use managed_service::OpenFiles;
use managed_service::sockets::{self, Socket};
use mirror::{MountInfo, mounts_of};
use proc_info::Process;

use crate::mount_name::is_ours;

pub(crate) const MOST_DESCRIPTORS: usize = 20_000;

#[derive(Clone)]
pub(crate) enum Processes {
    /// The descendants of a guard.
    Below(i32),
    /// The processes of units or containers.
    InCgroup(PathBuf),
}

impl Processes {
    pub(crate) fn list(&self) -> Vec<i32> {
        match self {
            Self::Below(guard) => supervise::descendants_of(*guard),
            Self::InCgroup(cgroup) => managed_service::pids_in_cgroup(cgroup),
        }
    }

    pub(crate) fn contains(&self, pid: i32) -> bool {
        match self {
            Self::Below(guard) => supervise::is_descendant_of(pid, *guard),
            Self::InCgroup(cgroup) => {
                let path = Process::Pid(pid).cgroup().unwrap_or_default();
                Path::new(&path).iter().any(|name| Some(name) == cgroup.file_name())
            }
        }
    }
}

/// Whether the runner or one of its descendants, such as a health check, has this end of a TCP connection.
pub(crate) fn is_own_connection(end: SocketAddr) -> bool {
    let is_that_end = |socket: &Socket| socket.port == end.port() && socket.ip == end.ip().to_canonical();
    let inodes: Vec<u64> =
        sockets::connections().into_iter().filter(is_that_end).map(|socket| socket.inode).collect();
    if inodes.is_empty() {
        return false;
    }

    let own = std::process::id().cast_signed();
    let pids = [supervise::descendants_of(own), vec![own]].concat();
    let open = OpenFiles::of(&pids, MOST_DESCRIPTORS);
    inodes.iter().any(|inode| open.socket_inodes.contains(inode))
}

/// Where a file of a process is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Mirrored,
    /// At this path for the runner.
    Host(PathBuf),
    /// In the root file system of a container, which is replaced at each start.
    Container,
    /// On a file system that only the process has, such as a private tmpfs.
    Private,
}

/// The mounts of a process. A container or a sandbox has other paths for the same files than the runner.
pub(crate) enum View {
    Same,
    Other { theirs: Vec<MountInfo>, ours: Vec<MountInfo> },
}

impl View {
    pub(crate) fn of(pid: i32) -> Option<Self> {
        let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).ok();
        if namespace(&pid.to_string())? == namespace("self")? {
            return Some(Self::Same);
        }
        Some(Self::Other { theirs: mounts_of(&pid.to_string()).ok()?, ours: mounts_of("self").ok()? })
    }

    /// Whether the process has a root file system of its own.
    pub(crate) fn is_container(&self) -> bool {
        self.locate(Path::new("/")) == Location::Container
    }

    /// The runner's path for a file of the process, if that is in this directory of the runner's. A file may have
    /// several, and [`Self::locate`] gives only one.
    pub(crate) fn find_in(&self, directory: &Path, path: &Path) -> Option<PathBuf> {
        let Self::Other { theirs, ours } = self else {
            return path.starts_with(directory).then(|| path.to_owned());
        };
        let on_disk = |path: &Path, mounts| {
            let mount = mount_of(path, mounts)?;
            Some(
                Path::new(&mount.device)
                    .join(mount.root.strip_prefix("/").ok()?)
                    .join(path.strip_prefix(&mount.path).ok()?),
            )
        };

        let file = on_disk(path, theirs)?;
        Some(directory.join(file.strip_prefix(on_disk(directory, ours)?).ok()?))
    }

    pub(crate) fn locate(&self, path: &Path) -> Location {
        let Self::Other { theirs, ours } = self else { return Location::Host(path.to_owned()) };
        let Some(mount) = mount_of(path, theirs) else { return Location::Private };
        if is_ours(mount) {
            return Location::Mirrored;
        }

        // A sandbox that has kept our mount has our path too, even if we have another one for the same file.
        let is_same = |own: &MountInfo| {
            (&own.device, &own.root, &own.path) == (&mount.device, &mount.root, &mount.path)
        };
        if mount_of(path, ours).is_some_and(is_same) {
            return Location::Host(path.to_owned());
        }

        let root = Path::new("/");
        if mount.path == root && mount_of(root, ours).is_some_and(|own_root| own_root.device != mount.device)
        {
            return Location::Container;
        }

        let on_disk = mount.root.join(path.strip_prefix(&mount.path).unwrap_or(path));
        let showing = ours.iter().filter(|own| own.device == mount.device && on_disk.starts_with(&own.root));
        match showing.min_by_key(|own| own.root.components().count()) {
            Some(own) => Location::Host(own.path.join(on_disk.strip_prefix(&own.root).unwrap_or(&on_disk))),
            None => Location::Private,
        }
    }
}

/// Of several mounts at one path, the last covers the others.
fn mount_of<'a>(path: &Path, mounts: &'a [MountInfo]) -> Option<&'a MountInfo> {
    mounts
        .iter()
        .filter(|mount| path.starts_with(&mount.path))
        .max_by_key(|mount| mount.path.components().count())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the name, the device, the directory of the file system and the path.
    fn mounts(rows: &[[&str; 4]]) -> Vec<MountInfo> {
        let mount = |[name, device, root, path]: &[&str; 4]| MountInfo {
            id: 0,
            parent: 0,
            name: name.into(),
            kind: String::new(),
            device: (*device).to_owned(),
            root: root.into(),
            path: path.into(),
            is_read_only: false,
            receives_mounts: false,
        };
        rows.iter().map(mount).collect()
    }

    #[test]
    fn a_sandbox_has_our_paths_where_it_has_our_mounts() {
        let rows = [["sda1", "8:1", "/", "/"], ["sda1", "8:1", "/data/srv", "/srv"]];
        let view = View::Other { ours: mounts(&rows), theirs: mounts(&rows) };
        assert_eq!(view.locate(Path::new("/srv/a")), Location::Host("/srv/a".into()));
    }

    #[test]
    fn the_paths_of_a_container_are_translated() {
        let view = View::Other {
            ours: mounts(&[
                ["sda1", "8:1", "/", "/"],
                ["sdb1", "8:17", "/", "/srv"],
                ["overlay", "0:9", "/", "/merged"],
            ]),
            theirs: mounts(&[
                ["overlay", "0:9", "/", "/"],
                ["standby-runner:1:1", "0:7", "/var/db", "/data"],
                ["sdb1", "8:17", "/uploads", "/data/files"],
                ["tmpfs", "0:8", "/", "/scratch"],
            ]),
        };
        let locate = |path: &str| view.locate(Path::new(path));

        assert_eq!(locate("/data/table"), Location::Mirrored);
        assert_eq!(locate("/data/files/a"), Location::Host("/srv/uploads/a".into()));
        assert_eq!(locate("/app/db"), Location::Container);
        assert_eq!(locate("/scratch/a"), Location::Private);
    }
}
