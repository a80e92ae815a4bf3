//! How far the installer has come on this machine.
//!
//! It is stored as a role, and as one note for each command that is under way. Only this module looks at which of
//! those exist. Every command matches on the [`Phase`], so a new one does not compile until each has an answer to it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anyhow::{Context, anyhow};
use serde::{Deserialize, Serialize};

use crate::group_files::{GroupFiles, ROLE, unless_damaged};

/// This machine's token, and who has used it.
pub(crate) const INVITATION: &str = "invitation.json";
/// On the founder: each machine that has joined so far, and whether it is a witness.
pub(crate) const JOINED: &str = "joined.json";
/// Exists from the first step of a switch to the last, so that it is completed after a crash.
pub(crate) const SWITCHING: &str = "switching.json";
/// On the founder: exists until the service has come up under the runner.
pub(crate) const FIRST_START: &str = "probation.json";
/// On the founder: why the service has not, and how far it has been put back.
pub(crate) const PUT_BACK: &str = "put-back.json";
/// How far `leave` has come.
pub(crate) const DEPARTURE: &str = "departure.json";
/// Exists while `recover` replaces the store and the secrets, and has the address that it has chosen.
pub(crate) const RECOVERY: &str = "recovery.json";
/// Exists until `setup --from` has started the runner.
pub(crate) const RESTORING: &str = "restoring.json";
/// The notes of commands that are under way.
pub(crate) const NOTES: [&str; 8] =
    [INVITATION, JOINED, SWITCHING, FIRST_START, PUT_BACK, DEPARTURE, RECOVERY, RESTORING];

/// What a machine is to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    /// It has run `setup`, and the service's own directories have the data.
    Founder,
    /// It keeps a copy, and can run the service.
    Member,
    /// It has only a member of the store.
    Witness,
}

/// The phase of a machine that has the group's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It has run `setup`, and its service runs as before until enough machines have joined.
    Founding,
    /// It moves its service under the runner. That goes on by itself after a crash.
    Switching(Switch),
    /// The service has failed under the runner, and runs as before. Only `leave` goes on from here.
    PutBack,
    /// `setup --from` has not started the runner yet.
    Restoring,
    Member,
    Witness,
    /// `recover` has not finished.
    Recovering,
    /// `leave` has begun in that phase, and has not finished.
    Leaving(Box<Phase>),
}

/// The steps of [a switch](crate::commands::switch).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    /// The service may be stopped, and its own directories still have the data.
    CreateGroup,
    /// The group has the data, and the service has yet to work under the runner.
    FirstStart,
    /// Responses do not wait for a second copy yet.
    AwaitCopies,
    /// The service has failed at its first start under the runner, and the group still has the data.
    PutDataBack,
    /// The service's own directories have the data again.
    ReleaseService,
}

impl Phase {
    /// The commands that interrupt another phase come first. A note that means nothing in a phase is left over from an
    /// earlier one.
    fn of(role: Role, notes: &[&str]) -> Self {
        let has = |note| notes.contains(&note);

        let begun = match role {
            _ if has(RECOVERY) => Self::Recovering,
            _ if has(SWITCHING) => Self::Switching(Switch::of(role, notes)),
            Role::Founder if has(PUT_BACK) => Self::PutBack,
            Role::Founder => Self::Founding,
            Role::Member if has(RESTORING) => Self::Restoring,
            Role::Member => Self::Member,
            Role::Witness => Self::Witness,
        };
        if has(DEPARTURE) { Self::Leaving(Box::new(begun)) } else { begun }
    }

    pub(crate) fn role(&self) -> Role {
        match self {
            Self::Founding
            | Self::Switching(Switch::CreateGroup | Switch::ReleaseService)
            | Self::PutBack => Role::Founder,
            Self::Switching(Switch::FirstStart | Switch::AwaitCopies | Switch::PutDataBack)
            | Self::Restoring
            | Self::Member
            | Self::Recovering => Role::Member,
            Self::Witness => Role::Witness,
            Self::Leaving(begun_in) => begun_in.role(),
        }
    }

