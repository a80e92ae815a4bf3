//! The accounts of a machine, and what kind each is. No I/O.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::files::Files;

/// Debian makes one of these for each package that wants a user of its own.
const OF_ONE_PACKAGE: RangeInclusive<u32> = 100..=999;
const OF_PEOPLE: RangeInclusive<u32> = 1000..=59999;
const GROUPS_OF_ADMINISTRATORS: [&str; 3] = ["sudo", "wheel", "admin"];
const SSH_KEYS: [&str; 2] = [".ssh/authorized_keys", ".ssh/authorized_keys2"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) uid: u32,
    pub(super) gids: Vec<u32>,
    pub(super) home: PathBuf,
    /// Its home may be the way into the machine, which must not depend on a runner or change in a failover.
    pub(super) is_administrator: bool,
}

impl User {
    pub(super) fn all(files: &dyn Files) -> Vec<Self> {
        let users = files.text(Path::new("/etc/passwd")).unwrap_or_default();
        let groups = files.text(Path::new("/etc/group")).unwrap_or_default();
        users.lines().filter_map(|line| Self::parse(line, &groups, files)).collect()
    }

    fn parse(line: &str, groups: &str, files: &dyn Files) -> Option<Self> {
        let [name, _, uid, gid, _, home, _] = line.split(':').collect::<Vec<_>>()[..] else { return None };
        let uid = uid.parse().ok()?;
        let home: PathBuf = Path::new(home).components().collect();

        let further: Vec<(&str, u32)> = groups.lines().filter_map(|group| membership(group, name)).collect();
        let gids = further.iter().map(|(_, gid)| *gid).chain(gid.parse().ok()).collect();

        let may_become_root = further.iter().any(|(group, _)| GROUPS_OF_ADMINISTRATORS.contains(group));
        let has_keys =
            || !files.is_remote(&home) && SSH_KEYS.iter().any(|keys| files.entry(&home.join(keys)).is_some());
        let is_administrator = uid == 0 || OF_PEOPLE.contains(&uid) && (may_become_root || has_keys());
        Some(Self { name: name.to_owned(), uid, gids, home, is_administrator })
    }

    pub(super) fn is_person(&self) -> bool {
        OF_PEOPLE.contains(&self.uid)
    }

    /// Whether other programs may run as this user too, as they do as `www-data`.
    pub(super) fn is_shared(&self) -> bool {
        !OF_ONE_PACKAGE.contains(&self.uid)
    }

    /// What root, an administrator or `nobody` owns says nothing about a service.
    pub(super) fn tells_files_apart(&self) -> bool {
        !self.is_administrator && self.name != "nobody"
    }
}

/// The name and the id of the group in this line, if the user is a member.
fn membership<'a>(line: &'a str, user: &str) -> Option<(&'a str, u32)> {
    let [name, _, gid, members] = line.split(':').collect::<Vec<_>>()[..] else { return None };
    members.split(',').any(|member| member == user).then_some((name, gid.parse().ok()?))
}
