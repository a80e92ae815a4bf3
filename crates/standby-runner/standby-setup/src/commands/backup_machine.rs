//! `join --backup`, and `leave` on such a machine. A backup is no member: it gets the secret, and a unit that follows.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use indicatif::HumanBytes;
use serde::Deserialize;
use terminal_text::word;
use toml_edit::{Array, DocumentMut, value};

use crate::commands::inviter::Inviter;
use crate::fit::place;
use crate::group_files::{self, BACKUP_SETTINGS, GroupFiles, SECRET};
use crate::host::terminal::spinner;
use crate::host::{Host, MOMENT};
use crate::offer::protocol::{Offer, Step};
use crate::offer::token::Token;
use crate::settings::Settings;

const MOST_OF_ONE_NAME: usize = 1000;
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The unit goes on without this command, so that only waits while the disk fills.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(120);

/// A backup tells the primary of its state every second or two.
const LONGEST_REPORT: Duration = Duration::from_secs(15);

const FIRST_SETTINGS: &str = "# Written by `standby-runner join --backup`. After a change, restart the backup's unit.\n\
                              keep-changes = \"48h\"\n\
                              keep-days = 30\n";

/// The keys of a backup's settings that the installer needs.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct BackupKeys {
    /// The group's name. The backup's own files have another if two groups share it.
    id: String,
    backup_dir: PathBuf,
    secret_file: PathBuf,
    machines: Vec<String>,
}

/// Checks, asks, starts the unit, and returns when the backup is current.
///
/// # Errors
/// What is missing or has failed. This can be repeated.
pub fn join_as_backup(host: &Host, token: &str, directory: &Path) -> anyhow::Result<()> {
    let token: Token = token.parse()?;
    let machine = host.network.address_towards(Some(token.address.ip()))?;
    let inviter = Inviter::new(host, token, machine)?;

    let offer = inviter.offer()?;
    let settings = Settings::parse(&offer.settings)?;
    let machines = runners_to_ask(&offer, &settings, &inviter);
    let group_files = choose_group_files(host, settings.id(), directory, &machines)?;
    let _only_installer = group_files.lock()?;

    let has_history = host.runner.backup_time(directory).is_some();
    let runner = settings.addresses().at(inviter.ip()).runner;
    check(
        &group_files,
        settings.id(),
        runner,
        directory,
        if has_history { 0 } else { offer.requirements.data_bytes },
    )?;
    show_plan(&group_files, settings.id(), &inviter, directory, has_history)?;
    host.operator.confirm()?;

    let secret: String = inviter.use_token(Step::AdmitBackup)?;
    if let Some(earlier) = keys_of(&group_files)?.filter(|earlier| earlier.backup_dir != directory) {
        stop(&group_files, &earlier)?;
    }
    group_files.remove_unit(&group_files.backup_unit())?;
    let last_time = host.runner.backup_time(directory);

    group_files.write_backup_file(SECRET, &secret)?;
    write_settings(&group_files, settings.id(), directory, &machines)?;
    host.runner.begin_backup(directory)?;
    group_files.start_backup(directory)?;

    until_current(&group_files, directory, last_time)?;
    until_reported(&group_files)?;
    host.say(format!(
        "The backup follows {}. `standby-runner restore --list` shows what it has, and `standby-runner status` on the \
         service's machine shows its age.",
        settings.id()
    ));
    Ok(())
}

/// The addresses that the machines have behind a NAT mean nothing here.
fn runners_to_ask(offer: &Offer, settings: &Settings, inviter: &Inviter<'_>) -> BTreeSet<SocketAddr> {
    let is_behind_nat = settings.addresses().ip() != inviter.ip();
    let others = offer.alive.iter().copied().filter(|_| !is_behind_nat);
    others.chain([inviter.ip()]).map(|ip| settings.addresses().at(ip).runner).collect()
}

/// This machine's backups of groups with this name.
fn backups_of(host: &Host, id: &str) -> anyhow::Result<Vec<(GroupFiles, BackupKeys)>> {
    let mut backups = Vec::new();
    for (name, _) in group_files::backups(&*host.disk)?.into_iter().filter(|(name, _)| name.starts_with(id)) {
        let group_files = GroupFiles::new(host, &name)?;
        backups.extend(keys_of(&group_files)?.filter(|keys| keys.id == id).map(|keys| (group_files, keys)));
    }
    Ok(backups)
}

