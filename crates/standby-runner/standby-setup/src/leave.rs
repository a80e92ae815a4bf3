//! `leave`: takes this machine out of its group. The last one gets the data, and runs the service as before.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::home::{Home, Role, remove_tree};
use crate::linux::LocalDisk;
use crate::restore::Restore;
use crate::runner::{Machine, Status};
use crate::settings::Settings;
use crate::store::{self, Member, retry};
use crate::terminal::{confirm, say, spinner};
use crate::{switch, units};

/// Exists from the moment at which the runner is to stop. The store cannot be asked again after a crash, since this
/// machine's member may be gone by then.
const DEPARTURE: &str = "departure.json";
/// How long the group gets to finish a failover or a short catch-up before `leave` refuses.
const WAIT_FOR_GROUP: Duration = Duration::from_secs(20);
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// What happens to the service on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Outcome {
    /// It has never run under the runner here: this is a witness, or the founder of a group that is not complete.
    Untouched,
    /// Other machines go on with it, so it must stay stopped here.
    Retired,
    /// This machine is the last.
    Restored,
}

/// The steps of a departure, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Step {
    StopRunner,
    SetOriginalAside,
    PutDataBack,
    ReleaseService,
    LeaveStore,
    RemoveFiles,
}

#[derive(Debug, Serialize, Deserialize)]
struct Departure {
    outcome: Outcome,
    next: Step,
    /// The other machines that have a member of the store.
    other_seats: Vec<IpAddr>,
    /// Where the last machine's own files go.
    aside: PathBuf,
}

/// Asks, and undoes `setup` or `join` on this machine.
///
/// # Errors
/// If the group needs this machine, or a step has failed. This can be repeated.
pub async fn leave(name: &str, is_confirmed: bool) -> anyhow::Result<()> {
    let (home, settings) = Home::existing(name)?;
    let _only_installer = home.lock()?;
    let leaving = Leaving { home, settings };

    let Departure { outcome, aside, .. } = match leaving.run(is_confirmed).await {
        Err(error) if leaving.can_turn_back().await => {
            leaving.turn_back().with_context(|| format!("{error:#}; and the runner does not start again"))?;
            return Err(error.context("this machine stays in the group, and its runner runs again"));
        }
        departure => departure?,
    };

    say(match outcome {
        Outcome::Untouched => format!("This machine has left {name}."),
        Outcome::Retired => {
            format!("This machine has left {name}. The service stays stopped here, also after a boot.")
        }
        Outcome::Restored => format!(
            "The group {name} has ended, and the service runs here on its latest data.\n\
             This machine's files from before the group are in {}, which you can delete.",
            aside.display()
        ),
    });
    Ok(())
}

struct Leaving {
    home: Home,
    settings: Settings,
}

impl Leaving {
    fn ip(&self) -> IpAddr {
        self.settings.addresses().ip()
    }

