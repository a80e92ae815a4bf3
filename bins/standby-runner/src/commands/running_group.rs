//! The real record and runners behind [`RunningGroup`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use serde::de::DeserializeOwned;
use service_needs::{Account, AccountKind, Errand, FileCopy};
use standby::{Accepted, Amendments, Item, Supply};
use standby_setup::{Examination, Machines, RunningGroup, spinner};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use super::group::{Group, Survey, call_machine};
use crate::peer::{Peer, Purpose, Stream};
use crate::protocol::{Call, Details, ServiceState};

/// The primary writes the record too, so a write may have to be repeated.
const WRITE_ATTEMPTS: usize = 5;
/// A runner reads the record every second.
const LONGEST_READ: Duration = Duration::from_secs(15);
const LONGEST_RESTARTS: Duration = Duration::from_secs(300);
const LONGEST_END_OF_LOAN: Duration = Duration::from_secs(30);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Its calls wait for the runtime, so they must not be made in one of its tasks.
pub(super) struct Runners {
    runtime: Handle,
    group: Group,
    /// The machines on which the service had failed before this command began.
    failed_before: BTreeSet<String>,
    /// The open call to each machine that has a file on loan.
    loans: Vec<(Peer, Stream)>,
}

impl Runners {
    pub(super) async fn of(group: Group) -> anyhow::Result<Self> {
        let survey = group.survey().await;
        let failed = survey.answering().filter(|machine| failure_of(machine).is_some());
        let failed_before = failed.map(|machine| machine.address.clone()).collect();
        Ok(Self { runtime: Handle::current(), group, failed_before, loans: Vec::new() })
    }

    fn survey(&mut self) -> anyhow::Result<Survey> {
        self.runtime.block_on(survey_anew(&mut self.group))
    }

    fn call<T: DeserializeOwned>(&self, address: &str, call: &Call) -> anyhow::Result<T> {
        Ok(self.runtime.block_on(call_machine(&self.group.keys, address, call))?)
    }
}

impl RunningGroup for Runners {
    fn machines(&mut self) -> anyhow::Result<Machines> {
        let survey = self.survey()?;
        let primary = survey.primary().context("the group has no primary: see `standby-runner status`")?;
        let standbys = survey.answering().filter(|machine| !survey.is_primary(machine));
        let absent = survey.machines.iter().filter(|(_, answer)| answer.is_err());

        Ok(Machines {
            primary: primary.address.clone(),
            standbys: standbys.map(|machine| machine.address.clone()).collect(),
            absent: absent.map(|(address, _)| address.clone()).collect(),
            service_works: works(primary),
        })
    }

    fn amendments(&mut self) -> anyhow::Result<Amendments> {
        let survey = self.survey()?;
        Ok(newest_accepted(&self.group, &survey)?.amendments)
    }

    fn amend(&mut self, change: &dyn Fn(&mut Amendments)) -> anyhow::Result<()> {
        self.runtime.block_on(amend(&mut self.group, change))
    }

    fn examine(&mut self, machine: &str, wanted: &Amendments, bytes: u64) -> anyhow::Result<Examination> {
        let _progress = spinner(&format!("examining {machine}"));
        self.call(machine, &Call::Examine { wanted: wanted.clone(), bytes })
    }

    fn mirrored(&mut self) -> anyhow::Result<Vec<PathBuf>> {
        let primary = self.machines()?.primary;
        self.call(&primary, &Call::Mirrored)
    }

    fn adopt(&mut self, primary: &str, directory: &Path) -> anyhow::Result<()> {
        self.call(primary, &Call::Adopt(directory.to_owned()))
    }

    fn release(&mut self, primary: &str, directory: &Path) -> anyhow::Result<Option<PathBuf>> {
        self.call(primary, &Call::Release(directory.to_owned()))
    }

    fn plan_supplies(&mut self, machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
        let survey = self.survey()?;
        let accounts = supplies.iter().filter_map(|supply| account_of(&survey, supply)).cloned().collect();
        self.call(machine, &Call::PlanAccounts(accounts))
    }

