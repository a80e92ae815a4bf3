//! Keeps the record of what the service has used on this machine. All of it blocks.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use managed_service::dpkg::Dpkg;
use managed_service::{Service, places};

use crate::coverage::{BlindSpot, Coverage, directory_to_share};
use crate::finding::Finding;
use crate::gaps::{self, Gap};
use crate::installed_files::{InstalledFiles, OwnPackages, Versions};
use crate::jobs::{Placement, Schedule, Visitor};
use crate::kinds::Touched;
use crate::machine::links::LinkSearch;
use crate::machine::logs::{self, KnownLogs};
use crate::uses::Use;

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Accounts and daemons seldom change, and take longer to look up.
const LOOK_UP_NAMES_EVERY: Duration = Duration::from_secs(5);
/// A link may be changed to lead to something that the service uses already.
const SEARCH_LINKS_EVERY: Duration = Duration::from_secs(30);
/// A service that keeps finding new files gets a search only after this many times the duration of the last.
const REST_FACTOR: u32 = 10;

/// It is told of each use, and finds out what follows from it.
pub struct Recorder {
    file: PathBuf,
    touched: Touched,
    /// What is in the file.
    saved: Touched,
    installed: InstalledFiles,
    own_packages: OwnPackages,
    versions: Versions,
    schedule: Schedule,
    /// The service has reached something to which a link may have led it.
    has_new_targets: bool,
    due: Due,
}

/// What the runner knows as it records some uses.
pub struct Circumstances {
    /// The service runs on this machine now.
    pub runs_here: bool,
    /// Somebody waits for all that follows from these uses.
    pub is_urgent: bool,
    /// The directory with this machine's copy of the service's files.
    pub data: PathBuf,
    /// When that copy was begun.
    pub joined: Option<SystemTime>,
}

/// When each kind of work is to be done next.
struct Due {
    review: Instant,
    names: Instant,
    links: Instant,
    logs: Instant,
    /// No search for links or packages comes before this.
    rested: Instant,
}

