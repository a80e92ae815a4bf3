//! Listings of directories that change meanwhile.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File, ReadDir};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use testkit::Rng;

use crate::disk::Disk;
use crate::rig::{Primary, repeating, rounds, shell};

fn names(directory: &Path) -> BTreeSet<OsString> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name()).collect()
}

/// A listing under way, with what POSIX demands of it.
struct Listing {
    entries: ReadDir,
    /// There from its beginning until now.
    must_have: BTreeSet<OsString>,
    /// There at some time since its beginning.
    may_have: BTreeSet<OsString>,
    seen: BTreeSet<OsString>,
}

impl Listing {
    fn begin(mounted: &Path, plain: &Path) -> Self {
        let present = names(plain);
        let entries = fs::read_dir(mounted).unwrap();
        Self { entries, must_have: present.clone(), may_have: present, seen: BTreeSet::new() }
    }

    /// Returns whether there are more.
    fn read(&mut self, count: u64) -> bool {
        for _ in 0..count {
            let Some(entry) = self.entries.next() else {
                let missed: Vec<_> = self.must_have.difference(&self.seen).collect();
                assert!(missed.is_empty(), "the listing has missed {missed:?}");
                return false;
            };

            let name = entry.unwrap().file_name();
            assert!(self.may_have.contains(&name), "{name:?} was removed before the listing began");
            assert!(self.seen.insert(name.clone()), "{name:?} is listed twice");
        }
        true
    }
}

/// Reads several listings of the mount in turns, while files come and go. The plain directory is the one behind it.
fn overlapping_listings_are_right(primary: &Primary) {
    let mut rng = Rng::from_env();
    let mut files: Vec<OsString> = (0..1500).map(|number| format!("old-{number}").into()).collect();
    files.iter().for_each(|name| drop(File::create(primary.at.join(name)).unwrap()));

    let mut listings = Vec::new();
    for step in 0..100 * rounds() {
        if listings.len() < 4 && rng.percent(30) {
            listings.push(Listing::begin(&primary.at, &primary.data));
        }
        listings.retain_mut(|listing| listing.read(rng.within(0..3).pow(8)));

        if rng.percent(50) {
            let new = OsString::from(format!("new-{step}"));
            let index = rng.within(0..files.len() as u64) as usize;
            let old = std::mem::replace(&mut files[index], new.clone());
            fs::rename(primary.at.join(&old), primary.at.join(&new)).unwrap();
            for listing in &mut listings {
                listing.must_have.remove(&old);
                listing.may_have.insert(new.clone());
            }
        }
    }
    listings.iter_mut().for_each(|listing| assert!(!listing.read(u64::MAX)));
}

fn on_disk(kind: &str, size: &str, test: fn(&Primary)) {
    let disk = Disk::new(kind, size);
    let primary = Primary::prepared(|data| disk.mount(data));
    test(&primary);
}

#[test]
fn overlapping_listings_on_ext4() {
    on_disk("ext4", "64M", overlapping_listings_are_right);
}

#[test]
fn overlapping_listings_on_xfs() {
    on_disk("xfs", "300M", overlapping_listings_are_right);
}

#[test]
fn overlapping_listings_on_btrfs() {
    on_disk("btrfs", "120M", overlapping_listings_are_right);
}

#[test]
fn a_listing_that_renames_each_file_ends_on_btrfs() {
    on_disk("btrfs", "120M", |primary| {
        (0..2000).for_each(|number| drop(File::create(primary.at.join(format!("{number}"))).unwrap()));

        for (count, entry) in fs::read_dir(&primary.at).unwrap().enumerate() {
            assert!(count < 2000, "the listing has files that are newer than itself");
            fs::rename(entry.unwrap().path(), primary.at.join(format!("done-{count}"))).unwrap();
        }
    });
}

#[test]
fn more_listings_than_descriptors_are_complete_and_a_rewind_sees_new_files() {
    let primary = Primary::new();
    (0..1500).for_each(|number| drop(File::create(primary.at.join(format!("{number}"))).unwrap()));

    let mut listings: Vec<_> = (0..140).map(|_| fs::read_dir(&primary.at).unwrap()).collect();
    listings.iter_mut().for_each(|listing| drop(listing.next()));
    assert!(listings.into_iter().step_by(20).all(|listing| listing.count() == 1499));

    let mut listing = rustix::fs::Dir::new(File::open(&primary.at).unwrap()).unwrap();
    listing.next();
    File::create(primary.at.join("new")).unwrap();
    listing.rewind();
    assert!(listing.any(|entry| entry.unwrap().file_name() == c"new"));
}

fn drop_kernel_caches_of(mount: &Path) {
    // It evicts what is unused of this mount alone.
    rustix::mount::mount_remount(mount, rustix::mount::MountFlags::NOATIME, "").unwrap();
}

/// What `ls -l` shows.
fn long_listing(directory: &Path) -> BTreeSet<(OsString, u64, u64, u32, u64, SystemTime)> {
    let row = |entry: fs::DirEntry| {
        let found = entry.metadata().unwrap();
        (entry.file_name(), found.ino(), found.len(), found.mode(), found.nlink(), found.modified().unwrap())
    };
    fs::read_dir(directory).unwrap().map(Result::unwrap).map(row).collect()
}

#[test]
fn files_that_a_listing_has_made_known_are_shown_and_changed_as_on_the_disk() {
    let primary = Primary::prepared(|data| {
        shell(
            data,
            "mkdir d; cd d; for n in $(seq 600); do echo $n >$n; done; ln 1 twin; ln -s 2 link; mkdir sub",
        );
    });
    let [mounted, plain] = [&primary.at, &primary.data].map(|top| top.join("d"));

    primary.mirrored(|| {
        for change in [
            "echo more >>twin",
            "mv 3 sub/3; echo more >>sub/3",
            "rm 1; chmod 600 twin",
            "mv sub other; rm other/3",
        ] {
            drop_kernel_caches_of(&primary.at);
            assert_eq!(long_listing(&mounted), long_listing(&plain));

            shell(&mounted, change);
            assert_eq!(long_listing(&mounted), long_listing(&plain), "{change}");
        }
    });
}

#[test]
fn a_listing_never_gives_a_growing_file_an_old_size() {
    const FILES: u64 = 50;
    let primary = Primary::prepared(|data| shell(data, &format!("touch $(seq {FILES})")));
    let list = || drop(names(&primary.at));
    let evict = || drop_kernel_caches_of(&primary.at);

    repeating([Box::new(list) as Box<dyn FnMut() + Send>, Box::new(evict)], || {
        for size in 0..20 * rounds() {
            for file in (1..=FILES).map(|number| primary.at.join(number.to_string())) {
                assert_eq!(fs::metadata(&file).unwrap().len(), size);
                File::options().append(true).open(&file).unwrap().write_all(b"x").unwrap();
            }
        }
    });
}
