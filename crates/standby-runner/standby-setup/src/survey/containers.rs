//! The runner replaces a project's containers. What they have outside their volumes goes only with the owner's consent.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::bail;
use managed_service::{Description, pattern};
use service_needs::ContainerFiles;
use terminal_text::word;

use super::{Ask, Subject, Survey, text_of};

/// Fails unless the owner gives up all such files. Returns the ignored paths that are meant for the host: giving up a
/// container's `/data` must not take the host's `/data/wiki` out of the mirror.
pub(super) fn check(
    description: &Description,
    subject: &Subject<'_>,
    survey: &mut Survey,
) -> anyhow::Result<Vec<PathBuf>> {
    let in_containers = RefCell::new(BTreeSet::new());
    let is_ignored = |path: &Path| {
        let top = subject.ignored.iter().find(|accepted| pattern::covers(accepted, path));
        in_containers.borrow_mut().extend(top.cloned());
        top.is_some()
    };

    let containers = description.containers.iter();
    let found =
        containers.filter_map(|(name, pids)| Some((name.as_str(), ContainerFiles::of(pids, &is_ignored)?)));
    settle(found.collect(), subject.ask, survey)?;

    let in_containers: BTreeSet<PathBuf> = in_containers.into_inner();
    for path in &in_containers {
        survey.accept(
            text_of(path),
            format!("{} in the containers, which is lost at each start", path.display()),
        );
    }
    Ok(subject.ignored.iter().filter(|path| !in_containers.contains(*path)).cloned().collect())
}

fn settle(found: Vec<(&str, ContainerFiles)>, ask: Ask<'_>, survey: &mut Survey) -> anyhow::Result<()> {
    let mut at_risk: Vec<(&str, PathBuf)> = Vec::new();
    for (container, files) in found {
        if files.is_cut_short {
            survey.cut_short.push(format!("the files of {container} that are in no volume"));
        }

        for place in files.places.into_keys() {
            let entry = format!("{} in {container}", place.display());
            if ask(&format!("{entry} has data, and is in no volume. May that be lost?")) == Some(true) {
                survey.accept(text_of(&place), format!("{entry}, which is lost at each start"));
            } else {
                at_risk.push((container, place));
            }
        }
    }
    if at_risk.is_empty() {
        return Ok(());
    }

    let entries: Vec<String> =
        at_risk.iter().map(|(name, place)| format!("{name}:{}", word(place))).collect();
    let flags: BTreeSet<String> = at_risk.iter().map(|(_, place)| flag_for(place)).collect();
    bail!(
        "the runner creates new containers, which would lose the data that is in no volume ({}): save it with \
         `docker cp` and mount it as a volume, or add `{}` if it may be lost",
        entries.join(", "),
        Vec::from_iter(flags).join(" ")
    )
}

fn flag_for(place: &Path) -> String {
    format!(
        "--ignore {}",
        word(place.to_str().map_or(place.into(), |text| PathBuf::from(pattern::escaped(text))))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted_after(answer: Option<bool>) -> anyhow::Result<Vec<String>> {
        let places = [("/app/my uploads".into(), "/app/my uploads/a".into())].into();
        let found = vec![("web", ContainerFiles { places, ..Default::default() })];

        let mut survey = Survey::default();
        settle(found, &|_| answer, &mut survey).map(|()| survey.accepted)
    }

    #[test]
    fn only_the_owner_gives_up_the_files_of_a_container() {
        assert_eq!(accepted_after(Some(true)).unwrap(), ["/app/my uploads"]);

        for answer in [None, Some(false)] {
            let refusal = accepted_after(answer).unwrap_err().to_string();
            assert!(refusal.contains("`--ignore '/app/my uploads'`"), "{refusal}");
        }
    }
}
