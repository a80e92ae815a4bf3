//! The task that owns the record of what the service has used on this machine. Others only tell it what they see.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use managed_service::dpkg::Dpkg;
use managed_service::{Service, places, sockets};
use standby_setup::Account;
use tokio::sync::mpsc::Receiver;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::copy::DATA;
use crate::coverage::{BlindSpot, Coverage, directory_to_share};
use crate::protocol::{Daemon, Finding};
use crate::run::host::gaps::{self, Gap};
use crate::run::host::links::LinkSearch;
use crate::run::host::logs::{self, KnownLogs};
use crate::run::host::packages::{InstalledFiles, OwnPackages, Versions};
use crate::run::host::touched::{Touched, Use};
use crate::run::state::board::{Observations, Section};
use crate::run::state::node::Node;

const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// Accounts and daemons seldom change, and take longer to look up.
const LOOK_UP_NAMES_EVERY: Duration = Duration::from_secs(5);
/// A link may be changed to lead to something that the service uses already.
const SEARCH_LINKS_EVERY: Duration = Duration::from_secs(30);
/// A service uses many files in a row, which are then recorded together.
const PAUSE: Duration = Duration::from_millis(100);
/// A service that keeps finding new files gets a search only after this many times the duration of the last.
const REST_FACTOR: u32 = 10;

