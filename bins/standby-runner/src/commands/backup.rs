//! `backup`: has the primary refill a new directory, which so holds the files of one moment.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use daemon::Failure;
use daemon::settings::{Values, key};
use mirror::{Change, RelativePath, Tree};
use safe_path::real_path;
use standby::Position;
use standby_backup::Draft;
use standby_setup::{HumanBytes, ProgressBar, byte_counter, spinner};

use super::backup_index::{self, Entry};
use super::group::{Group, say};
use super::progress;
use crate::backup::orders::{Orders, Refilled};
use crate::config::Config;
use crate::mount_name::mount_name;
use crate::peer::Keys;
use crate::protocol::{self, Call, Feed, Order, unix_time};
use crate::replica::{BACKUP_TOO_SLOW, unexpected};

/// A backup of which the new one shares the unchanged files.
struct Earlier {
    path: PathBuf,
    tree: Tree,
}

pub(crate) async fn run(config: &Config, values: &Values, dir: &Path) -> anyhow::Result<()> {
    let of_follower = [key!("machines"), key!("keep-changes"), key!("keep-days"), key!("copy-every")];
    ensure!(
        !values.switch(key!("follow")) && !of_follower.into_iter().any(|key| values.is_set(key)),
        Failure::usage(
            "--machine, --keep-changes, --keep-days and --copy-every need the flag --follow: add it, or leave them out"
        )
    );

    let earlier = values.opt_path(key!("share-with"));
    // A backup is what an upgrade begins with.
    let group = Group::find_unchecked(config).await?;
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
    let earlier = earlier.map(|earlier| open_earlier(config, &group, &earlier, &dir)).transpose()?.flatten();

    standby_backup::create_parent(&dir, relies_on_parents(&group).await?)?;

    // It gets its name last, so that half a backup is never taken for a whole one.
    let partial = dir.with_added_extension(format!("partial-{:08x}", rand::random::<u32>()));
    let written = async {
        let tree = Tree::of(&safe_path::Entry::at(&partial)?.create_private_directory()?)?;
        let (received, entry) = fill(config, &group, tree.clone(), earlier).await?;

        tree.sync()?;
        safe_path::Entry::at(&partial)?.replace(&safe_path::Entry::at(&dir)?)?;
        tree.sync()?;

        // Without it, the next backup only takes longer.
        if let Err(error) = backup_index::add(&dir, &tree, entry) {
            tracing::warn!(%error, "cannot save this backup's position, so the next one compares all files");
        }
        anyhow::Ok(received)
    };
    let written = written
        .await
        .inspect_err(|_| drop(safe_path::Entry::at(&partial).and_then(|partial| partial.remove())));
    let received = HumanBytes(written.with_context(|| format!("no backup was made in {shown}"))?);
    say(format!(
        "{shown} holds the backup, for which {received} were fetched. To restore it, `pause` the service and copy \
         the files back with `exec`, or create a new group from it with `init --from`."
    ))
}

async fn relies_on_parents(group: &Group) -> anyhow::Result<bool> {
    // That is all that version 0.6 says to a call which it does not know.
    let is_unknown_call = |error: &anyhow::Error| {
        error
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::ConnectionAborted)
    };

    match group.call_primary(&Call::ReliesOnParents).await {
        Err(error) if is_unknown_call(&error) => Ok(false),
        answer => Ok(answer?.0),
    }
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
fn open_earlier(
    config: &Config,
    group: &Group,
    earlier: &Path,
    new: &Path,
) -> anyhow::Result<Option<Earlier>> {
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
    let tree = Tree::open(&earlier).with_context(|| format!("cannot use {shown} as an earlier backup"))?;
    Ok(Some(Earlier { path: earlier, tree }))
}

/// Returns how many bytes it has received, and what the index should say of the new backup.
async fn fill(
    config: &Config,
    group: &Group,
    tree: Tree,
    earlier: Option<Earlier>,
) -> anyhow::Result<(u64, Entry)> {
    let id = group.record.group;
    let known = earlier.as_ref().and_then(|earlier| backup_index::find(&earlier.path, &earlier.tree, id));

    let (mut draft, progress) = match earlier {
        // Nobody knows in advance how much differs.
        Some(earlier) => {
            (link_to(earlier.tree, tree).await?, byte_counter("comparing, and copying what differs"))
        }
        None => (Draft::of_its_own(tree), progress::over_the_data(config, "copying", 1).await),
    };
    if let Some(known) = known {
        draft.set_position(known.position);
    }

    let keys = group.keys.clone();
    let primary = group.primary()?.to_owned();
    let mut target = Target { draft, progress };
    threads::blocking(move || {
        let position = receive(&keys, &primary, id, &mut target)?;
        let compared = known.map_or_else(unix_time, |known| known.compared);
        Ok((target.progress.position(), Entry { group: id, position, compared }))
    })
    .await
}

async fn link_to(earlier: Tree, new: Tree) -> anyhow::Result<Draft> {
    let _progress = spinner("linking to the earlier backup");
    let draft = threads::blocking(move || Draft::sharing(&earlier, new)).await;

    draft.map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::CrossesDevices => "put both on one file system",
            _ => "run this as root, and keep that backup until this one is done",
        };
        anyhow!("cannot link to the earlier backup's {error}: {advice}")
    })
}

struct Target {
    draft: Draft,
    progress: ProgressBar,
}

impl Refilled for Target {
    fn draft(&mut self) -> io::Result<&mut Draft> {
        Ok(&mut self.draft)
    }

    fn apply(&mut self, encoded: &[u8]) -> io::Result<()> {
        self.progress.inc(encoded.len() as u64);
        self.draft.refill(&Change::decode(encoded)?)
    }

    /// The earlier backup keeps its version.
    fn keep(&mut self, _: &RelativePath) -> io::Result<()> {
        Ok(())
    }
}

fn receive(keys: &Keys, primary: &str, group: standby::Id, target: &mut Target) -> anyhow::Result<Position> {
    let asked =
        Orders::ask_for(Feed::OneCopy, keys, primary, group).and_then(|orders| orders.ok_or_else(unexpected));
    let mut orders = asked.with_context(|| format!("cannot get the files from the primary {primary}"))?;

    let last = orders.take_refill(target).map_err(|error| match error.kind() {
        io::ErrorKind::ConnectionAborted => explain_end(&error, orders.rounds),
        _ => error,
    })?;
    match protocol::decode(&last)? {
        Order::Follow(position) => Ok(position),
        _ => Err(unexpected().into()),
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
