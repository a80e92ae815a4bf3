//! Copies a directory of this machine into the mirror, for `protect`.
//!
//! The copy grows in a [stage](STAGE) while the service runs, and is completed while it is stopped. One rename then
//! gives it its place. That reaches the standbys like any change, so every copy has all of the directory or nothing,
//! and an attempt that is interrupted leaves the service on this machine's own.

use std::convert::Infallible;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, anyhow, ensure};
use mirror::{LiveCopy, Tree};

use crate::copy::DATA;
use crate::layout::{Directory, STAGE};
use crate::run::host::mount_point;
use crate::run::state::node::Node;
use crate::run::state::term::Term;

const NO_LONGER_PRIMARY: &str = "it has stopped being the primary";
/// The times of files lag behind the clock by up to this much.
const COARSEST_TICK: Duration = Duration::from_secs(2);

/// Returns when the standbys have the directory.
pub(crate) async fn adopt(node: &Arc<Node>, term: &Arc<Term>, name: &Path) -> anyhow::Result<()> {
    // An earlier call goes on although its command was interrupted.
    let _adopting = term.adopting.lock().await;
    ensure!(node.amendments().directories.contains(name), "the group's record does not have that directory");
    let directory = Directory::parse(&name.to_string_lossy()).map_err(anyhow::Error::msg)?;

    if !node.layout().contains(name) {
        let stage = Arc::new(Stage::open(node, term).await?);
        let copied = copy_in(node, term, &stage, directory).await;
        let cleared = threads::blocking(move || stage.clear()).await;
        copied.and(cleared.context("cannot remove what is left of the copy"))?;
    }
    Ok(node.replicated(term).await?)
}

/// The last primary may have been lost in the middle of a copy.
pub(crate) async fn clear_leftovers(node: &Arc<Node>, term: &Arc<Term>) -> Infallible {
    let has_directories = node.layout().has_directories();
    if has_directories && node.on_disk(|copy| copy.path().join(DATA).join(STAGE).exists()).await {
        while node.service().is_none() {
            tokio::time::sleep(standby::SILENCE).await;
        }

        let _adopting = term.adopting.lock().await;
        let clear = async {
            let stage = Stage::open(node, term).await?;
            anyhow::Ok(threads::blocking(move || stage.clear()).await?)
        };
        if let Err(error) = clear.await {
            tracing::warn!(
                "cannot remove {STAGE}, which an interrupted `protect` has left in the copy: {error:#}"
            );
        }
    }
    std::future::pending().await
}

async fn copy_in(
    node: &Arc<Node>,
    term: &Term,
    stage: &Arc<Stage>,
    directory: Directory,
) -> anyhow::Result<()> {
    tracing::info!("copying {} into the mirror", directory.place.display());
    let first_stage = stage.clone();
    let first_directory = directory.clone();
    let (copy, synced_until) = threads::blocking(move || first_stage.begin(&first_directory)).await?;

    term.is_turn_wanted.send_replace(true);
    let turn = node.unless(|plan| plan.resign.is_some(), term.turn.lock()).await;
    term.is_turn_wanted.send_replace(false);
    let _service_is_stopped = turn.context(NO_LONGER_PRIMARY)?;

    let node = node.clone();
    let stage = stage.clone();
    let mount = term.mounted.get().cloned().unwrap_or_default();
    threads::blocking(move || {
        copy.finish()?;
        stage.sync_changes_since(synced_until)?;
        stage.put_in_place(&directory)?;

        // Not only at the next start: during a pause, a command of `exec` may use the directory before that.
        let layout = node.installation.update_layout(&node.amendments());
        let mount = mount.upgrade().context(NO_LONGER_PRIMARY)?;
        mount_point::show_directories(&mount, &layout, &node.copy.path().join(DATA))
    })
    .await
}

/// Goes by a descriptor of the mount. A path could lead to the bare directory, or to the mount of a later term.
struct Stage {
    mount: File,
}

impl Stage {
    async fn open(node: &Node, term: &Term) -> anyhow::Result<Self> {
        let path = node.layout().mount.clone();
        ensure!(term.is_mounted(), "its files are not mounted yet");
        let mount = threads::blocking(move || File::open(path)).await?;

        term.is_mounted().then_some(Self { mount }).ok_or_else(|| anyhow!(NO_LONGER_PRIMARY))
    }

    fn top_of_copy(&self) -> PathBuf {
        Path::new("/proc/self/fd").join(self.mount.as_raw_fd().to_string())
    }

    fn path(&self) -> PathBuf {
        self.top_of_copy().join(STAGE)
    }

    fn clear(&self) -> io::Result<()> {
        match fs::remove_dir_all(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Also returns a time before which all changes of the stage are on the disks.
    fn begin(&self, directory: &Directory) -> io::Result<(LiveCopy, SystemTime)> {
        self.clear()?;
        fs::create_dir(self.path())?;
        directory.create_like(Path::new("/"), &self.path())?;

        let target = Tree::open(&self.path().join(&directory.in_copy))?;
        let copy = LiveCopy::begin(Tree::open(&directory.place)?, target, &|_| {})?;

        let copied = SystemTime::now() - COARSEST_TICK;
        self.sync_changes_since(UNIX_EPOCH)?;
        Ok((copy, copied))
    }

    /// The service has synced the originals, and must not lose them in a power cut. Only the sync of a file reaches the
    /// standbys, and that of a whole file system does not.
    fn sync_changes_since(&self, since: SystemTime) -> io::Result<()> {
        let seconds = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();

        let mut pending = vec![self.path()];
        while let Some(path) = pending.pop() {
            let file = path.symlink_metadata()?;
            if file.is_dir() {
                for entry in path.read_dir()? {
                    pending.push(entry?.path());
                }
            }
            if (file.is_dir() || file.is_file()) && file.ctime() >= seconds {
                File::open(&path)?.sync_all()?;
            }
        }
        Ok(())
    }

    /// It takes along those of its parents that the copy lacks, since they too may only be there with it.
    fn put_in_place(&self, directory: &Directory) -> io::Result<()> {
        let is_missing = |path: &&Path| !self.top_of_copy().join(path).exists();
        let highest = directory.in_copy.ancestors().take_while(is_missing).last();
        let highest = highest.ok_or_else(|| io::Error::other("the copy has it already"))?;

        let place = self.top_of_copy().join(highest);
        fs::rename(self.path().join(highest), &place)?;
        File::open(place.parent().unwrap_or(&place))?.sync_all()
    }
}
