//! Looks up what this machine has at some paths. All of it blocks.

use std::collections::{BTreeMap, HashMap};
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use managed_service::{Service, caches};
use safe_path::Handle;
use twox_hash::XxHash3_64;

use super::{Paths, States};
use crate::coverage::Coverage;
use crate::kinds::Here;
use crate::kinds::versions::FileState;
use crate::machine::accounts::AccountKind;
use crate::machine::fingerprints::{Checksums, Fingerprint};

/// Two machines with more in one directory are taken to differ.
const MOST_NAMES: usize = 100_000;

/// What a runner knows of its own machine. Times are in milliseconds since 1970.
struct History<'a> {
    removed: &'a BTreeMap<PathBuf, i64>,
    joined: i64,
}

pub(super) fn of(paths: &Paths, removed: &BTreeMap<PathBuf, i64>, here: &mut Here<'_>) -> States {
    let history = History { removed, joined: here.joined };
    let mut owners = OwnerNames::for_service(&here.coverage.service);

    let found = paths.files.iter().zip(here.stocktaker.fingerprints.with_metadata(&paths.files));
    let files = found.map(|(path, found)| history.state(path, found, &mut owners)).collect();

    let listing = |path: &PathBuf| history.state(path, listing(path, here.coverage), &mut owners);
    States { files, listed_directories: paths.listed_directories.iter().map(listing).collect() }
}

impl History<'_> {
    fn state(
        &self,
        path: &Path,
        found: io::Result<(Checksums, Metadata)>,
        owners: &mut OwnerNames,
    ) -> FileState {
        let milliseconds =
            |seconds: i64, nanoseconds: i64| seconds.saturating_mul(1000) + nanoseconds / 1_000_000;

        match found {
            Ok((checksums, file)) => FileState {
                content: Fingerprint::Present(checksums.beginning),
                remainder: checksums.remainder,
                access: file.is_file().then(|| owners.access_of(&file)),
                written: Some(milliseconds(file.mtime(), file.mtime_nsec())),
                changed: Some(milliseconds(file.ctime(), file.ctime_nsec()))
                    .filter(|time| *time >= self.joined),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                FileState { changed: self.removed.get(path).copied(), ..Fingerprint::Absent.into() }
            }
            Err(error) => Fingerprint::Unreadable(error.to_string()).into(),
        }
    }
}

/// A checksum of the names in a directory, in any order, without those that need not be on every machine.
fn listing(path: &Path, coverage: &Coverage) -> io::Result<(Checksums, Metadata)> {
    let directory = Handle::directory(path)?;
    let mut checksum = 0;

    for entry in directory.alias().read_dir()?.take(MOST_NAMES) {
        let entry = entry?;
        let own_path = path.join(entry.file_name());
        let is_tagged = entry.file_type()?.is_dir() && caches::is_tagged(&entry.path());

        if !is_tagged && !caches::has_name_of_cache(&own_path) && !coverage.ignores_path(&own_path) {
            checksum ^= XxHash3_64::oneshot(entry.file_name().as_encoded_bytes());
        }
    }
    Ok((Checksums { beginning: checksum, remainder: None }, directory.metadata()?))
}

/// Most files have the same few owners. They go by name, as when a file is copied, except for a container.
struct OwnerNames {
    are_numbers: bool,
    known: HashMap<(u32, u32), String>,
}

impl OwnerNames {
    fn for_service(service: &Service) -> Self {
        Self { are_numbers: matches!(service, Service::Compose(_)), known: HashMap::new() }
    }

    fn access_of(&mut self, file: &Metadata) -> String {
        let name = |kind: AccountKind, id: u32| {
            kind.name_of(id).filter(|_| !self.are_numbers).unwrap_or(id.to_string())
        };
        let both =
            || format!("{}:{}", name(AccountKind::User, file.uid()), name(AccountKind::Group, file.gid()));

        let owners = self.known.entry((file.uid(), file.gid())).or_insert_with(both);
        format!("{owners} {:o}", file.mode() & 0o7777)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coverage::tests::coverage;

    #[test]
    fn a_listing_has_the_names_that_matter() {
        let [one, other] = [(); 2].map(|()| testkit::TempDir::new());
        let are_equal = || {
            let [one, other] = [&one, &other].map(|top| listing(top, &coverage(&["*.pid"])).unwrap().0);
            one == other
        };

        one.write("a", "one content");
        other.write("a", "another content");
        one.write("app.pid", "");
        std::fs::create_dir(one.join("__pycache__")).unwrap();
        assert!(are_equal());

        one.write("b", "");
        assert!(!are_equal());
    }
}
