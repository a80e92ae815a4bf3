//! What `protect` and `ignore` have added to the settings of all machines.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// In a value of [`Amendments::ports`], this stands for each machine's own address in the group.
pub const OWN_HOST: &str = "{host}";

/// Each set adds to the setting of its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Amendments {
    /// One counts only while the copy has it. So the change that puts it there, or takes it away, decides for all
    /// machines at once.
    pub directories: BTreeSet<PathBuf>,
    /// Directories that were taken out of the mirror, and that a machine's own settings may still list. One that is in
    /// `directories` too is on its way out.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub dropped: BTreeSet<PathBuf>,
    /// Adds to `equal-files`.
    pub files: BTreeSet<PathBuf>,
    /// See [`Self::ports_at`].
    pub ports: BTreeSet<String>,
    /// Adds to `unit`.
    pub units: BTreeSet<String>,
    /// Adds to `ignore-unprotected`.
    pub ignored: BTreeSet<String>,
    /// What the machines may hand to each other while a `protect` runs. It adds to no setting.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub supplies: BTreeSet<Supply>,
}

/// Something other than a file that one machine has, and that others may take from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Supply {
    /// What it is.
    pub item: Item,
    /// The address of the machine that has it.
    pub source: String,
}

/// What a [`Supply`] is. Machines take them in this order, since a directory needs its owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Item {
    /// A group of the system, by its name.
    Group(String),
    /// A user of the system, by its name.
    User(String),
    /// A directory without its files, such as one for logs.
    Directory(PathBuf),
    /// An image of Docker, by its name.
    Image(String),
}

impl fmt::Display for Item {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(out, "the group {name}"),
            Self::User(name) => write!(out, "the user {name}"),
            Self::Directory(path) => write!(out, "the empty directory {}", path.display()),
            Self::Image(name) => write!(out, "the image {name}"),
        }
    }
}

impl Amendments {
    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The ports of the machine whose runner has this address.
    pub fn ports_at(&self, address: &str) -> impl Iterator<Item = String> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        self.ports.iter().map(move |port| port.replace(OWN_HOST, host))
    }

    /// The directories that are mirrored on a machine whose own settings list these.
    pub fn mirrored(&self, own: &[PathBuf], is_in_copy: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
        let is_untouched = |directory: &&PathBuf| {
            !self.directories.contains(*directory) && !self.dropped.contains(*directory)
        };
        let mut mirrored: Vec<PathBuf> = own.iter().filter(is_untouched).cloned().collect();

        // In this order, a directory comes before those inside it.
        for directory in self.directories.iter().filter(|directory| is_in_copy(directory)) {
            if !mirrored.iter().any(|outer| directory.starts_with(outer)) {
                mirrored.push(directory.clone());
            }
        }
        mirrored
    }

    /// Names the directories and files of `wanted`, so that the runners may copy them.
    ///
    /// An earlier command may have named a directory that is not `mirrored`. The copy gets that path together with any
    /// directory inside it, and it would then hide all else that the machines have there. So it is dropped.
    pub fn permit(&mut self, wanted: &Self, mirrored: &[PathBuf]) {
        let is_around =
            |named: &&PathBuf| wanted.directories.iter().any(|new| new.starts_with(named) && new != *named);
        let outdated = self.directories.iter().filter(|named| !mirrored.contains(named)).filter(is_around);
        self.remove(&Self { directories: outdated.cloned().collect(), ..Self::default() });

        self.dropped.retain(|dropped| !wanted.directories.contains(dropped));
        self.directories.extend(wanted.directories.iter().cloned());
        self.files.extend(wanted.files.iter().cloned());
    }

    /// Lets the primary take a directory out of the mirror. It counts by the copy from now on, also if it is one of a
    /// machine's own settings.
    pub fn permit_release(&mut self, directory: &Path) {
        self.directories.insert(directory.to_owned());
        self.dropped.insert(directory.to_owned());
    }

    /// Takes back what [`Self::permit`] and [`Self::add`] have changed since `before`.
    pub fn revert(&mut self, added: &Self, before: &Self) {
        fn revert<T: Ord>(now: &mut BTreeSet<T>, added: &BTreeSet<T>, before: &BTreeSet<T>) {
            now.retain(|entry| !added.contains(entry) || before.contains(entry));
        }
        revert(&mut self.directories, &added.directories, &before.directories);
        revert(&mut self.files, &added.files, &before.files);
        revert(&mut self.ports, &added.ports, &before.ports);
        revert(&mut self.units, &added.units, &before.units);
        revert(&mut self.dropped, &added.directories, &before.dropped);

        self.dropped.extend(before.dropped.intersection(&added.directories).cloned());
        self.ignored.extend(before.ignored.iter().filter(|ignored| added.protects(ignored)).cloned());
    }

    /// Adds these. What is protected now is no longer ignored.
    pub fn add(&mut self, more: &Self) {
        self.ignored.retain(|ignored| !more.protects(ignored));
        self.dropped.retain(|dropped| !more.directories.contains(dropped));

        self.directories.extend(more.directories.iter().cloned());
        self.files.extend(more.files.iter().cloned());
        self.ports.extend(more.ports.iter().cloned());
        self.units.extend(more.units.iter().cloned());
        self.ignored.extend(more.ignored.iter().cloned());
    }

    /// Takes these out again. A port goes by its public number.
    pub fn remove(&mut self, less: &Self) {
        self.directories.retain(|directory| !less.directories.contains(directory));
        self.dropped.extend(less.directories.iter().cloned());
        self.files.retain(|file| !less.files.contains(file));
        self.ports.retain(|port| !less.protects(public_number(port)));
        self.units.retain(|unit| !less.units.contains(unit));
        self.ignored.retain(|ignored| !less.ignored.contains(ignored));
    }

    /// `name` is a path, the number of a port, or a unit.
    fn protects(&self, name: &str) -> bool {
        let mut paths = self.directories.iter().chain(&self.files);
        paths.any(|path| path.as_os_str() == name)
            || self.ports.iter().any(|port| public_number(port) == name)
            || self.units.contains(name)
    }
}

