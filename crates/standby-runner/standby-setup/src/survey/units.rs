//! Puts the sources together for a service that consists of units.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use managed_service::places::is_volatile;
use service_needs::mentions::paths_in;

use super::leads::{self, Lead, Source};
use super::machine::Machine;
use super::neighbours::{Neighbour, ServiceFacts, Tie};
use super::search::{Findings, Search};
use super::usage::Usage;
use super::users::User;
use super::{Ask, cron};

/// The package that has the program for the group's store starts this too, so nearly every machine has it.
const UNIT_OF_STORE: &str = "etcd.service";

/// What belongs to the service, each with the reason.
#[derive(Debug, Default)]
pub(super) struct Belongings {
    pub(super) findings: Findings,
    /// The units that move with it, beside the named ones.
    pub(super) further_units: BTreeMap<String, String>,
    /// The owner has said that each machine runs its own.
    pub(super) declined_units: Vec<String>,
    pub(super) undecided_units: BTreeMap<String, String>,
    /// The daemons with data of which the service shows no sign of being a client.
    pub(super) other_stores: Vec<String>,
    pub(super) cron_jobs: Vec<(PathBuf, String)>,
}

pub(super) struct Inquiry<'a> {
    pub(super) machine: &'a Machine<'a>,
    pub(super) usage: &'a Usage,
    pub(super) neighbours: &'a [Neighbour],
    /// The operator's directories.
    pub(super) chosen: &'a [PathBuf],
    /// Nobody is asked about these paths.
    pub(super) ignored: &'a [PathBuf],
    pub(super) ask: Ask<'a>,
    /// Describes a neighbour with its timers and sockets. It fails if that could not be in a group.
    pub(super) inspect: &'a dyn Fn(&Neighbour) -> anyhow::Result<Usage>,
}