/// Two servers with the same unit have groups of the same name. So a backup takes the place of an earlier one only if
/// it has that one's directory, or one of its machines.
fn choose_group_files(
    host: &Host,
    id: &str,
    directory: &Path,
    machines: &BTreeSet<SocketAddr>,
) -> anyhow::Result<GroupFiles> {
    let addresses_in = |keys: &BackupKeys| -> BTreeSet<SocketAddr> {
        keys.machines.iter().filter_map(|machine| machine.parse().ok()).collect()
    };
    let is_of_this_group = |keys: &BackupKeys| !addresses_in(keys).is_disjoint(machines);
    let earlier = backups_of(host, id)?;

    if let Some((group_files, keys)) = earlier.iter().find(|(_, keys)| keys.backup_dir == directory) {
        let mut others = addresses_in(keys).into_iter().filter(|_| !is_of_this_group(keys));
        if let Some(other) = others.find(|address| host.network.connects(*address)) {
            bail!(
                "{} has the backup of {other}, which still responds: name another directory",
                directory.display()
            );
        }
        return Ok(group_files.clone());
    }
    if let Some((group_files, _)) = earlier.into_iter().find(|(_, keys)| is_of_this_group(keys)) {
        return Ok(group_files);
    }

    let numbered = (2..=MOST_OF_ONE_NAME).map(|number| format!("{id}-{number}"));
    for name in std::iter::once(id.to_owned()).chain(numbered) {
        let group_files = GroupFiles::new(host, &name)?;
        if !group_files.disk().exists(&settings_file(&group_files))? {
            return Ok(group_files);
        }
    }
    bail!(
        "this machine keeps {MOST_OF_ONE_NAME} backups of groups named {id}: stop one with `standby-runner leave`"
    )
}

/// Without `--id`, the name is that of the group, and the only backup may be one with a number.
fn home_of_backup(host: &Host, name: &str) -> anyhow::Result<GroupFiles> {
    let group_files = GroupFiles::new(host, name)?;
    if group_files.disk().exists(&settings_file(&group_files))? {
        return Ok(group_files);
    }

    let mut numbered = backups_of(host, name)?;
    Ok(numbered.pop().filter(|_| numbered.is_empty()).map_or(group_files, |(only, _)| only))
}

fn check(
    group_files: &GroupFiles,
    id: &str,
    runner: SocketAddr,
    directory: &Path,
    needed_bytes: u64,
) -> anyhow::Result<()> {
    let shown = directory.display();
    ensure!(
        directory.to_str().is_some_and(|text| !text.contains(char::is_control)),
        "{shown} cannot be written in a systemd unit: name a directory without control characters"
    );
    group_files.host.runner.check_backup_directory(id, directory)?;

    // On a standby, those are not mounted yet.
    let own_groups = group_files.other_groups()?.into_iter().chain(group_files.settings().ok().flatten());
    for group in own_groups {
        let is_inside =
            group.directories().iter().chain([group.state_dir()]).any(|own| directory.starts_with(own));
        ensure!(!is_inside, "{shown} lies inside the files of {}: name a directory outside", group.id());
    }

    place::check_is_roots(&group_files.host, directory, "--backup")?;

    let free = group_files.disk().volume(directory)?.free_bytes;
    ensure!(
        free >= needed_bytes,
        "{shown} needs {}, and its disk has {} free: make room",
        HumanBytes(needed_bytes),
        HumanBytes(free)
    );
    ensure!(
        group_files.host.network.connects(runner),
        "cannot reach {runner}: open that TCP port for this machine; if the group still waits for its machines, let those \
         join first"
    );
    Ok(())
}

fn show_plan(
    group_files: &GroupFiles,
    id: &str,
    inviter: &Inviter<'_>,
    directory: &Path,
    has_history: bool,
) -> anyhow::Result<()> {
    let host = &group_files.host;
    host.say_lines(format!(
        "This machine keeps a backup of {id} in {}, which follows the service.\nIt cannot become the primary, \
         and the service never waits for it.\nThe files are not encrypted, and this machine gets the \
         group's secret, so it must be one that you trust.\n",
        word(directory)
    ));

    if group_files.name != id {
        host.say(format!(
            "It has a backup of another {id} too, which goes on. Name this one to `restore` and `leave` with `--id {}`.\n",
            group_files.name
        ));
    }
    if has_history {
        host.say("That directory has a backup already. Its history stays, and expires as usual.\n");
    }
    if let Some(earlier) = keys_of(group_files)?.filter(|earlier| earlier.backup_dir != directory) {
        host.say(format!("The backup in {} stops following, and is kept.\n", earlier.backup_dir.display()));
    }
    if inviter.machine == inviter.ip() {
        host.say("The service runs on this machine too, so copy the backup elsewhere, as with restic.\n");
    }
    Ok(())
}

