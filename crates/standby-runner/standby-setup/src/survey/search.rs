//! Follows leads until there are no more, and decides for each path whether it is mirrored, copied or left.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use managed_service::pattern;
use managed_service::places::{belongs_to_machine, is_installed, is_shared, is_volatile};
use service_needs::LARGEST_SINGLE_FILE;
use service_needs::cron::is_cron_file;
use service_needs::mentions::{active_lines, paths_in};

use super::Ask;
use super::files::{Entry, Kind};
use super::leads::{Lead, Source};
use super::machine::Machine;
use super::users::User;

const LONGEST_SEARCH_FOR_OWNERS: Duration = Duration::from_secs(10);
/// For the links and the settings in all found directories together.
const LONGEST_SEARCH_INSIDE: Duration = Duration::from_secs(15);
const MOST_LEADS: usize = 50_000;
const MOST_BYTES_OF_SETTINGS: usize = 32 << 20;
/// systemd and dpkg make the links in and into these on each machine.
const WITH_MANAGED_LINKS: [&str; 3] = ["/etc/alternatives", "/var/lib/private", "/var/cache/private"];

/// Each path with the reason for it.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) mirrored: BTreeMap<PathBuf, String>,
    pub(super) copied: BTreeMap<PathBuf, String>,
    /// The owner has said that these stay with each machine.
    pub(super) declined: BTreeSet<PathBuf>,
    /// These can be neither mirrored nor copied without the owner.
    pub(super) undecided: BTreeMap<PathBuf, String>,
    /// Each search that was cut short, as the end of a sentence.
    pub(super) cut_short: BTreeSet<String>,
    /// The lines of all settings that were read.
    pub(super) settings: String,
}

impl Findings {
    pub(super) fn directories(&self) -> Vec<PathBuf> {
        self.mirrored.keys().cloned().collect()
    }

    /// Leaves these paths with each machine.
    pub(super) fn without(mut self, ignored: &[PathBuf]) -> anyhow::Result<Self> {
        for found in [&mut self.mirrored, &mut self.copied, &mut self.undecided] {
            found.retain(|path, _| !ignored.iter().any(|accepted| pattern::covers(accepted, path)));
        }

        // One that this machine lacks may be a container's.
        if let Some(path) = ignored.iter().find(|path| self.is_mirrored(path) && path.exists()) {
            bail!(
                "--ignore {} is inside a directory that can only be mirrored as a whole: move it out of that",
                path.display()
            );
        }
        self.declined.extend(ignored.iter().cloned());
        Ok(self)
    }

    fn is_mirrored(&self, path: &Path) -> bool {
        path.ancestors().any(|above| self.mirrored.contains_key(above))
    }

    fn is_decided(&self, path: &Path) -> bool {
        self.is_mirrored(path)
            || self.declined.iter().any(|accepted| pattern::covers(accepted, path))
            || self.undecided.contains_key(path)
    }
}

