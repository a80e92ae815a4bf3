//! Looks after the bare directories of a standby. All of it blocks.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::Metadata;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use managed_service::caches;
use managed_service::dpkg::Dpkg;
use safe_path::Handle;

use super::{NOTE, Staying, Turn, aside, open, walk};
use crate::coverage::Coverage;
use crate::jobs::{Schedule, Visitor};
use crate::machine::fingerprints::{Fingerprint, Fingerprints};

const MOST_ENTRIES: usize = 100_000;
const MOST_STRAYS: usize = 200;
const LARGEST_NOTE: u64 = 1 << 14;

/// Who has been at work in the bare directories since the last look.
#[derive(Default)]
pub struct Visits {
    /// Those that have opened anything there, also earlier if they are still running.
    pub visitors: Vec<Visitor>,
    /// The last one that has written to each file, by its inode.
    pub writers: HashMap<u64, Visitor>,
}

/// The inode, the time and the size of each file and link.
type Listing = BTreeMap<PathBuf, (u64, Option<SystemTime>, u64)>;

/// Finds the *strays*: the paths that someone has changed there, and that differ from the service's.
pub struct Watch {
    /// The name of the group.
    group: String,
    turn: Turn,
    /// The files that stay, beside those of the packages.
    needed_here: BTreeSet<PathBuf>,
    /// What each directory had at the last look, and when that was.
    listings: BTreeMap<PathBuf, (Listing, SystemTime)>,
    /// Each with the service's version in this machine's copy, if that belongs in its place.
    strays: BTreeMap<PathBuf, Option<PathBuf>>,
    schedule: Schedule,
}

impl Watch {
    /// `needed_here` are files without which the runner could not start again. `strays` are those of an earlier watch.
    pub fn new(
        group: &str,
        turn: Turn,
        needed_here: BTreeSet<PathBuf>,
        strays: BTreeMap<PathBuf, Option<PathBuf>>,
    ) -> Self {
        Self {
            group: group.to_owned(),
            turn,
            needed_here,
            listings: BTreeMap::new(),
            strays,
            schedule: Schedule::default(),
        }
    }

    /// The directories that it has looked at.
    pub fn places(&self) -> impl Iterator<Item = &PathBuf> {
        self.listings.keys()
    }

    /// As they were at the last look.
    pub fn strays(&self) -> &BTreeMap<PathBuf, Option<PathBuf>> {
        &self.strays
    }

    /// Looks at one directory, whose files the copy has in `live`. `primary` is `None` until that copy is in sync.
    /// Returns the directories in it.
    ///
    /// # Errors
    /// If it cannot be read or changed.
    pub fn look(
        &mut self,
        (place, live): (&Path, &Path),
        primary: Option<&str>,
        coverage: &Coverage,
        visits: impl FnOnce() -> Visits,
    ) -> io::Result<Vec<PathBuf>> {
        let began = SystemTime::now();
        let Some(directory) = open(place)? else {
            self.listings.insert(place.to_owned(), (Listing::new(), began));
            self.forget_settled(place, live);
            return Ok(Vec::new());
        };

        let noted = directory.entry(NOTE).metadata().and_then(|note| note.modified()).ok();
        let is_new = noted.is_none() && !self.listings.contains_key(place);
        if is_new && !self.move_aside(place, &directory, primary.is_some())? {
            return Ok(Vec::new());
        }

        let (listing, directories) = list(place, &directory)?;
        let (earlier, since) = self
            .listings
            .remove(place)
            .unwrap_or_else(|| as_it_was_at(noted.unwrap_or(began), &listing, is_new));
        let changed = changes(&earlier, &listing);
        if !changed.is_empty() {
            self.note_strays((place, live), &changed, since, coverage, &visits())?;
        }
        self.listings.insert(place.to_owned(), (listing, began));
        self.forget_settled(place, live);

        // The time of the note tells a later runner which changes have been judged.
        if let Some(primary) = primary {
            self.write_note(place, &directory, primary, !changed.is_empty())?;
        }
        Ok(directories)
    }

    /// Gives a directory that the group no longer mirrors its own files back, unless another group has it by now.
    ///
    /// # Errors
    /// The same.
    pub fn release(&mut self, place: &Path) -> io::Result<()> {
        self.listings.remove(place);
        self.strays.retain(|path, _| !path.starts_with(place));

        let is_ours = open(place).is_ok_and(|found| {
            found.is_some_and(|found| present_note(&found).starts_with(&heading(&self.group)))
        });
        if is_ours { self.turn.during(|| aside::put_back(place)).unwrap_or(Ok(())) } else { Ok(()) }
    }

    /// Until its copy is in sync, this machine's own files may be all that there is.
    fn move_aside(&self, place: &Path, directory: &Handle, is_in_sync: bool) -> io::Result<bool> {
        if !is_in_sync {
            return Ok(false);
        }

        let mut staying = Staying::in_place(place, &self.needed_here)?;
        staying.0.extend(self.strays.keys().cloned());
        aside::move_files(place, directory, &staying, &self.turn)
    }

