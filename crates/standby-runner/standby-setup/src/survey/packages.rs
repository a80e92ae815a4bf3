//! Which of Debian's packages has which path.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use anyhow::Context;
use managed_service::dpkg::{Dpkg, Package};
use managed_service::places::is_installed;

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
        let Some(dpkg) = Dpkg::of_this_machine() else { return Ok(packages) };

        let mut paths: HashMap<String, Vec<PathBuf>> = HashMap::new();
        let listed = dpkg
            .visit_paths(|path, owner| paths.entry(owner.package.clone()).or_default().push(merged(path)));
        for package in listed.and_then(|()| dpkg.packages()).context("cannot list the installed packages")? {
            let own_paths = paths.remove(&package.name).unwrap_or_default();
            packages.add(package, own_paths);
        }
        Ok(packages)
    }

    pub(super) fn add(&mut self, package: Package, paths: Vec<PathBuf>) {
        for path in paths {
            if package.is_of_base_system {
                self.of_base_system.insert(path.clone());
            }
            if !is_installed(&path) {
                self.paths.entry(package.source.clone()).or_default().insert(path.clone());
            }
            self.families.entry(path).or_default().insert(package.source.clone());
        }
        self.shipped.extend(package.settings);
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

/// dpkg may know a file by its path from before `/usr` was merged.
pub(super) fn merged(path: &Path) -> PathBuf {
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
        let query = Path::new("/usr/bin/dpkg-query");

        assert_eq!(packages.families_of(query).eq(["dpkg"]), query.exists());
        assert_eq!(packages.is_of_base_system(query), query.exists());
        assert_eq!(packages.shipped_md5(Path::new("/etc/dpkg/dpkg.cfg")).is_some(), query.exists());
    }
}
