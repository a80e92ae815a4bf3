//! Changes this machine's users and groups.
//!
//! An account's files get the new id before the account does, and a note says which id that is. So a run that was
//! interrupted finds the account unchanged, and goes on with the same id.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use managed_service::{Service, Tool, sync_file_system};
use nix::unistd::User;
use serde::{Deserialize, Serialize};
use service_needs::trees::Usage;
use service_needs::{Account, AccountKind as Kind};

use super::LocalDisk;
use super::foreign_ids::ForeignIds;
use super::owned_files::{OwnedFiles, SpecialMode};
use super::running_as;
use crate::fit::accounts::{Change, Renumbering, Table};
use crate::host::disk::Disk;
use crate::settings::Settings;

const NOTE: &str = "/var/lib/standby-runner/renumbering.json";
const LARGEST_ACCOUNT_FILE: u64 = 16 << 20;

/// What a run that is interrupted leaves to the next.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Note {
    begun: Option<Renumbering>,
    /// A change of owner clears the set-id bits, which some programs need.
    modes: Vec<SpecialMode>,
    stopped_units: BTreeSet<String>,
}

/// What has to change on this machine.
#[derive(Default)]
pub(super) struct Corrections {
    pub(super) changes: Vec<Change>,
    /// They run as an account whose id changes.
    pub(super) units: BTreeSet<String>,
    note: Note,
    foreign: ForeignIds,
    /// The directories with foreign ids that the changes have come across.
    left_alone: BTreeSet<PathBuf>,
    /// This is the runner, whose unit forbids mount namespaces.
    is_confined: bool,
}

/// What a runner is going to change in its machine's accounts. All its methods block.
pub struct AccountChanges(Corrections);

impl AccountChanges {
    /// As `join` would make them. The service must not run on this machine.
    pub(crate) fn plan(
        wanted: &[Account],
        settings: &Settings,
        other_groups: &[Settings],
    ) -> anyhow::Result<Self> {
        Corrections::plan(wanted, &BTreeSet::new(), settings, other_groups).map(Self)
    }

    /// For a machine on which accounts can only be created, and added to groups.
    ///
    /// # Errors
    /// If an id would have to change. `reason` says why none can, and what to do.
    pub fn without_renumbering(wanted: &[Account], reason: &str) -> anyhow::Result<Self> {
        let changes =
            Table::of_this_machine(wanted, &BTreeSet::new()).plan(wanted, &BTreeSet::new(), None)?;
        if let Some(renumbering) = changes.iter().find(|change| matches!(change, Change::Renumber(_))) {
            bail!("that needs the step \"{renumbering}\", {reason}");
        }
        Self::of(changes)
    }

    /// Creates those of the owners of a copied file that this machine lacks, with any ids.
    ///
    /// # Errors
    /// If one cannot be created.
    pub fn create_owners(owners: Vec<(Kind, String)>) -> anyhow::Result<()> {
        let missing: BTreeSet<_> =
            owners.into_iter().filter(|(kind, name)| kind.id_of(name).is_none()).collect();
        if !missing.is_empty() {
            Self::of(missing.into_iter().map(|(kind, name)| Change::CreateWithAnyId(kind, name)).collect())?
                .apply()?;
        }
        Ok(())
    }

    fn of(changes: Vec<Change>) -> anyhow::Result<Self> {
        Ok(Self(Corrections { changes, note: Note::read()?, ..Corrections::default() }))
    }

    /// A phrase for each step.
    pub fn steps(&self) -> Vec<String> {
        let restarts = self.0.units.iter().map(|unit| format!("{unit} is stopped meanwhile"));
        self.0.changes.iter().map(ToString::to_string).chain(restarts).collect()
    }

    /// Returns what the operator should know.
    ///
    /// # Errors
    /// If a step has failed. The changes can then be planned and applied again.
    pub fn apply(self) -> anyhow::Result<Vec<String>> {
        Corrections { is_confined: true, ..self.0 }.apply()
    }
}

impl Corrections {
    /// It changes nothing, and fails if a change could not be made safely.
    pub(super) fn plan(
        wanted: &[Account],
        owners: &BTreeSet<(Kind, String)>,
        settings: &Settings,
        other_groups: &[Settings],
    ) -> anyhow::Result<Self> {
        let note = Note::read()?;
        let begun = note.begun.as_ref().filter(|begun| begun.kind.id_of(&begun.name) == Some(begun.old));
        let changes = Table::of_this_machine(wanted, owners).plan(wanted, owners, begun)?;

        let mut units = BTreeSet::new();
        for renumbering in renumberings_from_present_ids(&changes) {
            check_is_local(renumbering)?;
            check_other_groups(renumbering, other_groups)?;
            units.extend(running_as::units(renumbering)?);
        }

        let groups: Vec<&Settings> = other_groups.iter().chain([settings]).collect();
        let foreign = ForeignIds::of_this_machine(&groups);
        Ok(Self { changes, units, note, foreign, left_alone: BTreeSet::new(), is_confined: false })
    }

