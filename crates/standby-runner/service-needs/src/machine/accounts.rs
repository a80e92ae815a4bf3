//! The users and groups of this machine.

use std::collections::BTreeSet;
use std::ffi::CString;
use std::fmt::{self, Display};
use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;

use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use proc_info::Process;
use serde::{Deserialize, Serialize};

/// How an account differs that a machine does not have.
pub(crate) const MISSING: &str = "is missing";
const LOGIN_IDS: Range<u32> = 1000..60_000;
/// systemd gives these ids to dynamic users, and changes the owner of their files at each start.
pub const DYNAMIC_IDS: RangeInclusive<u32> = 61184..=65519;

/// The two kinds of account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AccountKind {
    /// As in `/etc/group`.
    Group,
    /// As in `/etc/passwd`.
    User,
}

/// A name with the id that it has on the machine that has the service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// Whether it is a user or a group.
    pub kind: AccountKind,
    /// Its name on every machine.
    pub name: String,
    /// Its number.
    pub id: u32,
    /// Only users have one.
    #[serde(default)]
    pub profile: Option<Profile>,
}

/// What a user has besides a name, an id and a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each field is that of `useradd`")]
pub struct Profile {
    pub home: PathBuf,
    pub shell: PathBuf,
    pub group: String,
    pub further_groups: BTreeSet<String>,
}

impl AccountKind {
    /// The name of the account with this id on this machine. It blocks.
    pub fn name_of(self, id: u32) -> Option<String> {
        match self {
            Self::User => User::from_uid(Uid::from_raw(id)).ok()?.map(|user| user.name),
            Self::Group => Group::from_gid(Gid::from_raw(id)).ok()?.map(|group| group.name),
        }
    }

    /// The id of the account with this name on this machine. It blocks.
    pub fn id_of(self, name: &str) -> Option<u32> {
        match self {
            Self::User => User::from_name(name).ok()?.map(|user| user.uid.as_raw()),
            Self::Group => Group::from_name(name).ok()?.map(|group| group.gid.as_raw()),
        }
    }
}

impl Display for AccountKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if *self == Self::User { "user" } else { "group" })
    }
}

impl Account {
    /// The one that has this id on this machine.
    pub fn of(kind: AccountKind, id: u32) -> Option<Self> {
        let name = kind.name_of(id)?;
        let profile = (kind == AccountKind::User).then(|| Profile::of(&name)).flatten();
        Some(Self { kind, name, id, profile })
    }

    /// The one that has this name on this machine. It blocks.
    pub fn named(kind: AccountKind, name: &str) -> Option<Self> {
        Self::of(kind, kind.id_of(name)?)
    }

    /// Those with these ids that must be equal on all machines, with the primary group of each user. It blocks.
    pub fn with_ids(ids: &BTreeSet<(AccountKind, u32)>) -> Vec<Self> {
        let profiles = ids.iter().filter_map(|(kind, id)| Self::of(*kind, *id)?.profile);
        let primary_groups = profiles
            .filter_map(|profile| Some((AccountKind::Group, AccountKind::Group.id_of(&profile.group)?)));

        let mut all: BTreeSet<(AccountKind, u32)> = primary_groups.chain(ids.iter().copied()).collect();
        all.retain(|(_, id)| !DYNAMIC_IDS.contains(id));
        all.into_iter().filter_map(|(kind, id)| Self::of(kind, id)).collect()
    }

    /// How this machine's account of that name differs, as the end of a sentence about the account. It blocks.
    pub fn difference_here(&self) -> Option<String> {
        self.difference_from(Self::named(self.kind, &self.name).as_ref())
    }

    /// Like [`Self::difference_here`], for this account of that name.
    pub fn difference_from(&self, own: Option<&Self>) -> Option<String> {
        let Some(own) = own else { return Some(MISSING.to_owned()) };
        if own.id != self.id {
            return Some(format!("has the id {} in place of {}", own.id, self.id));
        }

        let own_groups = own.needed_groups();
        let lacking = self.needed_groups().into_iter().find(|group| !own_groups.contains(group));
        lacking.map(|group| format!("is not in the group {group}"))
    }

    /// The further groups without which the service may fail. Those of a person are rights such as that to `sudo`, and
    /// are left to each machine.
    pub fn needed_groups(&self) -> BTreeSet<String> {
        let profile = self.profile.as_ref().filter(|_| !self.is_login());
        profile.map(|profile| profile.further_groups.clone()).unwrap_or_default()
    }

    /// Whether it is a person's.
    pub fn is_login(&self) -> bool {
        LOGIN_IDS.contains(&self.id)
    }
}

impl Profile {
    /// That of the user with this name on this machine. It blocks.
    pub fn of(name: &str) -> Option<Self> {
        let user = User::from_name(name).ok()??;
        let all = getgrouplist(&CString::new(name).ok()?, user.gid).unwrap_or_default();
        let further = all.into_iter().filter(|gid| *gid != user.gid);

        Some(Self {
            group: AccountKind::Group.name_of(user.gid.as_raw())?,
            further_groups: further.filter_map(|gid| AccountKind::Group.name_of(gid.as_raw())).collect(),
            home: user.dir,
            shell: user.shell,
        })
    }
}

/// The users and groups that a process acts as. It has none once it has ended. It blocks.
pub fn ids_of_process(pid: i32) -> BTreeSet<(AccountKind, u32)> {
    let Some(status) = Process::Pid(pid).status() else { return BTreeSet::new() };
    let users = [status.ruid, status.euid, status.suid, status.fuid].map(|id| (AccountKind::User, id));
    let groups = [status.rgid, status.egid, status.sgid, status.fgid].map(|id| (AccountKind::Group, id));
    users.into_iter().chain(groups).collect()
}