    fn note_strays(
        &mut self,
        (place, live): (&Path, &Path),
        changed: &[(PathBuf, Option<u64>)],
        since: SystemTime,
        coverage: &Coverage,
        visits: &Visits,
    ) -> io::Result<()> {
        self.schedule.refresh(coverage);
        let has_dpkg_worked =
            Dpkg::of_this_machine().is_some_and(|dpkg| dpkg.is_at_work() || dpkg.changed_at() >= Some(since));
        let has_had_upkeep =
            has_dpkg_worked || visits.visitors.iter().any(|visitor| self.schedule.is_upkeep(visitor));
        let staying = Staying::in_place(place, &self.needed_here)?;

        for (path, inode) in changed {
            // Nothing tells who has made a link, or has renamed or removed a file.
            let writer = inode.and_then(|inode| visits.writers.get(&inode));
            let is_upkeep = writer.map_or(has_had_upkeep, |writer| self.schedule.is_upkeep(writer));

            if !is_upkeep
                && !caches::has_name_of_cache(path)
                && !coverage.ignores_path(path)
                && self.strays.len() < MOST_STRAYS
            {
                let model = in_copy(path, place, live);
                let belongs_here = staying.has(path) || model.is_symlink();
                self.strays.insert(path.clone(), belongs_here.then_some(model));
            }
        }
        Ok(())
    }

    /// A play that changes a file on all machines leaves no stray.
    fn forget_settled(&mut self, place: &Path, live: &Path) {
        self.strays.retain(|path, model| {
            if !path.starts_with(place) {
                return true;
            }
            let versions = Fingerprints::default().of(&[path.clone(), in_copy(path, place, live)]);
            let is_removed = model.is_none() && versions[0] == Fingerprint::Absent;
            !is_removed && versions[0] != versions[1]
        });
    }

    fn write_note(&self, place: &Path, directory: &Handle, primary: &str, is_due: bool) -> io::Result<()> {
        let text = note(
            &self.group,
            primary,
            Some(&aside::path_of(place, directory)?).filter(|aside| aside.exists()),
        );
        if !is_due && present_note(directory) == text {
            return Ok(());
        }

        // It is replaced in one step, since a directory without it counts as one that still has its own files.
        let replace = || {
            let unfinished = directory.entry(format!(".note{}", aside::ENDING));
            unfinished.remove()?;
            unfinished.create_file(text.as_bytes())?.set_mode(0o644)?;
            unfinished.replace(&directory.entry(NOTE))
        };
        self.turn.during(replace).unwrap_or(Ok(()))
    }
}

fn note(group: &str, primary: &str, aside: Option<&PathBuf>) -> String {
    let own_files = aside.map(|aside| {
        format!("# This machine's own files from before the group are in {}.\n", terminal_text::word(aside))
    });
    format!(
        "{}These are not the files that the service uses, and a change here does not reach it.\n\
         # The service was last seen on {primary}. `standby-runner status` says where it is now.\n{}",
        heading(group),
        own_files.unwrap_or_default()
    )
}

fn heading(group: &str) -> String {
    format!("# This machine is a standby of {group}.\n# ")
}

/// Empty if there is none.
fn present_note(directory: &Handle) -> String {
    let mut text = String::new();
    let _ = directory
        .entry(NOTE)
        .open()
        .and_then(|note| note.reader()?.take(LARGEST_NOTE).read_to_string(&mut text));
    text
}

fn in_copy(path: &Path, place: &Path, live: &Path) -> PathBuf {
    live.join(path.strip_prefix(place).unwrap_or(path))
}

/// Also returns the directories.
fn list(place: &Path, directory: &Handle) -> io::Result<(Listing, Vec<PathBuf>)> {
    let mut listing = Listing::new();
    let mut directories = vec![place.to_owned()];

    walk(directory, |path, _, found: &Metadata| {
        if found.is_dir() {
            directories.push(place.join(path));
        } else if found.is_file() || found.is_symlink() {
            listing.insert(place.join(path), (found.ino(), found.modified().ok(), found.len()));
        }
        Ok(listing.len() + directories.len() < MOST_ENTRIES)
    })?;
    Ok((listing, directories))
}

/// For the time in which nothing has watched, only the times of the files tell.
fn as_it_was_at(time: SystemTime, listing: &Listing, is_new: bool) -> (Listing, SystemTime) {
    let mut earlier = listing.clone();
    earlier.retain(|_, (_, written, _)| is_new || *written <= Some(time));
    (earlier, time)
}