pub(super) struct Search<'a> {
    machine: &'a Machine<'a>,
    ask: Ask<'a>,
    /// Files that daemons have open for writing which cannot move with the service, each with its unit.
    written_by_strangers: BTreeMap<PathBuf, String>,
    pending: BTreeSet<Lead>,
    known: BTreeSet<Lead>,
    /// They wait until all else is known, so that nobody is asked what a later lead would have settled.
    doubtful: BTreeSet<Lead>,
    read: BTreeSet<PathBuf>,
    unit_files: BTreeSet<PathBuf>,
    time_inside: Duration,
    pub(super) findings: Findings,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        machine: &'a Machine<'a>,
        ask: Ask<'a>,
        written_by_strangers: BTreeMap<PathBuf, String>,
    ) -> Self {
        Self {
            machine,
            ask,
            written_by_strangers,
            pending: BTreeSet::new(),
            known: BTreeSet::new(),
            doubtful: BTreeSet::new(),
            read: BTreeSet::new(),
            unit_files: BTreeSet::new(),
            time_inside: Duration::ZERO,
            findings: Findings::default(),
        }
    }

    /// Follows these leads, and all that they give, except for the doubtful directories.
    pub(super) fn follow(&mut self, leads: impl IntoIterator<Item = Lead>) {
        leads.into_iter().for_each(|lead| self.add(lead));
        while let Some(lead) = self.pending.pop_first() {
            self.follow_one(&lead);
        }
    }

    /// Asks about each doubtful directory, and mirrors it if nobody is there to answer. A login alone does not show that
    /// the service has files in a home, so that stays undecided unless the settings speak of homes.
    pub(super) fn settle_doubts(&mut self) {
        while let Some(Lead { path, source }) = self.doubtful.pop_first() {
            if self.findings.is_decided(&path) {
                continue;
            }

            match (self.ask)(&format!("Mirror {} ({source})?", path.display())) {
                Some(false) => _ = self.findings.declined.insert(path),
                None if matches!(source, Source::Login(_)) && !speaks_of_homes(&self.findings.settings) => {
                    self.findings.undecided.insert(path, format!("{source}, but its settings name no homes"));
                }
                Some(true) | None => {
                    self.mirror(&path, &source);
                    self.follow([]);
                }
            }
        }
    }

    /// Looks through the machine for what these users own.
    pub(super) fn follow_owners(&mut self, users: &[&User]) {
        if users.is_empty() {
            return;
        }
        let machine = self.machine;
        let mut leads = BTreeMap::new();

        let is_whole = machine.files.walk(Path::new("/"), LONGEST_SEARCH_FOR_OWNERS, &mut |path, entry| {
            let is_known =
                self.findings.is_mirrored(path) || path.ancestors().any(|above| leads.contains_key(above));
            if is_known || is_left_out(path) || is_installed(path) && path != Path::new("/usr") {
                return false;
            }

            let Some(owner) = users.iter().find(|user| user.uid == entry.uid) else {
                // Containers have files with the same ids, in directories that keep these users out.
                return users.iter().any(|user| may_enter(user, entry));
            };
            let directory = if entry.kind == Kind::Directory { path } else { parent(path) };
            let place = machine.own_directory(directory).unwrap_or(path.to_owned());

            let source =
                if place == path && !owner.is_shared() { Source::OwnedBy } else { Source::PartlyOwnedBy };
            leads.insert(place, source(owner.name.clone()));
            false
        });

        if !is_whole {
            self.findings.cut_short.insert("the files of the service's users".to_owned());
        }
        self.follow(leads.into_iter().map(|(path, source)| Lead::new(path, source)));
    }

    /// systemd needs a unit before anything is mounted, so it is copied even from a mirrored directory.
    pub(super) fn copy_unit_files(&mut self, files: &BTreeSet<PathBuf>) {
        for file in files.iter().filter(|file| !is_volatile(file)) {
            if self.machine.files.entry(file).is_some() && !self.machine.is_as_shipped(file) {
                self.unit_files.insert(file.clone());
            }
        }
    }

    pub(super) fn into_findings(mut self) -> Findings {
        let directories = self.findings.directories();
        let is_mirrored = |file: &Path| directories.iter().any(|directory| file.starts_with(directory));
        self.findings.copied.retain(|file, _| !is_mirrored(file));

        for file in self.unit_files {
            self.findings.copied.insert(file, "defines a unit".to_owned());
        }
        self.findings
    }

    fn add(&mut self, lead: Lead) {
        if self.known.len() >= MOST_LEADS {
            self.findings.cut_short.insert("the paths that the settings name".to_owned());
        } else if !is_left_out(&lead.path) && self.known.insert(lead.clone()) {
            self.pending.insert(lead);
        }
    }

    fn follow_one(&mut self, Lead { path, source }: &Lead) {
        let resolved = self.machine.resolve(path);
        let path = &resolved.path;
        if resolved.links.iter().any(|link| belongs_to_machine(link)) {
            return;
        }
        if self.machine.files.is_remote(path) {
            return self.leave_to_owner(path, source, "it is on a network file system");
        }
        let Some(entry) = &resolved.entry else { return };

        let is_managed = |path: &Path| WITH_MANAGED_LINKS.iter().any(|top| path.starts_with(top));
        if !is_left_out(path) && !is_managed(path) {
            for link in resolved.links.iter().filter(|link| !is_managed(link)) {
                self.take_link(link, source);
            }
        }

        match entry.kind {
            _ if is_left_out(path) => {}
            Kind::Directory if *source == Source::Program => {}
            Kind::Directory => self.take_directory(path, source),
            Kind::File => self.take_file(path, entry, source),
            Kind::Link(_) | Kind::Special => {}
        }
    }

    /// Another machine must reach the same file by the same path.
    fn take_link(&mut self, link: &Path, source: &Source) {
        if is_installed(link) || is_left_out(link) || self.machine.packages.has(link) {
            return;
        }
        match self.machine.own_directory(parent(link)) {
            Some(_) => self.take_directory(parent(link), source),
            None => self.copy(link, source),
        }
    }

    fn take_file(&mut self, file: &Path, entry: &Entry, source: &Source) {
        let machine = self.machine;
        let is_as_shipped = machine.is_as_shipped(file);
        if has_settings(file, source) && (source.is_direct() || !is_as_shipped) {
            self.read_settings(file);
        }

        // `status` would take the target of a link for data, unless it is known to be equal.
        let is_linked = matches!(source, Source::Link(_)) && !is_installed(file);
        match machine.own_directory(parent(file)) {
            Some(_) if !is_as_shipped || source.is_direct() => self.take_directory(parent(file), source),
            _ if is_as_shipped && !is_linked => {}
            _ if is_single_data(file, entry, source) => {
                self.leave_to_owner(file, source, "a single file cannot be mirrored: give it a directory");
            }
            _ => {
                self.copy(file, source);
                self.add_compiled_forms(file);
            }
        }
    }

    fn take_directory(&mut self, directory: &Path, source: &Source) {
        let machine = self.machine;
        let Some(own) = machine.own_directory(directory) else {
            return self.take_shared_directory(directory, source);
        };
        let place = if *source == Source::Declared { directory } else { &own };
        if self.findings.is_decided(place) && !source.shows_writing() || self.findings.is_mirrored(place) {
            return;
        }

        let is_settings = place.starts_with("/etc");
        if is_settings && source.is_direct() {
            self.add_namesake(place);
        }
        let is_needed_anyway = source.shows_writing() || matches!(source, Source::Link(_));
        if is_settings && !is_needed_anyway && !machine.has_own_files(place) {
            if source.is_direct() {
                self.look_inside(place);
            }
            return;
        }

        match self.objection(place, source) {
            Some(objection) => self.leave_to_owner(place, source, &objection),
            None if source.is_direct() || is_settings => self.mirror(place, source),
            None => _ = self.doubtful.insert(Lead::new(place, source.clone())),
        }
    }

    fn take_shared_directory(&mut self, directory: &Path, source: &Source) {
        let machine = self.machine;
        let is_named = matches!(source, Source::Command | Source::Settings | Source::NamedIn(_));

        if machine.administrator_at(directory).is_some()
            && matches!(source, Source::Login(_) | Source::Declared)
        {
            self.leave_to_owner(directory, source, "an administrator needs it to log in to each machine");
        } else if is_named && may_have_additions(machine, directory) {
            for child in machine.files.children(directory) {
                if !machine.is_as_shipped(&child) {
                    self.add(Lead::new(child, source.clone()));
                }
            }
        } else if matches!(source, Source::Link(_)) && !is_installed(directory) {
            self.leave_to_owner(directory, source, "other programs use it too");
        }
    }

    /// Why mirroring it could harm something else.
    fn objection(&self, directory: &Path, source: &Source) -> Option<String> {
        let overlaps = |other: &PathBuf| other.starts_with(directory) || directory.starts_with(other);
        let stranger = self.written_by_strangers.iter().find(|(file, _)| file.starts_with(directory));

        if source.shows_writing() {
            None
        } else if self.machine.reserved.iter().any(overlaps) {
            Some("a group has files there already".to_owned())
        } else if directory.ends_with(".ssh") {
            Some("it has the keys to this machine".to_owned())
        } else {
            stranger.map(|(_, unit)| format!("{unit} writes there"))
        }
    }

    pub(super) fn mirror(&mut self, directory: &Path, source: &Source) {
        let findings = &mut self.findings;
        if findings.is_mirrored(directory) {
            return;
        }

        let is_outside = |path: &PathBuf| !path.starts_with(directory);
        findings.mirrored.retain(|path, _| is_outside(path));
        findings.undecided.retain(|path, _| is_outside(path));
        findings.declined.retain(is_outside);
        findings.mirrored.insert(directory.to_owned(), source.to_string());
        self.look_inside(directory);
    }

    fn copy(&mut self, file: &Path, source: &Source) {
        let reason = match self.machine.files.entry(file).map(|entry| entry.kind) {
            Some(Kind::Link(target)) => format!("a link to {}", target.display()),
            _ => source.to_string(),
        };

        if !self.findings.is_decided(file) {
            self.findings.copied.entry(file.to_owned()).or_insert(reason);
        }
    }

    fn leave_to_owner(&mut self, path: &Path, source: &Source, objection: &str) {
        if self.findings.is_decided(path) {
            return;
        }
        self.findings.copied.remove(path);

        let question =
            format!("{} ({source}) is not mirrored, since {objection}. Accept that?", path.display());
        if (self.ask)(&question) == Some(true) {
            self.findings.declined.insert(path.to_owned());
        } else {
            self.findings.undecided.insert(path.to_owned(), format!("{source}, but {objection}"));
        }
    }

    /// Follows the links in a directory, and reads its files if they are settings.
    fn look_inside(&mut self, directory: &Path) {
        let began = Instant::now();
        let time_left = LONGEST_SEARCH_INSIDE.saturating_sub(self.time_inside);

        let is_whole = self.machine.files.walk(directory, time_left, &mut |path, entry| {
            match entry.kind {
                Kind::Link(_) => self.add_target_of(path, directory),
                Kind::File if directory.starts_with("/etc") => self.read_settings(path),
                _ => {}
            }
            true
        });

        self.time_inside += began.elapsed();
        if !is_whole {
            self.findings.cut_short.insert(format!("the links and settings in {}", directory.display()));
        }
    }

    fn add_target_of(&mut self, link: &Path, top: &Path) {
        if !self.machine.resolve(link).path.starts_with(top) {
            self.add(Lead::new(link, Source::Link(link.to_owned())));
        }
    }

    fn read_settings(&mut self, file: &Path) {
        if self.findings.settings.len() >= MOST_BYTES_OF_SETTINGS {
            self.findings.cut_short.insert("the paths that the settings name".to_owned());
            return;
        }
        let is_new = self.read.insert(file.to_owned());
        let Some(text) = is_new.then(|| self.machine.files.text(file)).flatten() else { return };

        self.findings.settings.extend(active_lines(&text).flat_map(|line| [line, "\n"]));
        for mention in paths_in(&text) {
            // A pattern among installed files stands for what other packages add.
            if !(mention.is_above_pattern && is_installed(&mention.path)) {
                self.add(Lead::new(mention.path, Source::NamedIn(file.to_owned())));
            }
        }
    }

    /// Settings name a table by its source, as with `hash:/etc/aliases`.
    fn add_compiled_forms(&mut self, file: &Path) {
        let files = self.machine.files;
        for sibling in files.children(parent(file)) {
            let is_compiled = sibling != file
                && sibling.with_extension("") == file
                && files.text(file).is_some()
                && files.text(&sibling).is_none();
            if is_compiled {
                self.add(Lead::new(sibling, Source::MadeFrom(file.to_owned())));
            }
        }
    }

    /// A place for data that is compiled in, and still empty, shows nowhere else.
    fn add_namesake(&mut self, settings: &Path) {
        let Ok(name) = settings.strip_prefix("/etc") else { return };
        self.add(Lead::new(Path::new("/var/lib").join(name), Source::NamedLike(settings.to_owned())));
    }
}

