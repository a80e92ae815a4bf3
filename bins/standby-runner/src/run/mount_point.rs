//! Checks the directory of `--mount`, and mounts there.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::Failure;
use daemon::state_dir::{StateDir, StateDirError};
use mirror::{Journal, Mount, PendingSync, Source, Tree};
use standby::Position;
use supervise::User;

use super::bare;
use crate::copy::real_path;
use crate::mount_name::PREFIX;
use crate::mount_watchdog::has_main_thread_ended;

/// The time that a killed runner gets to give up its ports and its state directory, once its mount is aborted.
const EXIT_TIME: Duration = Duration::from_millis(300);

/// Returns the real path. Every machine tries a mount at its start, so that none finds out in a failover that it
/// cannot.
pub(super) fn prepare(path: &Path, state_dir: &Path) -> anyhow::Result<PathBuf> {
    let shown = path.display();
    let refused = |why: &str| Failure::configuration(format!("--mount {shown} {why}"));
    clear_leftover(path, state_dir)?;

    let (path, state_dir) = (real_path(path)?, real_path(state_dir)?);
    let is_apart = !path.starts_with(&state_dir) && !state_dir.starts_with(&path);
    ensure!(is_apart, refused("and the state directory lie inside one another: choose separate directories"));
    std::fs::create_dir_all(&path).with_context(|| format!("cannot create the directory {shown}"))?;
    let is_taken =
        mirror::mounts()?.iter().any(|(name, at)| *at == path && name.to_string_lossy().starts_with(PREFIX));
    ensure!(!is_taken, refused("is in use by another runner: stop that one, or choose another directory"));
    let hidden = "is not empty, and the mount would hide its files: move them away; if they are the service's \
                  data, `standby-runner init --from` copies them into the group";
    ensure!(!bare::has_files(&path)?, refused(hidden));
    let nothing = Source::new(Tree::open(&path)?, Journal::new(Position { epoch: 0, number: 0 }), 0, drop);
    nothing.close();
    mount(nothing, &path, PREFIX, None, PendingSync::fail)?;
    Ok(path)
}

/// Whether the last runner was killed together with its watchdog, and is stuck in its mount.
fn is_held_by_killed_runner(state_dir: &Path) -> bool {
    state_dir.exists()
        && matches!(StateDir::open(state_dir), Err(StateDirError::Locked { pid: Some(pid), .. }) if has_main_thread_ended(pid))
}

/// Removes the mount of a runner that was killed.
fn clear_leftover(path: &Path, state_dir: &Path) -> anyhow::Result<()> {
    let shown = path.display();
    if is_held_by_killed_runner(state_dir) {
        tracing::warn!("the last runner was killed and cannot end: aborting its mount at {shown}");
        mirror::abort_mount_at(path, PREFIX)
            .with_context(|| format!("cannot abort it: run `umount -f {shown}`"))?;
        std::thread::sleep(EXIT_TIME);
    }

    let removed = mirror::remove_stale_mount(path);
    if removed.with_context(|| format!("{shown} is a stale mount: run `umount -l {shown}`"))? {
        tracing::warn!("removed the stale mount that a killed runner left at {shown}");
    }
    Ok(())
}

pub(super) fn mount(
    source: Arc<Source>,
    path: &Path,
    name: &str,
    user: Option<&User>,
    on_sync: impl Fn(PendingSync) + Send + Sync + 'static,
) -> anyhow::Result<Mount> {
    if bare::has_files(path).unwrap_or(false) {
        tracing::warn!(
            "something wrote to {} while it was not mounted: those files are hidden now, and in no copy",
            path.display()
        );
    }
    if let Some(user) = user {
        source.give_if_empty(user.uid, user.gid).context("cannot give the empty data directory to --user")?;
    }
    Mount::new(source, path, name, on_sync).map_err(|error| {
        let advice = match std::fs::File::options().read(true).write(true).open("/dev/fuse") {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                "there is no /dev/fuse: run `modprobe fuse`, or give the container `--device /dev/fuse`"
            }
            Err(_) => "this process may not open /dev/fuse: run it as root, check the device's mode, or give the container `--device /dev/fuse`",
            Ok(_) => {
                "it takes the right to mount: run as root, give the container `--cap-add SYS_ADMIN`, or install \
                 fusermount3 (the package fuse3)"
            }
        };
        Failure::configuration(format!("cannot mount {} ({}); {advice}", path.display(), error.to_string().trim())).into()
    })
}
