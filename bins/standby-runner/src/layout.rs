//! Where the service sees its files, and where a copy has them.
//!
//! With `mount`, the top of the copy is the service's one directory. With `directories`, the copy has each of them
//! under its whole path, as a tar archive would, and each is bound to its place while this machine is the primary.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use safe_path::{Entry, Handle, real_path};
use service_needs::private_mount;
use standby::Amendments;
use terminal_text::word;

/// At the top of a copy, it holds a directory that is being added.
pub(crate) const STAGE: &str = ".standby-runner-stage";
/// The runner needs these itself.
const OF_THE_MACHINE: [&str; 4] = ["/", "/etc", "/usr", "/usr/lib"];
/// What lies below these is gone after a reboot, or is no file.
const VOLATILE: [&str; 5] = ["/run", "/var/run", "/proc", "/sys", "/dev"];

#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// Where the whole copy is mounted.
    pub(crate) mount: PathBuf,
    /// Empty if the service uses the mount itself.
    pub(crate) directories: Vec<Directory>,
    /// The settings have `directories`. All of those may count only once an empty copy has been filled.
    has_directories: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Directory {
    /// Its path within the copy: the configured one, without the first slash.
    pub(crate) in_copy: PathBuf,
    /// Its place on this machine. The runner resolves links in it at its start.
    pub(crate) place: PathBuf,
}

impl Directory {
    pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<Self>, String> {
        let directories = texts.iter().map(|text| Self::parse(text)).collect::<Result<Vec<_>, _>>()?;
        check_apart(&directories)?;
        Ok(directories)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let place: PathBuf = Path::new(text).components().collect();
        let in_copy = place
            .strip_prefix("/")
            .ok()
            .filter(|_| !place.components().any(|part| part == Component::ParentDir));
        let in_copy = in_copy.ok_or(format!("'{text}' is not an absolute path without `..`"))?.to_owned();

        let is_of_machine = OF_THE_MACHINE.iter().any(|own| place == Path::new(own));
        if is_of_machine || VOLATILE.iter().any(|top| place.starts_with(top)) {
            return Err(format!("{text} belongs to the machine: name only the service's own directories"));
        }
        Ok(Self { in_copy, place })
    }

    /// One that the record names. It blocks.
    fn added(name: &Path) -> Option<Self> {
        let directory = Self::parse(name.to_str()?).ok()?;
        Some(Self { place: real_path(name).unwrap_or(directory.place), ..directory })
    }

    /// The path as the operator has written it.
    pub(crate) fn name(&self) -> PathBuf {
        Path::new("/").join(&self.in_copy)
    }

    /// Creates this directory and its missing parents below `to`, with the owners and modes that they have below `from`.
    pub(crate) fn create_like(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut relative = PathBuf::new();
        for part in &self.in_copy {
            relative.push(part);
            let path = to.join(&relative);
            match Handle::directory(&path) {
                Ok(_) => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }

            let model = Handle::directory(&from.join(&relative))?.metadata()?;
            let created = Entry::at(&path)?.create_private_directory()?;
            created.set_owner(Some(model.uid()), Some(model.gid()))?;
            created.set_mode(model.mode())?;
        }
        Ok(())
    }
}

pub(crate) fn check_apart(directories: &[Directory]) -> Result<(), String> {
    for (index, inner) in directories.iter().enumerate() {
        let mut others = directories.iter().take(index).chain(directories.iter().skip(index + 1));
        if let Some(outer) = others.find(|outer| inner.place.starts_with(&outer.place)) {
            return Err(format!(
                "{} is a part of {}: leave it out",
                inner.name().display(),
                outer.name().display()
            ));
        }
    }
    Ok(())
}

impl Layout {
    pub(crate) fn of_mount(mount: PathBuf) -> Self {
        Self { mount, directories: Vec::new(), has_directories: false }
    }

