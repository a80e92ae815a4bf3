//! The users and groups that own a service's files. Files keep their numbers, so all machines must agree on those.
//! This decides what has to change, and `linux::accounts` changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::ops::Range;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use service_needs::{Account, AccountKind as Kind, Profile};

/// Where a system account goes that is in the way. Packages fill that range from both ends.
const SPARE_SYSTEM_IDS: Range<u32> = 500..900;
/// Where a person's account goes.
const SPARE_LOGIN_IDS: Range<u32> = 2000..3000;

/// Gives an account another id, and its files with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Renumbering {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) old: u32,
    pub(crate) new: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Renumber(Renumbering),
    Create(Account),
    /// For an owner of a copied file, whose id does not matter.
    CreateWithAnyId(Kind, String),
    AddToGroup {
        user: String,
        group: String,
    },
}

/// The accounts of a machine that matter to a plan.
#[derive(Debug, Default)]
pub(crate) struct Table {
    names: BTreeMap<(Kind, u32), String>,
    /// Each as a user and a group.
    memberships: BTreeSet<(String, String)>,
}

impl Display for Change {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Renumber(Renumbering { kind, name, old, new }) => {
                write!(out, "the {kind} {name} and its files get the id {new} in place of {old}")
            }
            Self::Create(Account { kind, name, id, .. }) => {
                write!(out, "the {kind} {name} is created with the id {id}")
            }
            Self::CreateWithAnyId(kind, name) => write!(out, "the {kind} {name} is created"),
            Self::AddToGroup { user, group } => write!(out, "the user {user} is added to the group {group}"),
        }
    }
}

impl Table {
    /// `owners` are further names that the plan will ask for. It blocks.
    pub(crate) fn of_this_machine(wanted: &[Account], owners: &BTreeSet<(Kind, String)>) -> Self {
        let groups_of =
            |account: &Account| account.profile.clone().into_iter().flat_map(|its| its.further_groups);
        let groups = wanted.iter().flat_map(groups_of).map(|group| (Kind::Group, group));
        let names = wanted.iter().map(|account| (account.kind, account.name.clone()));
        let names = names.chain(groups).chain(owners.iter().cloned());

        let mut ids: BTreeSet<(Kind, u32)> =
            wanted.iter().map(|account| (account.kind, account.id)).collect();
        ids.extend(names.filter_map(|(kind, name)| Some((kind, kind.id_of(&name)?))));
        for id in SPARE_SYSTEM_IDS.chain(SPARE_LOGIN_IDS) {
            ids.extend([(Kind::User, id), (Kind::Group, id)]);
        }

        let mut table = Self::default();
        table.names.extend(ids.into_iter().filter_map(|(kind, id)| Some(((kind, id), kind.name_of(id)?))));
        for user in wanted.iter().filter(|account| account.kind == Kind::User) {
            let groups = Profile::of(&user.name).into_iter().flat_map(|own| own.further_groups);
            table.memberships.extend(groups.map(|group| (user.name.clone(), group)));
        }
        table
    }

    /// The changes that give this machine the `wanted` accounts, and accounts with the names of the `owners`.
    /// `begun` is from a run that was interrupted, and has changed some files already.
    pub(crate) fn plan(
        mut self,
        wanted: &[Account],
        owners: &BTreeSet<(Kind, String)>,
        begun: Option<&Renumbering>,
    ) -> anyhow::Result<Vec<Change>> {
        let mut changes = Vec::new();
        if let Some(Renumbering { kind, name, old, new }) = begun {
            changes.push(self.renumber(*kind, name, *old, *new));
        }

        // A user needs its groups.
        let mut in_order: Vec<&Account> = wanted.iter().filter(|account| account.id != 0).collect();
        in_order.sort_by_key(|account| account.kind);
        for account in &in_order {
            changes.extend(self.give_id(account, wanted)?);
        }

        let needed_groups = in_order.iter().flat_map(|account| account.needed_groups());
        let mut missing: BTreeSet<(Kind, String)> = needed_groups.map(|group| (Kind::Group, group)).collect();
        missing.extend(owners.iter().cloned());
        missing.retain(|(kind, name)| self.id_of(*kind, name).is_none());

        changes.extend(missing.into_iter().map(|(kind, name)| Change::CreateWithAnyId(kind, name)));
        changes.extend(in_order.iter().flat_map(|account| self.missing_memberships(account, wanted)));
        Ok(changes)
    }

    fn give_id(&mut self, account: &Account, wanted: &[Account]) -> anyhow::Result<Vec<Change>> {
        let Account { kind, name, id, .. } = account;
        let own_id = self.id_of(*kind, name);
        ensure!(own_id != Some(0), "the {kind} {name} has the id 0 here: rename it");
        if own_id == Some(*id) {
            return Ok(Vec::new());
        }

        let mut changes = Vec::new();
        if let Some(in_the_way) = self.names.get(&(*kind, *id)).cloned() {
            let spare = self.spare_id(account, wanted);
            let spare = spare
                .with_context(|| format!("no id is free for the {kind} {in_the_way}: give it another"))?;
            changes.push(self.renumber(*kind, &in_the_way, *id, spare));
        }

        changes.push(match own_id {
            Some(old) => self.renumber(*kind, name, old, *id),
            None => Change::Create(account.clone()),
        });
        self.names.insert((*kind, *id), name.clone());
        Ok(changes)
    }

    /// An id for the account that is in the way of this one.
    fn spare_id(&self, account: &Account, wanted: &[Account]) -> Option<u32> {
        let is_wanted = |id: u32| wanted.iter().any(|other| (other.kind, other.id) == (account.kind, id));
        let mut range = if account.is_login() { SPARE_LOGIN_IDS } else { SPARE_SYSTEM_IDS };
        range.find(|id| !self.names.contains_key(&(account.kind, *id)) && !is_wanted(*id))
    }

