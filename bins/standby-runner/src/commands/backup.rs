//! `backup`: has the primary refill a new directory, which so holds the files of one moment.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, anyhow, ensure};
use mirror::{Change, SharedCopy, Tree};
use standby_setup::{HumanBytes, ProgressBar, byte_counter, spinner};

use super::group::{Group, say};
use super::progress;
use crate::config::Config;
use crate::copy::real_path;
use crate::mount_name::mount_name;
use crate::protocol::{self, Call, Order, Reply};
use crate::replica::{BACKUP_TOO_SLOW, Replica, unexpected};

pub(crate) async fn run(config: &Config, dir: &Path, earlier: Option<&Path>) -> anyhow::Result<()> {
    let group = Group::find(config).await?;
    let dir = real_path(dir)?;
    let shown = dir.display();
    ensure!(
        !dir.exists() || dir.read_dir().is_ok_and(|mut all| all.next().is_none()),
        "{shown} is not an empty directory: name a new one, and name an earlier backup in --share-with"
    );
    ensure!(
        mirror::mounts()?.iter().all(|(_, at)| *at != dir),
        "{shown} is a mount point: name a new directory inside it"
    );
    check_is_outside_group(config, &group, &dir)?;
    let earlier = earlier.map(|earlier| open_earlier(config, &group, earlier, &dir)).transpose()?.flatten();

    // It gets its name last, so that half a backup is never taken for a whole one.
    let partial = dir.with_added_extension(format!("partial-{:08x}", rand::random::<u32>()));
    let written = async {
        fs::create_dir_all(&partial)?;
        let tree = Tree::open(&partial)?;
        let received = fill(config, &group, tree.clone(), earlier).await?;

        tree.sync()?;
        fs::rename(&partial, &dir)?;
        tree.sync()?;
        anyhow::Ok(received)
    };
    let written = written.await.inspect_err(|_| drop(fs::remove_dir_all(&partial)));
    let received = HumanBytes(written.with_context(|| format!("no backup was made in {shown}"))?);
    say(format!(
        "{shown} holds the backup, for which {received} were fetched. To restore it, `pause` the service and copy \
         the files back with `exec`, or create a new group from it with `init --from`."
    ))
}

fn check_is_outside_group(config: &Config, group: &Group, dir: &Path) -> anyhow::Result<()> {
    let shown = dir.display();
    let is_mirrored = |(name, at): &(_, PathBuf)| *name == *mount_name(&group.record) && dir.starts_with(at);
    ensure!(
        !mirror::mounts()?.iter().any(is_mirrored),
        "{shown} lies inside the service's own files: name a directory outside"
    );

    let is_in_copy =
        config.state_dir().is_ok_and(|state| state.canonicalize().is_ok_and(|state| dir.starts_with(state)));
    ensure!(!is_in_copy, "{shown} lies inside the state directory: name a directory outside");
    Ok(())
}

/// `None` if it does not exist, so that one line serves a nightly job from its first night on.
fn open_earlier(config: &Config, group: &Group, earlier: &Path, new: &Path) -> anyhow::Result<Option<Tree>> {
    let earlier = real_path(earlier)?;
    let shown = earlier.display();
    if !earlier.try_exists().with_context(|| format!("cannot read {shown}: check --share-with"))? {
        say(format!("{shown} does not exist, so all files are fetched."))?;
        return Ok(None);
    }

    check_is_outside_group(config, group, &earlier)?;
    let state_dir = config.state_dir().ok().and_then(|state| state.canonicalize().ok());
    ensure!(
        state_dir.is_none_or(|state| !state.starts_with(&earlier)),
        "{shown} contains the state directory: name an earlier backup itself in --share-with"
    );
    ensure!(
        !new.starts_with(&earlier),
        "the new backup would lie inside {shown}: name an earlier backup itself in --share-with"
    );
    Ok(Some(Tree::open(&earlier).with_context(|| format!("cannot use {shown} as an earlier backup"))?))
}

/// Returns how many bytes it has received.
async fn fill(config: &Config, group: &Group, tree: Tree, earlier: Option<Tree>) -> anyhow::Result<u64> {
    let shared = match earlier {
        Some(earlier) => Some(link_to(earlier, tree.clone()).await?),
        None => None,
    };

    // Nobody knows in advance how much differs.
    let progress = match shared {
        Some(_) => byte_counter("comparing, and copying what differs"),
        None => progress::over_the_data(config, "copying", 1).await,
    };
    let ((), stream) = group.call_primary(&Call::Backup).await?;
    Ok(Replica::run(tree, stream, move |replica| receive(replica, shared, &progress)).await?)
}

async fn link_to(earlier: Tree, new: Tree) -> anyhow::Result<SharedCopy> {
    let _progress = spinner("linking to the earlier backup");
    let shared = threads::blocking(move || SharedCopy::begin(&earlier, new)).await;

    shared.map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::CrossesDevices => "put both on one file system",
            _ => "run this as root, and keep that backup until this one is done",
        };
        anyhow!("cannot link to the earlier backup's {error}: {advice}")
    })
}

fn receive(mut replica: Replica, mut shared: Option<SharedCopy>, progress: &ProgressBar) -> io::Result<u64> {
    let mut rounds = 0;
    loop {
        let frame = replica.frame().map_err(|error| explain_end(&error, rounds))?;
        match protocol::decode(&frame)? {
            Order::Refill => {}
            Order::Scan(after) => replica.begin_scan(after),
            Order::Checksums => replica.send_checksums(),
            Order::Change { change, .. } => {
                let change = Change::decode(change)?;
                match &mut shared {
                    Some(shared) => shared.apply(&change, &mut replica.applier)?,
                    None => replica.applier.apply(&change)?,
                }
                progress.inc(frame.len() as u64);
            }
            Order::Flush => {
                rounds += 1;
                replica.reply(&Reply::Done).map_err(|error| explain_end(&error, rounds))?;
            }
            Order::Follow(_) => return Ok(progress.position()),
            _ => return Err(unexpected()),
        }
    }
}

/// The primary just hangs up when it gives up, since it cannot tell whether this end knows any other way.
fn explain_end(error: &io::Error, rounds: u32) -> io::Error {
    let advice = if rounds > 1 {
        format!("unless the primary has changed, {BACKUP_TOO_SLOW}")
    } else {
        "see `standby-runner status`, and try again".to_owned()
    };
    io::Error::new(error.kind(), format!("{error}; {advice}"))
}
