//! The check that what the service reads or lists outside the mirror is equal on all machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use terminal_text::word;

use crate::coverage::{Subject, directory_to_share};
use crate::finding::{FileCopy, Remedy};
use crate::flaw::Flaw;
use crate::kinds::versions::{FileState, Newest, Version, judge};
use crate::kinds::{Group, Inventory};
use crate::machine::fingerprints::Fingerprint;

const MOST_NAMED: usize = 8;
/// With more differing files than this, their directory is named in their place.
const MOST_FILES_OF_A_DIRECTORY: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    File,
    /// The names in a directory.
    Listing,
}

/// A path at which a standby has something else than the primary.
struct Difference<'a> {
    kind: Kind,
    path: &'a Path,
    primary: Version<'a>,
    standby: Version<'a>,
    newest: Newest,
}

pub(super) fn are_equal(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    let mut by_directory: BTreeMap<Option<PathBuf>, Vec<Difference<'_>>> = BTreeMap::new();
    let reserved = reserved(group);

    for (kind, path, versions) in compared(group) {
        if let Some(flaw) = versions.iter().find_map(|version| unreadable(path, *version)) {
            flaws.push(flaw);
        } else if let Some(difference) = Difference::among(kind, path, &versions) {
            let directory = reserved.as_ref().and_then(|reserved| difference.directory_to_share(reserved));
            by_directory.entry(directory).or_default().push(difference);
        }
    }

    for (directory, differences) in by_directory {
        let directory = directory.filter(|_| differences.iter().all(Difference::is_settled_by_mirror));
        flaws.extend(of_differences(directory.as_deref(), &differences));
    }
    Flaw::at_most(MOST_NAMED, flaws)
}

/// Each path with its versions, of which the first is the primary's.
fn compared<'a>(group: &'a Group) -> Vec<(Kind, &'a Path, Vec<Version<'a>>)> {
    let question = &group.question.files;
    let mut compared = Vec::new();

    for (kind, paths) in [(Kind::File, &question.files), (Kind::Listing, &question.listed_directories)] {
        for (index, path) in paths.iter().enumerate() {
            let version =
                |(machine, inventory)| Some(Version { machine, state: kind.states(inventory).get(index)? });
            let versions: Vec<Version<'_>> = group.answers().filter_map(version).collect();

            if group.primary().is_some() && !versions.is_empty() {
                compared.push((kind, path.as_path(), versions));
            }
        }
    }
    compared
}

/// The paths around which no directory is to be mirrored. `None` if the group takes no further one.
fn reserved(group: &Group) -> Option<Vec<PathBuf>> {
    let mut reserved = group.members.first()?.needs.files.reserved.clone()?;
    let all_needs = group.members.iter().map(|member| &member.needs.files);
    reserved.extend(all_needs.flat_map(|needs| needs.single_files.iter().cloned()));
    Some(reserved)
}

fn unreadable(path: &Path, version: Version<'_>) -> Option<Flaw> {
    let Fingerprint::Unreadable(why) = &version.state.content else { return None };
    Some(Flaw::stated(format!(
        "The service's file {} cannot be read on {} ({why}): correct that, or {}.",
        word(path),
        version.machine.address,
        way_to_accept(path)
    )))
}

/// Mirroring their `directory` settles the files once, while a copy has to be repeated after each change.
fn of_differences(directory: Option<&Path>, differences: &[Difference<'_>]) -> Vec<Flaw> {
    let files: Vec<&Difference<'_>> =
        differences.iter().filter(|difference| difference.kind == Kind::File).collect();
    if let Some(directory) = directory.filter(|_| files.len() > MOST_FILES_OF_A_DIRECTORY) {
        let text = format!(
            "The service reads {} files in {name} that differ between the machines, such as {}: run `standby-runner protect \
             --dir {name}`, or {}.",
            files.len(),
            word(files[0].path),
            way_to_accept(directory),
            name = word(directory),
        );
        return vec![Flaw::stated(text).settled_by([mirror(directory)])];
    }

    // A file that is missing explains the listings around it.
    let is_explained =
        |listing: &Difference<'_>| files.iter().any(|file| file.path.starts_with(listing.path));
    let flaw = |difference: &Difference<'_>| match difference.kind {
        Kind::File => Some(difference.of_file(directory)),
        Kind::Listing => (!is_explained(difference)).then(|| difference.of_listing(directory)),
    };
    differences.iter().filter_map(flaw).collect()
}

