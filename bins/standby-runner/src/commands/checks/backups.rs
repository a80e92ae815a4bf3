//! The checks of the backups that follow the group.

use super::{Facts, Flaw};
use crate::backup::listing::age_in_words;
use crate::protocol::Backup;

const OLDEST_SECONDS: u64 = 15 * 60;
/// Beyond this age, a backup that reports no problem is held up by its link or its disk.
const USUAL_SECONDS: u64 = 30;

pub(super) fn are_current(&Facts { survey, primary, .. }: &Facts<'_>) -> Vec<Flaw> {
    if survey.is_alone() && primary.backups.is_empty() {
        return vec![Flaw::not_protected(
            "no machine can be lost now, because this is the only one and it has no backup: run \
             `standby-runner token`, and on another machine the line that it prints, with `--backup DIR`.",
        )];
    }

    let sentence = |backup: &Backup| {
        let state = backup
            .age_seconds
            .map_or("has no complete copy yet".to_owned(), |age| format!("is {} old", age_in_words(age)));
        Flaw::not_protected(format!(
            "its backup {} {state}, because {}. If it is gone for good, `standby-runner remove` it.",
            backup.name,
            reason(backup)
        ))
    };
    primary.backups.iter().filter(|backup| !is_current(backup)).map(sentence).collect()
}

pub(super) fn are_sound(facts: &Facts<'_>) -> Vec<Flaw> {
    let sentence = |backup: &Backup| {
        let fault = backup.faults.first()?;
        Some(Flaw::not_protected(format!("its backup {} has a fault: {fault}.", backup.name)))
    };
    facts.primary.backups.iter().filter_map(sentence).collect()
}

/// One that is still young enough may already have trouble.
pub(super) fn are_well(facts: &Facts<'_>) -> Vec<Flaw> {
    let is_troubled = |backup: &&Backup| backup.problem.is_some() || backup.age_seconds > Some(USUAL_SECONDS);
    let troubled = facts.primary.backups.iter().filter(|backup| is_current(backup)).filter(is_troubled);
    troubled
        .map(|backup| Flaw::stated(format!("check the backup {}, because {}", backup.name, reason(backup))))
        .collect()
}

fn is_current(backup: &Backup) -> bool {
    backup.age_seconds.is_some_and(|age| age <= OLDEST_SECONDS)
}

fn reason(backup: &Backup) -> &str {
    match (&backup.problem, backup.age_seconds) {
        (Some(problem), _) => problem,
        (None, None) => "it has only just begun",
        (None, Some(_)) => {
            "the changes reach it late: check its link and its disk, and that enough machines are in sync"
        }
    }
}
