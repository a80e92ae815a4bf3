//! A service changes its files at random, during the first pass and after it.

use std::cell::RefCell;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, XattrFlags, lremovexattr, lsetxattr, renameat_with};
use testkit::{Rng, TempDir, seeds, snapshot};

use super::{COARSEST_TICK, LiveCopy};
use crate::tree::Tree;

/// So few that a path often leads to one file after another.
const NAMES: [&str; 3] = ["a", "b", "c"];
/// Several chunks of a copy.
const LARGEST_FILE: u64 = 700 << 10;

struct Service {
    top: TempDir,
    rng: Rng,
    /// The exchanges that have not been taken back.
    exchanged: Vec<(PathBuf, PathBuf)>,
}

impl Service {
    fn with_files(seed: u64) -> Self {
        let mut service = Self { top: TempDir::new(), rng: Rng::new(seed), exchanged: Vec::new() };
        for name in NAMES {
            fs::create_dir(service.top.join(name)).unwrap();
        }

        for _ in 0..40 {
            let path = service.any_path();
            drop(service.create(&path));
        }
        service
    }

    /// It may lead to nothing, but its directory exists.
    fn any_path(&mut self) -> PathBuf {
        let mut path = self.top.join(self.rng.pick(&NAMES));
        while path.is_dir() && self.rng.percent(75) {
            path.push(self.rng.pick(&NAMES));
        }
        path
    }

    /// Many attempts fail, such as a write to a directory.
    fn attempt_change(&mut self) -> io::Result<()> {
        let path = self.any_path();
        let other = self.any_path();

        match self.rng.within(0..13) {
            0 => self.create(&path),
            1 => remove(&path),
            // The new entry is likely to get the number of the old inode.
            2 => remove(&path).and_then(|()| self.create(&path)),
            3 => remove(&path).and_then(|()| self.create(&other)),
            4 => fs::rename(path, other),
            5 => fs::remove_file(&other).and_then(|()| fs::hard_link(path, other)),
            6 | 7 => exchange(&path, &other).map(|()| self.exchanged.push((path, other))),
            8 | 9 => self.edit_and_restore_mtime(&path),
            10 => fs::set_permissions(path, Permissions::from_mode(*self.rng.pick(&[0o700, 0o755]))),
            11 => Ok(lsetxattr(path, "user.note", &self.rng.bytes(4), XattrFlags::empty())?),
            _ => Ok(lremovexattr(path, "user.note")?),
        }
    }

    fn create(&mut self, path: &Path) -> io::Result<()> {
        match self.rng.within(0..8) {
            0 | 1 => fs::create_dir(path),
            2 => symlink(format!("missing/{}", self.rng.number()), path),
            3 | 4 => fs::hard_link(self.any_path(), path),
            _ => {
                let length = *self.rng.pick(&[0, 10, 10, 5000, 5000, LARGEST_FILE as usize]);
                File::create_new(path)?.write_all_at(&self.rng.bytes(10).repeat(length / 10), 0)
            }
        }
    }

    fn edit_and_restore_mtime(&mut self, path: &Path) -> io::Result<()> {
        let file = File::options().write(true).open(path)?;
        let before = file.metadata()?;

        if self.rng.percent(30) {
            file.set_len(self.rng.within(0..LARGEST_FILE))?;
        } else {
            file.write_all_at(&self.rng.bytes(1), self.rng.within(0..before.len() + 1))?;
        }
        file.set_modified(before.modified()?)
    }

    fn perhaps_change(&mut self, percent: u64) {
        while self.rng.percent(percent) {
            drop(self.attempt_change());
        }
    }

    /// Files then are where they began, and nothing about them shows that they have been away.
    fn take_exchanges_back(&mut self) {
        while let Some((path, other)) = self.exchanged.pop() {
            drop(exchange(&path, &other));
        }
    }
}

fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path).or_else(|_| fs::remove_dir_all(path))
}

fn exchange(path: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, path, CWD, other, RenameFlags::EXCHANGE)?)
}

fn copy_while_changing(mut service: Service) {
    let target = TempDir::new();
    let from = Tree::open(&service.top).unwrap();
    let to = Tree::open(&target).unwrap();
    let pace = *service.rng.pick(&[5, 20, 50]);

    // It is called between any two steps of the first pass, so a seed repeats exactly.
    let service = RefCell::new(service);
    let copy = LiveCopy::begin(from, to, &|_| service.borrow_mut().perhaps_change(pace)).unwrap();

    let mut service = service.into_inner();
    if service.rng.percent(50) {
        service.take_exchanges_back();
    }
    service.perhaps_change(80);
    copy.finish().unwrap();

    snapshot(&target).assert_equals(&snapshot(&service.top));
}

#[test]
fn the_copy_ends_equal_whatever_the_service_does() {
    let seeds: Vec<u64> = seeds(100).collect();

    for batch in seeds.chunks(100) {
        let services: Vec<Service> = batch.iter().copied().map(Service::with_files).collect();
        // The times of younger files are not trusted, which would hide a wrong trust.
        std::thread::sleep(COARSEST_TICK + Duration::from_millis(100));

        for (seed, service) in batch.iter().zip(services) {
            let history = std::panic::AssertUnwindSafe(|| copy_while_changing(service));
            assert!(std::panic::catch_unwind(history).is_ok(), "SEED={seed} MUSTER_HISTORIES=1 repeats this");
        }
    }
}
