//! Follows a path name by name, and decides which links may be followed.

use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::handle::Handle;

/// The kernel's own limit.
const MOST_LINKS: usize = 40;
const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

impl Handle {
    /// Opens a directory.
    pub fn directory(path: &Path) -> io::Result<Self> {
        let mut way = Way::along(path)?;
        way.obstacle.take().map_or_else(|| Ok(way.directory().clone()), Err)
    }

    /// Opens the last directory of this path that exists.
    pub fn nearest_directory(path: &Path) -> io::Result<Self> {
        let mut way = Way::along(path)?;
        match way.obstacle.take() {
            Some(error)
                if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) =>
            {
                Err(error)
            }
            _ => Ok(way.directory().clone()),
        }
    }

    /// Opens a directory, after creating it and its missing parents with this mode.
    pub fn create_directories(path: &Path, mode: u32) -> io::Result<Self> {
        let way = Way::along(path)?;

        let mut directory = way.directory().clone();
        for name in way.remaining.iter().rev() {
            match mkdirat(&directory, name, Mode::from_raw_mode(mode)) {
                Ok(()) | Err(Errno::EXIST) => directory = directory.open_directory(name)?,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(directory)
    }
}

/// Makes a path absolute, and resolves the links in the part that can be opened.
///
/// # Errors
/// If it leads through a link that root must not follow, or through too many.
pub fn real_path(path: &Path) -> io::Result<PathBuf> {
    let way = Way::along(&std::path::absolute(path)?)?;

    let mut real = way.last().path.clone();
    real.extend(way.remaining.iter().rev());
    Ok(real)
}

/// The first directory on the way to `path`, or that itself, in which another user than root could replace an entry of
/// root's. `None` if only root decides where that path leads, and what lies there.
///
/// # Errors
/// As for [`real_path`].
pub fn open_to_others(path: &Path) -> io::Result<Option<PathBuf>> {
    let way = Way::along(&std::path::absolute(path)?)?;
    Ok(way.first_open_to_others(0)?.map(Path::to_owned))
}

/// Whether another user than root can put a file of their choice in the place of an entry.
fn is_replaceable(directory_owner: u32, directory_mode: u32, entry_owner: u32) -> bool {
    let is_writable_by_others = directory_mode & WRITABLE_BY_OTHERS != 0;
    let keeps_roots_entry = directory_mode & STICKY != 0 && entry_owner == 0;

    directory_owner != 0 || is_writable_by_others && !keeps_roots_entry
}

/// The directories that a path has led through, as far as it could be followed.
struct Way {
    /// Never empty.
    passed: Vec<Passed>,
    /// The names that were not reached, the next one last.
    remaining: Vec<OsString>,
    /// Why the next name could not be entered.
    obstacle: Option<io::Error>,
}

struct Passed {
    directory: Handle,
    path: PathBuf,
}

impl Way {
    fn along(path: &Path) -> io::Result<Self> {
        let start = Passed::start(if path.is_absolute() { "/" } else { "." })?;
        let mut way = Self { passed: vec![start], remaining: Vec::new(), obstacle: None };
        way.take_next(path);

        let mut links = 0;
        while let Some(name) = way.remaining.pop() {
            let Err(obstacle) = way.enter(&name) else { continue };
            let Some(link) = way.link_named(&name, &obstacle) else {
                way.remaining.push(name);
                way.obstacle = Some(obstacle);
                break;
            };

            links += 1;
            if links > MOST_LINKS {
                return Err(Errno::LOOP.into());
            }
            way.check_may_follow(&link, &name)?;
            way.follow(&link)?;
        }
        Ok(way)
    }

    /// The last directory that was reached.
    fn directory(&self) -> &Handle {
        &self.last().directory
    }

    fn last(&self) -> &Passed {
        self.passed.last().expect("a way has a start")
    }

    fn take_next(&mut self, path: &Path) {
        let names = path.iter().filter(|name| *name != "/" && *name != ".");
        self.remaining.extend(names.rev().map(ToOwned::to_owned));
    }

    fn enter(&mut self, name: &OsString) -> io::Result<()> {
        if name == ".." && self.passed.len() > 1 {
            self.passed.pop();
            return Ok(());
        }

        let directory = self.directory().open_directory(name)?;
        let above = &self.last().path;
        if name == ".." {
            let path = if above == "/" { above.clone() } else { above.join(name) };
            self.passed = vec![Passed { directory, path }];
        } else {
            self.passed.push(Passed { directory, path: above.join(name) });
        }
        Ok(())
    }

    /// The link that has kept this name from being entered.
    fn link_named(&self, name: &OsString, obstacle: &io::Error) -> Option<Handle> {
        if obstacle.kind() != io::ErrorKind::NotADirectory {
            return None;
        }

        let file = self.directory().open_entry(name, OFlags::empty()).ok()?;
        file.metadata().ok()?.is_symlink().then_some(file)
    }

    /// A process that is not root can do nothing for a service that the service could not do itself.
    fn check_may_follow(&self, link: &Handle, name: &OsString) -> io::Result<()> {
        if !geteuid().is_root() {
            return Ok(());
        }
        let Some(open) = self.first_open_to_others(link.metadata()?.uid())? else { return Ok(()) };

        Err(io::Error::other(format!(
            "{} is a link, which root does not follow, since another user can write to {}: name the real directory, or \
             put one in its place",
            self.last().path.join(name).display(),
            open.display()
        )))
    }

    fn follow(&mut self, link: &Handle) -> io::Result<()> {
        let target = link.link_target()?;
        if target.is_absolute() {
            self.passed = vec![Passed::start("/")?];
        }

        self.take_next(&target);
        Ok(())
    }

    /// `owner_of_next` is that of the entry which comes after the last directory.
    ///
    /// Only this looks at the directories. Merely passing one makes no call to its file system, which may hang.
    fn first_open_to_others(&self, owner_of_next: u32) -> io::Result<Option<&Path>> {
        let found = self.passed.iter().map(|passed| passed.directory.metadata());
        let found = found.collect::<io::Result<Vec<_>>>()?;
        let owners_of_entries = found.iter().skip(1).map(MetadataExt::uid).chain([owner_of_next]);

        let mut steps = found.iter().zip(owners_of_entries);
        let position =
            steps.position(|(directory, owner)| is_replaceable(directory.uid(), directory.mode(), owner));
        Ok(position.map(|position| self.passed[position].path.as_path()))
    }
}

impl Passed {
    fn start(path: &str) -> io::Result<Self> {
        Ok(Self { directory: Handle::of_start(path)?, path: path.into() })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use testkit::TempDir;

    use super::*;

    #[test]
    fn only_root_can_replace_an_entry_of_its_own_directory_or_its_entry_of_a_sticky_one() {
        assert!(!is_replaceable(0, 0o755, 101));
        assert!(!is_replaceable(0, 0o1777, 0));

        assert!(is_replaceable(101, 0o700, 0));
        assert!(is_replaceable(0, 0o775, 0));
        assert!(is_replaceable(0, 0o1777, 101));
    }

    #[test]
    fn a_path_is_resolved_as_far_as_it_exists() {
        let top = TempDir::new();
        let top = top.canonicalize().unwrap();
        fs::create_dir_all(top.join("disk/wiki")).unwrap();
        symlink("../disk/wiki", top.join("disk/relative")).unwrap();
        symlink(top.join("disk/relative"), top.join("absolute")).unwrap();
        symlink("circle", top.join("circle")).unwrap();

        assert_eq!(real_path(&top.join("absolute/new/file")).unwrap(), top.join("disk/wiki/new/file"));
        assert_eq!(real_path(&top.join("absolute/..")).unwrap(), top.join("disk"));
        assert_eq!(real_path(Path::new("/../.")).unwrap(), Path::new("/"));
        assert!(real_path(&top.join("circle/file")).is_err());
    }

    mod as_root {
        use std::os::unix::fs::chown;

        use super::*;

        #[test]
        fn no_link_is_followed_below_a_directory_of_another_user() {
            testkit::needs::root();
            let top = TempDir::new();
            let service = top.join("service");
            fs::create_dir_all(service.join("of-root")).unwrap();
            let links = [service.join("link"), service.join("of-root/link")];
            links.iter().for_each(|link| symlink("/etc", link).unwrap());

            assert_eq!(real_path(&links[1]).unwrap(), Path::new("/etc"));
            assert_eq!(open_to_others(&service.join("new")).unwrap(), None);

            chown(&service, Some(101), None).unwrap();
            for link in &links {
                assert!(real_path(link).unwrap_err().to_string().contains("root does not follow"));
                assert!(Handle::directory(link).is_err());
                assert!(Handle::create_directories(&link.join("new"), 0o700).is_err());
            }
            assert!(Handle::directory(&service.join("of-root")).is_ok());
            for path in [service.clone(), service.join("of-root/new")] {
                assert_eq!(open_to_others(&path).unwrap(), Some(real_path(&service).unwrap()));
            }
        }
    }
}
