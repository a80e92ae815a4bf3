//! `leave`: takes this machine out of its group. The last one gets the data, and runs the service as before.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use standby::status::{Activity, Status};

use crate::commands::departure::{
    Departure, Outcome, Step, check_quorum_without, decide, is_copy_redundant, successors,
};
use crate::commands::{backup_machine, dismiss};
use crate::data::restore::{Method, Restore};
use crate::data::state_dir::StateDir;
use crate::group_files::phase::{DEPARTURE, Phase, Switch};
use crate::group_files::store::Member;
use crate::group_files::{GroupFiles, ROLE, unless_damaged};
use crate::host::Host;
use crate::host::terminal::spinner;
use crate::settings::Settings;

/// How long the group gets to finish a failover or a short catch-up before `leave` refuses.
const WAIT_FOR_GROUP: Duration = Duration::from_secs(20);
const WAY_OUT: &str = "`standby-runner leave --force` takes this machine out in any case, and keeps its copy";

/// Asks, and undoes `setup` or `join` on this machine. If it is forced, it needs neither the store nor another machine.
///
/// # Errors
/// If the group needs this machine, or a step has failed. This can be repeated.
pub fn leave(host: &Host, name: &str, is_forced: bool) -> anyhow::Result<()> {
    if backup_machine::is_only_backup(&GroupFiles::new(host, name)?)? {
        return backup_machine::leave_as_backup(host, name);
    }

    let (group_files, settings) = GroupFiles::existing(host, name)?;
    let _only_installer = group_files.lock()?;
    let leaving = Leaving { host, group_files, settings };

    let departure = if is_forced { leaving.by_force()? } else { leaving.in_agreement()? };
    leaving.report(&departure)
}

fn with_way_out(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{}; {WAY_OUT}", format!("{error:#}").trim_end_matches('.'))
}

struct Leaving<'a> {
    host: &'a Host,
    group_files: GroupFiles,
    settings: Settings,
}