    fn supply(&mut self, machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>> {
        self.call(machine, &Call::TakeSupplies(supplies.clone()))
    }

    fn run_errand(&mut self, machine: &str, errand: &Errand) -> anyhow::Result<()> {
        self.call(machine, &Call::RunErrand(errand.clone()))
    }

    fn lend_file(&mut self, machine: &str, file: &Path, copy: &FileCopy) -> anyhow::Result<Option<PathBuf>> {
        self.runtime.block_on(async {
            let peer = Peer::connect(&self.group.keys, machine, Purpose::Calls).await?;
            let (kept, stream) =
                peer.call(&Call::FetchFile { path: file.to_owned(), copy: copy.clone() }).await?;
            self.loans.push((peer, stream));
            Ok(kept)
        })
    }

    fn keep_lent_files(&mut self) -> anyhow::Result<()> {
        while let Some(loan) = self.loans.pop() {
            self.runtime.block_on(end_loan(loan, true)).context("a standby has not kept its file")?;
        }
        Ok(())
    }

    fn return_lent_files(&mut self) {
        while let Some(loan) = self.loans.pop() {
            // A standby that has lost the connection puts its file back too.
            let _ = self.runtime.block_on(end_loan(loan, false));
        }
    }

    fn give_unit_back(&mut self, machine: &str, unit: &str, starts: bool) -> anyhow::Result<()> {
        self.call(machine, &Call::GiveUnitBack { unit: unit.to_owned(), starts })
    }

    fn until_applied(&mut self, must_work: bool) -> anyhow::Result<()> {
        let _progress = spinner("waiting for the service");
        let new_failure = |survey: &Survey| {
            let mut machines =
                survey.answering().filter(|machine| !self.failed_before.contains(&machine.address));
            machines.find_map(|machine| Some(format!("on {}, {}", machine.address, failure_of(machine)?)))
        };
        let is_over = |survey: &Survey| {
            let is_back =
                survey.primary().is_some_and(|primary| works(primary) || failure_of(primary).is_some());
            let is_applied = is_back && !survey.answering().any(|machine| machine.service.awaits_restart);
            is_applied || must_work && new_failure(survey).is_some()
        };

        let survey = self.runtime.block_on(wait_for(&mut self.group, LONGEST_RESTARTS, is_over))?;
        let survey = survey.context("the service has not come back in time: see `standby-runner status`")?;
        match new_failure(&survey) {
            Some(failure) if must_work => bail!(failure),
            _ => Ok(()),
        }
    }
}

/// `None` if the supply is no account.
fn account_of<'a>(survey: &'a Survey, supply: &Supply) -> Option<&'a Account> {
    let wanted = match &supply.item {
        Item::User(name) => (AccountKind::User, name),
        Item::Group(name) => (AccountKind::Group, name),
        Item::Directory(_) | Item::Image(_) => return None,
    };

    let source = survey.answering().find(|machine| machine.address == supply.source)?;
    source.service.needs.accounts.all.iter().find(|account| (account.kind, &account.name) == wanted)
}

/// A service that its operator has stopped is not waited for.
fn works(primary: &Details) -> bool {
    matches!(primary.service.state, ServiceState::Working | ServiceState::Paused)
        || !primary.service.stopped_units.is_empty()
}

/// Why the service has last failed on this machine, or its runner has started without the amendments.
fn failure_of(machine: &Details) -> Option<&String> {
    let service = &machine.service;
    service.failure.as_ref().or(service.amendments_failure.as_ref())
}

async fn end_loan((_peer, mut stream): (Peer, Stream), is_kept: bool) -> anyhow::Result<()> {
    stream.sender.json(&is_kept).await?;
    Ok(timeout(LONGEST_END_OF_LOAN, stream.receiver.answer()).await??)
}

async fn survey_anew(group: &mut Group) -> anyhow::Result<Survey> {
    group.record = group.store.existing().await?;
    Ok(group.survey().await)
}

/// The newest amendments that the store can prove, or that a runner has accepted. Signing whatever the store has would
/// make a forgery genuine.
fn newest_accepted(group: &Group, survey: &Survey) -> anyhow::Result<Accepted> {
    let of_runners = survey.answering().map(|machine| machine.service.accepted.clone());
    let known = of_runners.chain(Accepted::of_stored(&group.record, &group.keys));

    // Before the first signature, a new machine and one that was upgraded have the same revision.
    let newest =
        known.max_by_key(|accepted| (accepted.revision, accepted.amendments == group.record.amendments));
    newest.or_else(|| group.record.amendments.is_empty().then(Accepted::default)).context(
        "the record is not signed with this secret, and no runner responds that could vouch for it: start one",
    )
}

/// Returns when every machine that reaches the store has accepted the change.
async fn amend(group: &mut Group, change: &dyn Fn(&mut Amendments)) -> anyhow::Result<()> {
    for _ in 0..WRITE_ATTEMPTS {
        let survey = survey_anew(group).await?;
        let mut next = newest_accepted(group, &survey)?;
        next.revision += 1;
        change(&mut next.amendments);

        if !group.store.change(&next.signed_into(&group.record, &group.keys)).await? {
            continue;
        }

        let has_accepted =
            |machine: &Details| !machine.reaches_store || machine.service.accepted.revision >= next.revision;
        let accepted = wait_for(group, LONGEST_READ, |survey| survey.answering().all(has_accepted)).await?;
        ensure!(accepted.is_some(), "a runner has not accepted the change: see `standby-runner status`");
        return Ok(());
    }
    bail!("the group keeps changing: try again")
}

/// `None` if the time is up.
async fn wait_for(
    group: &mut Group,
    longest: Duration,
    is_done: impl Fn(&Survey) -> bool,
) -> anyhow::Result<Option<Survey>> {
    let end = Instant::now() + longest;
    while Instant::now() < end {
        let survey = survey_anew(group).await?;
        if is_done(&survey) {
            return Ok(Some(survey));
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(None)
}
