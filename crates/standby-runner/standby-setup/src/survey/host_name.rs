//! Finds data that is named after the host. On another machine the service would not find it, and start empty.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use service_needs::mentions::has_word;
use terminal_text::word;

use super::files::{Files, Kind};

/// Deeper down, a host's name is a part of unique names, as those of mails.
const DEEPEST_LEVEL: usize = 2;
const LONGEST_COMMON_WORD: usize = 4;
const LONGEST_SEARCH: Duration = Duration::from_secs(2);

pub(super) struct HostName<'a> {
    /// Without its domain.
    name: &'a str,
    /// A host is often called `db`, or named after its service. A file with such a name is no sign.
    is_common_word: bool,
    /// The mirrored directories.
    directories: &'a [PathBuf],
    /// The owner has vouched for these with `--dir`.
    chosen: &'a [PathBuf],
}

impl<'a> HostName<'a> {
    /// `units` are the names of the service's units.
    pub(super) fn new(
        host: &'a str,
        units: &BTreeSet<String>,
        directories: &'a [PathBuf],
        chosen: &'a [PathBuf],
    ) -> Self {
        let name = host.split('.').next().unwrap_or(host);
        let is_common_word = name == "localhost"
            || is_plain_word(name) && name.len() <= LONGEST_COMMON_WORD
            || units.iter().any(|unit| unit.contains(name))
            || directories.iter().any(|directory| directory.to_string_lossy().contains(name));
        Self { name, is_common_word, directories, chosen }
    }

    /// Fails if one of these paths is such data, or lies in it.
    pub(super) fn check(&self, paths: &BTreeMap<PathBuf, Kind>) -> anyhow::Result<()> {
        for (path, kind) in paths {
            let Some(named) = path.ancestors().filter(|above| self.is_in(above)).last() else { continue };
            let is_file = named == path && *kind != Kind::Directory;
            let directory = named.parent().filter(|_| is_file).unwrap_or(named);

            if !self.chosen.iter().any(|chosen| chosen == directory) {
                bail!(
                    "{} is named after this host, so on another machine the service would start without it: set a \
                     fixed name in the service's settings, such as localhost in place of {}, move the data to that \
                     name, and run this again; if the service does not depend on that name, add `--dir {}`",
                    word(named),
                    self.name,
                    word(directory)
                );
            }
        }
        Ok(())
    }

    /// The entries near the top of its directories. Settings and people's homes have a host's name for other reasons.
    pub(super) fn upper_entries(&self, files: &dyn Files) -> BTreeMap<PathBuf, Kind> {
        let has_data =
            |directory: &&PathBuf| !directory.starts_with("/etc") && !directory.starts_with("/home");
        let mut found = BTreeMap::new();
        // Among so many names, a word such as `debian` is a coincidence.
        if is_plain_word(self.name) {
            return found;
        }

        for directory in self.directories.iter().filter(has_data) {
            files.walk(directory, LONGEST_SEARCH, &mut |path, entry| {
                found.extend(self.is_in(path).then(|| (path.to_owned(), entry.kind.clone())));
                path.components().count() - directory.components().count() < DEEPEST_LEVEL
            });
        }
        found
    }

    /// Whether the last part of this path is mirrored, and has the host's name.
    fn is_in(&self, path: &Path) -> bool {
        let last = path.file_name().unwrap_or_default().to_string_lossy();
        let names_a_node = self.name != "localhost" && last.ends_with(&format!("@{}", self.name));
        let has_name = names_a_node || !self.is_common_word && has_word(&last, self.name);

        has_name && self.directories.iter().any(|directory| path.starts_with(directory))
    }
}

fn is_plain_word(name: &str) -> bool {
    name.chars().all(char::is_alphabetic)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(host: &str, written: &str, chosen: &[PathBuf]) -> Option<String> {
        let directories = ["/var/lib/queue".into()];
        let host_name = HostName::new(host, &["queue.service".to_owned()].into(), &directories, chosen);
        host_name.check(&[(written.into(), Kind::File)].into()).err().map(|error| error.to_string())
    }

    #[test]
    fn data_under_the_name_of_the_host_is_refused_unless_the_owner_vouches_for_it() {
        let said = refusal("m1.example.org", "/var/lib/queue/node@m1/log/1", &[]).unwrap();
        assert!(said.starts_with("/var/lib/queue/node@m1 is named after this host"), "{said}");
        assert!(refusal("m1", "/var/lib/queue/m1.db", &[]).unwrap().ends_with("`--dir /var/lib/queue`"));

        assert_eq!(refusal("m1", "/var/lib/queue/m1.db", &["/var/lib/queue".into()]), None);
        assert_eq!(refusal("m1", "/var/lib/queue/m12/log", &[]), None);
        assert_eq!(refusal("m1", "/var/log/queue/m1.log", &[]), None);
    }

    #[test]
    fn a_common_word_counts_only_in_the_name_of_a_node() {
        assert_eq!(refusal("queue", "/var/lib/queue/queue.db", &[]), None);
        assert_eq!(refusal("db", "/var/lib/queue/jobs.db", &[]), None);
        assert!(refusal("queue", "/var/lib/queue/node@queue/log", &[]).is_some());
    }
}
