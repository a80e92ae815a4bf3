//! Decides which of the machine's other units belong to the service. No I/O.

use std::collections::BTreeSet;
use std::path::PathBuf;

use managed_service::places::is_volatile;

use super::connections::Offer;
use super::machine::Machine;
use super::packages::Family;
use super::usage::Usage;
use super::users::User;

/// Another service that runs, or that a timer or a socket will start.
#[derive(Debug, Default)]
pub(super) struct Neighbour {
    pub(super) unit: String,
    pub(super) triggers: Vec<String>,
    pub(super) usage: Usage,
    pub(super) offer: Offer,
}

/// What is known of the service, to compare a neighbour with.
pub(super) struct ServiceFacts<'a> {
    pub(super) machine: &'a Machine<'a>,
    pub(super) families: &'a BTreeSet<Family>,
    pub(super) users: &'a [&'a User],
}

/// How a neighbour is tied to the service, each with the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Tie {
    /// It has to run where the service's files are.
    Certain(String),
    /// It probably has to, and can move without harm.
    Likely(String),
    /// Each machine may need its own.
    Unclear(String),
}

impl Neighbour {
    pub(super) fn is_job(&self) -> bool {
        self.triggers.iter().any(|trigger| trigger.ends_with(".timer"))
    }

    /// Whether it keeps data for its clients, as a database does.
    pub(super) fn is_store(&self) -> bool {
        let mut paths = self.usage.written.iter().chain(&self.usage.description.directories);
        self.offer.listens && paths.any(|path| !is_volatile(path))
    }

    /// What to add to the setting `unit`. A job that was named itself would run at each start.
    pub(super) fn names(&self) -> Vec<String> {
        let is_daemon =
            !self.is_job() && (self.triggers.is_empty() || !self.usage.description.pids.is_empty());
        is_daemon.then(|| self.unit.clone()).into_iter().chain(self.triggers.iter().cloned()).collect()
    }
}

impl ServiceFacts<'_> {
    fn families_of(&self, neighbour: &Neighbour) -> BTreeSet<Family> {
        self.machine.packages.families_of_units(&neighbour.usage.description.unit_files)
    }

    /// Whether it was written by hand, or has the service's package or user.
    pub(super) fn may_move(&self, neighbour: &Neighbour) -> bool {
        let families = self.families_of(neighbour);
        let has_same_user =
            self.users.iter().any(|user| neighbour.usage.description.users.contains(&user.name));
        families.is_empty() || !families.is_disjoint(self.families) || has_same_user
    }

    pub(super) fn is_of_base_system(&self, neighbour: &Neighbour) -> bool {
        let is_service = |file: &&PathBuf| file.extension().is_some_and(|ending| ending == "service");
        let mut files = neighbour.usage.description.unit_files.iter().filter(is_service);
        files.any(|file| self.machine.packages.is_of_base_system(file))
    }

    /// `directories` are the mirrored ones, and `named` are real paths that the service's settings have.
    pub(super) fn tie(
        &self,
        neighbour: &Neighbour,
        directories: &[PathBuf],
        named: &BTreeSet<PathBuf>,
    ) -> Option<Tie> {
        if self.is_of_base_system(neighbour) {
            return None;
        }
        self.tie_by_files(neighbour, directories).or_else(|| self.tie_as_server(neighbour, named))
    }

    /// It may be the service's database, but also an agent that each machine needs.
    fn tie_as_server(&self, neighbour: &Neighbour, named: &BTreeSet<PathBuf>) -> Option<Tie> {
        if neighbour.offer.is_taken && neighbour.is_store() {
            return Some(Tie::Unclear("it has data, and the service is its client".to_owned()));
        }

        let mut sockets = neighbour.offer.unix_sockets.iter();
        let socket = sockets.find(|socket| named.contains(&self.machine.resolve(socket).path))?;
        let has_same_user = self.users.iter().any(|user| neighbour.usage.uids.contains(&user.uid));

        let tie = if has_same_user { Tie::Likely } else { Tie::Unclear };
        Some(tie(format!("the settings name its socket {}", socket.display())))
    }

    fn tie_by_files(&self, neighbour: &Neighbour, directories: &[PathBuf]) -> Option<Tie> {
        let packages = self.machine.packages;
        if let Some(directory) = neighbour.usage.first_used(directories) {
            let reason = format!("uses {}", directory.display());
            let tie =
                if neighbour.is_job() || self.may_move(neighbour) { Tie::Certain } else { Tie::Unclear };
            return Some(tie(reason));
        }

        let families = self.families_of(neighbour);
        if neighbour.is_job() {
            let of_directories = directories.iter().flat_map(|directory| packages.families_of(directory));
            let shared = self.families.iter().chain(of_directories).find(|family| families.contains(*family));
            return shared.map(|family| Tie::Likely(format!("of the package {family}")));
        }

        // Another instance of the same template is another service.
        let is_sibling = !neighbour.unit.contains('@') && !neighbour.usage.description.pids.is_empty();
        let shared = families.intersection(self.families).next().filter(|_| is_sibling);
        shared.map(|family| {
            // On a standby it would work on that machine's old version of the package's directories.
            let is_its_own =
                |directory: &PathBuf| packages.families_of(directory).any(|owner| owner == family);
            let tie = if directories.iter().any(is_its_own) { Tie::Likely } else { Tie::Unclear };
            tie(format!("of the package {family}"))
        })
    }
}
