//! What Debian's package manager has installed on this machine, and whether it is installing something now. All of it
//! blocks.

mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rustix::process::{Flock, FlockType, fcntl_getlk};

pub use version::compare_versions;

const DATABASE: &str = "/var/lib/dpkg";
/// apt holds the first for a whole upgrade, and dpkg the second for each part of it.
const LOCKS: [&str; 2] = ["lock-frontend", "lock"];
/// An apt that has changed nothing for this long waits for a person.
const LONGEST_STEP: Duration = Duration::from_secs(10 * 60);
/// dpkg may know the files in these by their paths from before `/usr` was merged.
const MERGED: [&str; 4] = ["/bin/", "/sbin/", "/lib/", "/lib64/"];

/// The database of this machine's packages.
#[derive(Clone, Debug)]
pub struct Dpkg {
    database: PathBuf,
}

/// A package that has its files on this machine.
#[derive(Clone, Debug, Default)]
pub struct Package {
    /// Without its architecture.
    pub name: String,
    /// As [`compare_versions`] takes it.
    pub version: String,
    /// The name that it shares with all packages which are built from the same source.
    pub source: String,
    /// No system can be without it, as with the shell's.
    pub is_essential: bool,
    /// Every ordinary installation has it.
    pub is_of_base_system: bool,
    /// The MD5 sum of each of its files of settings, as it was shipped.
    pub settings: BTreeMap<PathBuf, String>,
}

impl Package {
    /// Reads its paragraph in the database. `None` if it has been removed.
    pub fn parse(paragraph: &str) -> Option<Self> {
        let field = |name: &str| {
            paragraph.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
        };
        if field("Package").is_empty()
            || ["not-installed", "config-files"].iter().any(|end| field("Status").ends_with(end))
        {
            return None;
        }

        let after_heading = paragraph.lines().skip_while(|line| *line != "Conffiles:").skip(1);
        let settings = after_heading.map_while(|line| {
            let mut words = line.strip_prefix(' ')?.split(' ');
            Some((words.next()?.into(), words.next()?.to_owned()))
        });

        let source = field("Source").split(' ').next().filter(|source| !source.is_empty());
        Some(Self {
            name: field("Package").to_owned(),
            version: field("Version").to_owned(),
            source: source.unwrap_or(field("Package")).to_owned(),
            is_essential: field("Essential") == "yes",
            is_of_base_system: matches!(field("Priority"), "required" | "important"),
            settings: settings.collect(),
        })
    }
}

/// The package that has a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Without its architecture.
    pub package: String,
    /// Its files keep the times of its build, so one with a later time than this has been edited.
    pub unpacked: SystemTime,
}

impl Dpkg {
    /// `None` on a machine without dpkg. An empty database, as other distributions have it beside their own, is none.
    pub fn of_this_machine() -> Option<Self> {
        Self::at(Path::new(DATABASE))
    }

    fn at(database: &Path) -> Option<Self> {
        let has_packages = database.join("status").metadata().is_ok_and(|status| status.len() > 0);
        has_packages.then(|| Self { database: database.to_owned() })
    }

    /// Whether packages are being installed or removed now, so that a unit may be stopped for that.
    pub fn is_at_work(&self) -> bool {
        let is_recent = |time: SystemTime| time.elapsed().unwrap_or_default() < LONGEST_STEP;
        let has_made_step =
            ["updates", "status"].into_iter().filter_map(|name| self.time_of(name)).any(is_recent);
        has_made_step && LOCKS.iter().any(|name| is_locked(&self.database.join(name)))
    }

    /// Differs whenever [`Self::versions`] may.
    pub fn changed_at(&self) -> Option<SystemTime> {
        self.time_of("status")
    }

    fn time_of(&self, name: &str) -> Option<SystemTime> {
        self.database.join(name).metadata().ok()?.modified().ok()
    }

