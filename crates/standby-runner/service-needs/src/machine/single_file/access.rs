//! The mode and the owners of a file or a directory, in a form that another machine can apply.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use anyhow::Context;
use managed_service::Service;
use safe_path::{Entry, Handle};
use serde::{Deserialize, Serialize};

use crate::machine::accounts::AccountKind;

/// The owners go by name where they have one, since no file system carries their ids to the other machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Access {
    pub(super) mode: u32,
    pub(super) user: Owner,
    pub(super) group: Owner,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Owner {
    Name(String),
    Id(u32),
}

impl Owner {
    pub(super) fn by_name(kind: AccountKind, id: u32) -> Self {
        kind.name_of(id).map_or(Self::Id(id), Self::Name)
    }

    pub(super) fn by_id(_: AccountKind, id: u32) -> Self {
        Self::Id(id)
    }

    fn id(&self, kind: AccountKind) -> anyhow::Result<u32> {
        match self {
            Self::Id(id) => Ok(*id),
            Self::Name(name) => {
                kind.id_of(name).with_context(|| format!("its owner {name} is missing: create it"))
            }
        }
    }
}

impl Access {
    pub(super) fn of(file: &fs::Metadata, owner: fn(AccountKind, u32) -> Owner) -> Self {
        Self {
            mode: file.mode() & 0o7777,
            user: owner(AccountKind::User, file.uid()),
            group: owner(AccountKind::Group, file.gid()),
        }
    }

    /// `None` if this machine lacks an owner.
    pub(super) fn as_numbers(&self) -> Option<[u32; 3]> {
        Some([self.mode, self.user.id(AccountKind::User).ok()?, self.group.id(AccountKind::Group).ok()?])
    }

    pub(super) fn names(&self) -> impl Iterator<Item = (AccountKind, String)> {
        [(AccountKind::User, &self.user), (AccountKind::Group, &self.group)].into_iter().filter_map(
            |(kind, owner)| match owner {
                Owner::Name(name) => Some((kind, name.clone())),
                Owner::Id(_) => None,
            },
        )
    }

    pub(super) fn give_to(&self, file: &Handle) -> anyhow::Result<()> {
        file.set_owner(Some(self.user.id(AccountKind::User)?), Some(self.group.id(AccountKind::Group)?))?;
        Ok(file.set_mode(self.mode)?)
    }
}

/// The owners and modes of a directory, and of the directories above it.
pub(super) fn accesses_from(
    directory: &Path,
    owner: fn(AccountKind, u32) -> Owner,
) -> io::Result<Vec<Access>> {
    directory.ancestors().map(|above| Ok(Access::of(&Handle::directory(above)?.metadata()?, owner))).collect()
}

/// This directory and those above it, as far as this machine lacks them.
pub(super) fn missing_directories<'a>(
    directory: &'a Path,
    accesses: &'a [Access],
) -> impl Iterator<Item = (&'a Path, &'a Access)> {
    directory.ancestors().zip(accesses).take_while(|(above, _)| !above.exists())
}

pub(super) fn create_directories(directory: &Path, accesses: &[Access]) -> anyhow::Result<()> {
    let missing: Vec<_> = missing_directories(directory, accesses).collect();
    for (path, access) in missing.into_iter().rev() {
        access.give_to(&Entry::at(path)?.create_private_directory()?)?;
    }
    Ok(())
}

/// A container knows owners by their numbers, whatever the host calls them.
pub(super) fn owners_for(service: &Service) -> fn(AccountKind, u32) -> Owner {
    match service {
        Service::Compose(_) => Owner::by_id,
        Service::Units(_) | Service::Command(_) => Owner::by_name,
    }
}