    fn member(&self) -> Option<Member<'_>> {
        store::is_managed(&self.home, &self.settings)
            .then(|| Member { home: &self.home, addresses: self.settings.addresses() })
    }

    fn restore<'a>(&'a self, aside: &'a std::path::Path) -> Restore<'a> {
        Restore {
            disk: &LocalDisk,
            directories: self.settings.directories(),
            data: self.settings.state_dir().join("data"),
            aside,
        }
    }

    async fn run(&self, is_confirmed: bool) -> anyhow::Result<Departure> {
        let departure = match self.home.read_json(DEPARTURE) {
            Some(interrupted) if !self.may_be_outdated(&interrupted).await => interrupted,
            _ => self.prepare(is_confirmed).await?,
        };
        self.depart(departure).await
    }

    /// Other machines may have left or joined since it was decided.
    async fn may_be_outdated(&self, departure: &Departure) -> bool {
        let Some(status) = self.status_while_listed(departure).await else { return false };
        departure.outcome != Outcome::Restored || status.machines.len() > 1
    }

    async fn can_turn_back(&self) -> bool {
        let Some(departure) = self.home.read_json(DEPARTURE) else { return false };
        self.status_while_listed(&departure).await.is_some()
    }

    /// The group's status, if the departure has moved no data yet and the group may still count on this machine.
    async fn status_while_listed(&self, departure: &Departure) -> Option<Status> {
        if departure.next != Step::StopRunner {
            return None;
        }
        self.home.status().await.ok().filter(|status| status.machine(self.ip()).is_some())
    }

    /// Clients may be waiting for this machine.
    fn turn_back(&self) -> anyhow::Result<()> {
        self.home.start_runner()?;
        remove_tree(&self.home.file(DEPARTURE))
    }

    /// Decides, asks, and lets the group do without this machine.
    async fn prepare(&self, is_confirmed: bool) -> anyhow::Result<Departure> {
        let is_founder = self.home.role() == Some(Role::Founder);
        ensure!(
            !(is_founder && switch::has_begun(&self.home)),
            "the service is being moved under the runner: try again in a moment"
        );

        let (outcome, status) = self.find_outcome().await?;
        if outcome == Outcome::Restored {
            self.restore(&self.settings.state_dir().with_added_extension("before")).check()?;
        }

        let name = &self.home.name;
        say(match outcome {
            Outcome::Untouched => format!("This machine leaves {name}. Its own services are not touched."),
            Outcome::Retired => {
                format!("This machine leaves {name}, and deletes its copy. The service goes on without it.")
            }
            Outcome::Restored => format!(
                "This is the last machine of {name}. The service is stopped, gets its latest data back, and starts on its own."
            ),
        });
        confirm(is_confirmed)?;

        units::remove(&self.home.invite_unit())?;
        ensure!(self.home.role() != Some(Role::Founder) || !switch::has_begun(&self.home), {
            self.home.start_invitations()?;
            "the service is being moved under the runner: try again in a moment"
        });
        if outcome == Outcome::Retired && status.exists == Some(true) {
            self.hand_over(&status).await?;
        }

        let mut other_seats = match self.member() {
            Some(member) if status.exists.is_some() => retry(async || member.machines().await).await?,
            _ => Vec::new(),
        };
        other_seats.retain(|ip| *ip != self.ip());

        let unused = |path: &PathBuf| !path.exists();
        let mut asides =
            (1..).map(|number| self.settings.state_dir().with_added_extension(format!("before-{number}")));
        Ok(Departure {
            outcome,
            next: Step::StopRunner,
            other_seats,
            aside: asides.find(unused).unwrap_or_default(),
        })
    }

    /// Returns the outcome, and the status from which it follows.
    async fn find_outcome(&self) -> anyhow::Result<(Outcome, Status)> {
        let _progress = spinner("checking that the group can do without this machine");
        let has_copy = self.settings.has_copy();
        let began = Instant::now();

        loop {
            // A `setup` or `join` that has failed halfway may have no working store, and has no data to lose.
            let status = match self.home.status().await {
                Err(_) if !has_copy => Status::default(),
                status => status?,
            };
            match decide(self.home.role(), has_copy, &status, self.ip()) {
                Err(_) if began.elapsed() < WAIT_FOR_GROUP => tokio::time::sleep(ASK_AGAIN).await,
                outcome => return Ok((outcome?, status)),
            }
        }
    }

    /// Responses must not wait for more machines than are left.
    async fn lower_min_copies(&self, status: &Status) -> anyhow::Result<()> {
        let stays =
            |machine: &&Machine| machine.in_sync && machine.responds() && machine.ip() != Some(self.ip());
        let remaining = status.machines.iter().filter(stays).count();

        if (1..status.min_copies).contains(&remaining) {
            self.home.call(&["min-copies", &remaining.to_string()]).await?;
            say(format!("min-copies is lowered to {remaining}, since no more machines will have the data."));
        }
        Ok(())
    }

    async fn hand_over(&self, status: &Status) -> anyhow::Result<()> {
        retry(async || self.lower_min_copies(status).await).await?;

        // Just after another machine has left, the store elects a leader, and no standby is ready for a moment.
        let switch_over = async || {
            let status = self.home.status().await?;
            let is_primary = status.machine(self.ip()).is_some_and(|own| own.role == "primary");
            if is_primary { self.home.call(&["switchover"]).await } else { Ok(()) }
        };
        let _progress = spinner("handing the service over");
        retry(switch_over).await
    }

    async fn depart(&self, mut departure: Departure) -> anyhow::Result<Departure> {
        let _progress = spinner("leaving");
        let steps = [
            Step::StopRunner,
            Step::SetOriginalAside,
            Step::PutDataBack,
            Step::ReleaseService,
            Step::LeaveStore,
            Step::RemoveFiles,
        ];

        let first = departure.next;
        for step in steps.into_iter().filter(|step| *step >= first) {
            departure.next = step;
            self.home.write_json(DEPARTURE, &departure)?;
            self.take(step, &departure).await.context("`leave` is not complete, and can be run again")?;
        }
        Ok(departure)
    }

    async fn take(&self, step: Step, departure: &Departure) -> anyhow::Result<()> {
        let Self { home, settings } = self;
        let restore = self.restore(&departure.aside);

        match (step, departure.outcome) {
            (Step::StopRunner, outcome) => self.stop_runner(outcome).await,
            (Step::SetOriginalAside, Outcome::Restored) => restore.set_originals_aside(),
            (Step::PutDataBack, Outcome::Restored) => restore.put_data_back().map(drop),
            (Step::ReleaseService, Outcome::Restored) => settings.plan()?.resume_alone(),
            (Step::ReleaseService, Outcome::Retired) => settings.plan()?.retire(),
            (Step::SetOriginalAside | Step::PutDataBack | Step::ReleaseService, _) => Ok(()),
            (Step::LeaveStore, _) => match self.member() {
                Some(member) => member.resign(&departure.other_seats).await,
                None => Ok(()),
            },
            (Step::RemoveFiles, _) => {
                self.member().map_or(Ok(()), |member| member.remove())?;
                remove_tree(settings.state_dir())?;
                home.remove()
            }
        }
    }

    async fn stop_runner(&self, outcome: Outcome) -> anyhow::Result<()> {
        units::remove(&self.home.runner_unit())?;

        if outcome == Outcome::Restored {
            return Ok(());
        }

        // This is refused for as long as the group counts on this copy, which is deleted afterwards.
        let forget = async || {
            let status = self.home.status().await.unwrap_or_default();
            ensure!(status.exists.is_some() || !self.settings.has_copy(), "{}", status.advice);
            let Some(own) = status.machine(self.ip()) else { return Ok(()) };

            let removed = self.home.call(&["remove", &own.address]).await;
            if removed.is_err() {
                // Another machine may be leaving at the same time.
                self.lower_min_copies(&status).await?;
            }
            removed
        };
        retry(forget).await
    }
}

