//! What the runner's daily commands need to know about a group that `setup` or `join` has made.

use std::io::Write;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{bail, ensure};
use service_needs::Account;
use standby_backup::{Content, Description};

use crate::backup::description;
use crate::data::state_dir::StateDir;
use crate::group_files::phase::{Phase, Role, unfinished};
use crate::group_files::store::Member;
use crate::group_files::{GroupFiles, ROLE};
use crate::host::Host;
use crate::linux::AccountChanges;
use crate::settings::Settings;

const AWAITS_MACHINES: &str = "the service still runs on the first machine alone: run `standby-runner join` until \
                               the group has three machines; `standby-runner token` on the first prints the line";

/// This machine's part in such a group. Its methods block.
#[derive(Clone)]
pub struct InstalledGroup {
    group_files: GroupFiles,
    settings: Settings,
}

impl InstalledGroup {
    /// `None` unless the installer has made the group with this name and store, and this user can read its files.
    pub fn find(host: &Host, name: &str, lock: &str) -> Option<Self> {
        let (group_files, settings) = GroupFiles::existing(host, name).ok()?;
        (settings.lock() == lock).then_some(Self { group_files, settings })
    }

    /// Like [`Self::find`], for the runner that has its copy in this directory.
    ///
    /// # Errors
    /// If the installer has made the group, and its files cannot be used.
    pub fn run_at(host: &Host, name: &str, state_dir: &Path) -> anyhow::Result<Option<Self>> {
        if !GroupFiles::new(host, name).is_ok_and(|group_files| group_files.has(ROLE).unwrap_or(false)) {
            return Ok(None);
        }

        let (group_files, settings) = GroupFiles::existing(host, name)?;
        let is_ours = settings.state_dir().canonicalize().ok() == Some(state_dir.canonicalize()?);
        Ok(is_ours.then_some(Self { group_files, settings }))
    }

    /// What a backup keeps, so that [`crate::setup_from`] can run the service. `machines` are those of the record.
    ///
    /// # Errors
    /// If the service cannot be inspected.
    pub fn describe(&self, machines: Vec<String>) -> anyhow::Result<Description> {
        description::describe(&self.group_files, &self.settings, machines)
    }

    /// Differs when a single file, a package, an account or the settings have changed. It costs next to nothing.
    pub fn version_of_description(&self) -> u64 {
        description::version_of_sources(&self.group_files, &self.settings)
    }

    /// Writes a single file or an image of the service.
    ///
    /// # Errors
    /// Also if the service has no such thing.
    pub fn write_content(&self, content: &Content, to: &mut dyn Write) -> anyhow::Result<()> {
        description::write_content(&self.settings, content, to)
    }

    /// What would give this machine these accounts with their ids. The service must not run here.
    ///
    /// # Errors
    /// If that cannot be done safely.
    pub fn plan_accounts(&self, wanted: &[Account]) -> anyhow::Result<AccountChanges> {
        AccountChanges::plan(wanted, &self.settings, &self.group_files.other_groups()?)
    }

    fn member(&self) -> Option<Member<'_>> {
        Member::of(&self.group_files, &self.settings)
    }

    /// Whether the group runs an etcd of its own.
    pub fn has_own_store(&self) -> bool {
        self.member().is_some()
    }

    /// A value for `lock` that leads to a working member of the group's own etcd: this machine's, or else another.
    pub fn working_lock(&self) -> Option<String> {
        self.member()?.entrance(&self.settings).ok()
    }

    /// Fails with the next step, if it is the installer's doing that the store is away or lacks the group.
    ///
    /// # Errors
    /// That step.
    pub fn check_is_complete(&self, store_responds: bool) -> anyhow::Result<()> {
        let role = match self.group_files.phase()? {
            Phase::Leaving(_) => return Err(unfinished("leave")),
            Phase::Recovering => return Err(unfinished("recover")),
            phase @ (Phase::Founding
            | Phase::Switching(_)
            | Phase::PutBack
            | Phase::Restoring
            | Phase::Member
            | Phase::Witness) => phase.role(),
        };

        if self.group_files.is_alone(&self.settings) {
            bail!("`setup` has not taken the service over: if it does not run now, run it again");
        }

        let has_copy = StateDir::of(&self.group_files.host, &self.settings).has_copy()?;
        if store_responds && (role == Role::Founder || !has_copy) {
            bail!(AWAITS_MACHINES);
        }
        Ok(())
    }

    /// Takes another machine's member out of the group's own etcd, and returns whether it had one. `had_copy` says
    /// that the group has just forgotten its runner. Otherwise the member must not respond, since it may be a witness.
    ///
    /// # Errors
    /// If it responds, or etcd refuses.
    pub fn remove_store_member(&self, ip: IpAddr, had_copy: bool) -> anyhow::Result<bool> {
        // `leave` gives up this machine's own seat, when it no longer needs the store.
        let Some(member) = self.member().filter(|member| member.addresses.ip() != ip) else {
            return Ok(false);
        };

        ensure!(
            had_copy || !member.works_at(ip),
            "{ip} still responds: run `standby-runner leave` there instead"
        );
        member.remove_seat(ip, || member.entrance(&self.settings))
    }
}