/// The number at which clients connect, in a value of the setting `ports`.
pub fn public_number(port: &str) -> &str {
    let public = port.split_once('=').map_or(port, |(public, _)| public);
    public.rsplit_once(':').map_or(public, |(_, number)| number).trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts<const N: usize>(texts: [&str; N]) -> BTreeSet<String> {
        texts.map(str::to_owned).into()
    }

    #[test]
    fn a_failed_attempt_is_reverted_and_what_another_command_has_added_stays() {
        let before = Amendments {
            dropped: ["/srv/a".into()].into(),
            ports: texts(["80"]),
            ignored: texts(["/srv/a", "81"]),
            ..Amendments::default()
        };
        let added = Amendments {
            directories: ["/srv/a".into()].into(),
            ports: texts(["80", "81"]),
            ..Amendments::default()
        };

        let mut now = before.clone();
        now.permit(&added, &[]);
        now.add(&added);
        now.units.insert("other.service".into());
        now.revert(&added, &before);

        assert_eq!(now, Amendments { units: texts(["other.service"]), ..before });
    }

    #[test]
    fn protecting_ends_ignoring_and_can_be_taken_back() {
        let mut all =
            Amendments { ignored: texts(["/srv/a", "/srv/b", "81", "81/udp"]), ..Amendments::default() };
        let directories = ["/srv/a".into()].into();
        all.add(&Amendments {
            directories,
            ports: texts(["{host}:81", ":82=:8082"]),
            ..Amendments::default()
        });

        assert_eq!(all.ignored, texts(["/srv/b", "81/udp"]));
        assert_eq!(all.ports_at("[fd00::1]:7160").collect::<Vec<_>>(), [":82=:8082", "[fd00::1]:81"]);

        all.remove(&Amendments { ports: texts(["82"]), ignored: texts(["/srv/b"]), ..Amendments::default() });
        assert_eq!((all.ports, all.ignored), (texts(["{host}:81"]), texts(["81/udp"])));
    }
}
