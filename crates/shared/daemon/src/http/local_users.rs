//! The users of this host that an API trusts without a token: root, the daemon's own, and those that are configured.
use std::ffi::CString;

use nix::unistd::{Gid, Group, Uid, User, geteuid, getgrouplist};

use super::socket_owner::ConnectionId;
use crate::settings::{Key, Kind, Setting, Values};

/// The setting that [`LocalUsers::from_values`] reads. Add it to the daemon's table, in the group of its API.
pub const LOCAL_USERS_SETTING: Setting = Setting::new(
    "api.local-users",
    Kind::Texts,
    "A local user, or @GROUP, that the API trusts without a token, as it does root and the daemon's own user",
)
.flag("api-local-user")
.value_name("USER");

/// The trusted users. By default, those are root and the user that this process runs as.
#[derive(Debug, Clone, Default)]
pub struct LocalUsers {
    /// Names or ids. Names are resolved for each request, because a dynamic user of systemd exists only while its
    /// service runs.
    users: Vec<String>,
    groups: Vec<String>,
}

/// Why a caller on this host is not trusted. The message says how to admit it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedUser {
    /// It runs as a user with this id.
    #[error(
        "user {0} is neither root nor the daemon's own user: call as one of those, or admit it with \
         --api-local-user {0} (api.local-users)"
    )]
    Other(u32),
    /// Its user could not be looked up, for this reason.
    #[error(
        "cannot tell whether the caller is root, the daemon's own user or in api.local-users ({0}): connect \
         directly and wait for the response, or use --api-token-file"
    )]
    Unknown(String),
}

impl LocalUsers {
    /// Reads [`LOCAL_USERS_SETTING`].
    pub fn from_values(values: &Values) -> Self {
        Self::from_entries(&values.texts(Key::unchecked(LOCAL_USERS_SETTING.key())))
    }

    fn from_entries(entries: &[String]) -> Self {
        let mut trusted = Self::default();
        for entry in entries {
            match entry.strip_prefix('@') {
                Some(group) => trusted.groups.push(group.to_owned()),
                None => trusted.users.push(entry.clone()),
            }
        }
        trusted
    }

    /// Checks that a trusted user has the other end of a connection. If names or groups are configured, this may ask the
    /// system's user database, so call it only for requests that need it.
    ///
    /// # Errors
    /// It is another user, or the user cannot be told.
    pub fn check(&self, connection: ConnectionId) -> Result<(), UntrustedUser> {
        let uid = connection.client_uid().map_err(|error| UntrustedUser::Unknown(error.to_string()))?;
        if self.includes(Uid::from_raw(uid)) { Ok(()) } else { Err(UntrustedUser::Other(uid)) }
    }

    fn includes(&self, uid: Uid) -> bool {
        uid.is_root()
            || uid == geteuid()
            || self.users.iter().any(|user| user_id(user) == Some(uid))
            || self.includes_a_group_of(uid)
    }

    fn includes_a_group_of(&self, uid: Uid) -> bool {
        if self.groups.is_empty() {
            return false;
        }

        let memberships = groups_of(uid).unwrap_or_default();
        self.groups.iter().filter_map(|group| group_id(group)).any(|gid| memberships.contains(&gid))
    }
}

fn user_id(name_or_id: &str) -> Option<Uid> {
    let by_name = || Some(User::from_name(name_or_id).ok()??.uid);
    name_or_id.parse().ok().map(Uid::from_raw).or_else(by_name)
}

fn group_id(name_or_id: &str) -> Option<Gid> {
    let by_name = || Some(Group::from_name(name_or_id).ok()??.gid);
    name_or_id.parse().ok().map(Gid::from_raw).or_else(by_name)
}

/// The groups that the user database gives a user. The kernel does not record those of a socket's process.
fn groups_of(uid: Uid) -> Option<Vec<Gid>> {
    let user = User::from_uid(uid).ok()??;
    getgrouplist(&CString::new(user.name).ok()?, user.gid).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_and_groups_are_admitted_by_name_or_id() {
        let user = User::from_name("daemon").unwrap().unwrap();
        let group = Group::from_gid(user.gid).unwrap().unwrap();
        let admits = |entry: String| LocalUsers::from_entries(&[entry]).includes(user.uid);

        assert!(admits(user.name.clone()) && admits(user.uid.to_string()));
        assert!(admits(format!("@{}", group.name)) && admits(format!("@{}", group.gid)));
        for other in ["root", "@root", "4711", "no-such-user", "@no-such-group", "@", ""] {
            assert!(!admits(other.to_owned()), "{other}");
        }
    }

    #[test]
    fn root_and_the_own_user_need_no_entry() {
        let default = LocalUsers::default();
        assert!(default.includes(Uid::from_raw(0)) && default.includes(geteuid()));
        assert!(!default.includes(Uid::from_raw(4711)));
    }
}