    /// The directories of containers in which an account has files, and is going to lose them. If they are the host's
    /// after all, the operator has to know before.
    pub(super) fn kept_for_containers(&self) -> BTreeSet<PathBuf> {
        let mut kept = BTreeSet::new();
        for Renumbering { kind, name, old, .. } in renumberings_from_present_ids(&self.changes) {
            let home = home_of(name);
            let of_containers = self
                .foreign
                .mounted
                .iter()
                .filter(|path| self.foreign.is_of_container(path, home.as_deref()));
            let has_files =
                |path: &&PathBuf| Usage::of(std::slice::from_ref(path)).owners.contains(&(*kind, *old));
            kept.extend(of_containers.filter(has_files).cloned());
        }
        kept
    }

    /// Returns what the operator should know.
    pub(super) fn apply(mut self) -> anyhow::Result<Vec<String>> {
        if self.changes.is_empty() && self.note == Note::default() {
            return Ok(Vec::new());
        }

        self.note.restore_modes()?;
        self.stop_units()?;
        for change in std::mem::take(&mut self.changes) {
            self.make(&change).with_context(|| self.note.unfinished(&change))?;
        }

        let warning =
            running_as::start(&self.note.stopped_units).err().map(|error| format!("Warning: {error:#}"));
        LocalDisk.remove(Path::new(NOTE))?;
        LocalDisk.sync(Path::new(NOTE))?;

        let left_alone = self.left_alone.iter().map(|directory| {
            format!(
                "The files in {} have kept their owners, since they are a backup, a copy or a container's.",
                directory.display()
            )
        });
        Ok(left_alone.chain(warning).collect())
    }

    fn stop_units(&mut self) -> anyhow::Result<()> {
        if self.units.is_empty() {
            return Ok(());
        }

        let were_active = running_as::active_units()?;
        let units = running_as::with_triggers(&self.units, &were_active)?;
        self.note.stopped_units.extend(units.clone());
        self.note.write()?;
        running_as::stop(&units)?;

        // systemd also stops those that require them.
        self.note.stopped_units.extend(were_active.difference(&running_as::active_units()?).cloned());
        self.note.write()
    }

    fn make(&mut self, change: &Change) -> anyhow::Result<()> {
        if let Change::Renumber(renumbering) = change {
            self.renumber_files(renumbering)?;
        }

        command(change, self.is_confined).output()?;
        sync_file_system(Path::new("/etc"))
    }

    fn renumber_files(&mut self, renumbering: &Renumbering) -> anyhow::Result<()> {
        let files =
            OwnedFiles::new(renumbering.kind, renumbering.old, home_of(&renumbering.name), &self.foreign)?;
        let note = &mut self.note;
        note.begun = Some(renumbering.clone());
        note.write()?;

        let left_alone = files.give_to(renumbering.new, &mut |mode| {
            note.modes.push(mode);
            note.write()
        })?;
        self.left_alone.extend(left_alone);
        files.sync()
    }
}

/// A person's group has the person's name, so this serves for both.
fn home_of(name: &str) -> Option<PathBuf> {
    safe_path::real_path(&User::from_name(name).ok()??.dir).ok()
}

impl Note {
    fn read() -> anyhow::Result<Self> {
        let Some(text) = LocalDisk.read(Path::new(NOTE))? else { return Ok(Self::default()) };
        serde_json::from_str(&text).with_context(|| format!("cannot read {NOTE}"))
    }

    fn write(&self) -> anyhow::Result<()> {
        LocalDisk.write(Path::new(NOTE), &serde_json::to_string(self)?, 0o600)
    }

    fn restore_modes(&self) -> anyhow::Result<()> {
        self.modes.iter().try_for_each(SpecialMode::restore)
    }

    fn unfinished(&self, change: &Change) -> String {
        let units: Vec<&str> = self.stopped_units.iter().map(String::as_str).collect();
        let stopped = match units[..] {
            [] => String::new(),
            _ => format!(", which also starts {} again", units.join(" ")),
        };
        format!("run this again{stopped}, since it has failed at the step \"{change}\"")
    }
}

/// An account that is moved twice has no files and no processes yet under the id in between.
fn renumberings_from_present_ids(changes: &[Change]) -> impl Iterator<Item = &Renumbering> {
    changes.iter().filter_map(|change| match change {
        Change::Renumber(one) if one.kind.id_of(&one.name) == Some(one.old) => Some(one),
        _ => None,
    })
}

