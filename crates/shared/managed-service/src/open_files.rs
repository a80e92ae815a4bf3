//! What processes have open, as `/proc` shows it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirEntry};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::sockets;

/// The files and sockets of some processes at one moment.
#[derive(Debug, Default)]
pub struct OpenFiles {
    /// For each pid, the paths that it has open for writing, as that process sees them. Standard output and standard
    /// error are left out, since they are logs.
    pub written: BTreeMap<i32, BTreeSet<PathBuf>>,
    /// The inodes by which the tables of [`sockets`] know their sockets.
    pub socket_inodes: BTreeSet<u64>,
}

impl OpenFiles {
    /// Looks at up to `most_descriptors` descriptors in all. A process that has ended has none.
    pub fn of(pids: &[i32], most_descriptors: usize) -> Self {
        let mut open = Self::default();
        let descriptors = pids.iter().flat_map(|&pid| descriptors_of(pid).map(move |entry| (pid, entry)));

        for (pid, descriptor) in descriptors.take(most_descriptors) {
            let Ok(target) = fs::read_link(descriptor.path()) else { continue };
            open.socket_inodes.extend(sockets::inode_in_link(&target));

            if target.is_absolute() && is_written(&descriptor) && !is_output(&descriptor) {
                open.written.entry(pid).or_default().insert(target);
            }
        }
        open
    }
}

fn descriptors_of(pid: i32) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten()
}

/// The mode of the link in `/proc` tells how the file was opened.
fn is_written(descriptor: &DirEntry) -> bool {
    descriptor.metadata().is_ok_and(|link| link.permissions().mode() & 0o200 != 0)
}

fn is_output(descriptor: &DirEntry) -> bool {
    ["1", "2"].iter().any(|number| descriptor.file_name() == *number)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use testkit::{Program, TempDir, eventually};

    use super::*;

    #[tokio::test]
    async fn files_that_are_only_read_or_take_the_output_do_not_count_as_written() {
        let directory = TempDir::new();
        directory.write("settings", "");
        let script = "exec >output 2>errors 3<settings 4>data; mkdir ready; exec sleep 60";
        let service = Program::new("sh").args(["-c", script]).folder(&*directory).start();
        let is_ready = async || directory.join("ready").exists().then_some(());
        eventually("the files to be open", Duration::from_secs(20), is_ready).await;

        let pid = i32::try_from(service.pid()).unwrap();
        let data = directory.join("data").canonicalize().unwrap();
        assert_eq!(OpenFiles::of(&[pid], 100).written[&pid], [data].into());
        assert!(OpenFiles::of(&[pid], 4).written.is_empty());
    }
}
