//! The owner, group and mode that the settings give a rendered file.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};

use daemon::settings::{Key, Problems, Values, key, read_as};
use nix::unistd::{Group, User};

use super::readers::Readers;

/// What is not set stays as the file has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// The user's id.
    pub owner: Option<u32>,
    /// The group's id.
    pub group: Option<u32>,
    /// The permission bits.
    pub mode: Option<u32>,
    /// Who may read the template. Unless `mode` is set, nobody else may read the file.
    pub readers: Readers,
}

impl Rights {
    /// Reads them from a `[[render]]`, and looks up the names. Returns `None` after reporting to `problems`.
    pub fn read(row: &Values, problems: &mut Problems) -> Option<Self> {
        let mut read = |key: Key<read_as::Text>, parse: fn(&str) -> Result<u32, String>| {
            let parsed = row.opt_text(key).map(|text| parse(&text)).transpose();
            parsed.map_err(|problem| problems.report(row, key.untyped(), problem)).ok()
        };

        let owner = read(key!("owner"), user_id);
        let group = read(key!("group"), group_id);
        let mode = read(key!("mode"), permission_bits);
        let readers = match (row.opt_path(key!("template")), row.opt_path(key!("path"))) {
            // A template that cannot be read is reported where it is loaded.
            (Some(template), Some(path)) => Readers::of_template(&template, &path).unwrap_or(Readers::Nobody),
            _ => Readers::Everybody,
        };
        Some(Self { owner: owner?, group: group?, mode: mode?, readers })
    }

    /// The mode that a file should have in place of `mode`, if it belongs to `group`.
    pub fn mode_for(self, mode: u32, group: u32) -> u32 {
        let readers = match (self.readers, self.group) {
            (Readers::Group(_), Some(chosen)) => Readers::Group(chosen),
            (readers, _) => readers,
        };
        self.mode.unwrap_or_else(|| readers.limit(mode & 0o7777, group))
    }

    /// Whether the file has them.
    pub fn hold_for(self, file: &Metadata) -> bool {
        self.owner.is_none_or(|owner| owner == file.uid())
            && self.group.is_none_or(|group| group == file.gid())
            && self.mode_for(file.mode(), file.gid()) == file.mode() & 0o7777
    }

    /// Gives them to the file.
    ///
    /// # Errors
    /// When this process may not.
    pub fn apply(self, file: &File) -> io::Result<()> {
        let found = file.metadata()?;
        let owner = self.owner.filter(|owner| *owner != found.uid());
        let group = self.group.filter(|group| *group != found.gid());
        if owner.is_some() || group.is_some() {
            fchown(file, owner, group).map_err(|error| {
                io::Error::other(format!(
                    "cannot set its owner and group: {error}; only root can give a file to another user, or to a \
                     group that the agent's user is not in"
                ))
            })?;
        }

        let mode = self.mode_for(found.mode(), self.group.unwrap_or(found.gid()));
        if mode == found.mode() & 0o7777 {
            return Ok(());
        }
        file.set_permissions(Permissions::from_mode(mode)).map_err(|error| {
            io::Error::other(format!(
                "cannot set its mode to {mode:04o}: {error}; let the agent's user own the file, or set `mode` to \
                 the one that it has"
            ))
        })
    }
}

/// The largest number means "no change" to the kernel.
fn number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}

fn user_id(text: &str) -> Result<u32, String> {
    let named = || Some(User::from_name(text).ok()??.uid.as_raw());
    let advice = if text.contains(':') {
        "give only the user here, and set the group with 'group'"
    } else {
        "create it, or give its number"
    };
    number(text).or_else(named).ok_or_else(|| format!("there is no user {text:?}: {advice}"))
}

fn group_id(text: &str) -> Result<u32, String> {
    let named = || Some(Group::from_name(text).ok()??.gid.as_raw());
    number(text)
        .or_else(named)
        .ok_or_else(|| format!("there is no group {text:?}: create it, or give its number"))
}

fn permission_bits(text: &str) -> Result<u32, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode @ 0o400..=0o777) => Ok(mode),
        _ => Err(format!(
            "{text:?} cannot be used as a mode: write it in octal, from \"0400\" to \"0777\", so that the owner can read the file"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_numbers_and_modes_are_read_or_refused() {
        assert_eq!([user_id("root"), user_id("1234"), group_id("root")], [Ok(0), Ok(1234), Ok(0)]);
        assert!(user_id("root:root").unwrap_err().contains("'group'"));
        assert!(user_id("4294967295").is_err() && group_id("no such group").is_err());

        assert_eq!([permission_bits("0640"), permission_bits("640")], [Ok(0o640), Ok(0o640)]);
        for bad in ["", "rw-r-----", "0680", "4755", "0044"] {
            assert!(permission_bits(bad).is_err(), "{bad}");
        }
    }
}