impl Kind {
    fn states(self, inventory: &Inventory) -> &[FileState] {
        match self {
            Self::File => &inventory.files.files,
            Self::Listing => &inventory.files.listed_directories,
        }
    }
}

impl<'a> Difference<'a> {
    fn among(kind: Kind, path: &'a Path, versions: &[Version<'a>]) -> Option<Self> {
        let (primary, standbys) = versions.split_first()?;
        let (standby, newest) = judge(*primary, standbys)?;
        Some(Self { kind, path, primary: *primary, standby, newest })
    }

    fn directory_to_share(&self, reserved: &[PathBuf]) -> Option<PathBuf> {
        let directory = if self.kind == Kind::File { self.path.parent()? } else { self.path };
        directory_to_share(directory, reserved)
    }

    /// A mirror begins with the primary's files. `protect` itself refuses one that would hide a name of a standby's.
    fn is_settled_by_mirror(&self) -> bool {
        let has_no_rival = match self.kind {
            Kind::File => self.newest == Newest::Primary,
            Kind::Listing => self.newest != Newest::Standby,
        };
        has_no_rival && !self.primary.is_absent()
    }

    fn of_file(&self, directory: Option<&Path>) -> Flaw {
        let name = word(self.path);
        let standby = &self.standby.machine.address;
        let from_primary = format!("`standby-runner protect --file {name}`");
        let from_standby = format!("`standby-runner protect --file {name} --from {}`", word(standby));

        let (advice, remedy) = match (self.newest, directory) {
            (Newest::Primary, Some(directory)) => (
                format!(
                    "mirror its directory with `standby-runner protect --dir {}`, or copy the primary's once with {from_primary}",
                    word(directory)
                ),
                Some(mirror(directory)),
            ),
            (Newest::Primary, None) if self.primary.is_absent() => (
                "remove it everywhere with `standby-runner protect`".to_owned(),
                Some(self.copy(self.primary)),
            ),
            (Newest::Primary, None) => {
                (format!("copy the primary's with {from_primary}"), Some(self.copy(self.primary)))
            }
            (Newest::Standby, _) => (
                format!(
                    "it was changed on {standby} last, so carry that to the others with `standby-runner protect`"
                ),
                Some(self.copy(self.standby)),
            ),
            (Newest::Unclear, _) if self.primary.is_absent() => {
                (format!("copy it with {from_standby}, or delete it everywhere"), None)
            }
            (Newest::Unclear, _) => (
                format!(
                    "that one may be newer, so copy it with {from_standby}, or the primary's with {from_primary}"
                ),
                None,
            ),
        };

        let text =
            format!("The service's file {name} {}: {advice}, or {}.", self.how(), way_to_accept(self.path));
        Flaw::stated(text).settled_by(remedy)
    }

    fn of_listing(&self, directory: Option<&Path>) -> Flaw {
        let protect = format!("`standby-runner protect --dir {}`", word(directory.unwrap_or(self.path)));
        let advice = match self.is_settled_by_mirror() {
            true => format!("run {protect}"),
            false => format!(
                "unless that is outdated, run `standby-runner switchover --to {}` and then {protect}",
                word(&self.standby.machine.address)
            ),
        };

        let text = format!(
            "The service lists the directory {}, which {}: {advice}, or {}.",
            word(self.path),
            self.how(),
            way_to_accept(self.path)
        );
        Flaw::stated(text).settled_by(directory.map(mirror))
    }

    /// The end of a sentence about the path.
    fn how(&self) -> String {
        let standby = &self.standby.machine.address;
        let (ours, theirs) = (self.primary.state, self.standby.state);

        match (&ours.access, &theirs.access) {
            _ if self.primary.is_absent() => format!("is on {standby}, but not on the primary"),
            _ if self.standby.is_absent() => format!("is missing on {standby}"),
            (Some(own), Some(other)) if ours.has_content_of(theirs) => {
                format!("has the owners and mode {other} on {standby}, and {own} on the primary")
            }
            _ => format!("differs on {standby}"),
        }
    }

    fn copy(&self, from: Version<'_>) -> Remedy {
        let copy = FileCopy { source: from.machine.address.clone(), is_removal: from.is_absent() };
        Remedy::Copy { file: self.path.to_owned(), copy }
    }
}

fn mirror(directory: &Path) -> Remedy {
    Remedy::Mirror { directory: directory.to_owned() }
}

fn way_to_accept(path: &Path) -> String {
    Subject::Path(path.to_owned()).way_to_accept()
}
