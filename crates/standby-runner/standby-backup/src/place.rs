//! Whether a place will do for a copy. Some file systems accept any owner and mode, and forget them in silence.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, bail, ensure};
use daemon::private::Audience;
use rustix::io::Errno;
use safe_path::{Entry, Handle};

const MODES: [u32; 2] = [0o640, 0o4751];
const OWNER: (u32, u32) = (4321, 1234);

/// Fails unless the file system on which this directory is, or would be, can hold a backup. It leaves nothing behind.
///
/// # Errors
/// What it would lose.
pub fn check_file_system(directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let nearest = Handle::nearest_directory(directory).with_context(|| format!("cannot use {shown}"))?;
    let trial = nearest.entry(format!(".standby-runner-trial-{}", std::process::id()));

    let lost = first_loss(&trial);
    let _ = trial.remove();

    match lost.with_context(|| format!("cannot write to {shown}"))? {
        None => Ok(()),
        Some(what) => bail!(
            "the file system of {shown} would lose {what}: name a directory on one such as ext4, XFS or Btrfs"
        ),
    }
}

/// Creates the directories above a plain copy, whose path has no links.
///
/// Files that [rely on their parents](crate::Description::relies_on_parents) get a private one. The copy's own top
/// cannot be closed instead, since `rsync -a` would give that mode to the service's directory.
///
/// # Errors
/// Also if those files would be open to other users there.
pub fn create_parent(copy: &Path, relies_on_parents: bool) -> anyhow::Result<Handle> {
    let parent = copy.parent().unwrap_or(copy);
    let mode = if relies_on_parents { 0o700 } else { 0o777 };
    let created = Handle::create_directories(parent, mode)
        .with_context(|| format!("cannot create {}", parent.display()))?;

    ensure!(
        !relies_on_parents || Audience::of(parent.ancestors()) == Audience::Owner,
        "other users could read the service's files in {}, since only the directories above them keep those out on the \
         server: name a directory inside one that has mode 0700 or does not exist yet, such as {}",
        copy.display(),
        parent.join("private").join(copy.file_name().unwrap_or_default()).display()
    );
    Ok(created)
}

fn first_loss(trial: &Entry) -> io::Result<Option<&'static str>> {
    let directory = match trial.create_private_directory() {
        // Only a file system that gives every file to one user fails without an error of the kernel.
        Err(error) if error.raw_os_error().is_none() => return Ok(Some("the owners of files")),
        created => created?,
    };
    let file = directory.entry("file").create_file(&[])?;

    let link = || fs::hard_link(directory.entry("file").alias(), directory.entry("link").alias());
    let trials = [
        ("the owners of files", keeps_owner(&file)),
        ("the modes of files", MODES.into_iter().all(|mode| keeps_mode(&file, mode))),
        ("hard links", link().is_ok()),
        ("symbolic links", directory.entry("symbolic").create_link("file".as_ref()).is_ok()),
        ("names that differ only in case", directory.entry("FILE").metadata().is_err()),
    ];
    Ok(trials.into_iter().find(|(_, is_kept)| !is_kept).map(|(what, _)| what))
}

/// Only root can try that, and in a user namespace only with the ids that it has.
fn keeps_owner(file: &Handle) -> bool {
    match file.set_owner(Some(OWNER.0), Some(OWNER.1)) {
        Ok(()) => file.metadata().is_ok_and(|found| (found.uid(), found.gid()) == OWNER),
        Err(error) => {
            !rustix::process::geteuid().is_root() || Errno::from_io_error(&error) == Some(Errno::INVAL)
        }
    }
}

fn keeps_mode(file: &Handle, mode: u32) -> bool {
    file.set_mode(mode).is_ok() && file.metadata().is_ok_and(|found| found.mode() & 0o7777 == mode)
}
