//! The sources from which the paths of a service are known, and the leads that each gives.

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use managed_service::places::{belongs_to_machine, is_volatile};
use service_needs::mentions::paths_in;

use super::files::Kind;
use super::machine::Machine;
use super::packages::Family;
use super::usage::Usage;
use super::users::User;

/// Why a path is taken for the service's. The plan shows the first in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    Chosen,
    Declared,
    InUse,
    Program,
    Package(Family),
    /// The name of a unit suggests it, or the unit names it in `/etc`.
    Settings,
    Command,
    Home(String),
    NamedIn(PathBuf),
    Link(PathBuf),
    /// It is the compiled form of this file, such as `aliases.db`.
    MadeFrom(PathBuf),
    OwnedBy(String),
    /// The user's id may stand for other programs too, or the user owns only some files there.
    PartlyOwnedBy(String),
    NamedLike(PathBuf),
    Login(String),
}

impl Source {
    /// Whether the service writes there for sure.
    pub(super) fn shows_writing(&self) -> bool {
        matches!(self, Self::Chosen | Self::Declared | Self::InUse)
    }

    /// Whether it is the service itself that leads there, and not some text, link or likeness.
    pub(super) fn is_direct(&self) -> bool {
        *self <= Self::Command || matches!(self, Self::Home(_) | Self::OwnedBy(_))
    }
}

impl Display for Source {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chosen => write!(out, "named with --dir"),
            Self::Declared => write!(out, "a unit may write there"),
            Self::InUse => write!(out, "in use now"),
            Self::Program => write!(out, "a program that no package has"),
            Self::Package(family) => write!(out, "of the package {family}"),
            Self::Settings => write!(out, "settings of a unit"),
            Self::Command => write!(out, "named in a unit"),
            Self::Home(user) => write!(out, "home of the user {user}"),
            Self::NamedIn(file) => write!(out, "named in {}", file.display()),
            Self::Link(link) => write!(out, "the link {} leads there", link.display()),
            Self::MadeFrom(file) => write!(out, "made from {}", file.display()),
            Self::OwnedBy(user) => write!(out, "owned by the user {user}"),
            Self::PartlyOwnedBy(user) => write!(out, "has files of the user {user}"),
            Self::NamedLike(directory) => write!(out, "named like {}", directory.display()),
            Self::Login(user) => write!(out, "home of {user}, who can log in to the service"),
        }
    }
}

/// A path that may be the service's. It need not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lead {
    pub(super) source: Source,
    pub(super) path: PathBuf,
}

impl Lead {
    pub(super) fn new(path: impl Into<PathBuf>, source: Source) -> Self {
        Self { source, path: path.into() }
    }
}

/// What the units declare and name, and what their processes use.
pub(super) fn of_usage(usage: &Usage) -> Vec<Lead> {
    let description = &usage.description;
    let sets = [
        (&description.directories, Source::Declared),
        (&usage.written, Source::InUse),
        (&usage.programs, Source::Program),
        (&description.settings, Source::Settings),
        (&usage.working_directories, Source::Command),
    ];

    let mut leads = Vec::new();
    for (paths, source) in sets {
        leads.extend(paths.iter().map(|path| Lead::new(path, source.clone())));
    }
    let named = usage.commands().flat_map(|command| paths_in(command));
    leads.extend(named.map(|mention| Lead::new(mention.path, Source::Command)));
    leads
}

/// The directories of a family, and its files of settings in shared ones.
pub(super) fn of_family(machine: &Machine<'_>, family: &Family) -> Vec<Lead> {
    let mut directories = BTreeSet::new();
    let mut files = Vec::new();

    let paths = machine.packages.paths_of(family);
    for path in paths.filter(|path| !is_volatile(path) && !belongs_to_machine(path)) {
        if machine.packages.shipped_md5(path).is_some() {
            let is_single = path.parent().is_some_and(|parent| machine.own_directory(parent).is_none());
            files.extend(is_single.then(|| path.clone()));
        } else if machine.resolve(path).entry.is_some_and(|entry| entry.kind == Kind::Directory) {
            directories.extend(machine.own_directory(path));
        }
    }

    directories.retain(|directory| !machine.packages.is_guest_in(family, directory));
    directories
        .into_iter()
        .chain(files)
        .map(|path| Lead::new(path, Source::Package(family.clone())))
        .collect()
}

pub(super) fn of_home(user: &User) -> Lead {
    let source = if user.is_shared() { Source::PartlyOwnedBy } else { Source::Home };
    Lead::new(&user.home, source(user.name.clone()))
}

/// A service that checks passwords as root can act as any person, as a mail or a file server does.
pub(super) fn of_logins(machine: &Machine<'_>, usage: &Usage, families: &BTreeSet<Family>) -> Vec<Lead> {
    let mut paths = families.iter().flat_map(|family| machine.packages.paths_of(family));
    let uses_pam = paths.any(|path| path.parent() == Some(Path::new("/etc/pam.d")));

    let people = machine.users.iter().filter(|user| user.is_person() && uses_pam && usage.runs_as_root());
    people.map(|user| Lead::new(&user.home, Source::Login(user.name.clone()))).collect()
}
