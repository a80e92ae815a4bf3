//! What the survey knows of the machine, and what that says about a path.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use managed_service::places;

use super::files::{Entry, Files, Kind};
use super::packages::Packages;
use super::users::User;

const MOST_LINKS_IN_A_ROW: usize = 16;
const LONGEST_SEARCH_FOR_CHANGES: Duration = Duration::from_secs(5);

pub(super) struct Machine<'a> {
    pub(super) files: &'a dyn Files,
    pub(super) packages: &'a Packages,
    pub(super) users: Vec<User>,
    /// The directories of other groups, and the state directories of all.
    pub(super) reserved: Vec<PathBuf>,
    /// The files that other services have open for writing.
    pub(super) written_by_others: BTreeSet<PathBuf>,
}

/// Where a path leads.
#[derive(Debug, Default)]
pub(super) struct Resolved {
    /// The symbolic links on the way.
    pub(super) links: Vec<PathBuf>,
    pub(super) path: PathBuf,
    /// `None` if nothing is there, or if it is on a network file system.
    pub(super) entry: Option<Entry>,
}

impl Machine<'_> {
    pub(super) fn resolve(&self, path: &Path) -> Resolved {
        let mut resolved = Resolved::default();
        let mut rest = path.to_owned();

        loop {
            let mut parts = rest.components();
            let Some(part) = parts.next() else { return resolved };
            let after = parts.as_path().to_owned();
            match part {
                Component::ParentDir => _ = resolved.path.pop(),
                Component::CurDir => {}
                part => resolved.path.push(part),
            }

            let is_remote = self.files.is_remote(&resolved.path);
            resolved.entry = if is_remote { None } else { self.files.entry(&resolved.path) };
            rest = match resolved.entry.as_ref().map(|entry| &entry.kind) {
                Some(Kind::Link(target)) if resolved.links.len() < MOST_LINKS_IN_A_ROW => {
                    let through_link = target.join(after);
                    resolved.links.push(resolved.path.clone());
                    resolved.path.pop();
                    through_link
                }
                Some(Kind::Link(_)) | None => {
                    resolved.entry = None;
                    resolved.path.extend(&after);
                    return resolved;
                }
                Some(_) => after,
            };
        }
    }

    /// The highest directory at or above this one that is one service's own. `None` if this one is shared.
    pub(super) fn own_directory(&self, directory: &Path) -> Option<PathBuf> {
        let top = places::own_directory(directory)?;
        let below_top = directory.ancestors().take_while(|above| above.starts_with(&top));
        let unshared: Vec<&Path> = below_top.take_while(|above| !self.is_shared(above)).collect();

        // A disk such as `/data` may hold the directories of several services.
        let highest_alone = unshared.iter().rev().find(|above| !self.is_used_by_others(above));
        highest_alone.or(unshared.first()).map(PathBuf::from)
    }

    /// Beyond what the file system standard says.
    fn is_shared(&self, directory: &Path) -> bool {
        self.packages.is_of_base_system(directory)
            || places::is_installed(directory) && self.packages.has(directory)
            || self.administrator_at(directory).is_some()
    }

    fn is_used_by_others(&self, directory: &Path) -> bool {
        self.reserved.iter().chain(&self.written_by_others).any(|path| path.starts_with(directory))
    }

    pub(super) fn administrator_at(&self, home: &Path) -> Option<&User> {
        self.users.iter().find(|user| user.is_administrator && user.home == home)
    }

    /// Whether installing its package gives another machine the same file.
    pub(super) fn is_as_shipped(&self, file: &Path) -> bool {
        let is_unchanged = |shipped: &str| self.files.md5(file).is_some_and(|present| present == shipped);
        self.packages.has(file) && self.packages.shipped_md5(file).is_none_or(is_unchanged)
    }

    /// Whether it has a file that was changed, or that no package has. In doubt it does.
    pub(super) fn has_own_files(&self, directory: &Path) -> bool {
        let mut found = Vec::new();
        let is_whole = self.files.walk(directory, LONGEST_SEARCH_FOR_CHANGES, &mut |path, entry| {
            found.extend((entry.kind != Kind::Directory).then(|| path.to_owned()));
            true
        });

        // The cheap question comes first.
        !is_whole
            || found.iter().any(|file| !self.packages.has(file))
            || found.iter().any(|file| !self.is_as_shipped(file))
    }
}