/// A cron job that was copied would run on every machine.
fn is_left_out(path: &Path) -> bool {
    is_volatile(path) || belongs_to_machine(path) || is_cron_file(path)
}

/// As with `~/mail`, `%h/Maildir`, `[homes]` or `home_mailbox`.
fn speaks_of_homes(settings: &str) -> bool {
    let settings = settings.to_lowercase();
    ["~/", "%h/", "home"].iter().any(|sign| settings.contains(sign))
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn may_enter(user: &User, directory: &Entry) -> bool {
    directory.mode & 0o001 != 0 || directory.mode & 0o010 != 0 && user.gids.contains(&directory.gid)
}

/// Whether the paths in this file are the service's. What its package puts into `/etc/logrotate.d` is for another
/// program.
fn has_settings(file: &Path, source: &Source) -> bool {
    let is_in_etc = file.starts_with("/etc") && !file.starts_with("/etc/init.d");
    match source {
        Source::Package(_) => parent(file) == Path::new("/etc") || parent(file) == Path::new("/etc/default"),
        Source::Command | Source::Settings => is_in_etc || !is_installed(file) && !file.starts_with("/etc"),
        Source::NamedIn(_) | Source::Link(_) => is_in_etc,
        _ => false,
    }
}

/// Whether copies of this file would drift apart, or it is too large for one.
fn is_single_data(file: &Path, entry: &Entry, source: &Source) -> bool {
    let is_owned = matches!(source, Source::OwnedBy(_) | Source::PartlyOwnedBy(_));
    let is_settings_or_program = file.starts_with("/etc") || file.starts_with("/usr");

    entry.bytes > LARGEST_SINGLE_FILE || source.shows_writing() || is_owned && !is_settings_or_program
}

/// Whether an owner may have put the service's files into this shared directory, as into `/etc/consul.d` or a web
/// server's root below `/usr/share`.
fn may_have_additions(machine: &Machine<'_>, directory: &Path) -> bool {
    let takes_drop_ins =
        parent(directory) == Path::new("/etc") && directory.extension().is_some_and(|ending| ending == "d");
    let is_of_one_package = is_installed(directory)
        && !is_shared(directory)
        && machine.packages.families_of(directory).count() == 1;

    (takes_drop_ins || is_of_one_package) && !machine.packages.is_of_base_system(directory)
}
