//! Tries whether a file system keeps what a backup needs. Some accept any owner and mode, and forget them in silence.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, bail};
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