/// `has_copy` is whether this machine's state directory has any files of the service.
fn decide(role: Option<Role>, has_copy: bool, status: &Status, ip: IpAddr) -> anyhow::Result<Outcome> {
    if role != Some(Role::Member) {
        return Ok(Outcome::Untouched);
    }
    match (status.exists, has_copy) {
        (Some(true), _) => {}
        (_, false) => return Ok(Outcome::Retired),
        (_, true) => bail!(
            "cannot tell whether another machine has the data, so nothing was changed: {}",
            status.advice
        ),
    }

    let others: Vec<_> = status.machines.iter().filter(|machine| machine.ip() != Some(ip)).collect();
    if others.iter().any(|machine| machine.in_sync && machine.responds() && machine.obstacle.is_none()) {
        return Ok(Outcome::Retired);
    }
    if let Some(other) = others.first() {
        let address = &other.address;
        bail!(
            "no other machine could take the service over: repair {address}, or run `standby-runner remove {address}` if it is gone for good"
        );
    }

    let is_current = status.machine(ip).is_some_and(|own| own.in_sync);
    ensure!(
        is_current,
        "this machine may not have the latest data, so nothing was changed: {}",
        status.advice
    );
    Ok(Outcome::Restored)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each machine, the first being this one: `y` if it is in sync.
    fn decided(exists: Option<bool>, has_copy: bool, in_sync: &str) -> Option<Outcome> {
        let machine = |(index, letter): (usize, char)| Machine {
            address: format!("10.0.0.{}:7160", index + 1),
            role: "standby".into(),
            in_sync: letter == 'y',
            refill: None,
            obstacle: None,
        };
        let status = Status {
            exists,
            machines: in_sync.chars().enumerate().map(machine).collect(),
            ..Status::default()
        };
        decide(Some(Role::Member), has_copy, &status, "10.0.0.1".parse().unwrap()).ok()
    }

    #[test]
    fn a_copy_is_given_up_only_if_another_is_known_to_be_current() {
        assert_eq!(decided(Some(true), true, "yny"), Some(Outcome::Retired));
        assert_eq!(decided(Some(true), true, "y"), Some(Outcome::Restored));
        assert_eq!(decided(None, false, ""), Some(Outcome::Retired));

        for (exists, in_sync) in [(Some(true), "ynn"), (Some(true), "n"), (Some(false), ""), (None, "")] {
            assert_eq!(decided(exists, true, in_sync), None, "{exists:?} {in_sync}");
        }
    }
}