pub(crate) struct Recorder {
    node: Arc<Node>,
    section: Section,
    touched: Touched,
    /// What is on disk.
    saved: Touched,
    installed: InstalledFiles,
    own_packages: OwnPackages,
    versions: Versions,
    /// The accounts in `touched`, as they were at the last look.
    accounts: Vec<Account>,
    daemons: Vec<Daemon>,
    /// The service has reached something to which a link may have led it.
    has_new_targets: bool,
    due: Due,
    logged: Vec<Finding>,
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
    /// Publishes at once what earlier runners have recorded, so that `status` never passes without it.
    pub(crate) fn load(node: Arc<Node>) -> Self {
        let touched = Touched::load(node.copy.path()).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read which files the service has used outside the mirror: `status` names only those that it uses from now on");
            Touched::default()
        });

        let now = Instant::now();
        let mut recorder = Self {
            section: node.board.section(),
            saved: touched.clone(),
            touched,
            installed: InstalledFiles::default(),
            own_packages: OwnPackages::default(),
            versions: Versions::default(),
            accounts: Vec::new(),
            daemons: Vec::new(),
            has_new_targets: false,
            due: Due { review: now, names: now, links: now, logs: now, rested: now },
            logged: Vec::new(),
            node,
        };
        recorder.look_up_names();
        recorder.publish();
        recorder
    }

    pub(crate) async fn keep_recording(mut self, mut uses: Receiver<Use>) {
        loop {
            let mut batch = Vec::new();
            let _ = timeout(REVIEW_EVERY, uses.recv_many(&mut batch, usize::MAX)).await;

            self = threads::blocking(move || {
                self.record(batch);
                self
            })
            .await;
            sleep(PAUSE).await;
        }
    }

    fn record(&mut self, mut batch: Vec<Use>) {
        let barriers: Vec<Use> = batch.extract_if(.., |used| matches!(used, Use::Barrier(_))).collect();
        let node = self.node.clone();
        let coverage = node.coverage();
        let now = Instant::now();

        if self.runs_here() {
            let definitions = node.installation.condition.borrow().findings.files.clone();
            self.own_packages.note(definitions.iter().cloned().chain(coverage.layout.places()));
            batch.extend(definitions.into_iter().map(Use::Read));
        }
        let known_logs = self.touched.logs.len();
        let known_names = self.touched.accounts.len() + self.touched.daemons.len();
        batch.into_iter().for_each(|used| self.note(used, &coverage));
        let has_new_names = self.touched.accounts.len() + self.touched.daemons.len() > known_names;

        if now >= self.due.rested || !barriers.is_empty() {
            self.search(&coverage);
        }
        if has_new_names || now >= self.due.names {
            self.look_up_names();
        }
        self.sort_out_logs(self.touched.logs.len() > known_logs);
        if now >= self.due.review {
            self.review(&coverage);
            self.save();
        } else if self.has_unsaved_gap(&coverage) {
            // A gap that `status` has named must outlast a crash, after which its files are left on this machine.
            self.save();
        }

        self.publish();
        self.log_new_findings(&coverage);
        drop(barriers);
    }

    fn runs_here(&self) -> bool {
        self.node.service().is_some()
    }

    fn note(&mut self, used: Use, coverage: &Coverage<'_>) {
        let may_follow = |directory: &Path| directory_to_share(directory, &coverage.reserved()).is_some();
        let known_targets = self.touched.count_reached();

        match used {
            Use::Read(path) | Use::List(path)
                if places::belongs_to_machine(&path) || coverage.layout.contains(&path) => {}
            Use::Run(programs) => self.own_packages.note(programs),
            Use::Read(file) if places::is_installed(&file) => self.installed.note(file),
            // Each machine has other names in a directory such as `/etc`.
            Use::List(directory) if !may_follow(&directory) => {}
            used => self.touched.note(used),
        }
        self.has_new_targets |= self.touched.count_reached() > known_targets;
    }

    /// Finds the packages of new files, and the links that lead to them. Both belong to the same finding, so this
    /// comes before the files are published.
    fn search(&mut self, coverage: &Coverage<'_>) {
        let began = Instant::now();
        if self.installed.has_pending() {
            match self.installed.look_up() {
                Ok(uses) => uses.into_iter().for_each(|used| self.touched.note(used)),
                // dpkg may have been at work, and the files are looked up again.
                Err(error) => tracing::debug!(%error, "cannot read the lists of dpkg"),
            }
            self.has_new_targets = true;
        }

        if let Err(error) = self.own_packages.look_up() {
            tracing::debug!(%error, "cannot read the lists of dpkg");
        }

        // In a container, a link means something else than here.
        let may_have_links = self.runs_here() && !matches!(coverage.service, Service::Compose(_));
        if may_have_links && (self.has_new_targets || began >= self.due.links) {
            let used = self.touched.reached().chain(self.installed.known()).cloned();
            for link in LinkSearch::new(used, coverage.layout.places()).links() {
                self.note(Use::Read(link), coverage);
            }
            self.has_new_targets = false;
            self.due.links = began + SEARCH_LINKS_EVERY;
        }
        self.due.rested = Instant::now() + began.elapsed() * REST_FACTOR;
    }

    /// Keeps those of the files in `/var/log` that may be the service's data.
    fn sort_out_logs(&mut self, has_new_logs: bool) {
        let began = Instant::now();
        let is_due = began >= self.due.logs;
        if self.touched.logs.is_empty() || !(is_due || has_new_logs) {
            return;
        }

        let known = KnownLogs::of_this_machine();
        self.touched.logs.retain(|file| !known.has(file));
        if self.touched.logs.is_empty() || !is_due {
            return;
        }

        // The copy also shows what the service has written while it ran on another machine.
        let copy = &self.node.copy;
        let joined = copy.created().map(|millis| UNIX_EPOCH + Duration::from_millis(millis.unsigned_abs()));
        if joined.is_ok_and(|joined| logs::has_data_after(&copy.path().join(DATA), joined)) {
            self.touched.writes_to_mirror = true;
            self.touched.logs.clear();
        }
        self.due.logs = Instant::now() + (began.elapsed() * REST_FACTOR).max(REVIEW_EVERY);
    }

    /// What is gone from this machine is no longer needed, as far as this machine knows.
    fn look_up_names(&mut self) {
        self.due.names = Instant::now() + LOOK_UP_NAMES_EVERY;

        if let Ok(Some(versions)) = self.versions.now() {
            self.touched.packages.retain(|package| versions.contains_key(package));
        }

        self.accounts =
            self.touched.accounts.iter().filter_map(|(kind, name)| Account::named(*kind, name)).collect();

        let managed = &self.node.installation.managed;
        self.touched
            .daemons
            .retain(|daemon| !daemon.unit.as_ref().is_some_and(|unit| managed.has_unit(unit)));
        self.daemons = self.touched.daemons.iter().cloned().collect();
        if !self.daemons.is_empty() {
            let listening = sockets::endpoints();
            self.daemons.retain(|daemon| listening.contains_key(&daemon.endpoint));
        }
    }

    /// Forgets what is settled.
    fn review(&mut self, coverage: &Coverage<'_>) {
        self.due.review = Instant::now() + REVIEW_EVERY;
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        self.touched.review(coverage, now.try_into().unwrap_or(i64::MAX));
    }

    fn has_unsaved_gap(&self, coverage: &Coverage<'_>) -> bool {
        self.touched != self.saved && self.touched.gaps(coverage).len() > self.saved.gaps(coverage).len()
    }

    /// A write that fails is repeated, and the probes report the disk.
    fn save(&mut self) {
        if self.touched != self.saved && self.touched.save(self.node.copy.path()).is_ok() {
            self.saved = self.touched.clone();
        }
    }

    fn publish(&self) {
        let coverage = self.node.coverage();
        let is_blind = !matches!(coverage.service, Service::Compose(_)) && Dpkg::of_this_machine().is_none();

        self.section.publish(Observations {
            findings: coverage
                .undecided()
                .map(|subject| gaps::of_undecided(subject, Path::is_file))
                .collect(),
            gaps: Vec::from_iter(is_blind.then_some(Gap::Unknown(BlindSpot::Packages))),
            own_packages: self.own_packages.names.iter().cloned().collect(),
            touched: Some(Arc::new(self.touched.clone())),
            accounts: self.accounts.clone(),
            daemons: self.daemons.clone(),
            ..Observations::default()
        });
    }

    fn log_new_findings(&mut self, coverage: &Coverage<'_>) {
        let findings = self.node.findings(&self.node.board.read(), coverage);
        for finding in findings.iter().filter(|finding| !self.logged.contains(finding)) {
            tracing::warn!("{}", finding.text);
        }
        self.logged = findings;
    }
}

/// Tells the [`Recorder`] of a use. It blocks while that is behind, and does nothing once the runner is ending.
pub(crate) fn tell(node: &Node, used: Use) {
    let _ = node.uses.blocking_send(used);
}

/// Returns when `status` shows all that the [`Recorder`] has been told so far.
pub(crate) async fn until_recorded(node: &Node) {
    let (barrier, passed) = oneshot::channel();
    if node.uses.send(Use::Barrier(barrier)).await.is_ok() {
        let _ = passed.await;
    }
}