    pub(crate) fn of_directories(id: &str, directories: Vec<Directory>) -> Self {
        Self { mount: private_mount(id), has_directories: !directories.is_empty(), directories }
    }

    /// The same layout, with the links in its paths resolved.
    pub(crate) fn at(&self, mount: PathBuf, directories: Vec<Directory>) -> Self {
        Self { mount, directories, has_directories: self.has_directories }
    }

    /// The path under which the operator knows a file of the copy.
    pub(crate) fn place_of(&self, in_copy: &Path) -> PathBuf {
        if self.has_directories() { Path::new("/").join(in_copy) } else { self.mount.join(in_copy) }
    }

    pub(crate) fn has_directories(&self) -> bool {
        self.has_directories
    }

    /// With the directories that `protect` has added to the copy in `data`, and without those that it has taken out. It
    /// blocks.
    pub(crate) fn amended(&self, amendments: &Amendments, data: &Path) -> Self {
        if !self.has_directories {
            return self.clone();
        }
        let own: Vec<PathBuf> = self.directories.iter().map(Directory::name).collect();
        let is_in_copy =
            |name: &Path| name.strip_prefix("/").is_ok_and(|in_copy| data.join(in_copy).is_dir());

        let mut amended = Self { directories: Vec::new(), ..self.clone() };
        for name in amendments.mirrored(&own, is_in_copy) {
            let configured = self.directories.iter().find(|directory| directory.name() == name).cloned();
            let directory = configured.or_else(|| Directory::added(&name));

            // Through a link, another one may cover it on this machine.
            if let Some(directory) = directory.filter(|directory| !amended.contains(&directory.place)) {
                amended.directories.push(directory);
            }
        }
        amended
    }

    /// The directories of this machine that the service's files cover.
    pub(crate) fn places(&self) -> Vec<PathBuf> {
        match self.has_directories() {
            true => self.directories.iter().map(|directory| directory.place.clone()).collect(),
            false => vec![self.mount.clone()],
        }
    }

    /// Where a copy has this path of the service, if it is mirrored.
    pub(crate) fn in_copy(&self, path: &Path) -> Option<PathBuf> {
        let in_directory = |directory: &Directory| {
            let rest = path.strip_prefix(&directory.place).or_else(|_| path.strip_prefix(directory.name()));
            Some(directory.in_copy.join(rest.ok()?))
        };
        let in_mount = path.strip_prefix(&self.mount).ok().map(Path::to_owned);
        in_mount.or_else(|| self.directories.iter().find_map(in_directory))
    }

    pub(crate) fn contains(&self, path: &Path) -> bool {
        self.in_copy(path).is_some()
    }

    /// Where the service sees this path of the copy.
    pub(crate) fn for_service(&self, in_copy: &Path) -> PathBuf {
        let top = if self.has_directories() { Path::new("/") } else { &self.mount };
        top.join(in_copy)
    }

    /// Says how the configured directories differ from those in a copy. The service must not start then: it would
    /// use this machine's own version of one, and what it wrote there would be in no copy.
    pub(crate) fn mismatch(&self, data: &Path) -> Option<String> {
        let mount = self.mount.display();
        if let Some(missing) =
            self.directories.iter().find(|directory| !data.join(&directory.in_copy).is_dir())
        {
            return Some(format!(
                "the group does not have {0}: remove it from `directories`, restart the runner, and add it with \
                 `standby-runner protect --dir {0}`",
                word(missing.name())
            ));
        }

        let unlisted = self.has_directories().then(|| self.first_unlisted(data, Path::new("")))??;
        Some(format!(
            "the group has /{0}, which is not in `directories` here: give all machines the same, or delete {mount}/{0} \
             on the primary",
            unlisted.display()
        ))
    }

