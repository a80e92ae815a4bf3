//! Who may read a template, and so a file that is made from it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::input_files::canonical;

/// The extended attribute that holds a Linux access control list.
pub(super) const ACL: &str = "system.posix_acl_access";

const GROUP_BITS: u32 = 0o070;
const OTHER_BITS: u32 = 0o007;
const READ: u32 = 0o444;
const SEARCH: u32 = 0o111;

/// Who may read, besides the owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Readers {
    /// All users.
    #[default]
    Everybody,
    /// The members of the group with this id.
    Group(u32),
    /// No other user.
    Nobody,
}

impl Readers {
    /// The readers of a template. A directory above it counts too, unless it also protects `output`.
    ///
    /// # Errors
    /// If the template or one of those directories cannot be examined.
    pub fn of_template(template: &Path, output: &Path) -> io::Result<Self> {
        let template = template.canonicalize()?;
        let output = canonical(output);

        let mut readers = Self::with_right(&template, READ)?;
        for directory in template.ancestors().skip(1).take_while(|directory| !output.starts_with(directory)) {
            readers = readers.and(Self::with_right(directory, SEARCH)?);
        }
        Ok(readers)
    }

    fn with_right(path: &Path, right: u32) -> io::Result<Self> {
        let found = fs::metadata(path)?;
        let granted = found.mode() & right;
        // With a list, the group's bits are only its mask, and do not say what the group may do.
        let has_list = || rustix::fs::getxattr(path, ACL, &mut [0_u8; 0]).is_ok();

        Ok(if granted & OTHER_BITS != 0 {
            Self::Everybody
        } else if granted & GROUP_BITS != 0 && !has_list() {
            Self::Group(found.gid())
        } else {
            Self::Nobody
        })
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Everybody, only) | (only, Self::Everybody) => only,
            _ if self == other => self,
            _ => Self::Nobody,
        }
    }

    /// `mode` without the rights of anybody else, for a file of this group.
    pub fn limit(self, mode: u32, group: u32) -> u32 {
        match self {
            Self::Everybody => mode,
            Self::Group(allowed) if allowed == group => mode & !OTHER_BITS,
            Self::Group(_) | Self::Nobody => mode & !(GROUP_BITS | OTHER_BITS),
        }
    }
}

/// The mode for a file that could not keep its group. The members of the new one get what all others have.
pub(super) fn for_another_group(mode: u32) -> u32 {
    let group_bits = mode & (mode & OTHER_BITS) << 3;
    mode & !GROUP_BITS | group_bits
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_template_is_private_by_its_mode_or_by_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let templates = dir.path().join("templates");
        let template = templates.join("t");
        fs::create_dir(&templates).unwrap();
        fs::write(&template, "").unwrap();
        let group = Readers::Group(fs::metadata(&template).unwrap().gid());

        for (directory_mode, mode, expected) in [
            (0o755, 0o644, Readers::Everybody),
            (0o755, 0o640, group),
            (0o755, 0o600, Readers::Nobody),
            (0o750, 0o644, group),
            (0o700, 0o644, Readers::Nobody),
        ] {
            fs::set_permissions(&templates, Permissions::from_mode(directory_mode)).unwrap();
            fs::set_permissions(&template, Permissions::from_mode(mode)).unwrap();
            assert_eq!(Readers::of_template(&template, &dir.path().join("out")).unwrap(), expected);
        }
        assert_eq!(Readers::of_template(&template, &templates.join("out")).unwrap(), Readers::Everybody);
    }

    #[test]
    fn no_other_group_gains_a_right() {
        assert_eq!([5, 6].map(|group| Readers::Group(5).limit(0o644, group)), [0o640, 0o600]);
        assert_eq!([0o640, 0o664].map(for_another_group), [0o600, 0o644]);
    }
}