impl Leaving<'_> {
    fn ip(&self) -> IpAddr {
        self.settings.addresses().ip()
    }

    fn member(&self) -> Option<Member<'_>> {
        Member::of(&self.group_files, &self.settings)
    }

    fn state_dir(&self) -> StateDir<'_> {
        StateDir::of(self.host, &self.settings)
    }

    fn restore<'a>(&'a self, aside: &'a Path) -> Restore<'a> {
        Restore {
            disk: self.group_files.disk(),
            directories: self.settings.directories(),
            data: self.state_dir().data(),
            aside,
            method: Method::Link,
        }
    }

    fn new_departure(&self, outcome: Outcome) -> anyhow::Result<Departure> {
        Ok(Departure {
            outcome,
            next: Step::StopRunner,
            other_seats: Vec::new(),
            aside: self.state_dir().unused_sibling("before")?,
            is_forced: false,
            redundant: Vec::new(),
        })
    }

    fn confirm(&self) -> anyhow::Result<()> {
        if dismiss::is_pending(&self.group_files)? {
            self.host.say(
                "It will no longer stop the machines that `recover` has left behind. If they boot, run \
                 `standby-runner leave --force` on them before clients reach them.",
            );
        }
        self.host.operator.confirm()
    }

    fn by_force(&self) -> anyhow::Result<Departure> {
        let name = &self.group_files.name;
        self.host.say(format!("This machine leaves {name}, without asking or telling the other machines."));
        self.host.say(match self.forced_departure()?.outcome {
            Outcome::Untouched => "Its own services are not touched.",
            Outcome::Restored => {
                "The service starts here on its own directories, which have its latest data."
            }
            Outcome::Retired => {
                "Its copy is kept, and the service stays stopped here. To run the service on this copy, use \
                 `standby-runner recover` instead."
            }
        });
        self.confirm()?;

        // Until now, a switch could go on.
        self.group_files.remove_unit(&self.group_files.invite_unit())?;
        self.depart(Departure { is_forced: true, ..self.forced_departure()? })
    }

    /// If a note is damaged, this takes the course that is safe for any machine.
    fn forced_departure(&self) -> anyhow::Result<Departure> {
        if let Some(interrupted) = unless_damaged(self.interrupted_departure())?.flatten()
            && interrupted.has_restored_data()
        {
            return Ok(interrupted);
        }

        match self.group_files.phase_despite_damage()?.before_leaving() {
            // The switch may have stopped the service, and its own directories have the data.
            Phase::Switching(Switch::CreateGroup | Switch::ReleaseService) => {
                Ok(Departure { next: Step::ReleaseService, ..self.new_departure(Outcome::Restored)? })
            }
            Phase::Founding | Phase::PutBack | Phase::Witness => self.new_departure(Outcome::Untouched),
            Phase::Switching(Switch::FirstStart | Switch::AwaitCopies | Switch::PutDataBack)
            | Phase::Restoring
            | Phase::Member
            | Phase::Recovering
            | Phase::Leaving(_) => self.new_departure(Outcome::Retired),
        }
    }

    fn in_agreement(&self) -> anyhow::Result<Departure> {
        let departure = match self.interrupted_departure()? {
            Some(interrupted) if !self.may_be_outdated(&interrupted) => Ok(interrupted),
            _ => self.prepare(),
        };

        match departure.and_then(|departure| self.depart(departure)) {
            Err(error) if self.can_turn_back() => {
                self.turn_back()
                    .with_context(|| format!("{error:#}; and the runner does not start again"))?;
                Err(error.context("this machine stays in the group, and its runner runs again"))
            }
            result => result,
        }
    }

    /// A note says nothing about a machine whose runner runs: it has not begun, or someone has started that again.
    fn interrupted_departure(&self) -> anyhow::Result<Option<Departure>> {
        let noted = self.group_files.read_json(DEPARTURE)?;
        Ok(noted.filter(|_| !self.group_files.is_active(&self.group_files.runner_unit())))
    }

    /// Other machines may have left or joined since it was decided.
    fn may_be_outdated(&self, departure: &Departure) -> bool {
        let Some(status) = self.status_while_listed(departure) else { return false };
        departure.outcome != Outcome::Restored || status.machines.len() > 1
    }

    fn can_turn_back(&self) -> bool {
        matches!(self.group_files.read_json(DEPARTURE), Ok(Some(departure)) if self.status_while_listed(&departure).is_some())
    }

    /// The group's status, if the departure has moved no data yet and the group may still count on this machine.
    fn status_while_listed(&self, departure: &Departure) -> Option<Status> {
        if departure.next != Step::StopRunner || departure.is_forced {
            return None;
        }
        Some(self.group_files.status()).filter(|status| status.machine(self.ip()).is_some())
    }

    /// Clients may be waiting for this machine.
    fn turn_back(&self) -> anyhow::Result<()> {
        self.group_files.start_runner()?;
        self.group_files.delete(&[DEPARTURE])
    }

    /// Decides, asks, and lets the group do without this machine.
    fn prepare(&self) -> anyhow::Result<Departure> {
        self.check_no_switch()?;
        let (outcome, status) = self.find_outcome().map_err(with_way_out)?;

        let mut departure = self.new_departure(outcome)?;
        // A `setup` or `join` that has failed halfway may have no working store, and has no data to lose.
        departure.is_forced = status.exists.is_none();
        if outcome == Outcome::Restored {
            self.restore(&departure.aside).check().context("nothing was changed")?;
        }

        self.show_plan(outcome, &status)?;
        self.confirm()?;

        // The question may have been open for long.
        let (outcome_now, status) = self.find_outcome().map_err(with_way_out)?;
        ensure!(outcome_now == outcome, "the group has changed meanwhile: run `standby-runner leave` again");
        departure.redundant.extend(is_copy_redundant(&status, self.ip()).then(|| self.state_dir().data()));

        self.group_files.remove_unit(&self.group_files.invite_unit())?;
        self.check_no_switch()?;
        if outcome == Outcome::Retired && status.exists == Some(true) {
            self.hand_over(&status).map_err(with_way_out)?;
        }
        if let Some(member) = self.member().filter(|_| !departure.is_forced) {
            departure.other_seats =
                self.host.retry(|| member.other_seats(&self.settings)).map_err(with_way_out)?;
        }
        Ok(departure)
    }

    /// A switch that has begun must go on, since it may have stopped the service.
    fn check_no_switch(&self) -> anyhow::Result<()> {
        let phase = self.group_files.phase()?.before_leaving();
        if matches!(phase, Phase::Switching(Switch::CreateGroup | Switch::ReleaseService)) {
            self.group_files.start_invitations()?;
            bail!("the service is being moved under the runner: try again in a moment; {WAY_OUT}");
        }
        Ok(())
    }

    /// Returns the outcome, and the status from which it follows.
    fn find_outcome(&self) -> anyhow::Result<(Outcome, Status)> {
        let _progress = spinner("checking that the group can do without this machine");
        let role = self.group_files.phase()?.role();
        let has_copy = self.state_dir().has_copy()?;

        self.host.retry_for(WAIT_FOR_GROUP, || {
            let status = self.group_files.status();
            let outcome = decide(role, has_copy, &status, self.ip())?;
            if let Some(members) = status.store_members.as_ref().filter(|_| self.member().is_some()) {
                check_quorum_without(members, self.ip())?;
            }
            Ok((outcome, status))
        })
    }

    fn show_plan(&self, outcome: Outcome, status: &Status) -> anyhow::Result<()> {
        let name = &self.group_files.name;
        let copy = match (self.state_dir().has_copy()?, is_copy_redundant(status, self.ip())) {
            (false, _) => "",
            (true, true) => ", and deletes its copy",
            (true, false) => ", and keeps its copy aside, which may differ from the others",
        };

        self.host.say_lines(match outcome {
            Outcome::Untouched => format!("This machine leaves {name}. Its own services are not touched."),
            Outcome::Retired => format!(
                "This machine leaves {name}{copy}. The service goes on without it.\n\
                 If the service runs here, it is first restarted on another machine."
            ),
            Outcome::Restored => format!(
                "This is the last machine of {name}. The service is stopped, gets its latest data back, and starts on its own."
            ),
        });
        Ok(())
    }

    /// Responses must not wait for more machines than are left.
    fn lower_min_copies(&self, status: &Status) -> anyhow::Result<()> {
        let remaining = successors(status, self.ip()).count();

        if remaining > 0 && Some(remaining) < status.min_copies {
            self.group_files.call(&["min-copies", &remaining.to_string()])?;
            self.host.say(format!(
                "min-copies is lowered to {remaining}, since no more machines will have the data."
            ));
        }
        Ok(())
    }

    fn hand_over(&self, status: &Status) -> anyhow::Result<()> {
        self.host.retry(|| self.lower_min_copies(status))?;

        // Just after another machine has left, the store elects a leader, and no standby is ready for a moment.
        let _progress = spinner("handing the service over");
        self.host.retry(|| {
            let is_primary =
                self.group_files.status().machine(self.ip()).is_some_and(|own| own.role == Activity::Primary);
            if is_primary { self.group_files.call(&["switchover"]) } else { Ok(()) }
        })
    }

    fn depart(&self, mut departure: Departure) -> anyhow::Result<Departure> {
        let _progress = spinner("leaving");

        let first = departure.next;
        for step in Step::IN_ORDER.into_iter().filter(|step| *step >= first) {
            departure.next = step;
            self.group_files.write_json(DEPARTURE, &departure)?;

            let taken =
                self.take(step, &mut departure).context("`leave` is not complete, and can be run again");
            taken.map_err(|error| if departure.is_forced { error } else { with_way_out(error) })?;
        }
        Ok(departure)
    }

    fn take(&self, step: Step, departure: &mut Departure) -> anyhow::Result<()> {
        match (step, departure.outcome) {
            (Step::StopRunner, _) => self.stop_runner(departure),
            (Step::SetOriginalAside, Outcome::Restored) => {
                self.restore(&departure.aside).set_originals_aside()
            }
            (Step::PutDataBack, Outcome::Restored) => {
                departure.redundant = self.restore(&departure.aside).put_data_back()?;
                Ok(())
            }
            (Step::SetOriginalAside | Step::PutDataBack, _) => Ok(()),
            (Step::ReleaseService, _) => self.release_service(departure),
            (Step::LeaveStore, _) => match self.member() {
                Some(member) if !departure.is_forced => member.resign(&departure.other_seats),
                _ => Ok(()),
            },
            (Step::RemoveFiles, _) => {
                dismiss::cancel(&self.group_files)?;
                self.member().map_or(Ok(()), |member| member.remove())?;
                self.state_dir().clear(&departure.redundant)?;
                self.group_files.remove(&[ROLE, DEPARTURE])
            }
        }
    }

    fn stop_runner(&self, departure: &Departure) -> anyhow::Result<()> {
        self.group_files.remove_unit(&self.group_files.runner_unit())?;
        if departure.outcome != Outcome::Retired {
            return Ok(());
        }

        self.settings
            .directories()
            .iter()
            .try_for_each(|directory| self.group_files.disk().uncover(directory))?;
        if departure.is_forced { Ok(()) } else { self.host.retry(|| self.leave_record()) }
    }

    /// This is refused for as long as the group counts on this copy.
    fn leave_record(&self) -> anyhow::Result<()> {
        let status = self.group_files.status();
        ensure!(status.exists.is_some(), "{}", status.advice);
        let Some(own) = status.machine(self.ip()) else { return Ok(()) };

        let removed = self.group_files.call(&["remove", &own.address]);
        if removed.is_err() {
            // Another machine may be leaving at the same time.
            self.lower_min_copies(&status)?;
        }
        removed
    }

    fn release_service(&self, departure: &Departure) -> anyhow::Result<()> {
        let released = match departure.outcome {
            Outcome::Untouched => Ok(()),
            Outcome::Retired => self.host.service.retire(&self.settings),
            Outcome::Restored => {
                self.restore(&departure.aside).discard_sources(&departure.redundant)?;
                self.host.service.resume_alone(&self.settings)
            }
        };

        // It may have been uninstalled, which must not keep the machine in the group.
        match released {
            Err(error) if departure.is_forced => {
                self.host.say(format!("The service needs your attention: {error:#}"))
            }
            released => released?,
        }
        Ok(())
    }

    fn report(&self, departure: &Departure) -> anyhow::Result<()> {
        let name = &self.group_files.name;
        self.host.say(match departure.outcome {
            Outcome::Untouched => format!("This machine has left {name}."),
            Outcome::Retired => {
                format!("This machine has left {name}. The service stays stopped here, also after a boot.")
            }
            Outcome::Restored => {
                format!("The group {name} has ended, and the service is back here with its latest data.")
            }
        });

        if self.group_files.disk().exists(&departure.aside)? {
            let aside = departure.aside.display();
            self.host.say(format!(
                "This machine's own files, which the group did not use, are in {aside}. Delete them when you no longer need them."
            ));
        }
        self.state_dir().name_what_is_kept()?;

        let remedy = match departure.outcome {
            Outcome::Retired => "Remove those that were for this service",
            Outcome::Untouched | Outcome::Restored => {
                "Let those that are for this service run their commands directly"
            }
        };
        self.host.say_list(
            &format!("These jobs call `standby-runner exec`, which fails without the group. {remedy}:"),
            self.host.service.callers_of_exec().iter().map(terminal_text::word),
        );

        if departure.is_forced && departure.outcome != Outcome::Restored {
            self.host.say(format!(
                "If the group goes on, run `standby-runner remove {}` on one of its machines, or \
                 `standby-runner recover` if only one is left.",
                self.ip()
            ));
        }
        if departure.is_forced && departure.outcome == Outcome::Retired {
            self.host.say_list(
                "These have this machine's files from before the group. To run the service here, first replace each \
                 by the same path below `data` in the kept copy:",
                self.settings.directories().iter().map(|directory| directory.display()),
            );
        }
        Ok(())
    }
}