impl Inquiry<'_> {
    pub(super) fn belongings(&self) -> Belongings {
        let Self { machine, usage, .. } = *self;
        let families = machine.packages.families_of_units(&usage.description.unit_files);
        let users = self.users_of(usage);
        let facts = ServiceFacts { machine, families: &families, users: &users };

        let mut search = Search::new(machine, self.ask, self.written_by_strangers(&facts));
        search.findings.declined.extend(self.ignored.iter().cloned());
        self.chosen.iter().for_each(|directory| search.mirror(directory, &Source::Chosen));
        self.follow_daemon(&mut search, usage);
        search.follow_owners(&users);
        search.follow(leads::of_logins(machine, usage, &families));
        search.settle_doubts();

        let mut belongings = Belongings::default();
        for trigger in &usage.description.triggers {
            // On the other machines it may not be enabled.
            belongings.further_units.insert(trigger.clone(), "starts the service".to_owned());
        }

        // A unit that moves brings directories, which may lead to further units.
        let mut unrelated: Vec<&Neighbour> = self.neighbours.iter().collect();
        while let Some((index, tie)) = first_tie(&facts, &unrelated, &search.findings) {
            self.take_neighbour(unrelated.remove(index), tie, &mut search, &mut belongings);
            search.settle_doubts();
        }

        unrelated.retain(|other| {
            other.is_store() && !facts.is_of_base_system(other) && other.unit != UNIT_OF_STORE
        });
        belongings.other_stores = unrelated.iter().map(|other| other.unit.clone()).collect();

        belongings.cron_jobs = cron::jobs(machine, &families, &users, &search.findings.directories());
        belongings.findings = search.into_findings();
        belongings
    }

    fn users_of(&self, usage: &Usage) -> Vec<&User> {
        let is_its_own = |user: &&User| {
            // A person's process is a session, as of a mail server.
            usage.description.users.contains(&user.name)
                || usage.uids.contains(&user.uid) && !user.is_person()
        };
        self.machine.users.iter().filter(is_its_own).filter(|user| user.tells_files_apart()).collect()
    }

    fn written_by_strangers(&self, facts: &ServiceFacts<'_>) -> BTreeMap<PathBuf, String> {
        let mut written = BTreeMap::new();
        for stranger in self.neighbours.iter().filter(|other| !other.is_job() && !facts.may_move(other)) {
            written.extend(stranger.usage.written.iter().map(|file| (file.clone(), stranger.unit.clone())));
        }
        written
    }

    fn follow_daemon(&self, search: &mut Search<'_>, usage: &Usage) {
        let unit_files = &usage.description.unit_files;
        search.copy_unit_files(unit_files);

        let mut found = leads::of_usage(usage);
        for family in self.machine.packages.families_of_units(unit_files) {
            found.extend(leads::of_family(self.machine, &family));
        }
        found.extend(self.users_of(usage).into_iter().map(leads::of_home));
        search.follow(found);
    }

    /// A job needs its units and its program. The other paths that it names may be where it puts its backups.
    fn follow_job(search: &mut Search<'_>, usage: &Usage) {
        let description = &usage.description;
        search.copy_unit_files(&description.unit_files);

        let declared = description.directories.iter().map(|path| Lead::new(path, Source::Declared));
        let settings = description.settings.iter().map(|path| Lead::new(path, Source::Settings));
        let programs =
            programs_in(&description.commands).into_iter().map(|path| Lead::new(path, Source::Program));
        search.follow(declared.chain(settings).chain(programs));
    }

    fn take_neighbour(
        &self,
        neighbour: &Neighbour,
        tie: Tie,
        search: &mut Search<'_>,
        belongings: &mut Belongings,
    ) {
        let names = neighbour.names();
        let (Tie::Certain(reason) | Tie::Likely(reason) | Tie::Unclear(reason)) = &tie;
        let with_reason =
            |reason: &str| names.iter().map(|name| (name.clone(), reason.to_owned())).collect::<Vec<_>>();

        let usage = match (self.inspect)(neighbour) {
            Ok(usage) => usage,
            // Having the same package is too little to make that the owner's problem.
            Err(_)
                if !neighbour.offer.is_taken
                    && neighbour.usage.first_used(&search.findings.directories()).is_none() =>
            {
                return;
            }
            Err(error) => {
                return belongings.undecided_units.extend(with_reason(&format!("{reason}, but {error:#}")));
            }
        };

        let ask = || (self.ask)(&format!("Run {} ({reason}) only on the primary?", names.join(" and ")));
        let moves = match tie {
            Tie::Certain(_) => Some(true),
            Tie::Likely(_) => ask().or(Some(true)),
            Tie::Unclear(_) => ask(),
        };
        match moves {
            Some(true) if neighbour.is_job() => Self::follow_job(search, &usage),
            Some(true) => self.follow_daemon(search, &usage),
            Some(false) => return belongings.declined_units.extend(names.iter().cloned()),
            None => return belongings.undecided_units.extend(with_reason(reason)),
        }
        belongings.further_units.extend(with_reason(reason));
    }
}

fn first_tie(
    facts: &ServiceFacts<'_>,
    neighbours: &[&Neighbour],
    findings: &Findings,
) -> Option<(usize, Tie)> {
    let directories = findings.directories();
    let in_places_of_sockets =
        paths_in(&findings.settings).into_iter().filter(|mention| is_volatile(&mention.path));
    let named = in_places_of_sockets.map(|mention| facts.machine.resolve(&mention.path).path).collect();

    neighbours
        .iter()
        .enumerate()
        .find_map(|(index, neighbour)| Some((index, facts.tie(neighbour, &directories, &named)?)))
}

/// The program of each command, and its first argument, which may be a script.
fn programs_in(commands: &[String]) -> BTreeSet<PathBuf> {
    let arguments = commands.iter().filter_map(|command| Some(command.split_once("argv[]=")?.1));
    let words = arguments.flat_map(|arguments| arguments.split(' ').take(2));
    words.map(Path::new).filter(|path| path.is_absolute()).map(Path::to_owned).collect()
}
