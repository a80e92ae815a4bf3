//! The user that a child runs as.

use std::ffi::{CString, OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use crate::sys;

/// A user with its groups, for [`crate::Spec::user`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user id.
    pub uid: u32,
    /// The id of the primary group.
    pub gid: u32,
    pub(crate) groups: Vec<u32>,
    pub(crate) name: OsString,
    pub(crate) home: OsString,
}

impl User {
    /// Looks up `USER` or `USER:GROUP`, each a name or a number. A number needs no account: its home is then `/`,
    /// and its default group has the same number.
    ///
    /// # Errors
    /// A message that says what was not found.
    pub fn find(text: &str) -> Result<Self, String> {
        let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
        let failed = |error: std::io::Error| format!("cannot look up {text:?}: {error}");
        let unknown =
            |kind, name| format!("there is no {kind} {name:?} on this host: create it, or give a numeric id");
        let account = match (sys::account(user, number(user)).map_err(failed)?, number(user)) {
            (Some(account), _) => account,
            (None, Some(uid)) => {
                let name = CString::new(uid.to_string()).unwrap_or_default();
                sys::Account { uid, gid: uid, name, home: c"/".into() }
            }
            (None, None) => return Err(unknown("user", user)),
        };
        let gid = match group.map(|name| (name, number(name))) {
            None => account.gid,
            Some((_, Some(gid))) => gid,
            Some((name, None)) => {
                sys::group_id(name).map_err(failed)?.ok_or_else(|| unknown("group", name))?
            }
        };
        let groups = sys::groups(&account.name, gid).map_err(failed)?;
        let [name, home] =
            [account.name, account.home].map(|text| OsStr::from_bytes(text.as_bytes()).to_owned());
        Ok(Self { uid: account.uid, gid, groups, name, home })
    }

    /// Whether this is its primary group, or one of its others.
    pub fn is_in_group(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }
}

/// The highest number is no id: to the kernel it means "leave unchanged".
fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_found_by_name_or_number() {
        for (text, ids) in
            [("root", (0, 0)), ("0:7", (0, 7)), ("54321", (54321, 54321)), ("54321:root", (54321, 0))]
        {
            assert_eq!(User::find(text).map(|user| (user.uid, user.gid)), Ok(ids), "{text}");
        }
        for text in ["", "root:", "no-such-user", "root:no-such-group", "4294967295", "a\0b"] {
            assert!(User::find(text).is_err(), "{text}");
        }
    }
}
