//! What the service has used on this machine outside the mirror.
//!
//! That is kept in the state directory. Otherwise a failover would make `status` pass at the very moment at which it
//! has left those things behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::{fs, io};

use managed_service::{caches, places};
use serde::{Deserialize, Serialize};
use standby_setup::{Account, AccountKind};
use tokio::sync::oneshot;

use super::gaps::Gap;
use super::logs;
use super::processes::{Location, View};
use crate::copy::TOUCHED;
use crate::coverage::Coverage;
use crate::needs::Daemon;

/// A few files stand for the rest of their directory, so that a busy one hides no other.
const MOST_OF_A_DIRECTORY: usize = 200;
const MOST_FILES: usize = 2000;
const MOST_REMOVED: usize = 200;
/// Of packages, accounts or daemons.
const MOST_NAMES: usize = 1000;

/// Something that the service was seen to do.
pub(crate) enum Use {
    Read(PathBuf),
    Write(PathBuf),
    /// It has written to this file in `/var/log`.
    Log(PathBuf),
    /// These are the programs of its processes.
    Run(BTreeSet<PathBuf>),
    /// It has opened this directory.
    List(PathBuf),
    /// It needs this directory, but not the files in it, such as its logs or its sockets.
    Volatile(PathBuf),
    /// It has read `/etc/hosts`.
    HostNames,
    /// It has read this file, which is as this package has it.
    Package {
        name: String,
        file: PathBuf,
    },
    /// It acts as these users and groups, or has files of theirs.
    Ids(BTreeSet<(AccountKind, u32)>),
    Call(Daemon),
    /// The result of a search of its containers, and their mounts.
    InContainers {
        found: BTreeMap<PathBuf, PathBuf>,
        views: Vec<View>,
    },
    /// Not a use: the sender is dropped when all uses before it have been published.
    Barrier(#[expect(dead_code, reason = "it is only dropped")] oneshot::Sender<()>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Touched {
    written: BTreeSet<PathBuf>,
    read: BTreeSet<PathBuf>,
    /// The places in which containers have had data outside their volumes, each with one file.
    in_containers: BTreeMap<PathBuf, PathBuf>,
    /// Files that were read and are gone, with the time at which that was seen, in milliseconds since 1970. Another
    /// machine may still have them, and the service would read them there.
    pub(crate) removed: BTreeMap<PathBuf, i64>,
    pub(crate) listed: BTreeSet<PathBuf>,
    pub(crate) volatile_directories: BTreeSet<PathBuf>,
    pub(crate) packages: BTreeSet<String>,
    pub(crate) accounts: BTreeSet<(AccountKind, String)>,
    pub(crate) daemons: BTreeSet<Daemon>,
    pub(crate) reads_host_names: bool,
    /// What it has written in `/var/log`, as long as that may be its data.
    pub(crate) logs: BTreeSet<PathBuf>,
    /// It keeps its data in the mirror, so its logs are only logs.
    pub(crate) writes_to_mirror: bool,
}

impl Touched {
    /// It blocks.
    pub(crate) fn load(state_dir: &Path) -> io::Result<Self> {
        match fs::read(state_dir.join(TOUCHED)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    /// It blocks.
    pub(crate) fn save(&self, state_dir: &Path) -> io::Result<()> {
        daemon::durable::write(&state_dir.join(TOUCHED), &serde_json::to_vec(self)?, 0o600)
    }

    /// It blocks.
    pub(crate) fn note(&mut self, used: Use) {
        match used {
            Use::Read(path) | Use::Write(path) | Use::List(path) if caches::is_in_cache(&path) => {}
            Use::Read(file) => insert_if_text(&mut self.read, &file),
            Use::Write(file) => self.note_write(&file),
            Use::Log(_) if self.writes_to_mirror => {}
            Use::Log(file) => insert_if_room(&mut self.logs, &as_text(&file)),
            Use::Run(_) | Use::Barrier(_) => {}
            Use::List(directory) => insert_if_text(&mut self.listed, &directory),
            Use::Volatile(directory) => insert_if_text(&mut self.volatile_directories, &directory),
            Use::HostNames => self.reads_host_names = true,
            Use::Package { name, file } => {
                // An upgrade may have replaced an edited one.
                self.read.remove(&file);
                insert_name(&mut self.packages, name);
            }
            Use::Ids(mut ids) => {
                ids.retain(|(_, id)| *id != 0);
                for account in Account::with_ids(&ids) {
                    insert_name(&mut self.accounts, (account.kind, account.name));
                }
            }
            Use::Call(daemon) => {
                self.daemons.retain(|known| known.endpoint != daemon.endpoint);
                insert_name(&mut self.daemons, daemon);
            }
            Use::InContainers { found, views } => {
                let is_in_volume =
                    |file: &Path| views.iter().any(|view| view.locate(file) != Location::Container);
                self.note_containers(found, is_in_volume);
            }
        }
    }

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

    pub(crate) fn gaps(&self, coverage: &Coverage<'_>) -> Vec<Gap> {
        let written =
            self.written_places(coverage).into_iter().map(|(place, file)| Gap::Written { place, file });
        let in_containers =
            self.in_containers.clone().into_iter().map(|(place, file)| Gap::InContainer { place, file });
        let logs =
            self.logs.iter().map(|file| Gap::OnlyLogs { place: logs::place_of(file), file: file.clone() });
        written.chain(in_containers).chain(logs).collect()
    }

    pub(crate) fn has_written_in(&self, top: &Path) -> bool {
        below(&self.written, top).next().is_some()
    }

    /// The places that no standby gets: each directory to mirror, or single file, with a file that was written.
    fn written_places(&self, coverage: &Coverage<'_>) -> BTreeMap<PathBuf, PathBuf> {
        let files = self.written.iter().rev().filter(|file| coverage.leaves_out(file));
        files.map(|file| (coverage.directory_for(file).unwrap_or(file.clone()), file.clone())).collect()
    }

    /// A file that was written differs anyway, and has a finding of its own.
    pub(crate) fn only_read(&self, coverage: &Coverage<'_>) -> impl Iterator<Item = &PathBuf> {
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

    /// Forgets the paths that are settled or gone. `now` is in milliseconds since 1970. It blocks.
    pub(crate) fn review(&mut self, coverage: &Coverage<'_>, now: i64) {
        self.review_reads(coverage, now);
        self.review_writes(coverage);

        self.in_containers.retain(|_, file| !coverage.ignores_path(file));
        self.logs.retain(|file| !coverage.settles_path(file) && !is_gone(&logs::place_of(file)));
        self.listed.retain(|directory| !coverage.layout.contains(directory) && !is_gone(directory));
        self.volatile_directories
            .retain(|directory| !coverage.layout.contains(directory) && !is_gone(directory));
    }

    fn review_reads(&mut self, coverage: &Coverage<'_>, now: i64) {
        self.read.retain(|file| !coverage.layout.contains(file));
        self.removed.retain(|file, _| !coverage.layout.contains(file));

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

    fn review_writes(&mut self, coverage: &Coverage<'_>) {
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

fn insert_name<T: Ord>(names: &mut BTreeSet<T>, name: T) {
    if names.len() < MOST_NAMES {
        names.insert(name);
    }
}

fn insert_if_text(paths: &mut BTreeSet<PathBuf>, path: &Path) {
    if path.to_str().is_some() {
        insert_if_room(paths, path);
    }
}

/// JSON takes only text. The directory is what counts.
fn as_text(path: &Path) -> PathBuf {
    path.to_string_lossy().into_owned().into()
}

fn is_gone(file: &Path) -> bool {
    file.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn below<'a>(files: &'a BTreeSet<PathBuf>, top: &'a Path) -> impl Iterator<Item = &'a PathBuf> {
    files
        .range::<Path, _>((Bound::Included(top), Bound::Unbounded))
        .take_while(move |file| file.starts_with(top))
}

fn insert_if_room(files: &mut BTreeSet<PathBuf>, file: &Path) {
    let directory = file.parent().and_then(places::own_directory);
    let is_crowded =
        directory.is_some_and(|directory| below(files, &directory).nth(MOST_OF_A_DIRECTORY - 1).is_some());

    if !is_crowded && files.len() < MOST_FILES {
        files.insert(file.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coverage::tests::coverage;

    #[test]
    fn a_busy_directory_hides_no_other() {
        let mut touched = Touched::default();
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
        let mut touched = Touched::default();
        touched.note_containers(found.map(|(place, file)| (place.into(), file.into())).into(), |_| false);

        touched.note_containers(BTreeMap::new(), |_| false);
        touched.review(&coverage(&["/app/cache"]), 0);
        assert!(touched.in_containers.keys().eq([Path::new("/app/uploads")]));

        touched.note_containers(BTreeMap::new(), |file| file.starts_with("/app/uploads"));
        assert_eq!(touched, Touched::default());
    }

    #[test]
    fn a_file_that_was_read_is_still_compared_when_it_is_gone() {
        let top = testkit::TempDir::new();
        let file = top.write("settings", "");
        let mut touched = Touched::default();
        touched.note(Use::Read(file.clone()));

        fs::remove_file(&file).unwrap();
        touched.review(&coverage(&[]), 7);
        touched.review(&coverage(&[]), 8);
        assert_eq!(touched.removed, [(file.clone(), 7)].into());

        top.write("settings", "");
        touched.review(&coverage(&[]), 9);
        assert!(touched.removed.is_empty() && touched.read.contains(&file));
    }

    #[test]
    fn the_record_of_version_0_5_opens() {
        let state_dir = testkit::TempDir::new();
        state_dir.write(
            TOUCHED,
            r#"{"written":["/srv/a/b"],"read":["/etc/a"],"in_containers":{"/app":"/app/c"}}"#,
        );

        let touched = Touched::load(&state_dir).unwrap();
        assert_eq!(touched.gaps(&coverage(&[])).len(), 2);
        assert!(touched.only_read(&coverage(&[])).eq([Path::new("/etc/a")]));
    }

    #[test]
    fn findings_outlast_the_runner_but_not_their_files() {
        let state_dir = testkit::TempDir::new();
        let mut touched = Touched::default();
        let [present, gone] = ["/usr/bin/env", "/srv/no-such-directory/file"].map(Path::new);
        for file in [present, gone] {
            touched.note_write(file);
        }
        touched.save(&state_dir).unwrap();

        let mut loaded = Touched::load(&state_dir).unwrap();
        assert!(loaded.has_written_in(gone));
        loaded.review(&coverage(&[]), 0);
        assert!(loaded.has_written_in(present) && !loaded.has_written_in(gone));
    }
}
