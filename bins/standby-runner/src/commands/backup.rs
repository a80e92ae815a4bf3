//! `backup`: has the primary refill a new directory, which so holds the files of one moment.

use std::path::Path;
use std::{fs, io};

use anyhow::{Context, ensure};
use mirror::{Change, Tree};
use standby_setup::ProgressBar;

use super::group::{Group, say};
use super::progress;
use crate::config::Config;
use crate::mount_name::mount_name;
use crate::protocol::{self, Call, Order, Reply};
use crate::replica::{BACKUP_TOO_SLOW, Replica, unexpected};

pub(crate) async fn run(config: &Config, dir: &Path) -> anyhow::Result<()> {
    let (group, dir) = (Group::find(config).await?, crate::copy::real_path(dir)?);
    let shown = dir.display();
    ensure!(
        !dir.exists() || dir.read_dir().is_ok_and(|mut all| all.next().is_none()),
        "{shown} is not an empty directory: name a new one"
    );
    for (name, at) in mirror::mounts()? {
        ensure!(at != dir, "{shown} is a mount point: name a new directory inside it");
        let is_mirrored = name == *mount_name(&group.record) && dir.starts_with(at);
        ensure!(!is_mirrored, "{shown} lies inside the service's own files: name a directory outside");
    }
    let is_in_copy =
        config.state_dir().is_ok_and(|state| state.canonicalize().is_ok_and(|state| dir.starts_with(state)));
    ensure!(!is_in_copy, "{shown} lies inside the state directory: name a directory outside");

    let progress = progress::over_the_data(config, "copying", 1).await;
    let ((), stream) = group.call_primary(&Call::Backup).await?;
    // It gets its name last, so that half a backup is never taken for a whole one.
    let partial = dir.with_added_extension(format!("partial-{:08x}", rand::random::<u32>()));
    let written = async {
        fs::create_dir_all(&partial)?;
        let tree = Tree::open(&partial)?;
        Replica::run(tree.clone(), stream, move |replica| receive(replica, &progress)).await?;
        tree.sync()?;
        fs::rename(&partial, &dir)?;
        tree.sync()
    };
    let written = written.await.inspect_err(|_| drop(fs::remove_dir_all(&partial)));
    written.with_context(|| format!("no backup was made in {shown}"))?;
    say(format!("{shown} holds the backup. `standby-runner init --from` restores it."))
}

fn receive(mut replica: Replica, progress: &ProgressBar) -> io::Result<()> {
    let mut rounds = 0;
    loop {
        let frame = replica.frame().map_err(|error| explain_end(&error, rounds))?;
        match protocol::decode(&frame)? {
            Order::Refill => {}
            Order::Scan(after) => replica.begin_scan(after),
            Order::Checksums => replica.send_checksums(),
            Order::Change { change, .. } => {
                replica.applier.apply(&Change::decode(change)?)?;
                progress.inc(frame.len() as u64);
            }
            Order::Flush => {
                rounds += 1;
                replica.reply(&Reply::Done).map_err(|error| explain_end(&error, rounds))?;
            }
            Order::Follow(_) => return Ok(()),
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
