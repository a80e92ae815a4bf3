//! Tells which package has a file that the service has read in `/usr`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use managed_service::dpkg::{Dpkg, Owner};

use crate::uses::Use;

const MOST_FILES: usize = 20_000;

/// All its methods block.
#[derive(Default)]
pub(crate) struct InstalledFiles {
    /// Those that have been looked up, each with its time then.
    known: BTreeMap<PathBuf, Option<SystemTime>>,
    pending: BTreeSet<PathBuf>,
}

impl InstalledFiles {
    pub(crate) fn note(&mut self, file: PathBuf) {
        if self.known.get(&file) != Some(&time_of(&file)) && self.pending.len() < MOST_FILES {
            self.pending.insert(file);
        }
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn known(&self) -> impl Iterator<Item = &PathBuf> {
        self.known.keys()
    }

    /// Looks up those that were noted since the last call. Without dpkg, nothing can be said of them.
    pub(crate) fn look_up(&mut self) -> io::Result<Vec<Use>> {
        let owners = Dpkg::of_this_machine().map(|dpkg| dpkg.owners(&self.pending)).transpose()?;
        if self.known.len() >= MOST_FILES {
            self.known.clear();
        }

        let mut uses = Vec::new();
        for file in std::mem::take(&mut self.pending) {
            let time = time_of(&file);
            uses.extend(
                owners.as_ref().map(|owners| uses_of(&file, time, owners.get(&file))).unwrap_or_default(),
            );
            self.known.insert(file, time);
        }
        Ok(uses)
    }
}

/// A package stands for a file only if installing it gives another machine the same one. Any other is compared.
fn uses_of(file: &Path, time: Option<SystemTime>, owner: Option<&Owner>) -> Vec<Use> {
    let of_package = owner.map(|owner| Use::Package { name: owner.package.clone(), file: file.to_owned() });
    let is_as_shipped = owner.is_some_and(|owner| time.is_none_or(|time| time <= owner.unpacked));

    of_package.into_iter().chain((!is_as_shipped).then(|| Use::Read(file.to_owned()))).collect()
}

fn time_of(file: &Path) -> Option<SystemTime> {
    file.symlink_metadata().ok()?.modified().ok()
}

/// The packages that are the service itself: those of its programs, its units and its mirrored directories.
#[derive(Default)]
pub(crate) struct OwnPackages {
    pub(crate) names: BTreeSet<String>,
    known: BTreeSet<PathBuf>,
    pending: BTreeSet<PathBuf>,
}

impl OwnPackages {
    pub(crate) fn note(&mut self, paths: impl IntoIterator<Item = PathBuf>) {
        let room = MOST_FILES.saturating_sub(self.known.len() + self.pending.len());
        self.pending.extend(paths.into_iter().filter(|path| !self.known.contains(path)).take(room));
    }

    /// Looks up the paths that were noted since the last call. It blocks.
    pub(crate) fn look_up(&mut self) -> io::Result<()> {
        let Some(dpkg) = Dpkg::of_this_machine().filter(|_| !self.pending.is_empty()) else { return Ok(()) };

        // A shell that starts the service is not the service.
        let essential: BTreeSet<String> = dpkg
            .packages()?
            .into_iter()
            .filter(|package| package.is_essential)
            .map(|package| package.name)
            .collect();
        let owners = dpkg.owners(&self.pending)?.into_values().map(|owner| owner.package);
        self.names.extend(owners.filter(|package| !essential.contains(package)));

        self.known.append(&mut self.pending);
        Ok(())
    }
}

/// The versions of this machine's packages. They are read again only when dpkg has changed something.
#[derive(Default)]
pub struct Versions(Option<(Option<SystemTime>, BTreeMap<String, String>)>);

impl Versions {
    /// `None` without dpkg. It blocks.
    pub(crate) fn now(&mut self) -> io::Result<Option<&BTreeMap<String, String>>> {
        let Some(dpkg) = Dpkg::of_this_machine() else { return Ok(None) };

        let changed = dpkg.changed_at();
        if self.0.as_ref().is_none_or(|(read_at, _)| *read_at != changed) {
            self.0 = Some((changed, dpkg.versions()?));
        }
        Ok(self.0.as_ref().map(|(_, versions)| versions))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_file_that_was_edited_or_has_no_package_is_compared() {
        let unpacked = SystemTime::now();
        let owner = Owner { package: "web".to_owned(), unpacked };
        let uses = |time, owner| uses_of(Path::new("/usr/share/web/page"), Some(time), owner);
        let hour = Duration::from_secs(3600);

        assert!(matches!(uses(unpacked - hour, Some(&owner))[..], [Use::Package { .. }]));
        assert!(matches!(uses(unpacked + hour, Some(&owner))[..], [Use::Package { .. }, Use::Read(_)]));
        assert!(matches!(uses(unpacked - hour, None)[..], [Use::Read(_)]));
    }
}
