//! The files outside the mirror. What the service reads there must be equal on all machines, and what it writes there
//! is a [gap](Gap).

mod comparison;
mod states;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use managed_service::{caches, places};
use serde::{Deserialize, Serialize};

use super::bounds::{MOST_FILES, as_text, below, insert_if_room, insert_if_text};
use super::versions::FileState;
use super::{Check, Here, Kind, Needs};
use crate::coverage::Coverage;
use crate::gaps::Gap;
use crate::installed_files::Versions;
use crate::machine::{authorities, is_gone, logs};
use crate::uses::Use;

const MOST_REMOVED: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Files {
    written: BTreeSet<PathBuf>,
    read: BTreeSet<PathBuf>,
    /// The places in which containers have had data outside their volumes, each with one file.
    in_containers: BTreeMap<PathBuf, PathBuf>,
    /// Files that were read and are gone, with the time at which that was seen, in milliseconds since 1970. Another
    /// machine may still have them, and the service would read them there.
    removed: BTreeMap<PathBuf, i64>,
    /// The files that the owner has named and that this machine has had, such as those of a job. One that is gone has
    /// that time. The service need not read them.
    named_files: BTreeMap<PathBuf, Option<i64>>,
    listed: BTreeSet<PathBuf>,
    /// What it has written in `/var/log`, as long as that may be its data.
    pub(crate) logs: BTreeSet<PathBuf>,
    /// It keeps its data in the mirror, so its logs are only logs.
    pub(crate) writes_to_mirror: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Used {
    /// Those that must be equal on all machines, as far as this one knows. A runner sends them beside its needs.
    #[serde(skip)]
    pub compared: BTreeSet<PathBuf>,
    /// The directories that the service has opened, as it does to list them.
    listed_directories: BTreeSet<PathBuf>,
    /// The files that are copied even if their directory could be mirrored, such as those that define the service.
    pub(super) single_files: BTreeSet<PathBuf>,
    /// The paths around which no further directory can be mirrored. `None` in a group with `mount`, which takes none.
    pub(super) reserved: Option<Vec<PathBuf>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Paths {
    pub(super) files: Vec<PathBuf>,
    pub(super) listed_directories: Vec<PathBuf>,
}

/// In the order of the question.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct States {
    pub(super) files: Vec<FileState>,
    /// The content of each is the names in it.
    pub(super) listed_directories: Vec<FileState>,
}

impl Kind for Files {
    type Needs = Used;
    type Question = Paths;
    type Answer = States;
    const CHECKS: &[Check] = &[("files_equal", comparison::are_equal)];

    fn note(&mut self, used: &Use) {
        match used {
            Use::Read(path) | Use::Write(path) | Use::List(path) if caches::is_in_cache(path) => {}
            Use::Read(file) => insert_if_text(&mut self.read, file),
            Use::Write(file) => self.note_write(file),
            Use::Log(file) if !self.writes_to_mirror => insert_if_room(&mut self.logs, &as_text(file)),
            Use::List(directory) => insert_if_text(&mut self.listed, directory),
            // An upgrade may have replaced an edited one.
            Use::Package { file, .. } => _ = self.read.remove(file),
            Use::InContainers { found, is_in_volume } => self.note_containers(found.clone(), is_in_volume),
            _ => {}
        }
    }

    fn review(&mut self, coverage: &Coverage, now: i64) {
        self.review_reads(coverage, now);
        self.review_named(coverage, now);
        self.review_writes(coverage);

        self.in_containers.retain(|_, file| !coverage.ignores_path(file));
        self.logs.retain(|file| !coverage.settles_path(file) && !is_gone(&logs::place_of(file)));
        self.listed.retain(|directory| !coverage.is_mirrored(directory) && !is_gone(directory));
    }

    fn look_up(&mut self, coverage: &Coverage, _: &mut Versions) {
        if self
            .read
            .iter()
            .any(|file| authorities::is_made_from_sources(file) && !coverage.ignores_path(file))
        {
            authorities::sources().iter().for_each(|source| insert_if_text(&mut self.read, source));
        }
    }

    fn needs(&self, coverage: &Coverage) -> Used {
        let definitions = &coverage.installed.files;
        let named =
            coverage.equal_files().filter(|file| !coverage.ignores_path(file) && !coverage.is_mirrored(file));
        // A package stands for a unit that it has installed.
        let own_definitions =
            definitions.iter().filter(|file| coverage.leaves_out(file) && !places::is_installed(file));

        Used {
            compared: named.chain(self.only_read(coverage)).chain(own_definitions).cloned().collect(),
            listed_directories: self
                .listed
                .iter()
                .filter(|listed| coverage.leaves_out(listed))
                .cloned()
                .collect(),
            single_files: coverage.declared.equal_files.union(definitions).cloned().collect(),
            reserved: coverage.has_directories.then(|| coverage.reserved()),
        }
    }

    fn question(all: &[&Needs]) -> Paths {
        let joined = |paths_of: fn(&Used) -> &BTreeSet<PathBuf>| {
            let paths: BTreeSet<&PathBuf> = all.iter().flat_map(|needs| paths_of(&needs.files)).collect();
            paths.into_iter().cloned().collect()
        };
        Paths {
            files: joined(|used| &used.compared),
            listed_directories: joined(|used| &used.listed_directories),
        }
    }

    fn answer(&self, question: &Paths, here: &mut Here<'_>) -> io::Result<States> {
        Ok(states::of(question, &self.removals(), here))
    }
}

impl Files {
    fn note_write(&mut self, file: &Path) {
        insert_if_room(&mut self.written, &as_text(file));
    }

    /// A place ends when it has become a volume, and not when its container has taken the data along.
    fn note_containers(&mut self, found: BTreeMap<PathBuf, PathBuf>, is_in_volume: impl Fn(&Path) -> bool) {
        self.in_containers.retain(|_, file| !is_in_volume(file));

        let room = MOST_FILES.saturating_sub(self.in_containers.len());
        for (place, file) in found.into_iter().take(room) {
            self.in_containers.entry(as_text(&place)).or_insert(as_text(&file));
        }
    }

    pub(super) fn gaps(&self, coverage: &Coverage) -> impl Iterator<Item = Gap> {
        let written =
            self.written_places(coverage).into_iter().map(|(place, file)| Gap::Written { place, file });
        let in_containers =
            self.in_containers.clone().into_iter().map(|(place, file)| Gap::InContainer { place, file });
        let logs =
            self.logs.iter().map(|file| Gap::OnlyLogs { place: logs::place_of(file), file: file.clone() });
        written.chain(in_containers).chain(logs)
    }

    pub(crate) fn has_written_in(&self, top: &Path) -> bool {
        below(&self.written, top).next().is_some()
    }

    /// The places that no standby gets: each directory to mirror, or single file, with a file that was written.
    fn written_places(&self, coverage: &Coverage) -> BTreeMap<PathBuf, PathBuf> {
        let files = self.written.iter().rev().filter(|file| coverage.leaves_out(file));
        files.map(|file| (coverage.directory_for(file).unwrap_or(file.clone()), file.clone())).collect()
    }

    /// A file that was written differs anyway, and has a finding of its own.
    fn only_read(&self, coverage: &Coverage) -> impl Iterator<Item = &PathBuf> {
        let files = self.read.difference(&self.written).chain(self.removed.keys());
        files.filter(|file| coverage.leaves_out(file))
    }

    /// The files and directories to which a link may have led the service.
    pub(crate) fn reached(&self) -> impl Iterator<Item = &PathBuf> {
        self.read.iter().chain(&self.listed)
    }

    pub(crate) fn count_reached(&self) -> usize {
        self.read.len() + self.listed.len()
    }

    fn review_reads(&mut self, coverage: &Coverage, now: i64) {
        self.read.retain(|file| !coverage.is_mirrored(file));
        self.removed.retain(|file, _| !coverage.is_mirrored(file));

        let returned: Vec<_> = self.removed.extract_if(.., |file, _| !is_gone(file)).collect();
        let gone: Vec<_> = self.read.extract_if(.., |file| is_gone(file)).collect();
        self.read.extend(returned.into_iter().map(|(file, _)| file));

        // What the service writes itself comes and goes.
        self.removed
            .extend(gone.into_iter().filter(|file| !self.written.contains(file)).map(|file| (file, now)));
        while self.removed.len() > MOST_REMOVED {
            let oldest = self.removed.iter().min_by_key(|(_, time)| **time).map(|(file, _)| file.clone());
            self.removed.retain(|file, _| Some(file) != oldest.as_ref());
        }
    }

    fn review_named(&mut self, coverage: &Coverage, now: i64) {
        let earlier = std::mem::take(&mut self.named_files);

        for file in coverage.equal_files().filter(|file| !coverage.is_mirrored(file)) {
            if !is_gone(file) {
                self.named_files.insert(file.clone(), None);
            } else if let Some(removed) = earlier.get(file) {
                self.named_files.insert(file.clone(), removed.or(Some(now)));
            }
        }
    }

    /// When each file was found to be gone.
    fn removals(&self) -> BTreeMap<PathBuf, i64> {
        let named = self.named_files.iter().filter_map(|(file, time)| Some((file.clone(), (*time)?)));
        named.chain(self.removed.clone()).collect()
    }

    fn review_writes(&mut self, coverage: &Coverage) {
        // A spool takes each file away again, and still has data. So a directory counts until it is empty.
        let has_successors = |file: &Path| {
            let directory = file.parent().filter(|_| coverage.directory_for(file).is_some());
            directory.is_some_and(|directory| {
                directory.read_dir().is_ok_and(|mut entries| entries.next().is_some())
            })
        };

        // A program may tag its cache only after it has written there, and so may the owner.
        let directories: BTreeSet<&Path> =
            self.written.iter().flat_map(|file| file.ancestors().skip(1)).collect();
        let tagged = directories.into_iter().filter(|directory| caches::is_tagged(directory));
        let tagged: Vec<PathBuf> = tagged.map(Path::to_owned).collect();
        let is_settled =
            |file: &Path| !coverage.leaves_out(file) || tagged.iter().any(|cache| file.starts_with(cache));

        self.written.retain(|file| !is_settled(file) && (!is_gone(file) || has_successors(file)));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::coverage::tests::coverage;
    use crate::kinds::Touched;

    #[test]
    fn a_busy_directory_hides_no_other() {
        let mut touched = Files::default();
        for number in 0..2 * MOST_FILES {
            touched.note_write(Path::new(&format!("/srv/thumbnails/{number}/small")));
        }
        touched.note_write(Path::new("/var/mail/ann"));
        touched.note_write(Path::new("/etc/aliases.db"));

        let places =
            |ignored: &[&str]| touched.written_places(&coverage(ignored)).into_keys().collect::<Vec<_>>();
        assert_eq!(places(&[]), ["/etc/aliases.db", "/srv/thumbnails", "/var/mail"].map(PathBuf::from));
        assert_eq!(places(&["/srv/thumbnails", "/etc/aliases.db"]), [PathBuf::from("/var/mail")]);
    }

    #[test]
    fn data_of_a_container_counts_until_it_is_in_a_volume_or_ignored() {
        let found = [("/app/uploads", "/app/uploads/a"), ("/app/cache", "/app/cache/a")];
        let mut touched = Files::default();
        touched.note_containers(found.map(|(place, file)| (place.into(), file.into())).into(), |_| false);

        touched.note_containers(BTreeMap::new(), |_| false);
        touched.review(&coverage(&["/app/cache"]), 0);
        assert!(touched.in_containers.keys().eq([Path::new("/app/uploads")]));

        touched.note_containers(BTreeMap::new(), |file| file.starts_with("/app/uploads"));
        assert_eq!(touched, Files::default());
    }

    #[test]
    fn a_file_that_was_read_is_still_compared_when_it_is_gone() {
        let top = testkit::TempDir::new();
        let file = top.write("settings", "");
        let mut touched = Files::default();
        touched.note(&Use::Read(file.clone()));

        fs::remove_file(&file).unwrap();
        touched.review(&coverage(&[]), 7);
        touched.review(&coverage(&[]), 8);
        assert_eq!(touched.removed, [(file.clone(), 7)].into());

        top.write("settings", "");
        touched.review(&coverage(&[]), 9);
        assert!(touched.removed.is_empty() && touched.read.contains(&file));
    }

    #[test]
    fn the_removal_of_a_file_that_protect_has_copied_is_remembered() {
        let top = testkit::TempDir::new();
        let job = top.write("job", "");
        let mut coverage = coverage(&[]);
        coverage.declared.added_files = [job.clone(), top.join("never-here")].into();

        let mut files = Files::default();
        files.review(&coverage, 1);
        fs::remove_file(&job).unwrap();
        files.review(&coverage, 2);
        files.review(&coverage, 3);
        assert_eq!(files.removals(), [(job, 2)].into());

        top.write("job", "");
        files.review(&coverage, 4);
        assert!(files.removals().is_empty());
    }

    #[test]
    fn the_record_of_version_0_5_opens() {
        let state_dir = testkit::TempDir::new();
        let file = state_dir.write(
            "touched.json",
            r#"{"written":["/srv/a/b"],"read":["/etc/a"],"in_containers":{"/app":"/app/c"}}"#,
        );

        let touched = Touched::load(&file).unwrap();
        assert_eq!(touched.gaps(&coverage(&[])).len(), 2);
        assert!(touched.files.only_read(&coverage(&[])).eq([Path::new("/etc/a")]));
    }

    #[test]
    fn findings_outlast_the_runner_but_not_their_files() {
        let state_dir = testkit::TempDir::new();
        let mut touched = Files::default();
        let [present, gone] = ["/usr/bin/env", "/srv/no-such-directory/file"].map(Path::new);
        for file in [present, gone] {
            touched.note_write(file);
        }
        let file = state_dir.join("touched.json");
        Touched { files: touched, ..Touched::default() }.save(&file).unwrap();

        let mut loaded = Touched::load(&file).unwrap();
        assert!(loaded.has_written_in(gone));
        loaded.review(&coverage(&[]), 0);
        assert!(loaded.has_written_in(present) && !loaded.has_written_in(gone));
    }
}