    /// All that have their files on this machine.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub fn packages(&self) -> io::Result<Vec<Package>> {
        let status = fs::read(self.database.join("status"))?;
        Ok(String::from_utf8_lossy(&status).split("\n\n").filter_map(Package::parse).collect())
    }

    /// The version of each of those.
    ///
    /// # Errors
    /// The same.
    pub fn versions(&self) -> io::Result<BTreeMap<String, String>> {
        Ok(self.packages()?.into_iter().map(|package| (package.name, package.version)).collect())
    }

    /// Visits each path of each package, and keeps none in memory.
    ///
    /// # Errors
    /// The same.
    pub fn visit_paths(&self, mut visit: impl FnMut(&Path, &Owner)) -> io::Result<()> {
        for entry in self.database.join("info").read_dir()? {
            let list = entry?.path();
            let Some(package) = package_of_list(&list) else { continue };
            // Its package may have been removed just now.
            let Ok(unpacked) = fs::metadata(&list).and_then(|list| list.modified()) else { continue };

            let owner = Owner { package: package.to_owned(), unpacked };
            for line in lines_of(&list)? {
                visit(Path::new(OsStr::from_bytes(&line?)), &owner);
            }
        }
        Ok(())
    }

    /// The owner of each of these files that has one.
    ///
    /// # Errors
    /// The same.
    pub fn owners(&self, files: &BTreeSet<PathBuf>) -> io::Result<BTreeMap<PathBuf, Owner>> {
        let wanted: BTreeMap<&[u8], &PathBuf> = files.iter().map(|file| (unmerged(file), file)).collect();

        let mut owners = BTreeMap::new();
        self.visit_paths(|path, owner| {
            owners.extend(wanted.get(unmerged(path)).map(|file| ((*file).clone(), owner.clone())));
        })?;
        Ok(owners)
    }
}

fn lines_of(file: &Path) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    Ok(BufReader::new(File::open(file)?).split(b'\n'))
}

/// `libc6` for `libc6:amd64.list`.
fn package_of_list(list: &Path) -> Option<&str> {
    list.file_name()?.to_str()?.strip_suffix(".list")?.split(':').next()
}

/// A form of the path that is equal for `/bin/sh` and `/usr/bin/sh`.
fn unmerged(path: &Path) -> &[u8] {
    let whole = path.as_os_str().as_bytes();
    let below_usr = whole.strip_prefix(b"/usr");
    below_usr.filter(|rest| MERGED.iter().any(|top| rest.starts_with(top.as_bytes()))).unwrap_or(whole)
}

fn is_locked(file: &Path) -> bool {
    let wish = Flock::from(FlockType::WriteLock);
    File::open(file).is_ok_and(|file| fcntl_getlk(&file, &wish).is_ok_and(|holder| holder.is_some()))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    const STATUS: &str = "Package: web\nStatus: install ok installed\nVersion: 1:2.0-1\nDescription: a\n Version: 9\n\n\
                          Package: old\nStatus: deinstall ok config-files\nVersion: 1\n";

    #[test]
    fn only_a_package_with_its_files_has_a_version() {
        let database = testkit::TempDir::new();
        assert!(Dpkg::at(&database).is_none());

        database.write("status", STATUS);
        let versions = Dpkg::at(&database).unwrap().versions().unwrap();
        assert_eq!(versions, [("web".to_owned(), "1:2.0-1".to_owned())].into());
    }

    #[test]
    fn a_file_is_found_by_either_of_its_paths() {
        let database = testkit::TempDir::new();
        database.write("status", STATUS);
        fs::create_dir(database.join("info")).unwrap();
        database
            .write("info/web:amd64.list", "/lib/web.so\n/usr/lib/systemd/system/web.service\n/usr/share/a\n");
        database.write("info/web:amd64.md5sums", "/usr/share/other\n");

        let files = ["/usr/lib/web.so", "/lib/systemd/system/web.service", "/share/a", "/usr/share/other"];
        let owners = Dpkg::at(&database).unwrap().owners(&files.map(PathBuf::from).into()).unwrap();

        assert!(owners.keys().eq([files[1], files[0]].map(Path::new)));
        assert!(owners.values().all(|owner| owner.package == "web"));
    }

    #[test]
    fn an_apt_that_only_holds_its_lock_is_not_at_work() {
        let database = testkit::TempDir::new();
        let status = database.write("status", STATUS);
        let lock = database.write("lock-frontend", "");
        let dpkg = Dpkg::at(&database).unwrap();
        assert!(!dpkg.is_at_work());

        let hold = "import fcntl, sys; file = open(sys.argv[1], 'w'); fcntl.lockf(file, fcntl.LOCK_EX); print(flush=True); input()";
        let mut python = Command::new("python3");
        let mut apt =
            python.args(["-c", hold]).arg(lock).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        BufReader::new(apt.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
        assert!(dpkg.is_at_work());

        File::open(status).unwrap().set_modified(SystemTime::now() - 2 * LONGEST_STEP).unwrap();
        assert!(!dpkg.is_at_work());

        apt.kill().unwrap();
        apt.wait().unwrap();
    }
}
