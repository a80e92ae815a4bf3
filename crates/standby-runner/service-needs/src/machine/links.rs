//! Finds the links on the way to what the service uses.
//!
//! The kernel tells only where a path has led. So this looks at the links in the places where administrators make them,
//! and keeps those that lead to something which the service uses. All of it blocks.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

use managed_service::places;

use super::is_local;

/// Each place with the number of levels below it that are searched.
const USUAL_PLACES: [(&str, usize); 7] =
    [("/etc", 4), ("/", 1), ("/opt", 2), ("/srv", 2), ("/usr/local", 2), ("/var", 2), ("/var/www", 2)];
/// For the directory of a file that the service uses, such as that of its certificates.
const LEVELS_BESIDE_A_FILE: usize = 4;
/// These links say whether a service is enabled, which each machine decides for itself.
const OF_INIT: [&str; 2] = ["/etc/systemd/", "/etc/rc"];
const LONGEST_SEARCH: Duration = Duration::from_secs(1);
/// The kernel follows no more.
const MOST_LINKS_IN_A_ROW: usize = 40;

pub(crate) struct LinkSearch {
    /// What the service uses, including the mirrored directories.
    used: BTreeSet<PathBuf>,
    mirrored: Vec<PathBuf>,
    /// Nothing is looked at in these: the runner must not wait for its own mount, or for a file server.
    closed: Vec<PathBuf>,
}

impl LinkSearch {
    pub(crate) fn new(used: impl IntoIterator<Item = PathBuf>, mirrored: Vec<PathBuf>) -> Self {
        let mounts = mirror::mounts_of("self").unwrap_or_default().into_iter();
        let foreign = mounts.filter(|mount| !is_local(mount));
        let closed = foreign.map(|mount| mount.path).chain(mirrored.iter().cloned()).collect();

        Self { used: used.into_iter().chain(mirrored.iter().cloned()).collect(), mirrored, closed }
    }

    pub(crate) fn links(&self) -> BTreeSet<PathBuf> {
        let not_installed = self.used.iter().filter(|path| !places::is_installed(path));
        let beside_files: BTreeSet<PathBuf> =
            not_installed.filter_map(|path| places::own_directory(path.parent()?)).collect();

        let usual = USUAL_PLACES.map(|(place, levels)| (PathBuf::from(place), levels));
        self.links_in(
            usual.into_iter().chain(beside_files.into_iter().map(|place| (place, LEVELS_BESIDE_A_FILE))),
        )
    }

    fn links_in(&self, places: impl IntoIterator<Item = (PathBuf, usize)>) -> BTreeSet<PathBuf> {
        let began = Instant::now();
        let mut found = BTreeSet::new();
        let mut pending: VecDeque<(PathBuf, usize)> = places.into_iter().collect();

        while let Some((directory, levels)) = pending.pop_front() {
            if self.is_closed(&directory) || is_of_init(&directory) {
                continue;
            }

            let entries = directory.read_dir().into_iter().flatten().flatten();
            for entry in entries.take_while(|_| began.elapsed() < LONGEST_SEARCH) {
                match entry.file_type() {
                    Ok(kind) if kind.is_symlink() => found.extend(self.links_to_used(&entry.path())),
                    Ok(kind) if kind.is_dir() && levels > 1 => pending.push_back((entry.path(), levels - 1)),
                    _ => {}
                }
            }
        }
        found
    }

    /// This link and the further ones on its way, if that leads to something which the service uses.
    fn links_to_used(&self, link: &Path) -> Vec<PathBuf> {
        let Some((mut links, target)) = self.follow(link) else { return Vec::new() };

        let first_below = self.used.range::<Path, _>((Bound::Included(&*target), Bound::Unbounded)).next();
        let is_used = first_below.is_some_and(|used| used.starts_with(&target))
            && !places::is_shared(&target)
            || self.mirrored.iter().any(|directory| target.starts_with(directory));

        links.retain(|link| is_used && !places::is_installed(link));
        links
    }

    /// The links on the way, and where that ends. `None` if it goes round in a circle.
    fn follow(&self, link: &Path) -> Option<(Vec<PathBuf>, PathBuf)> {
        let mut links = Vec::new();
        let mut reached = link.parent()?.to_owned();
        let mut rest = PathBuf::from(link.file_name()?);

        loop {
            let mut parts = rest.components();
            match parts.next() {
                None => return Some((links, reached)),
                Some(Component::ParentDir) => _ = reached.pop(),
                Some(part) => reached.push(part),
            }
            rest = parts.as_path().to_owned();

            let target = if self.is_closed(&reached) { None } else { reached.read_link().ok() };
            if let Some(target) = target {
                links.push(reached.clone());
                reached.pop();
                rest = target.join(rest);
            }
            if links.len() > MOST_LINKS_IN_A_ROW {
                return None;
            }
        }
    }

    fn is_closed(&self, path: &Path) -> bool {
        self.closed.iter().any(|closed| path.starts_with(closed))
    }
}

fn is_of_init(directory: &Path) -> bool {
    OF_INIT.iter().any(|start| directory.as_os_str().as_encoded_bytes().starts_with(start.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_links_that_lead_to_something_used_are_found() {
        let top = testkit::TempDir::new();
        for directory in ["archive", "live", "releases/2", "mirrored"] {
            fs::create_dir_all(top.join(directory)).unwrap();
        }
        let used = ["archive/key2.pem", "releases/2/program"].map(|file| top.write(file, ""));
        top.write("archive/key1.pem", "");

        for (link, target) in [
            ("live/key.pem", "../archive/key2.pem"),
            ("key.pem", "live/key.pem"),
            ("current", "releases/2"),
            ("uploads", "mirrored/uploads"),
            ("live/old.pem", "../archive/key1.pem"),
            ("mirrored/key.pem", "../archive/key2.pem"),
            ("circle", "circle"),
            ("root", "/"),
        ] {
            symlink(target, top.join(link)).unwrap();
        }

        let mirrored = vec![top.join("mirrored")];
        let search = LinkSearch { closed: mirrored.clone(), ..LinkSearch::new(used, mirrored) };
        let expected = ["current", "key.pem", "live/key.pem", "uploads"].map(|link| top.join(link));
        assert_eq!(search.links_in([(top.to_path_buf(), 2)]), expected.into());
    }
}
