//! Why a group has no primary, and how it gets one.

use standby::{Integrity, Local};

use crate::commands::group::Survey;
use crate::protocol::Details;

pub(super) fn without_primary(survey: &Survey) -> String {
    let record = &survey.record;
    let answers = |copy| survey.answering().find(|machine| machine.report.copy == copy);
    let missing = record.in_sync.iter().filter(|copy| answers(**copy).is_none());
    let missing: Vec<_> = missing.filter_map(|copy| record.copies.get(copy).cloned()).collect();
    let best = match answers(record.primary) {
        Some(last) if last.report.is_rolled_back => {
            format!("another machine that was in sync, since {} was rolled back", last.address)
        }
        Some(last) => format!("the last primary, {}", last.address),
        None => "the machine with the best copy".to_owned(),
    };
    let last_resort = format!("run `standby-runner promote --accept-loss` on {best}");
    if record.primary_address().is_none() {
        "No machine leads yet: start `standby-runner run` on the one that has the data.".to_owned()
    } else if survey.answering().next().is_none() {
        "No machine responds: start the runners, or correct what is named above.".to_owned()
    } else if let Some(machine) = candidate(survey) {
        format!(
            "No machine leads, but {} can: wait for the failover, and read its log if none comes.",
            machine.address
        )
    } else if let Some(last) = answers(record.primary).filter(|last| resumes_soon(survey, last)) {
        format!(
            "No machine leads yet: {} resumes from its own disk within a minute, unless {} returns with more.",
            last.address,
            missing.join(" or ")
        )
    } else if missing.is_empty() {
        format!("No machine leads, because no copy is intact: {last_resort}.")
    } else {
        format!(
            "No machine leads: bring back {}, where the latest data may be; if it is lost, {last_resort}.",
            missing.join(" and ")
        )
    }
}

/// Whether the last primary only waits for absent members, as after a power cut. One that was rolled back waits for
/// good.
fn resumes_soon(survey: &Survey, last_primary: &Details) -> bool {
    let Local { integrity, position, .. } = last_primary.report.local;
    let is_hit = |machine: &&Details| {
        survey.record.copies.contains_key(&machine.report.copy)
            && machine.report.local.integrity != Integrity::Intact
    };

    integrity == Integrity::Doubtful
        && position.is_none()
        && !last_primary.report.is_rolled_back
        && survey.answering().count() < survey.machines.len()
        && survey.answering().filter(is_hit).count() * 2 > survey.record.copies.len()
}

/// A machine that can lead without a person.
pub(crate) fn candidate(survey: &Survey) -> Option<&Details> {
    survey.answering().find(|Details { report, .. }| {
        survey.record.in_sync.contains(&report.copy)
            && (report.contends || report.local.integrity == Integrity::Intact)
    })
}
