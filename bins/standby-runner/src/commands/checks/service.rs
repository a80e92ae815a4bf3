//! The checks of the service: whether it works, and whether all that it touches would follow it.

use std::cmp::Ordering;

use service_needs::images;

use super::{Facts, Flaw};
use crate::backup::listing::age_in_words;
use crate::commands::takeover;
use crate::protocol::{Concern, Details, FailedStart, ServiceState, unix_time};

pub(super) fn is_not_paused(&Facts { survey, primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    if !survey.record.paused {
        return Vec::new();
    }
    vec![Flaw::stated(format!(
        "The service is paused, and clients wait: when the work on {} is done, run `standby-runner resume`.",
        primary.address
    ))]
}

pub(super) fn works(facts: &Facts<'_>) -> Vec<Flaw> {
    service_trouble(facts.primary)
        .filter(|_| !facts.survey.record.paused)
        .into_iter()
        .map(Flaw::stated)
        .collect()
}

/// A check that has found nothing says little while the machines have yet to look.
pub(super) fn has_been_inspected(&Facts { survey, primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    let of_start = primary.service.is_settling().then(|| {
        format!(
            "The service has only just started on {}, and the runner is still looking at what it uses: ask again in a \
             few seconds.",
            primary.address
        )
    });
    let of_late = survey.late_inspections.iter().map(|address| {
        format!(
            "It is not known whether the service could start on {address}, because systemd or Docker is slow to respond \
             there: check it, and ask again."
        )
    });
    of_start.into_iter().chain(of_late).map(Flaw::stated).collect()
}

pub(super) fn reads_its_clients(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Hang)
}

pub(super) fn has_its_address(&Facts { survey, primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    let of_primary = primary.address_troubles.iter().map(|trouble| {
        Flaw::stated(format!("Clients may not find the service on {}: {trouble}.", primary.address))
    });
    let of_standbys = survey.answering().filter(|machine| !survey.is_primary(machine)).flat_map(|standby| {
        let sentence = |trouble| {
            Flaw::not_protected(format!("clients would not find it on {}: {trouble}.", standby.address))
        };
        standby.address_troubles.iter().map(sentence)
    });
    of_primary.chain(of_standbys).collect()
}

/// Any standby may win the lease, so each must be able to start the service.
pub(super) fn could_start_elsewhere(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    let trouble = |standby: &Details| {
        let obstacle = takeover::obstacle(survey, standby)?;
        Some(Flaw::cannot_start(&standby.address, &obstacle))
    };
    survey.answering().filter(|machine| survey.is_in_sync(machine)).filter_map(trouble).collect()
}

/// The service may have moved from a machine on which it had been updated.
pub(super) fn runs_its_newest_images(&Facts { survey, primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    let flaw = |standby: &Details| {
        let names = images::names_where(&standby.service.images, Ordering::Greater, &primary.service.images)?;
        Some(Flaw::not_protected(format!(
            "{} has newer images than the primary ({names}): give them to all machines with `standby-runner protect`, or \
             pull the same on all.",
            standby.address
        )))
    };
    survey.answering().filter_map(flaw).collect()
}

/// Only a start on that machine shows that the cause is gone.
pub(super) fn has_started_everywhere(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    let flaw = |standby: &Details| {
        let FailedStart { time, reason, .. } = standby.service.starts.failed.as_ref()?;
        Some(Flaw::not_protected(format!(
            "the last start on {} has failed, {} ago ({reason}): correct the cause, and run `standby-runner drill`.",
            standby.address,
            age_in_words(unix_time().saturating_sub(*time))
        )))
    };
    survey.answering().filter(|machine| !survey.is_primary(machine)).filter_map(flaw).collect()
}

/// A standby reports what the service has left there while that was the primary.
pub(super) fn writes_are_mirrored(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Write)
}

pub(super) fn is_fenced(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Fence)
}

pub(super) fn writes_reach_files(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Memory)
}

pub(super) fn sees_its_clients(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::ClientAddress)
}

pub(super) fn ports_are_covered(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Port)
}

pub(super) fn daemons_follow(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Daemon)
}

/// What a machine cannot find out, it cannot vouch for.
pub(super) fn needs_are_known(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::BlindSpot)
}

pub(super) fn could_be_compared(facts: &Facts<'_>) -> Vec<Flaw> {
    let text = |(address, why): &(String, String)| {
        format!(
            "The files that the service reads could not be compared on {address} ({why}): check its disk."
        )
    };
    facts.inventories.failures.iter().map(text).map(Flaw::stated).collect()
}

pub(super) fn nothing_is_undecided(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Undecided)
}

pub(super) fn runs_its_installed_programs(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::OldProgram)
}

pub(super) fn data_is_private(facts: &Facts<'_>) -> Vec<Flaw> {
    reported(facts, Concern::Privacy)
}

/// What the runners have found, each thing once, and that of the primary first.
pub(super) fn reported(&Facts { survey, .. }: &Facts<'_>, concern: Concern) -> Vec<Flaw> {
    let mut texts = Vec::new();
    let mut flaws = Vec::new();
    for machine in survey.primary_first() {
        for finding in machine.service.findings.iter().filter(|finding| finding.concern == concern) {
            if !texts.contains(&&finding.text) {
                texts.push(&finding.text);
                let flaw = Flaw::stated(format!("On {}, {}.", machine.address, finding.text));
                flaws.push(flaw.settled_by(finding.remedies.iter().cloned()));
            }
        }
    }
    flaws
}

/// Why the service does not work on the primary now.
fn service_trouble(primary: &Details) -> Option<String> {
    let address = &primary.address;
    let failure = primary.service.failure.as_ref();

    if !primary.service.stopped_units.is_empty() {
        return Some(stop_in_words(primary));
    }

    Some(match (primary.service.state, failure) {
        (ServiceState::Starting, _) => format!(
            "Clients wait, because the service on {address} is still starting, or has not passed its health check \
             yet: if that lasts, read the log there."
        ),
        (ServiceState::Working, _) if !primary.service_refuses => return None,
        (ServiceState::Working | ServiceState::NotListening, _) => format!(
            "Clients wait, because the service does not listen: unless it is still starting, check --port on {address}."
        ),
        (ServiceState::Unhealthy, _) => {
            format!("The service on {address} has failed its last health check: the log there says how.")
        }
        (ServiceState::Stopped, Some(why)) => format!(
            "The service is not running, because on {address} {why}; to repair its files, run `standby-runner pause`."
        ),
        (ServiceState::Stopped | ServiceState::Paused, _) => {
            format!("The service is not running: if that lasts, read the log of {address}.")
        }
    })
}

fn stop_in_words(Details { address, service, .. }: &Details) -> String {
    let units = &service.stopped_units;
    let operands: Vec<_> = units.iter().map(terminal_text::operand).collect();
    let effect = if service.state == ServiceState::Stopped { ", so clients wait" } else { "" };

    format!(
        "Somebody has stopped {} on {address}{effect}: when the work is done, run `systemctl start {}` there.",
        units.join(" and "),
        operands.join(" ")
    )
}
