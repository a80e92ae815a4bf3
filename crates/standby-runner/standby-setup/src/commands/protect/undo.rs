//! `protect --undo` and `ignore --undo`. A directory leaves the mirror with its data, which the primary keeps.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use standby::Amendments;
use terminal_text::{operand, word};

use super::group::RunningGroup;
use crate::data::restore::{Method, Restore};
use crate::data::state_dir::unused_sibling;
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::settings::DATA;

/// Takes these out of the group, and asks first if one is a directory with data.
///
/// # Errors
/// If the group does not have them, or a step has failed. This can be repeated.
pub fn unprotect(host: &Host, group: &mut dyn RunningGroup, unwanted: &Amendments) -> anyhow::Result<()> {
    let before = group.amendments()?;
    let mirrored =
        if unwanted.directories.is_empty() { Vec::new() } else { host.retry(|| group.mirrored())? };
    check(unwanted, &before, &mirrored)?;

    let with_data: Vec<&PathBuf> = unwanted.directories.iter().filter(|one| mirrored.contains(one)).collect();
    if !with_data.is_empty() {
        host.say_list(
            &format!(
                "These directories will no longer be mirrored. Only {} keeps their data, so the service does not find \
                 it after a failover. The service is stopped while each is copied:",
                group.machines()?.primary
            ),
            with_data.iter().map(|directory| directory.display()),
        );
        host.operator.confirm()?;
    }
    for directory in with_data {
        release(host, group, directory).context("`protect --undo` is not complete, and can be run again")?;
    }

    group.amend(&|amendments| amendments.remove(unwanted))?;
    for unit in &unwanted.units {
        host.say(format!(
            "{unit} keeps the runner's drop-in on each machine. `systemctl cat {}` shows how to remove that.",
            operand(unit)
        ));
    }
    Ok(())
}

fn check(unwanted: &Amendments, amendments: &Amendments, mirrored: &[PathBuf]) -> anyhow::Result<()> {
    ensure!(
        unwanted.directories.is_empty() || !mirrored.is_empty(),
        "a group with `mount` has only that directory, so none can be taken out"
    );

    // The record may still name one that an interrupted command has not added, or has released.
    let is_known =
        |directory: &&PathBuf| mirrored.contains(directory) || amendments.directories.contains(*directory);
    if let Some(unknown) = unwanted.directories.iter().find(|directory| !is_known(directory)) {
        let known: Vec<String> = mirrored.iter().map(word).collect();
        bail!("{} is not one of the group's directories: those are {}", word(unknown), known.join(", "));
    }

    if !amendments.ignored.is_empty() && !unwanted.ignored.is_subset(&amendments.ignored) {
        let known: Vec<String> = amendments.ignored.iter().map(word).collect();
        bail!("that is not one of the names that were given to `ignore`: those are {}", known.join(", "));
    }

    let mut rest = amendments.clone();
    rest.remove(unwanted);
    ensure!(
        rest != *amendments || !unwanted.directories.is_empty(),
        "no `protect` or `ignore` has added that: if `setup` has, remove it from the group's file in /etc/standby-runner on each machine"
    );
    ensure!(
        mirrored.is_empty() || mirrored.iter().any(|directory| !unwanted.directories.contains(directory)),
        "a group needs one directory: to end the group, run `standby-runner leave` on each machine"
    );
    Ok(())
}

/// Has the primary take a directory out of the mirror, and says where its data is.
pub(super) fn release(host: &Host, group: &mut dyn RunningGroup, directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let primary = group.machines()?.primary;
    group.amend(&|amendments| amendments.permit_release(directory))?;
    let progress = spinner(&format!("copying {shown} out of the mirror"));

    let aside = match group.release(&primary, directory) {
        Ok(aside) => aside,
        // The primary may have been lost just after the standbys removed the directory.
        Err(_) if host.retry(|| group.mirrored()).is_ok_and(|all| all.iter().all(|one| one != directory)) => {
            None
        }
        Err(failure) => {
            return Err(failure.context(format!("{primary} cannot take {shown} out of the mirror")));
        }
    };
    drop(progress);

    host.say(format!("{shown} is no longer mirrored, and {primary} has its data."));
    if let Some(aside) = aside {
        host.say(format!(
            "What that machine had there before is in {}, and may be nowhere else. Delete it when you no longer need it.",
            aside.display()
        ));
    }
    Ok(())
}

/// The primary's part: makes its own directory, which must be uncovered, equal to that in its copy. The copy is only
/// read. Returns where the earlier files are, if there were any. It blocks.
///
/// # Errors
/// If there is no room, or the files cannot be written or differ afterwards. This can be repeated.
pub fn copy_out_of_mirror(
    host: &Host,
    state_dir: &Path,
    directory: &Path,
) -> anyhow::Result<Option<PathBuf>> {
    let aside = unused_sibling(&*host.disk, state_dir, "before")?;
    let restore = Restore {
        disk: &*host.disk,
        directories: &[directory.to_owned()],
        data: state_dir.join(DATA),
        aside: &aside,
        // The service goes on with the copy if this is interrupted.
        method: Method::Copy,
    };

    restore.check()?;
    restore.set_originals_aside()?;
    restore.put_data_back()?;
    Ok(host.disk.exists(&aside)?.then_some(aside))
}
