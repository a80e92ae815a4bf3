//! The files that a container has written outside its volumes. They end with the container, and a runner creates new
//! containers at each start.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use managed_service::{OpenFiles, caches, places};
use proc_info::Process;
use rustix::time::{ClockId, clock_gettime};

/// Many images write their settings anew at each start. Docker takes a start for complete after this time.
const START: Duration = Duration::from_secs(10);
/// Docker makes this file when it creates a container.
const MARK_OF_CREATION: &str = ".dockerenv";
/// Interpreters keep the compiled form of a library beside it.
const LIBRARIES: [&str; 3] = ["/lib", "/usr/lib", "/usr/local/lib"];
const LONGEST_SEARCH: Duration = Duration::from_secs(20);
const MOST_PENDING_DIRECTORIES: usize = 500_000;
const MOST_PLACES: usize = 100;
const MOST_DESCRIPTORS: usize = 100_000;

/// What one container would lose. All paths are as the container sees them.
#[derive(Debug, Default)]
pub struct ContainerFiles {
    /// Each directory that could become a volume, with one of its files.
    pub places: BTreeMap<PathBuf, PathBuf>,
    /// There may be more.
    pub is_cut_short: bool,
    /// A file that it has open may be one of those that it writes at each start.
    pub is_starting: bool,
}

/// When a container was created, and when it was last started.
#[derive(Clone, Copy)]
struct Life {
    created: SystemTime,
    started: SystemTime,
}

impl Life {
    /// Whether a file of this time is neither from the image nor from a start.
    fn was_at_work(self, time: SystemTime) -> bool {
        time > self.created + START && !(self.started..=self.started + START).contains(&time)
    }
}

impl ContainerFiles {
    /// Searches the container that has these processes, without the paths that its owner has accepted. `None` if it
    /// has ended. It blocks.
    pub fn of(pids: &[i32], is_accepted: &dyn Fn(&Path) -> bool) -> Option<Self> {
        let (started, oldest) = pids.iter().filter_map(|pid| Some((start_of(*pid)?, *pid))).min()?;
        let root = PathBuf::from(format!("/proc/{oldest}/root"));
        let created = modified(&root.join(MARK_OF_CREATION)).unwrap_or(started);

        // By name, because a runner that looked into its own mount would wait for itself.
        let mut mounts = mirror::mounts_of(&oldest.to_string()).ok()?;
        mounts.retain(|mount| mount.path != Path::new("/"));
        let is_left_out = |path: &Path| {
            has_no_data(path) || mounts.iter().any(|mount| path.starts_with(&mount.path)) || is_accepted(path)
        };

        let mut found = Self { is_starting: SystemTime::now() < started + START, ..Self::default() };
        for file in OpenFiles::of(pids, MOST_DESCRIPTORS).written.into_values().flatten() {
            let is_in_cache = || file.ancestors().any(|above| caches::is_tagged(&below(&root, above)));
            if !is_left_out(&file) && below(&root, &file).is_file() && !is_in_cache() {
                found.add(file);
            }
        }
        found.search(&root, Life { created, started }, &is_left_out);
        Some(found)
    }

    fn search(&mut self, root: &Path, life: Life, is_left_out: &dyn Fn(&Path) -> bool) {
        let began = Instant::now();
        let mut pending = vec![PathBuf::from("/")];

        while let Some(directory) = pending.pop() {
            for entry in below(root, &directory).read_dir().into_iter().flatten().flatten() {
                if began.elapsed() > LONGEST_SEARCH || pending.len() > MOST_PENDING_DIRECTORIES {
                    self.is_cut_short = true;
                    return;
                }

                let path = directory.join(entry.file_name());
                if is_left_out(&path) {
                    continue;
                }
                match entry.metadata() {
                    Ok(file) if file.is_dir() && !caches::is_tagged(&entry.path()) => pending.push(path),
                    Ok(file) if has_new_data(&file, life) => self.add(path),
                    _ => {}
                }
            }
        }
    }

    fn add(&mut self, file: PathBuf) {
        if self.places.len() < MOST_PLACES {
            self.places.entry(place_of(&file)).or_insert(file);
        } else {
            self.is_cut_short = true;
        }
    }
}

fn has_no_data(path: &Path) -> bool {
    places::is_volatile(path)
        || caches::has_name_of_cache(path)
        || LIBRARIES.iter().any(|top| path.starts_with(top))
}

fn has_new_data(file: &fs::Metadata, life: Life) -> bool {
    file.is_file() && file.len() > 0 && file.modified().is_ok_and(|time| life.was_at_work(time))
}

/// `/app/uploads` for `/app/uploads/2026/a.png`. A program's own directory would be too much, since it has the code.
fn place_of(file: &Path) -> PathBuf {
    let directory = file.parent().unwrap_or(file);
    match places::own_directory(directory) {
        Some(own) => directory.components().take(own.components().count() + 1).collect(),
        None => file.to_owned(),
    }
}

fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

fn modified(file: &Path) -> Option<SystemTime> {
    file.symlink_metadata().ok()?.modified().ok()
}

/// Rounded down, since the times of files lag behind the clock.
fn start_of(pid: i32) -> Option<SystemTime> {
    let seconds = Process::Pid(pid).stat()?.starttime as f64 / proc_info::ticks_per_second() as f64;

    let since_boot = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
    Some(SystemTime::now() - since_boot + Duration::from_secs_f64(seconds) - Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use testkit::{Program, TempDir};

    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn what_a_container_writes_between_its_starts_is_data() {
        let root = TempDir::new();
        let files = [
            ("app/from-the-image", 500),
            ("etc/app/from-the-first-start", 1002),
            ("app/uploads/2026/before-a-restart", 1500),
            ("etc/app/from-the-last-start", 2002),
            ("srv/notes.db", 2500),
            ("tmp/session", 2500),
            ("usr/local/lib/python/compiled", 2500),
        ];
        for (name, seconds) in files {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::File::open(root.write(name, "text")).unwrap().set_modified(at(seconds)).unwrap();
        }
        std::os::unix::fs::symlink("app", root.join("link")).unwrap();

        let mut found = ContainerFiles::default();
        found.search(&root, Life { created: at(1000), started: at(2000) }, &has_no_data);

        let expected =
            [("/app/uploads", "/app/uploads/2026/before-a-restart"), ("/srv/notes.db", "/srv/notes.db")];
        assert_eq!(found.places, expected.map(|(place, file)| (place.into(), file.into())).into());
        assert!(!found.is_cut_short);
    }

    #[test]
    fn the_start_of_a_process_is_known() {
        let before = SystemTime::now() - Duration::from_secs(5);
        let process = Program::new("sleep").args(["60"]).start();

        let started = start_of(process.pid().try_into().unwrap()).unwrap();
        assert!((before..SystemTime::now()).contains(&started));
    }
}