    /// For the commands that take over from an interrupted `leave`.
    pub(crate) fn before_leaving(self) -> Self {
        match self {
            Self::Leaving(begun_in) => *begun_in,
            other => other,
        }
    }
}

impl Switch {
    fn of(role: Role, notes: &[&str]) -> Self {
        let is_founder = role == Role::Founder;
        match (notes.contains(&PUT_BACK), is_founder) {
            (true, true) => Self::ReleaseService,
            (true, false) => Self::PutDataBack,
            (false, true) => Self::CreateGroup,
            (false, false) if notes.contains(&FIRST_START) => Self::FirstStart,
            (false, false) => Self::AwaitCopies,
        }
    }
}

/// The error of any other command, while this one has not finished.
pub(crate) fn unfinished(command: &str) -> anyhow::Error {
    anyhow!("`{command}` has not finished on this machine: run `standby-runner {command}` again")
}

impl GroupFiles {
    pub(crate) fn phase(&self) -> anyhow::Result<Phase> {
        self.phase_with(self.stored_role()?)
    }

    /// For the commands that are a way out. If the role is damaged, that of a member is the safe guess: such a machine
    /// keeps its copy, and does not start the service on its own directories.
    pub(crate) fn phase_despite_damage(&self) -> anyhow::Result<Phase> {
        self.phase_with(unless_damaged(self.stored_role())?.unwrap_or(Role::Member))
    }

    pub(crate) fn set_role(&self, role: Role) -> anyhow::Result<()> {
        self.write_json(ROLE, &role)
    }

    /// Forgets every command but the one that has this note.
    pub(crate) fn delete_notes_except(&self, kept: &str) -> anyhow::Result<()> {
        let others: Vec<&str> = NOTES.into_iter().filter(|note| *note != kept).collect();
        self.delete(&others)
    }

    pub(crate) fn joined(&self) -> anyhow::Result<BTreeMap<IpAddr, bool>> {
        Ok(self.read_json(JOINED)?.unwrap_or_default())
    }

    fn stored_role(&self) -> anyhow::Result<Role> {
        self.read_json(ROLE)?.with_context(|| format!("this machine is not in the group {}", self.name))
    }

    fn phase_with(&self, role: Role) -> anyhow::Result<Phase> {
        let names = self.disk().names(&self.directory())?;
        let notes: Vec<&str> =
            NOTES.into_iter().filter(|note| names.iter().any(|name| name == note)).collect();
        Ok(Phase::of(role, &notes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_of_a_switch_that_fails_has_its_phase() {
        for (role, notes, phase) in [
            (Role::Founder, &[INVITATION, JOINED][..], Phase::Founding),
            (Role::Founder, &[SWITCHING], Phase::Switching(Switch::CreateGroup)),
            (Role::Founder, &[SWITCHING, FIRST_START], Phase::Switching(Switch::CreateGroup)),
            (Role::Member, &[SWITCHING, FIRST_START], Phase::Switching(Switch::FirstStart)),
            (Role::Member, &[SWITCHING, FIRST_START, PUT_BACK], Phase::Switching(Switch::PutDataBack)),
            (Role::Founder, &[SWITCHING, FIRST_START, PUT_BACK], Phase::Switching(Switch::ReleaseService)),
            (Role::Founder, &[PUT_BACK], Phase::PutBack),
        ] {
            assert_eq!(Phase::of(role, notes), phase, "{notes:?}");
            assert_eq!(phase.role(), role);
        }
    }

    #[test]
    fn the_last_command_that_was_begun_decides() {
        assert_eq!(Phase::of(Role::Member, &[SWITCHING, RESTORING, RECOVERY]), Phase::Recovering);
        assert_eq!(
            Phase::of(Role::Member, &[RECOVERY, DEPARTURE]),
            Phase::Leaving(Box::new(Phase::Recovering))
        );
        assert_eq!(Phase::of(Role::Member, &[FIRST_START, PUT_BACK]), Phase::Member);
    }
}