fn settings_file(group_files: &GroupFiles) -> PathBuf {
    group_files.backup_directory().join(BACKUP_SETTINGS)
}

/// `None` if this machine keeps no backup of the group.
fn keys_of(group_files: &GroupFiles) -> anyhow::Result<Option<BackupKeys>> {
    let file = settings_file(group_files);
    let parse = |text: String| {
        toml::from_str(&text)
            .with_context(|| format!("cannot use {}: correct it, or delete it", file.display()))
    };
    group_files.disk().read(&file)?.map(parse).transpose()
}

/// What the operator has set, such as the retention, stays.
fn write_settings(
    group_files: &GroupFiles,
    id: &str,
    directory: &Path,
    machines: &BTreeSet<SocketAddr>,
) -> anyhow::Result<()> {
    let mut file: DocumentMut =
        group_files.disk().read(&settings_file(group_files))?.as_deref().unwrap_or(FIRST_SETTINGS).parse()?;
    file["id"] = value(id);
    file["backup-dir"] = value(directory.display().to_string());
    file["secret-file"] = value(group_files.backup_directory().join(SECRET).display().to_string());
    file["machines"] = value(Array::from_iter(machines.iter().map(ToString::to_string)));

    group_files.write_backup_file(BACKUP_SETTINGS, &file.to_string())
}

fn until_current(group_files: &GroupFiles, directory: &Path, last_time: Option<i64>) -> anyhow::Result<()> {
    let host = &group_files.host;
    let _progress = spinner("copying the data, which goes on if you interrupt this");
    let mut least_free = u64::MAX;
    let mut last_change = host.clock.elapsed();

    while host.runner.backup_time(directory) == last_time {
        let free = group_files.disk().volume(directory)?.free_bytes;
        if free < least_free {
            least_free = free;
            last_change = host.clock.elapsed();
        }

        ensure!(
            host.clock.elapsed() < last_change + LONGEST_STANDSTILL,
            "the backup is not current yet, and keeps trying: `journalctl -u {}` says why",
            group_files.backup_unit()
        );
        host.clock.sleep(LOOK_EVERY);
    }
    Ok(())
}

/// So that `status` passes as soon as this command has ended. If that takes longer, `status` says why.
fn until_reported(group_files: &GroupFiles) -> anyhow::Result<()> {
    let host = &group_files.host;
    let Some(BackupKeys { id, backup_dir, secret_file, machines }) = keys_of(group_files)? else {
        return Ok(());
    };
    let deadline = host.clock.elapsed() + LONGEST_REPORT;

    while host.clock.elapsed() < deadline
        && !host.runner.knows_backup(&id, &secret_file, &backup_dir, &machines)?
    {
        host.clock.sleep(MOMENT);
    }
    Ok(())
}

/// Returns whether the group has learnt of it.
fn stop(group_files: &GroupFiles, keys: &BackupKeys) -> anyhow::Result<bool> {
    group_files.remove_unit(&group_files.backup_unit())?;
    let told = group_files.host.runner.forget_backup(
        &keys.id,
        &keys.secret_file,
        &keys.backup_dir,
        keys.machines.clone(),
    );
    Ok(told.unwrap_or(false))
}

pub(crate) fn is_only_backup(group_files: &GroupFiles) -> anyhow::Result<bool> {
    let is_member = group_files.disk().exists(&group_files.settings_file())?;
    Ok(!is_member
        && group_files
            .disk()
            .exists(&settings_file(&home_of_backup(&group_files.host, &group_files.name)?))?)
}

/// Asks, and stops following. The backup itself stays.
///
/// # Errors
/// If this machine keeps none, or a step has failed. This can be repeated.
pub fn leave_as_backup(host: &Host, name: &str) -> anyhow::Result<()> {
    let group_files = home_of_backup(host, name)?;
    let _only_installer = group_files.lock()?;
    let keys = keys_of(&group_files)?.with_context(|| format!("this machine keeps no backup of {name}"))?;
    let directory = word(&keys.backup_dir);

    host.say(format!("This machine stops following {name}. The backup in {directory} is kept."));
    host.operator.confirm()?;

    let has_told_group = stop(&group_files, &keys)?;
    group_files.disk().remove_durably(&group_files.backup_directory())?;

    host.say(format!(
        "The backup no longer follows. `standby-runner restore --from {directory}` still reads it."
    ));
    if !has_told_group {
        host.say(
            "No machine of the group has responded. If the group still exists, run `standby-runner remove` \
             for this backup on one of its machines.",
        );
    }
    Ok(())
}