/// Each path with its inode, unless it was removed.
fn changes(earlier: &Listing, now: &Listing) -> Vec<(PathBuf, Option<u64>)> {
    let written = now.iter().filter(|(path, state)| earlier.get(*path) != Some(state));
    let removed = earlier.keys().filter(|path| !now.contains_key(*path));
    written
        .map(|(path, (inode, ..))| (path.clone(), Some(*inode)))
        .chain(removed.map(|path| (path.clone(), None)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use testkit::TempDir;

    use super::*;
    use crate::bare::put_back;
    use crate::coverage::tests::coverage;

    /// A bare directory with data and a file that has to stay, and the service's version of both.
    struct Standby {
        top: TempDir,
        watch: Watch,
    }

    impl Standby {
        fn new() -> Self {
            let top = TempDir::new();
            for directory in ["bare/db", "live/db"] {
                fs::create_dir_all(top.join(directory)).unwrap();
            }
            for (file, text) in [
                ("bare/db/pages", "old"),
                ("bare/compose.yml", "old"),
                ("live/db/pages", "new"),
                ("live/compose.yml", "new"),
            ] {
                top.write(file, text);
            }

            let watch =
                Watch::new("wiki", Turn::default(), [top.join("bare/compose.yml")].into(), BTreeMap::new());
            Self { top, watch }
        }

        /// The names of the strays.
        fn look(&mut self, primary: Option<&str>) -> Vec<String> {
            let places = (&*self.top.join("bare"), &*self.top.join("live"));
            self.watch.look(places, primary, &coverage(&[]), Visits::default).unwrap();
            self.watch.strays.keys().map(|path| path.file_name().unwrap().display().to_string()).collect()
        }

        fn read(&self, file: &str) -> Option<String> {
            fs::read_to_string(self.top.join(file)).ok()
        }
    }

    #[test]
    fn data_moves_aside_once_the_copy_is_in_sync_and_comes_back_whole() {
        let mut standby = Standby::new();
        standby.look(None);
        assert!(standby.read("bare/db/pages").is_some() && standby.read(&format!("bare/{NOTE}")).is_none());

        assert!(standby.look(Some("m1:7160")).is_empty());
        assert!(standby.read("bare/db/pages").is_none() && standby.top.join("bare/db").is_dir());
        assert_eq!(standby.read(".bare.before-the-group/db/pages").unwrap(), "old");
        assert_eq!(standby.read("bare/compose.yml").unwrap(), "old");
        assert!(standby.read(&format!("bare/{NOTE}")).unwrap().contains("m1:7160"));

        put_back(&standby.top.join("bare")).unwrap();
        assert_eq!(standby.read("bare/db/pages").unwrap(), "old");
        assert!(
            standby.read(&format!("bare/{NOTE}")).is_none()
                && !standby.top.join(".bare.before-the-group").exists()
        );
    }

    #[test]
    fn a_new_file_is_neither_replaced_nor_deleted_when_the_old_ones_come_back() {
        let mut standby = Standby::new();
        standby.look(Some("m1"));
        standby.top.write("bare/db/pages", "local mail");

        put_back(&standby.top.join("bare")).unwrap();
        assert_eq!(standby.read("bare/db/pages").unwrap(), "local mail");
        assert_eq!(standby.read(".bare.before-the-group/db/pages").unwrap(), "old");
    }

    #[test]
    fn a_change_is_a_stray_until_it_is_undone_or_equal_to_the_services() {
        let mut standby = Standby::new();
        standby.look(Some("m1"));

        standby.top.write("bare/db/mail", "hello");
        standby.top.write("bare/compose.yml", "edited");
        assert_eq!(standby.look(Some("m1")), ["compose.yml", "mail"]);

        fs::remove_file(standby.top.join("bare/db/mail")).unwrap();
        fs::remove_file(standby.top.join("bare/compose.yml")).unwrap();
        assert_eq!(standby.look(Some("m1")), ["compose.yml"]);

        standby.top.write("bare/compose.yml", "new");
        assert!(standby.look(Some("m1")).is_empty());
    }

    #[test]
    fn a_change_while_no_runner_watched_is_found() {
        let mut standby = Standby::new();
        standby.look(Some("m1"));

        let mail = fs::File::open(standby.top.write("bare/db/mail", "hello")).unwrap();
        mail.set_modified(SystemTime::now() + Duration::from_secs(1)).unwrap();
        standby.watch.listings.clear();
        assert_eq!(standby.look(Some("m1")), ["mail"]);
    }

    #[test]
    fn nothing_changes_after_the_turn_and_no_link_is_followed() {
        let mut standby = Standby::new();
        std::os::unix::fs::symlink(standby.top.join("live"), standby.top.join("bare/link")).unwrap();
        standby.look(Some("m1"));
        assert_eq!(standby.read("live/db/pages").unwrap(), "new");

        let mut late = Standby::new();
        late.watch.turn.end();
        late.look(Some("m1"));
        assert!(late.read("bare/db/pages").is_some() && late.read(&format!("bare/{NOTE}")).is_none());
    }
}
