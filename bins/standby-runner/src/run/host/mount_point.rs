//! Checks the directories that the service's files are to cover, and mounts there.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::Failure;
use daemon::state_dir::{StateDir, StateDirError};
use mirror::{Journal, Mount, PendingCall, Source, Tree};
use safe_path::{Handle, real_path};
use service_needs::PRIVATE_MOUNTS;
use standby::Position;
use supervise::User;
use terminal_text::word;

use super::bare;
use crate::layout::{self, Directory, Layout};
use crate::mount_name::{PREFIX, is_ours};
use crate::mount_watchdog::has_main_thread_ended;

/// The time that a killed runner gets to give up its ports and its state directory, once its mount is aborted.
const EXIT_TIME: Duration = Duration::from_millis(300);
const NOT_APART: &str = "and the state directory lie inside one another: choose separate directories";
const TAKEN: &str = "is in use by another runner: stop that one, or choose another directory";

/// Returns the layout with its real paths.
pub(crate) fn prepare(layout: &Layout, state_dir: &Path) -> anyhow::Result<Layout> {
    let resolve = |directory: &Directory| resolve_directory(directory, state_dir);
    let directories = layout.directories.iter().map(resolve).collect::<anyhow::Result<Vec<_>>>()?;
    layout::check_apart(&directories)
        .map_err(|problem| Failure::configuration(format!("--dir {problem}")))?;

    if layout.has_directories() {
        let needs_root = "--dir makes bind mounts: run as root, or use --mount for a single directory";
        ensure!(rustix::process::geteuid().is_root(), Failure::configuration(needs_root));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(PRIVATE_MOUNTS)
            .with_context(|| format!("cannot create {PRIVATE_MOUNTS}"))?;
    }
    Ok(layout.at(prepare_mount(&layout.mount, state_dir)?, directories))
}

/// Unlike a mount point it may have files of its own, such as those of its package. They stay, and are covered.
pub(crate) fn resolve_directory(directory: &Directory, state_dir: &Path) -> anyhow::Result<Directory> {
    let refused = |why: &str| Failure::configuration(format!("--dir {} {why}", directory.name().display()));
    let place = real_path(&directory.place)?;

    ensure!(are_apart(&place, &real_path(state_dir)?), refused(NOT_APART));
    ensure!(place.is_dir() || !place.exists(), refused("is a file: name its directory"));
    ensure!(!is_taken(&place)?, refused(TAKEN));
    Ok(Directory { place, ..directory.clone() })
}

fn are_apart(one: &Path, other: &Path) -> bool {
    !one.starts_with(other) && !other.starts_with(one)
}

fn is_taken(path: &Path) -> anyhow::Result<bool> {
    let table = mirror::mounts_of("self")?;
    Ok(table.iter().any(|mount| mount.path == path && is_ours(mount) && !mirror::is_covered(mount, &table)))
}

/// Returns the real path. Every machine tries a mount at its start, so that none finds out in a failover that it
/// cannot.
fn prepare_mount(path: &Path, state_dir: &Path) -> anyhow::Result<PathBuf> {
    let shown = path.display();
    let refused = |why: &str| Failure::configuration(format!("--mount {shown} {why}"));

    let path = real_path(path)?;
    ensure!(are_apart(&path, &real_path(state_dir)?), refused(NOT_APART));
    Handle::create_directories(&path, 0o777)
        .with_context(|| format!("cannot create the directory {shown}"))?;
    ensure!(!is_taken(&path)?, refused(TAKEN));
    let hidden = "is not empty, and the mount would hide its files: move them away; if they are the service's \
                  data, `standby-runner init --from` copies them into the group";
    ensure!(!bare::has_files(&path)?, refused(hidden));
    let nothing = Source::new(
        Tree::open(&path)?,
        Journal::new(Position { epoch: 0, number: 0 }),
        Arc::default(),
        0,
        drop,
    );
    nothing.close();
    mount(nothing, &path, PREFIX, None, drop)?;
    Ok(path)
}

/// Whether the last runner was killed together with its watchdog, and is stuck in its mount.
fn is_held_by_killed_runner(state_dir: &Path) -> bool {
    state_dir.exists()
        && matches!(StateDir::open(state_dir), Err(StateDirError::Locked { pid: Some(pid), .. }) if has_main_thread_ended(pid))
}

/// Removes the mounts of a runner that was killed.
pub(crate) fn clear_leftovers(layout: &Layout, state_dir: &Path) -> anyhow::Result<()> {
    let path = &layout.mount;
    let shown = word(path);
    if is_held_by_killed_runner(state_dir) {
        tracing::warn!("the last runner was killed and cannot end: aborting its mount at {shown}");
        mirror::abort_mount_at(path, PREFIX)
            .with_context(|| format!("cannot abort it: run `umount -f {shown}`"))?;
        std::thread::sleep(EXIT_TIME);
    }

    remove_stale_mount(path)?;
    layout.directories.iter().try_for_each(|directory| remove_stale_mount(&directory.place))
}

pub(crate) fn remove_stale_mount(path: &Path) -> anyhow::Result<()> {
    let shown = word(path);
    let removed = mirror::remove_stale_mount(path);
    if removed.with_context(|| format!("{shown} is a stale mount: run `umount -l {shown}`"))? {
        tracing::warn!("removed the stale mount that a killed runner left at {shown}");
    }
    Ok(())
}

pub(crate) fn mount(
    source: Arc<Source>,
    path: &Path,
    name: &str,
    user: Option<&User>,
    on_call: impl Fn(PendingCall) + Send + Sync + 'static,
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
    Mount::new(source, path, name, on_call).map_err(|error| {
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

/// Binds each directory that the copy in `data` has to its place. It can be repeated.
pub(crate) fn show_directories(mount: &Mount, layout: &Layout, data: &Path) -> anyhow::Result<()> {
    for directory in layout.directories.iter().filter(|directory| data.join(&directory.in_copy).is_dir()) {
        let shown = directory
            .create_like(data, Path::new("/"))
            .and_then(|()| mount.show(&directory.in_copy, &directory.place));
        shown.with_context(|| format!("cannot mount {}", directory.place.display()))?;
    }
    Ok(())
}
