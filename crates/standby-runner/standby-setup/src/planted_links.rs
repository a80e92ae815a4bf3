//! A service puts links in the way of the installer's work in its directories. Nothing outside of them may change.

use std::any::Any;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::{lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::SystemTime;

use service_needs::SingleFile;
use service_needs::single_file::UNFINISHED;
use tempfile::TempDir;
use testkit::{Snapshot, snapshot};

use crate::data::aside::GATHERED;
use crate::data::restore::{Method, Restore, below};
use crate::host::disk::{Disk, Kind, Measure, Volume};
use crate::linux::LocalDisk;

const SERVICE_USER: u32 = 54_101;
/// Root's directory has the same names as the service's, so that a link to it leads every path somewhere.
const FILES: &str = "mkdir -p wiki/inner inner lost+found; for f in file inner/file wiki/file wiki/inner/file; do echo $0 >$f; done";

/// A service that owns its directory and the home around it, the group's copy, and a directory of root's.
struct Scene {
    top: TempDir,
    state: TempDir,
    of_root: Snapshot,
}

impl Scene {
    /// The state directory is on the service's file system, where files are renamed and linked, or on another.
    fn new(is_state_apart: bool) -> Self {
        let top = tempfile::tempdir_in("/dev/shm").unwrap();
        let state = tempfile::tempdir_in(if is_state_apart { "/var/tmp" } else { "/dev/shm" }).unwrap();
        let directory = top.path().join("home/wiki");

        fill(&top.path().join("of-root"), "of root", 0);
        fill(&directory, "own", SERVICE_USER);
        fill(&below(&state.path().join("data"), &directory), "of the group", SERVICE_USER);
        lchown(top.path().join("home"), Some(SERVICE_USER), None).unwrap();

        Self { of_root: snapshot(&top.path().join("of-root")), top, state }
    }

    fn directory(&self) -> PathBuf {
        self.top.path().join("home/wiki")
    }

    /// The service's directory, all that is in it now, and the names that the installer is going to use.
    fn names(&self) -> Vec<PathBuf> {
        let directory = self.directory();
        let ours = [GATHERED, UNFINISHED].map(|name| directory.join(name));
        let walked = ["inner", "file", "lost+found"];

        let inner = ours.iter().chain([&directory]).flat_map(|parent| walked.map(|name| parent.join(name)));
        inner.chain(ours.clone()).chain([directory.clone()]).collect()
    }

    /// Moves away what has this name, and puts a link to root's directory in its place.
    fn plant(&self, name: &Path) {
        let Ok(entry) = safe_path::Entry::at(name) else { return };
        let _ =
            fs::rename(entry.alias(), self.top.path().join(format!("home/moved-{}", rand::random::<u64>())));

        if symlink(self.top.path().join("of-root"), entry.alias()).is_ok() {
            let _ = lchown(entry.alias(), Some(SERVICE_USER), None);
        }
    }

    /// What the last `leave` and the automatic put-back do.
    fn put_back(&self, disk: &dyn Disk) -> anyhow::Result<()> {
        let restore = Restore {
            disk,
            directories: &[self.directory()],
            data: self.state.path().join("data"),
            aside: &self.state.path().join("before"),
            method: Method::Link,
        };
        restore.set_originals_aside()?;
        restore.put_data_back().map(drop)
    }

    #[track_caller]
    fn expect_root_untouched(&self, story: &str) {
        assert_eq!(snapshot(&self.top.path().join("of-root")), self.of_root, "{story}");

        let leaks = Command::new("grep")
            .args(["-rlx", "of root"])
            .arg(self.top.path().join("home"))
            .arg(self.state.path())
            .output();
        assert_eq!(String::from_utf8_lossy(&leaks.unwrap().stdout), "", "{story}");
    }
}

fn fill(directory: &Path, text: &str, owner: u32) {
    fs::create_dir_all(directory).unwrap();
    let script = format!("{FILES}; chown -R {owner} .");
    assert!(
        Command::new("sh").args(["-ec", &script, text]).current_dir(directory).status().unwrap().success()
    );
}

/// The real disk, with one interference before a certain call.
struct Interfering<'a> {
    calls_before: usize,
    calls: AtomicUsize,
    interfere: &'a (dyn Fn() + Sync),
}

impl Interfering<'_> {
    fn next(&self) -> LocalDisk {
        if self.calls.fetch_add(1, Ordering::Relaxed) == self.calls_before {
            (self.interfere)();
        }
        LocalDisk
    }
}

