//! Which of Debian's packages has which path.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use anyhow::Context;
use managed_service::Tool;
use managed_service::places::is_installed;

const QUERY: &str = "/usr/bin/dpkg-query";
/// A stanza for each package. The lines of its two lists begin with a space.
const FORMAT: &str = "--showformat=Package: ${Package}\nSource: ${Source}\nPriority: ${Priority}\n\
                      Conffiles:\n${Conffiles}\nFiles:\n${db-fsys:Files}\nEnd\n";
/// The paths of all packages of a desktop machine.
const LARGEST_LISTING: u64 = 256 << 20;

/// The packages that are built from one source, by the name of that.
pub(super) type Family = String;

/// Empty on a machine without dpkg.
#[derive(Debug, Default)]
pub(super) struct Packages {
    families: HashMap<PathBuf, BTreeSet<Family>>,
    /// The paths of each family outside `/usr`.
    paths: BTreeMap<Family, BTreeSet<PathBuf>>,
    /// The paths of required and important packages, which every machine has.
    of_base_system: BTreeSet<PathBuf>,
    /// The MD5 sum of each file of settings, as it was shipped.
    shipped: HashMap<PathBuf, String>,
}

impl Packages {
    pub(super) fn read() -> anyhow::Result<Self> {
        let mut packages = Self::default();
        if !Path::new(QUERY).exists() {
            return Ok(packages);
        }

        let listing = Tool::new(QUERY).with(["--show", FORMAT]).output_up_to(LARGEST_LISTING);
        for package in listing.context("cannot list the installed packages")?.split("\nEnd\n") {
            if let Some((stanza, list)) = package.split_once("\nFiles:\n") {
                packages.add(stanza, list);
            }
        }
        Ok(packages)
    }

    /// `stanza` has the package's fields, and `list` has its paths.
    pub(super) fn add(&mut self, stanza: &str, list: &str) {
        let source = field(stanza, "Source").split(' ').next().filter(|source| !source.is_empty());
        let family = source.unwrap_or(field(stanza, "Package"));
        let is_base = matches!(field(stanza, "Priority"), "required" | "important");

        for path in list.lines().map(|line| merged(Path::new(line.trim_start()))) {
            if is_base {
                self.of_base_system.insert(path.clone());
            }
            if !is_installed(&path) {
                self.paths.entry(family.to_owned()).or_default().insert(path.clone());
            }
            self.families.entry(path).or_default().insert(family.to_owned());
        }

        let settings = stanza.lines().skip_while(|line| *line != "Conffiles:").skip(1);
        for line in settings.map_while(|line| line.strip_prefix(' ')) {
            let mut words = line.split(' ');
            self.shipped.extend(words.next().map(PathBuf::from).zip(words.next().map(str::to_owned)));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.families.is_empty()
    }

    /// Without dpkg, only its place tells.
    pub(super) fn has(&self, path: &Path) -> bool {
        if self.is_empty() { is_installed(path) } else { self.families.contains_key(&merged(path)) }
    }

    pub(super) fn families_of(&self, path: &Path) -> impl Iterator<Item = &Family> + use<'_> {
        self.families.get(&merged(path)).into_iter().flatten()
    }

    /// Those that ship a unit, also if a file in `/etc` overrides theirs.
    pub(super) fn families_of_units(&self, unit_files: &BTreeSet<PathBuf>) -> BTreeSet<Family> {
        // A drop-in may come from any package, and apply to all services.
        let units = unit_files.iter().filter(|file| file.extension().is_none_or(|ending| ending != "conf"));
        let with_original = |file: &PathBuf| {
            [file.clone(), Path::new("/usr/lib/systemd/system").join(file.file_name().unwrap_or_default())]
        };
        units.flat_map(with_original).flat_map(|file| self.families_of(&file).cloned()).collect()
    }

    pub(super) fn paths_of(&self, family: &str) -> impl Iterator<Item = &PathBuf> + use<'_> {
        self.paths.get(family).into_iter().flatten()
    }

    pub(super) fn is_of_base_system(&self, path: &Path) -> bool {
        self.of_base_system.contains(&merged(path))
    }

    pub(super) fn shipped_md5(&self, file: &Path) -> Option<&str> {
        self.shipped.get(file).map(String::as_str)
    }

    /// Whether a family only adds files to another program's directory, as Postfix does to `/etc/ppp`.
    pub(super) fn is_guest_in(&self, family: &str, directory: &Path) -> bool {
        let settings = self.shipped.keys().filter(|file| file.starts_with(directory));
        let (own, others): (Vec<_>, Vec<_>) =
            settings.partition(|file| self.families_of(file).any(|owner| owner == family));

        let is_at_top = |file: &&PathBuf| file.parent() == Some(directory);
        let is_drop_in = |file: &&PathBuf| {
            let parent = file.parent().and_then(Path::file_name).unwrap_or_default().to_string_lossy();
            parent.contains(".d") || parent.ends_with("-available")
        };
        !own.is_empty()
            && !own.iter().any(is_at_top)
            && (own.iter().all(is_drop_in) || others.iter().any(is_at_top))
    }
}

fn field<'a>(stanza: &'a str, name: &str) -> &'a str {
    stanza.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

/// dpkg may know a file by its path from before `/usr` was merged.
fn merged(path: &Path) -> PathBuf {
    let is_old = ["/bin", "/sbin", "/lib", "/lib64"].iter().any(|top| path.starts_with(top));
    match path.strip_prefix("/") {
        Ok(rest) if is_old => Path::new("/usr").join(rest),
        _ => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dpkg_is_among_the_packages_of_a_machine_that_has_it() {
        let packages = Packages::read().unwrap();
        let query = Path::new(QUERY);

        assert_eq!(packages.families_of(query).eq(["dpkg"]), query.exists());
        assert_eq!(packages.is_of_base_system(query), query.exists());
        assert_eq!(packages.shipped_md5(Path::new("/etc/dpkg/dpkg.cfg")).is_some(), query.exists());
    }
}
