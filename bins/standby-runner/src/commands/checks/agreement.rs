//! The checks that compare the machines with each other.

use std::collections::BTreeMap;
use std::path::Path;

use managed_service::places;
use terminal_text::word;

use super::{Facts, Flaw, service};
use crate::protocol::{Concern, Details, Fingerprint};

const MOST_NAMED_FILES: usize = 8;
/// With more differing files than this, their directory is named in their place.
const MOST_FILES_OF_A_DIRECTORY: usize = 3;

/// Standbys that reach only the primary could not go on without it.
pub(super) fn are_connected(&Facts { survey, .. }: &Facts<'_>) -> Vec<Flaw> {
    let responds = |address: &&String| survey.answering().any(|other| other.address == **address);
    let sentence = |machine: &Details, other: &String| {
        Flaw::not_protected(format!(
            "{} cannot reach {other}, so they could not go on together: let the group's ports \
             through between all its machines.",
            machine.address
        ))
    };

    let pairs = survey
        .answering()
        .flat_map(|machine| machine.unreached.iter().filter(responds).map(move |other| (machine, other)));
    pairs.map(|(machine, other)| sentence(machine, other)).collect()
}

pub(super) fn on_the_service(facts: &Facts<'_>) -> Vec<Flaw> {
    // That explains any difference.
    let unapplied = service::reported(facts, Concern::Amendment);
    if !unapplied.is_empty() {
        return unapplied;
    }

    // A copy that is being filled does not have the added directories yet.
    let in_sync = facts.survey.answering().filter(|machine| facts.survey.is_in_sync(machine));
    in_sync.flat_map(|machine| disagreements(facts.primary, machine)).collect()
}

fn disagreements(primary: &Details, standby: &Details) -> Vec<Flaw> {
    let Some((ours, theirs)) = primary.service.as_ref().zip(standby.service.as_ref()) else {
        return Vec::new();
    };

    let disagreement = |(subject, value): (&String, &String)| {
        let other = theirs.definition.get(subject).filter(|other| *other != value)?;
        Some(Flaw::stated(format!(
            "The machines disagree about {subject}: {} has {value}, and {} has {other}. Give both the same settings, \
             and restart the runner where you change them.",
            primary.address, standby.address
        )))
    };
    ours.definition.iter().filter_map(disagreement).collect()
}

/// A file that differs from the primary's, and the first machine on which it does.
struct Difference<'a> {
    file: &'a Path,
    primarys: &'a Fingerprint,
    machine: &'a str,
    theirs: &'a Fingerprint,
}

pub(super) fn on_files(&Facts { primary, files, .. }: &Facts<'_>) -> Vec<Flaw> {
    let mut sentences = Vec::new();
    for (address, answer) in &files.machines {
        if let Err(why) = answer {
            sentences.push(format!(
                "The files that the service reads could not be compared on {address} ({why}): check its disk."
            ));
        }
    }
    let Some(Ok(primarys)) = files.machines.get(&primary.address) else {
        return sentences.into_iter().map(Flaw::stated).collect();
    };

    let mut by_directory: BTreeMap<_, Vec<Difference<'_>>> = BTreeMap::new();
    for (index, (file, primarys)) in files.paths.iter().zip(primarys).enumerate() {
        let mut others = files
            .machines
            .iter()
            .filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?.get(index)?)));
        let differs =
            |theirs: &Fingerprint| theirs != primarys || matches!(theirs, Fingerprint::Unreadable(_));

        if let Some((machine, theirs)) = others.find(|(_, theirs)| differs(theirs)) {
            let directory = file.parent().and_then(places::own_directory);
            by_directory.entry(directory).or_default().push(Difference { file, primarys, machine, theirs });
        }
    }

    for (directory, differences) in by_directory {
        match directory.filter(|_| differences.len() > MOST_FILES_OF_A_DIRECTORY) {
            Some(directory) => sentences.push(of_directory(&directory, &differences)),
            None => {
                sentences.extend(differences.iter().map(|difference| of_file(difference, &primary.address)))
            }
        }
    }
    if sentences.len() > MOST_NAMED_FILES {
        let rest = sentences.split_off(MOST_NAMED_FILES).len();
        sentences.push(format!("There are {rest} more of that kind."));
    }
    sentences.into_iter().map(Flaw::stated).collect()
}

fn of_directory(directory: &Path, differences: &[Difference<'_>]) -> String {
    let name = word(directory);
    format!(
        "The service reads {} files in {name} that differ between the machines, such as {}: run `standby-runner protect --dir \
         {name}`, or accept that with `standby-runner ignore {name}`.",
        differences.len(),
        word(differences[0].file)
    )
}

fn of_file(&Difference { file, primarys, machine, theirs }: &Difference<'_>, primary: &str) -> String {
    let name = word(file);
    let copy = format!("copy the primary's with `standby-runner protect --file {name}`");

    let (how, remedy) = match (primarys, theirs) {
        (Fingerprint::Unreadable(why), _) => {
            (format!("cannot be read on {primary} ({why})"), "correct that".to_owned())
        }
        (_, Fingerprint::Unreadable(why)) => {
            (format!("cannot be read on {machine} ({why})"), "correct that".to_owned())
        }
        (Fingerprint::Absent, _) => (
            format!("is on {machine}, but not on the primary"),
            "copy it to the primary, or delete it everywhere".to_owned(),
        ),
        (_, Fingerprint::Absent) => (format!("is missing on {machine}"), copy),
        _ => {
            // After a failover, the version that the owner has edited is on a standby.
            let other_way = format!("if {machine} has the right one, put that on {primary} first");
            (format!("differs on {machine}"), format!("{copy} ({other_way})"))
        }
    };
    format!("The service's file {name} {how}: {remedy}, or accept that with `standby-runner ignore {name}`.")
}