impl Disk for Interfering<'_> {
    fn create_directory(&self, directory: &Path, mode: u32) -> anyhow::Result<()> {
        self.next().create_directory(directory, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.next().rename(from, to)
    }

    fn remove(&self, path: &Path) -> anyhow::Result<()> {
        self.next().remove(path)
    }

    fn copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.next().copy(from, to)
    }

    fn link_or_copy(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.next().link_or_copy(from, to)
    }

    fn copy_attributes(&self, from: &Path, to: &Path) -> anyhow::Result<()> {
        self.next().copy_attributes(from, to)
    }

    fn write(&self, file: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
        self.next().write(file, text, mode)
    }

    fn read(&self, file: &Path) -> anyhow::Result<Option<String>> {
        LocalDisk.read(file)
    }

    fn kind(&self, path: &Path) -> anyhow::Result<Option<Kind>> {
        LocalDisk.kind(path)
    }

    fn names(&self, directory: &Path) -> anyhow::Result<Vec<OsString>> {
        LocalDisk.names(directory)
    }

    /// There are hundreds of scenes, and none loses power.
    fn sync(&self, _path: &Path) -> anyhow::Result<()> {
        Ok(())
    }

    fn difference(&self, original: &Path, copy: &Path) -> anyhow::Result<Option<PathBuf>> {
        LocalDisk.difference(original, copy)
    }

    fn volume(&self, path: &Path) -> anyhow::Result<Volume> {
        LocalDisk.volume(path)
    }

    fn open_to_others(&self, path: &Path) -> anyhow::Result<Option<PathBuf>> {
        LocalDisk.open_to_others(path)
    }

    fn measure(&self, directories: &[PathBuf]) -> anyhow::Result<Vec<Measure>> {
        LocalDisk.measure(directories)
    }

    fn uncover(&self, directory: &Path) -> anyhow::Result<()> {
        LocalDisk.uncover(directory)
    }

    fn newest_file(&self, directory: &Path) -> Option<(PathBuf, SystemTime)> {
        LocalDisk.newest_file(directory)
    }

    fn lock(&self, file: &Path) -> anyhow::Result<Option<Box<dyn Any>>> {
        LocalDisk.lock(file)
    }
}

mod as_root {
    use super::*;

    #[test]
    fn a_link_at_any_name_before_any_change_of_a_put_back() {
        testkit::needs::root();
        for is_state_apart in [false, true] {
            for name_number in 0..Scene::new(false).names().len() {
                for calls_before in 0.. {
                    let scene = Scene::new(is_state_apart);
                    let name = &scene.names()[name_number];
                    let disk =
                        Interfering { calls_before, calls: 0.into(), interfere: &|| scene.plant(name) };

                    let result = scene.put_back(&disk);
                    scene.expect_root_untouched(&format!("{name:?} after {calls_before} calls: {result:?}"));

                    if disk.calls.into_inner() <= calls_before {
                        result.unwrap();
                        break;
                    }
                }
            }
        }
    }

    #[test]
    fn links_under_our_names_do_not_keep_the_data_from_coming_back() {
        testkit::needs::root();
        let scene = Scene::new(false);
        [GATHERED, UNFINISHED].iter().for_each(|name| scene.plant(&scene.directory().join(name)));

        scene.put_back(&LocalDisk).unwrap();
        assert_eq!(fs::read_to_string(scene.directory().join("inner/file")).unwrap(), "of the group\n");
        scene.expect_root_untouched("");
    }

    #[test]
    fn a_service_that_keeps_renaming_during_a_put_back() {
        testkit::needs::root();
        for round in 0..100 {
            let scene = Scene::new(round % 2 == 0);
            let names = scene.names();
            let is_over = AtomicBool::new(false);

            std::thread::scope(|scope| {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        scene.plant(&names[round / 2 % names.len()]);
                        std::thread::sleep(std::time::Duration::from_micros(rand::random_range(0..2000)));
                    }
                });
                let _ = scene.put_back(&Interfering { calls_before: 0, calls: 0.into(), interfere: &|| {} });
                is_over.store(true, Ordering::Relaxed);
            });
            scene.expect_root_untouched(&format!("round {round}"));
        }
    }

    #[test]
    fn a_link_on_the_way_to_a_single_file() {
        testkit::needs::root();
        for planted in ["", "inner", "inner/file", &format!("inner/{UNFINISHED}")] {
            let scene = Scene::new(false);
            let path = scene.directory().join("inner/file");
            let theirs = SingleFile::read(&path).unwrap().unwrap();
            fs::write(&path, "changed").unwrap();

            scene.plant(scene.directory().join(planted).components().as_path());
            let is_reachable = planted.contains('/');
            assert_eq!(SingleFile::read(&path).is_ok(), is_reachable, "{planted}");
            assert_eq!(
                theirs.install(&scene.state.path().join("replaced")).is_ok(),
                is_reachable,
                "{planted}"
            );
            scene.expect_root_untouched(planted);
        }
    }
}
