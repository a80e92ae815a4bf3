//! What `protect` and `ignore` have added to the settings of all machines.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// In a value of [`Amendments::ports`], this stands for each machine's own address in the group.
pub const OWN_HOST: &str = "{host}";

/// Each set adds to the setting of its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Amendments {
    /// One counts only while the copy has it. So the change that puts it there decides for all machines at once.
    pub directories: BTreeSet<PathBuf>,
    /// Adds to `equal-files`.
    pub files: BTreeSet<PathBuf>,
    /// See [`Self::ports_at`].
    pub ports: BTreeSet<String>,
    /// Adds to `unit`.
    pub units: BTreeSet<String>,
    /// Adds to `ignore-unprotected`.
    pub ignored: BTreeSet<String>,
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

    /// Adds these. What is protected now is no longer ignored.
    pub fn add(&mut self, more: &Self) {
        self.ignored.retain(|ignored| !more.protects(ignored));

        self.directories.extend(more.directories.iter().cloned());
        self.files.extend(more.files.iter().cloned());
        self.ports.extend(more.ports.iter().cloned());
        self.units.extend(more.units.iter().cloned());
        self.ignored.extend(more.ignored.iter().cloned());
    }

    /// Takes these out again. A port goes by its public number.
    pub fn remove(&mut self, less: &Self) {
        self.directories.retain(|directory| !less.directories.contains(directory));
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
