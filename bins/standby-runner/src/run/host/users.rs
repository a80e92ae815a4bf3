//! Finds a process that uses a directory. It would go on below a mount that covers that directory. All of it blocks.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use proc_info::Process;
use terminal_text::word;

use super::processes::{MOST_DESCRIPTORS, Processes, View};

/// Fails if a process has something in this directory open or mapped, or stands in it. The runner's own do not count,
/// and neither do those of the `service`, which is going to be restarted.
pub(crate) fn check_has_no_user(directory: &Path, service: Option<&Processes>) -> anyhow::Result<()> {
    let runner = std::process::id().cast_signed();
    let is_ours = |pid: i32| {
        pid == runner
            || supervise::is_descendant_of(pid, runner)
            || service.is_some_and(|service| service.contains(pid))
    };

    for pid in proc_info::pids()? {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let Some(used) = used_by(pid, &process, directory).filter(|_| !is_ours(pid)) else { continue };

        bail!(
            "process {pid} ({}) uses {}, and is no part of the service: stop it, or have it leave {}",
            Process::Pid(pid).name(),
            word(used),
            word(directory)
        );
    }
    Ok(())
}

fn used_by(pid: i32, process: &Path, directory: &Path) -> Option<PathBuf> {
    let descriptors = process.join("fd").read_dir().into_iter().flatten().flatten().take(MOST_DESCRIPTORS);
    let mappings =
        process.join("map_files").read_dir().into_iter().flatten().flatten().take(MOST_DESCRIPTORS);
    let mut links = descriptors.chain(mappings).map(|entry| entry.path()).chain([process.join("cwd")]);

    let view = View::of(pid)?;
    links.find_map(|link| {
        view.find_in(directory, &link.read_link().ok()?).filter(|path| is_same_file(&link, path))
    })
}

/// It is not if it has been deleted.
fn is_same_file(link: &Path, path: &Path) -> bool {
    let identity = |file: fs::Metadata| (file.dev(), file.ino());
    link.metadata().is_ok_and(|used| path.symlink_metadata().is_ok_and(|own| identity(own) == identity(used)))
}