/// `usermod` would refuse an account from a directory service, but only after its files were changed.
fn check_is_local(Renumbering { kind, name, old, .. }: &Renumbering) -> anyhow::Result<()> {
    let file = if *kind == Kind::User { "/etc/passwd" } else { "/etc/group" };
    let text = text_file::read(Path::new(file), LARGEST_ACCOUNT_FILE)
        .with_context(|| format!("cannot read {file}"))?;

    ensure!(
        text.lines().any(|line| line.split(':').next() == Some(name)),
        "the {kind} {name} needs another id than {old}, but is not in {file}: change it where it is kept"
    );
    Ok(())
}

fn check_other_groups(
    Renumbering { kind, name, old, .. }: &Renumbering,
    others: &[Settings],
) -> anyhow::Result<()> {
    for other in others.iter().filter(|other| matches!(other.service(), Service::Units(_))) {
        ensure!(
            !Usage::of(std::slice::from_ref(other.state_dir())).owners.contains(&(*kind, *old)),
            "the {kind} {name} needs another id than {old}, but has files in the group {}: change the ids on the \
             inviting machine instead",
            other.id()
        );
    }
    Ok(())
}

fn command(change: &Change, is_confined: bool) -> Tool {
    match change {
        Change::Renumber(Renumbering { kind: Kind::User, name, new, .. }) => {
            usermod_without_home(name, *new, is_confined).with([&format!("--uid={new}"), "--", name])
        }
        Change::Renumber(Renumbering { kind: Kind::Group, name, new, .. }) => {
            Tool::new("groupmod").with([&format!("--gid={new}"), "--", name])
        }
        Change::Create(account) => creation(account),
        Change::CreateWithAnyId(Kind::User, name) => Tool::new("useradd").with([
            "--system",
            "--no-user-group",
            "--shell=/usr/sbin/nologin",
            "--",
            name,
        ]),
        Change::CreateWithAnyId(Kind::Group, name) => Tool::new("groupadd").with(["--system", "--", name]),
        Change::AddToGroup { user, group } => {
            Tool::new("usermod").with(["--append", &format!("--groups={group}"), "--", user])
        }
    }
}

/// If the home is the user's own, `usermod` gives all files in it the new id, also those of a backup. So it finds an
/// empty directory of root's there.
fn usermod_without_home(name: &str, new_id: u32, is_confined: bool) -> Tool {
    const COVER_AND_RUN: &str = r#"mount --no-mtab -t tmpfs none -- "$0" && exec usermod "$@""#;

    let is_own = |user: &User| {
        user.dir
            .metadata()
            .is_ok_and(|home| home.is_dir() && [user.uid.as_raw(), new_id].contains(&home.uid()))
    };
    // systemd would expand the `$` of the line.
    let (unshare, line) = match is_confined {
        true => {
            let in_own_unit =
                Tool::new("systemd-run").with(["--wait", "--pipe", "--quiet", "--collect", "unshare"]);
            (in_own_unit, COVER_AND_RUN.replace('$', "$$"))
        }
        false => (Tool::new("unshare"), COVER_AND_RUN.to_owned()),
    };

    match User::from_name(name).ok().flatten().filter(is_own) {
        Some(user) => unshare
            .with(["--mount", "--propagation", "private", "sh", "-c", &line])
            .with([user.dir.display().to_string()]),
        None => Tool::new("usermod"),
    }
}

fn creation(account: &Account) -> Tool {
    let Account { kind, name, id, profile } = account;
    let mut options = match kind {
        Kind::Group => vec![format!("--gid={id}")],
        Kind::User => vec![format!("--uid={id}"), "--no-user-group".into(), "--no-create-home".into()],
    };
    options.extend((!account.is_login()).then(|| "--system".to_owned()));

    if let Some(profile) = profile {
        options.push(format!("--gid={}", profile.group));
        options.push(format!("--home-dir={}", profile.home.display()));
        options.push(format!("--shell={}", profile.shell.display()));
    }
    Tool::new(if *kind == Kind::User { "useradd" } else { "groupadd" }).with(options).with(["--", name])
}

#[cfg(test)]
mod tests {
    use super::*;
    use service_needs::Profile;

    #[test]
    fn a_user_is_created_as_the_inviting_machine_has_it() {
        let profile = Profile {
            home: "/srv/git".into(),
            shell: "/bin/sh".into(),
            group: "repos".into(),
            further_groups: BTreeSet::new(),
        };
        let account = Account { kind: Kind::User, name: "git".into(), id: 120, profile: Some(profile) };

        let expected = "--uid=120 --no-user-group --no-create-home --system --gid=repos --home-dir=/srv/git \
                        --shell=/bin/sh -- git";
        assert_eq!(command(&Change::Create(account), false), Tool::new("useradd").with(expected.split(' ')));
    }
}
