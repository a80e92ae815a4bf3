//! The directories that the owner has systemd-tmpfiles create at each boot, such as one in `/run` for a socket.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use managed_service::places;

use super::accounts::AccountKind;

/// The rules in `/usr` come with their packages.
const OWN_RULES: &str = "/etc/tmpfiles.d";
const MOST_FILES: usize = 100;
const LARGEST_FILE: u64 = 1 << 16;
const TYPES_OF_DIRECTORIES: [char; 5] = ['d', 'D', 'v', 'q', 'Q'];
const SPECIFIERS: [(&str, &str); 4] =
    [("%t", "/run"), ("%L", "/var/log"), ("%T", "/tmp"), ("%V", "/var/tmp")];

/// One whose files need not outlast the machine.
pub struct BootDirectory {
    /// Without links in it.
    pub path: PathBuf,
    /// The file that has its rule.
    pub rule: PathBuf,
    owners: [(AccountKind, u32); 2],
}

impl BootDirectory {
    /// Those that exist now. It blocks.
    pub fn all() -> Vec<Self> {
        let files = Path::new(OWN_RULES).read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let rules = files.filter(|file| file.extension().is_some_and(|ending| ending == "conf"));

        let mut all = Vec::new();
        for rule in rules.take(MOST_FILES) {
            let text = text_file::read(&rule, LARGEST_FILE).unwrap_or_default();
            all.extend(directories_in(&text).filter_map(|path| Self::at(&path, &rule)));
        }
        all
    }

    fn at(path: &Path, rule: &Path) -> Option<Self> {
        let path = path.canonicalize().ok()?;
        let directory = path.metadata().ok()?;
        let owners = [(AccountKind::User, directory.uid()), (AccountKind::Group, directory.gid())];
        Some(Self { path, rule: rule.to_owned(), owners })
    }

    /// `/run` is not watched, so a file that the service uses for a moment is not seen. But a directory that was given
    /// to one of its accounts is meant for it.
    pub fn serves(&self, accounts: &BTreeSet<(AccountKind, u32)>, open_paths: &[PathBuf]) -> bool {
        let is_its_own = self.owners.iter().any(|owner| owner.1 != 0 && accounts.contains(owner));
        is_its_own || open_paths.iter().any(|path| path.starts_with(&self.path))
    }
}

/// A rule for `/tmp` itself only says when to clean it.
fn directories_in(rules: &str) -> impl Iterator<Item = PathBuf> {
    rules.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let is_directory = fields.next()?.starts_with(TYPES_OF_DIRECTORIES);
        let name = fields.next()?.trim_matches(['"', '\'']);
        let path = PathBuf::from(
            SPECIFIERS.iter().fold(name.to_owned(), |name, (short, long)| name.replace(short, long)),
        );
        (is_directory && path.parent().is_some_and(places::is_volatile)).then_some(path)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volatile_directories_count() {
        let rules = "# d /run/old\r\nd %t/wiki 0755 www-data\r\nD! '/var/tmp/wiki'\nf /run/flag\nd /srv/wiki\nq /tmp 1777\nd";
        assert!(directories_in(rules).eq(["/run/wiki", "/var/tmp/wiki"].map(Path::new)));
    }

    #[test]
    fn a_directory_counts_if_the_service_owns_it_or_has_a_file_open_in_it() {
        let directory = |user| BootDirectory {
            path: "/run/wiki".into(),
            rule: PathBuf::new(),
            owners: [(AccountKind::User, user), (AccountKind::Group, 0)],
        };
        let accounts = [(AccountKind::User, 0), (AccountKind::Group, 0), (AccountKind::User, 33)].into();

        assert!(directory(33).serves(&accounts, &[]));
        assert!(directory(0).serves(&accounts, &["/run/wiki/admin.sock".into()]));
        assert!(!directory(0).serves(&accounts, &["/run/wiki.pid".into()]));
        assert!(!directory(34).serves(&accounts, &[]));
    }
}
