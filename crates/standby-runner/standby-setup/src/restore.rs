//! Puts the group's data back into the service's own directories. Each step can be repeated after a crash.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context;
use managed_service::{Tool, sync_file_system};

use crate::home::remove_tree;

/// Where a copy across file systems is made, and where its source goes before it is deleted.
const UNFINISHED: &str = ".standby-runner-unfinished";

/// The same directory below another top.
pub(crate) fn below(top: &Path, directory: &Path) -> PathBuf {
    top.join(directory.strip_prefix("/").unwrap_or(directory))
}

/// Moves what is in a directory into another, which also gets its owner and mode. The directories themselves stay,
/// since either may be a mount point.
pub(crate) fn move_content(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.exists() {
        return Ok(());
    }

    let moved = || {
        fs::create_dir_all(to)?;
        remove_tree(&from.join(UNFINISHED))?;
        let names = from
            .read_dir()?
            .map(|entry| entry.map(|entry| entry.file_name()))
            .collect::<Result<Vec<_>, _>>()?;
        for name in names.iter().filter(|name| *name != "lost+found") {
            move_entry(&from.join(name), &to.join(name))?;
        }

        // With the directory empty, this copies only its attributes.
        copy(&from.join("."), to)?;
        sync_file_system(from)?;
        sync_file_system(to)
    };
    moved().with_context(|| format!("cannot move the files of {} to {}", from.display(), to.display()))
}

fn move_entry(from: &Path, to: &Path) -> anyhow::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == ErrorKind::CrossesDevices => {}
        renamed => return Ok(renamed?),
    }

    // It gets its name only when it is whole, so one that has its name is from an attempt that came that far.
    if to.symlink_metadata().is_err() {
        let unfinished = to.with_file_name(UNFINISHED);
        remove_tree(&unfinished)?;
        copy(from, &unfinished)?;
        sync_file_system(to.parent().unwrap_or(to))?;
        fs::rename(unfinished, to)?;
        sync_file_system(to.parent().unwrap_or(to))?;
    }

    let discarded = from.with_file_name(UNFINISHED);
    fs::rename(from, &discarded)?;
    remove_tree(&discarded)
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let paths = [from, to].map(|path| path.display().to_string());
    Tool::new("cp")
        .with(["--archive", "--no-target-directory", "--"])
        .with(paths)
        .output_without_timeout()
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use testkit::{Snapshot, TempDir, snapshot};

    use super::*;

    /// Moving its entries changes the time of the directory itself.
    fn below_top(top: &Path) -> Snapshot {
        let mut files = snapshot(top);
        files.0.remove(Path::new("."));
        files
    }

    #[test]
    fn a_move_can_be_repeated_also_across_file_systems() {
        let other_file_system = Path::new("/dev/shm").join(format!("restore-test-{}", std::process::id()));
        let near = TempDir::new();

        for to in [near.join("to"), other_file_system] {
            let from = TempDir::new();
            fs::create_dir(from.join("a")).unwrap();
            from.write("a/file", "1");
            from.write("b", "2");
            fs::set_permissions(&*from, fs::Permissions::from_mode(0o750)).unwrap();
            let before = below_top(&from);

            move_content(&from, &to).unwrap();
            move_content(&from, &to).unwrap();
            assert_eq!((below_top(&to), to.metadata().unwrap().mode() & 0o777), (before, 0o750));
            assert_eq!(from.read_dir().unwrap().count(), 0);
            remove_tree(&to).unwrap();
        }
    }
}