impl Recorder {
    /// Goes on with what earlier runners have recorded in this file.
    pub fn load(file: PathBuf, coverage: &Coverage) -> Self {
        let touched = Touched::load(&file).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read which files the service has used outside the mirror: `status` names only those that it uses from now on");
            Touched::default()
        });

        let now = Instant::now();
        let mut recorder = Self {
            file,
            saved: touched.clone(),
            touched,
            installed: InstalledFiles::default(),
            own_packages: OwnPackages::default(),
            versions: Versions::default(),
            schedule: Schedule::default(),
            has_new_targets: false,
            due: Due { review: now, names: now, links: now, logs: now, rested: now },
        };
        recorder.look_up_names(coverage);
        recorder
    }

    /// The record as it is now.
    pub fn touched(&self) -> &Touched {
        &self.touched
    }

    /// What is open whatever the service does.
    pub fn standing_findings(coverage: &Coverage) -> (Vec<Finding>, Vec<Gap>) {
        let undecided = coverage.undecided().map(|subject| gaps::of_undecided(subject, Path::is_file));
        let is_blind = !matches!(coverage.service, Service::Compose(_)) && Dpkg::of_this_machine().is_none();
        (undecided.collect(), Vec::from_iter(is_blind.then_some(Gap::Unknown(BlindSpot::Packages))))
    }

    /// Call it once a second, also without any uses.
    pub fn record(&mut self, mut batch: Vec<Use>, coverage: &Coverage, here: &Circumstances) {
        let now = Instant::now();

        if here.runs_here {
            let definitions = &coverage.installed.files;
            self.own_packages.note(definitions.iter().chain(&coverage.places).cloned());
            batch.extend(definitions.iter().cloned().map(Use::Read));
        }

        // A job may run within a moment of being added.
        if here.is_urgent || batch.iter().any(|used| matches!(used, Use::Visit { .. })) {
            self.look_up_jobs(coverage);
        }

        let known_logs = self.touched.files.logs.len();
        let has_names = batch.iter().any(|used| matches!(used, Use::Ids(_) | Use::Call(_)));
        let has_strays = batch.iter().any(|used| matches!(used, Use::Strays(_)));
        batch.into_iter().for_each(|used| self.note(used, coverage));

        if now >= self.due.rested || here.is_urgent {
            self.search(coverage, here.runs_here);
        }
        if has_names || now >= self.due.names {
            self.look_up_names(coverage);
        }
        self.sort_out_logs(self.touched.files.logs.len() > known_logs, here);

        if now >= self.due.review || here.is_urgent {
            self.review(coverage);
            self.save();
        } else if has_strays || self.has_unsaved_gap(coverage) {
            // A gap that `status` has named must outlast a crash, after which its files are left on this machine.
            self.save();
        }
    }

    fn note(&mut self, used: Use, coverage: &Coverage) {
        let may_follow = |directory: &Path| directory_to_share(directory, &coverage.reserved()).is_some();
        let known_targets = self.touched.files.count_reached();

        match used {
            Use::Read(path) | Use::List(path)
                if places::belongs_to_machine(&path) || coverage.is_mirrored(&path) => {}
            Use::Visit { visitor, is_change } => self.note_visit(&visitor, is_change),
            Use::Run(programs) => self.own_packages.note(programs),
            Use::Read(file) if places::is_installed(&file) => self.installed.note(file),
            // Each machine has other names in a directory such as `/etc`.
            Use::List(directory) if !may_follow(&directory) => {}
            used => self.touched.note(&used),
        }
        self.has_new_targets |= self.touched.files.count_reached() > known_targets;
    }

    /// Finds the packages of new files, and the links that lead to them. Both belong to the same finding, so this
    /// comes before the files are published.
    fn search(&mut self, coverage: &Coverage, runs_here: bool) {
        let began = Instant::now();
        if self.installed.has_pending() {
            match self.installed.look_up() {
                Ok(uses) => uses.into_iter().for_each(|used| self.touched.note(&used)),
                // dpkg may have been at work, and the files are looked up again.
                Err(error) => tracing::debug!(%error, "cannot read the lists of dpkg"),
            }
            self.has_new_targets = true;
        }

        if let Err(error) = self.own_packages.look_up() {
            tracing::debug!(%error, "cannot read the lists of dpkg");
        }

        self.touched.packages.own_packages.clone_from(&self.own_packages.names);

        // In a container, a link means something else than here.
        let may_have_links = runs_here && !matches!(coverage.service, Service::Compose(_));
        if may_have_links && (self.has_new_targets || began >= self.due.links) {
            let used = self.touched.files.reached().chain(self.installed.known()).cloned();
            for link in LinkSearch::new(used, coverage.places.clone()).links() {
                self.note(Use::Read(link), coverage);
            }
            self.has_new_targets = false;
            self.due.links = began + SEARCH_LINKS_EVERY;
        }
        self.due.rested = Instant::now() + began.elapsed() * REST_FACTOR;
    }

    /// Keeps those of the files in `/var/log` that may be the service's data.
    fn sort_out_logs(&mut self, has_new_logs: bool, here: &Circumstances) {
        let began = Instant::now();
        let is_due = began >= self.due.logs;
        if self.touched.files.logs.is_empty() || !(is_due || has_new_logs) {
            return;
        }

        let known = KnownLogs::of_this_machine();
        self.touched.files.logs.retain(|file| !known.has(file));
        if self.touched.files.logs.is_empty() || !is_due {
            return;
        }

        // The copy also shows what the service has written while it ran on another machine.
        if here.joined.is_some_and(|joined| logs::has_data_after(&here.data, joined)) {
            self.touched.files.writes_to_mirror = true;
            self.touched.files.logs.clear();
        }
        self.due.logs = Instant::now() + (began.elapsed() * REST_FACTOR).max(REVIEW_EVERY);
    }

    fn look_up_names(&mut self, coverage: &Coverage) {
        self.due.names = Instant::now() + LOOK_UP_NAMES_EVERY;
        self.touched.look_up(coverage, &mut self.versions);
        self.look_up_jobs(coverage);
    }

    fn look_up_jobs(&mut self, coverage: &Coverage) {
        if self.schedule.refresh(coverage) {
            let all = &self.schedule.jobs;
            let naming =
                all.iter().filter(|job| job.names_files(coverage)).map(|job| job.id.clone()).collect();
            self.touched.note(&Use::Schedule { all: all[..].into(), naming });
        }
    }

    /// What a package only reads, it reads on every machine, as to scan the disks. A person is no job.
    fn note_visit(&mut self, visitor: &Visitor, is_change: bool) {
        let Some(job) = self.schedule.job_of(visitor) else { return };
        let is_of_package = matches!(job.placement, Placement::Packaged | Placement::Housekeeping);

        if !visitor.is_of_dpkg() && (is_change || !is_of_package) {
            self.touched.note(&Use::Job(job.id.clone()));
        }
    }

    /// Forgets what is settled.
    fn review(&mut self, coverage: &Coverage) {
        self.due.review = Instant::now() + REVIEW_EVERY;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        self.touched.review(coverage, now.try_into().unwrap_or(i64::MAX));
    }

    fn has_unsaved_gap(&self, coverage: &Coverage) -> bool {
        self.touched != self.saved && self.touched.gaps(coverage).len() > self.saved.gaps(coverage).len()
    }

    /// A write that fails is repeated, and the probes report the disk.
    fn save(&mut self) {
        if self.touched != self.saved && self.touched.save(&self.file).is_ok() {
            self.saved = self.touched.clone();
        }
    }
}