    fn renumber(&mut self, kind: Kind, name: &str, old: u32, new: u32) -> Change {
        self.names.remove(&(kind, old));
        self.names.insert((kind, new), name.to_owned());
        Change::Renumber(Renumbering { kind, name: name.to_owned(), old, new })
    }

    /// A person joins only the groups that own the service's files, and so gets no rights such as those of `sudo`.
    fn missing_memberships(&self, user: &Account, wanted: &[Account]) -> Vec<Change> {
        let owns_files = |group: &str| {
            wanted
                .iter()
                .any(|account| account.kind == Kind::Group && account.name == group && account.id != 0)
        };
        let is_missing = |group: &&String| {
            let is_member = self.memberships.contains(&(user.name.clone(), (*group).clone()));
            !is_member && (!user.is_login() || owns_files(group))
        };

        let groups = user.profile.iter().flat_map(|profile| &profile.further_groups).filter(is_missing);
        groups.map(|group| Change::AddToGroup { user: user.name.clone(), group: group.clone() }).collect()
    }

    fn id_of(&self, kind: Kind, name: &str) -> Option<u32> {
        self.names
            .iter()
            .find(|((its_kind, _), known)| *its_kind == kind && *known == name)
            .map(|((_, id), _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(kind: Kind, name: &str, id: u32) -> Account {
        Account { kind, name: name.into(), id, profile: None }
    }

    fn table(accounts: &[(Kind, u32, &str)]) -> Table {
        let names = accounts.iter().map(|(kind, id, name)| ((*kind, *id), (*name).to_owned())).collect();
        Table { names, ..Table::default() }
    }

    fn lines(changes: anyhow::Result<Vec<Change>>) -> Vec<String> {
        changes.unwrap().iter().map(Change::to_string).collect()
    }

    #[test]
    fn an_id_is_freed_before_it_is_given() {
        let wanted = [("same", 100), ("a", 101), ("b", 102), ("new", 500), ("ann", 1000)];
        let wanted = wanted.map(|(name, id)| account(Kind::User, name, id));
        let own = [(100, "same"), (101, "b"), (102, "a"), (501, "other"), (1000, "admin")];
        let own = table(&own.map(|(id, name)| (Kind::User, id, name)));

        assert_eq!(
            lines(own.plan(&wanted, &BTreeSet::new(), None)),
            [
                "the user b and its files get the id 502 in place of 101",
                "the user a and its files get the id 101 in place of 102",
                "the user b and its files get the id 102 in place of 502",
                "the user new is created with the id 500",
                "the user admin and its files get the id 2000 in place of 1000",
                "the user ann is created with the id 1000",
            ]
        );
    }

    #[test]
    fn an_interrupted_change_is_finished_with_the_id_that_its_files_have() {
        let own = table(&[(Kind::User, 101, "etcd"), (Kind::User, 102, "wiki")]);
        let begun = Renumbering { kind: Kind::User, name: "etcd".into(), old: 101, new: 640 };

        assert_eq!(
            lines(own.plan(&[account(Kind::User, "wiki", 101)], &BTreeSet::new(), Some(&begun))),
            [
                "the user etcd and its files get the id 640 in place of 101",
                "the user wiki and its files get the id 101 in place of 102",
            ]
        );
    }

    #[test]
    fn an_account_differs_by_its_id_and_by_the_groups_of_a_service() {
        let user = |id, groups: &[&str]| {
            let further_groups = groups.iter().map(|group| (*group).to_owned()).collect();
            let profile =
                Profile { home: "/".into(), shell: "/".into(), group: "wiki".into(), further_groups };
            Account { profile: Some(profile), ..account(Kind::User, "wiki", id) }
        };
        let wanted = user(101, &["keys"]);

        assert_eq!(wanted.difference_from(Some(&user(101, &["adm", "keys"]))), None);
        assert_eq!(wanted.difference_from(None).unwrap(), "is missing");
        assert_eq!(wanted.difference_from(Some(&user(102, &[]))).unwrap(), "has the id 102 in place of 101");
        assert_eq!(wanted.difference_from(Some(&user(101, &[]))).unwrap(), "is not in the group keys");
        assert_eq!(user(1000, &["sudo"]).difference_from(Some(&user(1000, &[]))), None);
    }

    #[test]
    fn groups_come_first_and_a_person_joins_only_those_of_the_service() {
        let in_groups = |name: &str, id, groups: [&str; 2]| {
            let further_groups = groups.map(str::to_owned).into();
            let profile = Profile { home: "/".into(), shell: "/".into(), group: name.into(), further_groups };
            Account { profile: Some(profile), ..account(Kind::User, name, id) }
        };
        let wanted = [
            in_groups("wiki", 101, ["ssl-cert", "absent"]),
            in_groups("ann", 1000, ["sudo", "editors"]),
            account(Kind::Group, "editors", 1001),
        ];
        let own = table(&[
            (Kind::User, 101, "wiki"),
            (Kind::User, 1000, "ann"),
            (Kind::Group, 27, "sudo"),
            (Kind::Group, 110, "ssl-cert"),
        ]);
        let owners = [(Kind::Group, "ssl-cert".into()), (Kind::Group, "keys".into())].into();

        assert_eq!(
            lines(own.plan(&wanted, &owners, None)),
            [
                "the group editors is created with the id 1001",
                "the group absent is created",
                "the group keys is created",
                "the user wiki is added to the group absent",
                "the user wiki is added to the group ssl-cert",
                "the user ann is added to the group editors",
            ]
        );
    }
}
