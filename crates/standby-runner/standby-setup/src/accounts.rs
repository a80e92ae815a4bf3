//! The users and groups that own a service's files. Files keep their numbers, so all machines must agree on those.

use std::collections::BTreeMap;

use nix::unistd::{Gid, Group, Uid, User};
use serde::{Deserialize, Serialize};

/// Where the search for an unused id begins and ends. These are the ids of system accounts.
const SPARE_IDS: std::ops::Range<u32> = 200..1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    User,
    Group,
}

/// A name with the id that it has on the inviting machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Account {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) id: u32,
}

impl Kind {
    pub(crate) fn name_of(self, id: u32) -> Option<String> {
        match self {
            Self::User => User::from_uid(Uid::from_raw(id)).ok()?.map(|user| user.name),
            Self::Group => Group::from_gid(Gid::from_raw(id)).ok()?.map(|group| group.name),
        }
    }

    pub(crate) fn id_of(self, name: &str) -> Option<u32> {
        match self {
            Self::User => User::from_name(name).ok()?.map(|user| user.uid.as_raw()),
            Self::Group => Group::from_name(name).ok()?.map(|group| group.gid.as_raw()),
        }
    }

    /// The lines that give an account another id, and its files with it.
    fn renumber(self, name: &str, old: u32, new: u32) -> [String; 2] {
        let (change, test, chown) = match self {
            Self::User => ("usermod --uid", "-uid", "chown"),
            Self::Group => ("groupmod --gid", "-gid", "chgrp"),
        };
        // A change of owner clears these bits, which Postfix's programs need.
        let keep_mode = format!(
            r#"for f; do m=$(stat -c %a "$f"); {chown} -h {new} "$f"; [ -L "$f" ] || chmod "$m" "$f"; done"#
        );
        [
            format!("{change} {new} {name}"),
            format!(
                "find $(findmnt -lno TARGET -t ext4,xfs,btrfs,zfs) / -xdev {test} {old} -exec sh -c '{keep_mode}' sh {{}} +"
            ),
        ]
    }

    fn create(self, name: &str, id: u32) -> String {
        match self {
            Self::User => format!("useradd --system --no-user-group --uid {id} {name}"),
            Self::Group => format!("groupadd --system --gid {id} {name}"),
        }
    }
}

/// The commands that give this machine these accounts. Empty if it has them.
pub(crate) fn fixes(wanted: &[Account]) -> Vec<String> {
    let of_kind = |kind: Kind| {
        let wanted: Vec<&Account> = wanted.iter().filter(|account| account.kind == kind).collect();
        let ids = wanted
            .iter()
            .flat_map(|account| [Some(account.id), kind.id_of(&account.name)])
            .flatten()
            .chain(SPARE_IDS);
        plan(kind, &wanted, ids.filter_map(|id| Some((id, kind.name_of(id)?))).collect())
    };
    [of_kind(Kind::Group), of_kind(Kind::User)].concat()
}

/// `local` has this machine's names by id.
fn plan(kind: Kind, wanted: &[&Account], mut local: BTreeMap<u32, String>) -> Vec<String> {
    let mut lines = Vec::new();
    for Account { name, id, .. } in wanted {
        if local.get(id) == Some(name) {
            continue;
        }

        let is_spare =
            |spare: &u32| !local.contains_key(spare) && wanted.iter().all(|account| account.id != *spare);
        if let Some((spare, in_the_way)) = SPARE_IDS.rev().find(is_spare).zip(local.remove(id)) {
            lines.extend(kind.renumber(&in_the_way, *id, spare));
            local.insert(spare, in_the_way);
        }

        match local.iter().find(|(_, known)| *known == name).map(|(old, _)| *old) {
            Some(old) => {
                lines.extend(kind.renumber(name, old, *id));
                local.remove(&old);
            }
            None => lines.push(kind.create(name, *id)),
        }
        local.insert(*id, name.clone());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_freed_before_it_is_given() {
        let user = |name: &str, id| Account { kind: Kind::User, name: name.into(), id };
        let wanted = [user("same", 100), user("a", 101), user("b", 102), user("new", 103)];
        let local =
            [(100, "same"), (101, "b"), (102, "a"), (999, "other")].map(|(id, name)| (id, name.to_owned()));

        let mut lines = plan(Kind::User, &wanted.iter().collect::<Vec<_>>(), local.into());
        assert!(lines[1].contains("-uid 101 ") && lines[1].contains("chown -h 998 "));
        lines.retain(|line| !line.starts_with("find"));
        assert_eq!(
            lines,
            [
                "usermod --uid 998 b",
                "usermod --uid 101 a",
                "usermod --uid 102 b",
                "useradd --system --no-user-group --uid 103 new"
            ]
        );
    }
}
