//! Power cuts on a standby whose simulated disk has written back only some of the dirty pages and names.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use mirror::{Applier, Change, Operation, Syncs, Tree};
use parking_lot::Mutex;
use testkit::{Rng, TempDir};

use crate::rig::{Primary, shell};

const PAGE: usize = 4096;
const CUTS: u64 = 150;

/// Two databases, so that their syncs overlap. After each commit, `NAME.told` says how many rows a client knows of.
const SERVICE: &str = r#"
import os, sqlite3, sys, threading
def work(mode, commits):
    db = sqlite3.connect(mode + ".db", isolation_level=None)
    db.executescript(f"PRAGMA journal_mode = {mode}; PRAGMA synchronous = EXTRA; PRAGMA wal_autocheckpoint = 20;"
                     "CREATE TABLE IF NOT EXISTS t (value); CREATE INDEX IF NOT EXISTS i ON t (value)")
    told = os.open(mode + ".told", os.O_WRONLY | os.O_CREAT)
    for number in range(1, commits + 1):
        db.execute("INSERT INTO t VALUES (?)", [os.urandom(900)])
        os.pwrite(told, b"%9d" % number, 0)
    db.close()
for mode in "delete", "wal":
    threading.Thread(target=work, args=[mode, int(sys.argv[1])]).start()
"#;

/// Prints a line for each database that does not open, or lacks a row.
const CHECK: &str = r#"
import glob, sqlite3
for path in glob.glob("*/*.db"):
    try:
        db = sqlite3.connect(path)
        db.execute("PRAGMA synchronous = OFF")
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)], "corrupt"
        assert db.execute("SELECT count(*) FROM t").fetchone()[0] >= int(open(path[:-2] + "told").read() or 0), "lost"
    except (AssertionError, sqlite3.Error) as error:
        print(path, error)
"#;

/// The names of a directory. The files stay open, so that they can be read after their removal.
type Names = BTreeMap<String, Arc<File>>;

/// What the disk has for certain. It knows one directory.
#[derive(Default)]
struct Disk {
    names: Names,
    /// By inode number. Holding the file keeps that from being reused.
    contents: HashMap<u64, (File, Vec<u8>)>,
}

fn names_in(dir: &Path) -> Names {
    let open = |entry: fs::DirEntry| {
        Some((entry.file_name().into_string().ok()?, Arc::new(File::open(entry.path()).ok()?)))
    };
    dir.read_dir().unwrap().flatten().filter_map(open).collect()
}

fn content_of(file: &File) -> Vec<u8> {
    let mut content = vec![0; file.metadata().unwrap().len() as usize];
    let length = file.read_at(&mut content, 0).unwrap();
    content.truncate(length);
    content
}

/// A sync stores what there is when it begins, and takes a while.
fn sync(disk: &Mutex<Disk>, dir: &Path, file: &File) {
    let found = file.metadata().unwrap();
    let names = found.is_dir().then(|| names_in(dir));
    let content = found.is_file().then(|| content_of(file));
    std::thread::sleep(Duration::from_millis(3));

    let mut disk = disk.lock();
    if let Some(names) = names {
        disk.names = names;
    }
    if let Some(content) = content {
        disk.contents.insert(found.ino(), (file.try_clone().unwrap(), content));
    }
}

impl Disk {
    /// Each name, each size and each page is either as it was synced, or as it is now.
    fn leave_after_power_cut(&self, dir: &Path, image: &Path, rng: &mut Rng) {
        fs::create_dir(image).unwrap();
        let present = names_in(dir);

        for name in present.keys().chain(self.names.keys()).collect::<BTreeSet<_>>() {
            if name.ends_with(".told") {
                fs::copy(dir.join(name), image.join(name)).unwrap();
            } else if let Some(file) =
                rng.pick(&[&present, &self.names]).get(name).filter(|_| !name.ends_with("-shm"))
            {
                fs::write(image.join(name), self.torn(file, rng)).unwrap();
            }
        }
    }

    fn torn(&self, file: &File, rng: &mut Rng) -> Vec<u8> {
        let synced = self.contents.get(&file.metadata().unwrap().ino()).map(|(_, content)| content.clone());
        let mut versions = [content_of(file), synced.unwrap_or_default()];
        let size = rng.pick(&versions).len();
        versions.iter_mut().for_each(|version| version.resize(size, 0));

        let pages = (0..size).step_by(PAGE).map(|start| start..size.min(start + PAGE));
        pages.flat_map(|page| rng.pick(&versions)[page].to_vec()).collect()
    }
}

fn run_python(dir: &Path, script: &str, argument: &str) -> String {
    let done = Command::new("python3").args(["-c", script, argument]).current_dir(dir).output().unwrap();
    assert!(done.status.success() && done.stderr.is_empty(), "{}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}

/// What is wrong with the databases after power cuts at random moments.
fn faults_after_power_cuts(has_syncs: bool) -> String {
    let primary = Primary::prepared(|data| drop(run_python(data, SERVICE, "0")));
    let (standby, images) = (TempDir::new(), TempDir::new());
    shell(&primary.data, &format!("cp -a . '{}'", standby.display()));

    let start = primary.journal.head();
    run_python(&primary.at, SERVICE, "40");
    let entries = primary.journal.tail(start);
    assert!(entries.len() as u64 > CUTS);

    let disk = Arc::new(Mutex::new(Disk::default()));
    let dir: PathBuf = standby.to_path_buf();
    names_in(&dir).values().for_each(|file| sync(&disk, &dir, file));
    sync(&disk, &dir, &File::open(&dir).unwrap());

    let synced_disk = disk.clone();
    let mut syncs = Syncs::calling(move |file, _| {
        if has_syncs {
            sync(&synced_disk, &dir, file);
        }
        Ok(())
    });

    let mut rng = Rng::from_env();
    let mut applier = Applier::new(Tree::open(&standby).unwrap());
    for (number, entry) in (start.number + 1..).zip(&entries) {
        let (change, overlapping) = Change::decode_with_syncs(&entry.change).unwrap();
        syncs.finish_all_but(&overlapping).unwrap();
        match change.operation {
            Operation::Sync { data_only } => {
                syncs.begin(number, &change.path, data_only, &mut applier).unwrap()
            }
            _ => applier.apply(&change).unwrap(),
        }

        if rng.within(0..entries.len() as u64) < CUTS {
            disk.lock().leave_after_power_cut(&standby, &images.join(number.to_string()), &mut rng);
        }
    }
    syncs.finish_all_but(&[]).unwrap();
    run_python(&images, CHECK, "")
}

#[test]
fn every_copy_of_a_database_opens_and_has_each_commit_that_was_told() {
    let faults = faults_after_power_cuts(true);
    assert_eq!(faults, "");
}

/// The control of the test above.
#[test]
fn without_the_standbys_syncs_copies_are_corrupt() {
    let faults = faults_after_power_cuts(false);
    assert!(faults.contains("corrupt") || faults.contains("malformed"), "{faults}");
}
