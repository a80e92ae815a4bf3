//! The checks of the copies and their disks.

use super::{Facts, Flaw};
use crate::commands::group::Survey;
use crate::protocol::Details;

const ADD_MACHINE: &str = "add one more machine. `standby-runner token` prints the command for it; in a group that was \
                           set up by hand, start `standby-runner run` there";

pub(super) fn are_equal(facts: &Facts<'_>) -> Vec<Flaw> {
    difference(facts.primary).into_iter().map(Flaw::stated).collect()
}

pub(super) fn primary_disk_responds(&Facts { primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    if !primary.report.disk_stalls {
        return Vec::new();
    }
    vec![Flaw::stated(format!(
        "The service cannot write, because the disk of {} does not respond: check it; a standby takes over if that lasts.",
        primary.address
    ))]
}

pub(super) fn are_enough(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    let needed = survey.record.min_copies;
    if survey.answering().filter(|machine| survey.is_in_sync(machine)).count() >= needed {
        return Vec::new();
    }
    vec![Flaw::stated(format!(
        "Clients wait, because {needed} machines must be in sync: {}.",
        next_step(survey)
    ))]
}

pub(super) fn have_room(&Facts { primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    let disks = if !primary.report.local.has_room {
        format!("{}, and of the others", primary.address)
    } else if primary.standbys_are_full {
        primary.standbys.iter().map(|standby| standby.address.as_str()).collect::<Vec<_>>().join(" or ")
    } else {
        return Vec::new();
    };
    vec![Flaw::stated(format!(
        "The service cannot write: delete data through it, or make room on the disk of {disks}."
    ))]
}

pub(super) fn have_a_spare(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    if survey.is_alone() || survey.machines.len() - hindrances(survey).len() > survey.record.min_copies {
        return Vec::new();
    }

    // With so few machines, waiting for one of them to be ready would not help.
    let is_too_small = survey.machines.len() <= survey.record.min_copies;
    let step = if is_too_small && survey.answering().count() == survey.machines.len() {
        ADD_MACHINE.to_owned()
    } else {
        next_step(survey)
    };
    vec![Flaw::not_protected(format!("no machine can be lost now: {step}."))]
}

/// With more than three machines, one can be away while there is still a spare.
pub(super) fn are_all_ready(facts: &Facts<'_>) -> Vec<Flaw> {
    if !have_a_spare(facts).is_empty() {
        return Vec::new();
    }
    hindrances(facts.survey).into_iter().map(Flaw::stated).collect()
}

fn next_step(survey: &Survey) -> String {
    hindrances(survey).into_iter().next().unwrap_or(ADD_MACHINE.to_owned())
}

fn hindrances(survey: &Survey) -> Vec<String> {
    let steps = survey.machines.iter().filter_map(|(address, answer)| match answer {
        Ok(machine) => hindrance(survey, machine),
        Err(_) => Some(format!(
            "start the runner on {address}. If that machine is gone for good, replace it with \
             `standby-runner join --replace`, or `standby-runner remove` it"
        )),
    });
    steps.collect()
}

/// What to do about a machine that could not carry the service on.
fn hindrance(survey: &Survey, machine: &Details) -> Option<String> {
    let address = &machine.address;
    if !machine.report.local.has_room {
        Some(format!("make room on the disk of {address}"))
    } else if machine.report.disk_stalls {
        Some(format!("check the disk of {address}, which does not respond"))
    } else if survey.is_in_sync(machine)
        && machine.reaches_store
        && (machine.report.contends || machine.report.leads)
    {
        None
    } else if !machine.reaches_store {
        Some(format!("let {address} reach the store"))
    } else if machine.problems.is_empty() {
        Some(format!("wait until {address} is ready to take over"))
    } else {
        Some(format!("fix the problem that {address} reports ({})", machine.problems.join("; ")))
    }
}

/// What to do if the last comparison found a difference.
pub(crate) fn difference(primary: &Details) -> Option<String> {
    let (standby, path) = primary.standbys.iter().find_map(|one| Some((&one.address, one.differs_at()?)))?;
    let has_third_copy =
        primary.standbys.iter().any(|one| one.comparison.is_some() && one.differs_at() != Some(path));
    Some(if has_third_copy {
        format!("The copy of {standby} differed at {path}, and is being refilled: check its disk.")
    } else {
        format!(
            "No standby agrees with the primary at {path}. If that is a file and two standbys agree with each other, \
             one takes over in a moment and repairs the primary, so run `standby-runner verify` again. Otherwise all \
             copies are kept: look at that path on each machine, including the primary, stop the runner where it is \
             wrong, move its state directory away, and start it again."
        )
    })
}