    /// Something in the copy that is neither one of the directories nor above one.
    fn first_unlisted(&self, data: &Path, parent: &Path) -> Option<PathBuf> {
        let names = data.join(parent).read_dir().ok()?.flatten().map(|entry| entry.file_name());
        let mut paths =
            names.filter(|name| name != "lost+found" && name != STAGE).map(|name| parent.join(name));

        paths.find_map(|path| {
            match self.directories.iter().find(|directory| directory.in_copy.starts_with(&path)) {
                Some(directory) if directory.in_copy == path => None,
                Some(_) => self.first_unlisted(data, &path),
                None => Some(deepest_single(data, path)),
            }
        })
    }
}

/// Follows a directory down for as long as it has nothing but one subdirectory, as `etc` has only `etc/wiki`.
fn deepest_single(data: &Path, path: PathBuf) -> PathBuf {
    let entries: Vec<_> = data.join(&path).read_dir().into_iter().flatten().flatten().take(2).collect();
    match &entries[..] {
        [only] if only.file_type().is_ok_and(|kind| kind.is_dir()) => {
            deepest_single(data, path.join(only.file_name()))
        }
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn layout(directories: &[&str]) -> Result<Layout, String> {
        let texts: Vec<String> = directories.iter().map(|text| (*text).to_owned()).collect();
        Ok(Layout::of_directories("wiki", Directory::parse_all(&texts)?))
    }

    #[test]
    fn only_separate_directories_of_a_service_are_accepted() {
        for (directories, problem) in [
            (&["var/lib/wiki"][..], "not an absolute path"),
            (&["/srv/../etc"], "without `..`"),
            (&["/etc/"], "belongs to the machine"),
            (&["/run/wiki"], "belongs to the machine"),
            (&["/srv/wiki/db", "/srv/wiki"], "/srv/wiki/db is a part of /srv/wiki"),
            (&["/srv/wiki", "/srv/wiki/"], "is a part of"),
        ] {
            assert!(layout(directories).unwrap_err().contains(problem), "{directories:?}");
        }

        let layout = layout(&["/srv//wiki/", "/srv/wiki2"]).unwrap();
        assert_eq!(layout.in_copy(Path::new("/srv/wiki/db")), Some("srv/wiki/db".into()));
        assert!(!layout.contains(Path::new("/srv/wiki3")));
    }

    #[test]
    fn an_added_directory_counts_once_the_copy_has_it() {
        let data = testkit::TempDir::new();
        let own = layout(&["/srv/wiki"]).unwrap();
        let added = Amendments {
            directories: ["/srv/later".into(), "/srv/wiki".into()].into(),
            ..Amendments::default()
        };
        fs::create_dir_all(data.join("srv/wiki")).unwrap();
        fs::create_dir_all(data.join(STAGE).join("srv/later")).unwrap();

        let before = own.amended(&added, &data);
        assert_eq!((before.places().len(), before.mismatch(&data)), (1, None));

        fs::rename(data.join(STAGE).join("srv/later"), data.join("srv/later")).unwrap();
        let after = own.amended(&added, &data);
        assert_eq!((after.places().len(), after.mismatch(&data)), (2, None));
        assert!(own.mismatch(&data).is_some());
    }

    #[test]
    fn a_copy_must_have_exactly_the_configured_directories() {
        let data = testkit::TempDir::new();
        for directory in ["var/lib/wiki/a", "var/lib/wiki/b", "etc/wiki"] {
            fs::create_dir_all(data.join(directory)).unwrap();
        }
        let mismatch =
            |directories: &[&str]| layout(directories).unwrap().mismatch(&data).unwrap_or_default();

        assert_eq!(mismatch(&["/var/lib/wiki", "/etc/wiki"]), "");
        assert!(mismatch(&["/var/lib/wiki"]).starts_with("the group has /etc/wiki,"));
        assert!(mismatch(&["/var/lib/wiki/a", "/etc/wiki"]).starts_with("the group has /var/lib/wiki/b,"));
        assert!(mismatch(&["/var/lib/wiki", "/etc/wiki", "/srv"]).contains("protect --dir /srv`"));
        assert_eq!(Layout::of_mount("/srv".into()).mismatch(&data), None);
    }
}
