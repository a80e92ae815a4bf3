//! Where tasks publish what they have found, and `status` reads it.
//!
//! Each task has a [`Section`] of its own, which no other can change. It ends with the task, so nothing that was found
//! during a term or a run of the service has to be cleared afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use service_needs::gaps::Gap;
use service_needs::{Finding, Hazard, Touched, Use};
use tokio::sync::oneshot;

/// What a task says to the one that records what the service uses.
pub(crate) enum Told {
    Use(Use),
    /// It is dropped when all uses before it have been published.
    Barrier(oneshot::Sender<()>),
}

/// What one task has found, or all of them together.
#[derive(Clone, Default)]
pub(crate) struct Observations {
    /// Each makes a check of `status` fail.
    pub(crate) findings: Vec<Finding>,
    /// Each is a finding until the owner has settled it.
    pub(crate) gaps: Vec<Gap>,
    /// Each is a finding unless a setting accepts it.
    pub(crate) hazards: Vec<Hazard>,
    /// What does not work on this machine.
    pub(crate) problems: Vec<String>,
    /// What is worth knowing, although a failover would work.
    pub(crate) warnings: Vec<String>,
    /// The first look at this run of the service is not over, so the absence of findings means nothing yet.
    pub(crate) is_incomplete: bool,
    /// Why the service could not start here.
    pub(crate) obstacles: Vec<String>,
    /// The service's addresses at which another program listens.
    pub(crate) taken_addresses: Vec<String>,
    /// The ids that own the files of units, each with its name on this machine.
    pub(crate) owners: Vec<(u32, Option<String>)>,
    /// The addresses of the machines with which the last exchanges of reports have failed.
    pub(crate) unreached: Vec<String>,
    /// Why this machine cannot be reached on the subnet of a floating address.
    pub(crate) uplink_troubles: Vec<String>,
    /// Why the primary has failed to add a floating address, or to announce it.
    pub(crate) address_troubles: Vec<String>,
    /// Why `on-takeover` has not succeeded yet.
    pub(crate) takeover_troubles: Vec<String>,
    /// What the service has used on this machine outside the mirror.
    pub(crate) touched: Option<Arc<Touched>>,
}

impl Observations {
    pub(crate) fn of_problems(problems: impl IntoIterator<Item = String>) -> Self {
        Self { problems: problems.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn of_gaps(gaps: impl IntoIterator<Item = Gap>) -> Self {
        Self { gaps: gaps.into_iter().collect(), ..Self::default() }
    }

    pub(crate) fn incomplete() -> Self {
        Self { is_incomplete: true, ..Self::default() }
    }

    fn add(&mut self, more: Self) {
        self.findings.extend(more.findings);
        self.gaps.extend(more.gaps);
        self.hazards.extend(more.hazards);
        self.problems.extend(more.problems);
        self.warnings.extend(more.warnings);
        self.is_incomplete |= more.is_incomplete;
        self.obstacles.extend(more.obstacles);
        self.taken_addresses.extend(more.taken_addresses);
        self.owners.extend(more.owners);
        self.unreached.extend(more.unreached);
        self.uplink_troubles.extend(more.uplink_troubles);
        self.address_troubles.extend(more.address_troubles);
        self.takeover_troubles.extend(more.takeover_troubles);
        self.touched = self.touched.take().or(more.touched);
    }

    /// Findings and gaps are logged elsewhere, since the owner may have settled them.
    fn log_lines(&self) -> Vec<String> {
        let mut lines = [&self.problems[..], &self.warnings].concat();
        lines.extend(
            self.obstacles.iter().map(|why| format!("the service could not start here, because {why}")),
        );

        let troubles = self.uplink_troubles.iter().chain(&self.address_troubles);
        lines.extend(troubles.map(|trouble| format!("on this machine, {trouble}")));
        lines
    }
}

#[derive(Default)]
struct Sections {
    next_number: u64,
    by_number: BTreeMap<u64, Observations>,
}

#[derive(Clone, Default)]
pub(crate) struct Board(Arc<Mutex<Sections>>);

impl Board {
    pub(crate) fn section(&self) -> Section {
        let mut sections = self.0.lock();
        sections.next_number += 1;
        Section { board: self.clone(), number: sections.next_number }
    }

    /// The older sections come first.
    pub(crate) fn read(&self) -> Observations {
        let mut all = Observations::default();
        for section in self.0.lock().by_number.values() {
            all.add(section.clone());
        }
        all
    }
}

pub(crate) struct Section {
    board: Board,
    number: u64,
}

impl Section {
    /// Replaces what this section had, and logs what is new.
    pub(crate) fn publish(&self, observations: Observations) {
        let lines = observations.log_lines();
        let earlier = self.board.0.lock().by_number.insert(self.number, observations);

        let logged = earlier.map(|earlier| earlier.log_lines()).unwrap_or_default();
        for line in lines.iter().filter(|line| !logged.contains(line)) {
            tracing::warn!("{line}");
        }
    }
}

impl Drop for Section {
    fn drop(&mut self) {
        self.board.0.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_changes_only_its_own_observations_and_takes_them_along() {
        let board = Board::default();
        let first = board.section();
        let second = board.section();
        let problem = |text: &str| Observations::of_problems([text.to_owned()]);

        second.publish(problem("second"));
        first.publish(problem("outdated"));
        first.publish(problem("first"));
        assert_eq!(board.read().problems, ["first", "second"]);

        drop(first);
        assert_eq!(board.read().problems, ["second"]);
    }
}
