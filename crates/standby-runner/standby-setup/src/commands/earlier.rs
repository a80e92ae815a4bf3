//! The membership that a machine already has when it joins. Without `--replace`, that must be the same `join`,
//! interrupted. With it, the machine may have a new address, a damaged store, or a group that no longer exists.

use std::net::IpAddr;

use anyhow::ensure;
use standby::status::Activity;

use crate::commands::dismiss;
use crate::data::state_dir::StateDir;
use crate::fit::place;
use crate::group_files::GroupFiles;
use crate::group_files::phase::{NOTES, Phase, Role};
use crate::group_files::store::Member;
use crate::offer::protocol::{Offer, Secrets};
use crate::settings::Settings;

pub(crate) struct Earlier<'a> {
    group_files: &'a GroupFiles,
    pub(crate) settings: Settings,
}

impl<'a> Earlier<'a> {
    pub(crate) fn find(group_files: &'a GroupFiles) -> anyhow::Result<Option<Self>> {
        Ok(group_files.settings()?.map(|settings| Self { group_files, settings }))
    }

    fn ip(&self) -> IpAddr {
        self.settings.addresses().ip()
    }

    fn state_dir(&self) -> StateDir<'_> {
        StateDir::of(&self.group_files.host, &self.settings)
    }

    /// Whether a command has begun to end this membership, so that the machine cannot simply go on.
    fn is_interrupted(&self) -> anyhow::Result<bool> {
        Ok(match self.group_files.phase()? {
            Phase::Leaving(_) | Phase::Recovering => true,
            Phase::Founding
            | Phase::Switching(_)
            | Phase::PutBack
            | Phase::Restoring
            | Phase::Member
            | Phase::Witness => false,
        })
    }

    /// Whether this machine had this address, and another machine of the group has it now.
    pub(crate) fn has_lost_address(&self, ip: IpAddr, offer: &Offer) -> bool {
        ip == self.ip() && offer.alive.contains(&ip) && !place::has_address(&self.group_files.host, ip)
    }

    /// Checks that it can become a membership with these settings and this role.
    pub(crate) fn check(
        &self,
        new: &Settings,
        role: Role,
        replaced: Option<IpAddr>,
        offer: &Offer,
    ) -> anyhow::Result<()> {
        let group_files = self.group_files;
        let name = &group_files.name;
        let ip = self.ip();
        let own_role = group_files.phase()?.role();

        let gives_up_copy = role == Role::Witness && own_role != Role::Witness;
        ensure!(
            !gives_up_copy && new.state_dir() == self.settings.state_dir(),
            "this machine is in a group {name} already, with its copy in {}: to change that with --state-dir or \
             --witness, run `standby-runner leave` first",
            self.settings.state_dir().display()
        );

        let is_in_place = new.addresses() == self.settings.addresses();
        let is_repeated = is_in_place && own_role == role && !self.is_interrupted()?;
        let leaves_dead_seat = !is_in_place && offer.seated.contains(&ip) && !offer.alive.contains(&ip);
        ensure!(
            replaced.map_or(is_repeated, |replaced| replaced == ip || !leaves_dead_seat),
            "this machine is in a group {name} already, as {ip}: run this with `--replace {ip}`, which keeps its copy"
        );
        Ok(())
    }

    pub(crate) fn check_is_same_group(&self, secrets: &Secrets) -> anyhow::Result<()> {
        ensure!(
            self.is_same_group(secrets)?,
            "this machine is in another group {}, or in this one as it was before `recover`: run this with \
             `--replace {}`, which keeps its copy aside",
            self.group_files.name,
            self.ip()
        );
        Ok(())
    }

    /// Other secrets mean another group of the same name, whose data must not be mixed with ours. A file may have
    /// several secrets while they are being changed.
    fn is_same_group(&self, theirs: &Secrets) -> anyhow::Result<bool> {
        let own_secrets = self.group_files.disk().read(self.settings.secret_file())?.unwrap_or_default();
        let is_theirs = |own: &str| text_file::secret::all(&theirs.secret).any(|(_, secret)| secret == own);
        let shares_secret = text_file::secret::all(&own_secrets).any(|(_, own)| is_theirs(own));

        let own_authority = self.member().authority()?;
        Ok(shares_secret && (own_authority.is_none() || own_authority == theirs.authority))
    }

    /// The member of etcd that this machine may have.
    fn member(&self) -> Member<'_> {
        Member { group_files: self.group_files, addresses: self.settings.addresses() }
    }

    /// Removes what stands in the way of the new membership. A runner that can go on as it is stays, since it may be
    /// the primary. So does a member of the same store, which may be needed for the quorum.
    pub(crate) fn end(&self, new: &Settings, secrets: &Secrets, offer: &Offer) -> anyhow::Result<()> {
        let group_files = self.group_files;
        let is_same_group = self.is_same_group(secrets)?;
        let is_primary =
            || group_files.status().machine(self.ip()).is_some_and(|own| own.role == Activity::Primary);
        ensure!(
            is_same_group || !is_primary(),
            "this machine runs the service for another group {}: check that the token is the right one, and then run \
             `standby-runner leave` first",
            group_files.name
        );

        let can_catch_up = is_same_group && self.is_copy_usable(new, offer)?;
        if can_catch_up && new.text() == self.settings.text() {
            return Ok(());
        }
        if !can_catch_up && self.state_dir().has_copy()? {
            self.state_dir().check_room(offer.requirements.data_bytes)?;
        }

        group_files.remove_unit(&group_files.invite_unit())?;
        group_files.remove_unit(&group_files.runner_unit())?;
        if !can_catch_up {
            self.state_dir().clear(&[])?;
        }
        if !is_same_group {
            dismiss::cancel(group_files)?;
            self.member().remove()?;
        }
        group_files.delete(&NOTES)
    }

    fn is_copy_usable(&self, new: &Settings, offer: &Offer) -> anyhow::Result<bool> {
        let is_clone = new.addresses().ip() != self.ip() && offer.alive.contains(&self.ip());
        let is_readable = self.group_files.host.runner.copy_in(self.settings.state_dir()).is_ok();

        Ok(is_readable && !is_clone && !self.is_interrupted()?)
    }
}
