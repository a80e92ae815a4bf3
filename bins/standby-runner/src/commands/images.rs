//! Compares the images of a compose project between the machines. No I/O.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use standby::{Item, Supply};
use terminal_text::{operand, word};

use super::group::Survey;
use crate::protocol::{Details, Remedy};

/// Why a standby should not start the service: an older program may damage the files that a newer one has written.
pub(super) fn outdated(primary: &Details, standby: &Details) -> Option<String> {
    if let Some(names) = names_where(standby, Ordering::Less, primary) {
        let host = operand(standby.address.rsplit_once(':')?.0.trim_matches(['[', ']']));
        return Some(format!(
            "it has other images than the primary, and older ones: run `standby-runner protect`, or `docker save {names} | ssh \
             {host} docker load` on the primary"
        ));
    }

    let names = names_where(standby, Ordering::Equal, primary)?;
    Some(format!(
        "it has other images than the primary ({names}), and neither is known to be newer: pull the same on both, or copy \
         the right ones with `docker save` and `docker load`"
    ))
}

/// The names of the images that differ, and of which the machine's is older or newer than the other's. They count as
/// equally old if a runner does not report their times.
pub(super) fn names_where(machine: &Details, age: Ordering, other: &Details) -> Option<String> {
    let names = machine.service.images.keys();
    let names: Vec<String> =
        names.filter(|name| compare(name, machine, other) == Some(age)).map(word).collect();
    (!names.is_empty()).then(|| names.join(" "))
}

/// `None` if both have the same image, or one reports none of that name. The newer one is the greater.
fn compare(name: &str, one: &Details, other: &Details) -> Option<Ordering> {
    let (one, other) = (&one.service, &other.service);
    if one.images.get(name)? == other.images.get(name)? {
        return None;
    }

    let times = one.image_times.get(name).zip(other.image_times.get(name));
    Some(times.map_or(Ordering::Equal, |(one, other)| one.cmp(other)))
}

/// The steps that give every machine the newest version of each image of the `definer`, whose compose file counts.
///
/// A machine that does not report an image gets it too, since its compose file may be about to name it.
pub(super) fn remedies(survey: &Survey, definer: &Details) -> BTreeSet<Remedy> {
    let has = |machine: &Details, name: &str| machine.service.images.contains_key(name);
    let mut remedies = BTreeSet::new();

    for name in definer.service.images.keys() {
        let is_newest = |machine: &&Details| {
            has(machine, name)
                && survey.answering().all(|other| compare(name, machine, other).is_none_or(Ordering::is_gt))
        };
        let Some(source) = survey.primary_first().find(is_newest) else { continue };

        let lacking = survey
            .answering()
            .filter(|machine| !has(machine, name) || compare(name, machine, source).is_some());
        remedies.extend(lacking.map(|machine| Remedy::Take {
            machine: machine.address.clone(),
            supply: Supply { item: Item::Image(name.clone()), source: source.address.clone() },
        }));
    }
    remedies
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::samples::survey_after;

    /// Each machine has a version of the image `db`, and was told when that was built.
    fn survey_with(images: [Option<(&str, i64)>; 3]) -> Survey {
        survey_after(|all| {
            for (machine, image) in all.iter_mut().zip(images) {
                machine
                    .service
                    .images
                    .extend(image.map(|(version, _)| ("db".to_owned(), version.to_owned())));
                machine.service.image_times.extend(image.map(|(_, time)| ("db".to_owned(), time)));
            }
        })
    }

    fn copies(survey: &Survey) -> Vec<String> {
        let copy = |remedy| match remedy {
            Remedy::Take { machine, supply } => format!("{} to {machine}", supply.source),
            other => panic!("{other:?}"),
        };
        remedies(survey, survey.primary().unwrap()).into_iter().map(copy).collect()
    }

    fn obstacle_of_last(survey: &Survey) -> Option<String> {
        outdated(survey.primary().unwrap(), survey.answering().last().unwrap())
    }

    #[test]
    fn the_primarys_new_image_goes_to_those_that_lack_it() {
        let survey = survey_with([Some(("new", 2)), None, Some(("old", 1))]);
        assert_eq!(copies(&survey), ["m0:1 to m1:1", "m0:1 to m2:1"]);
        assert!(obstacle_of_last(&survey).unwrap().contains("docker save db | ssh m2 docker load"));
    }

    #[test]
    fn an_old_image_never_replaces_a_new_one() {
        let survey = survey_with([Some(("old", 1)), Some(("old", 1)), Some(("new", 2))]);
        assert_eq!(copies(&survey), ["m2:1 to m0:1", "m2:1 to m1:1"]);
        assert_eq!(obstacle_of_last(&survey), None);
    }

    #[test]
    fn images_of_the_same_age_are_left_to_the_owner() {
        let survey = survey_with([Some(("one", 0)), Some(("one", 0)), Some(("other", 0))]);
        assert!(copies(&survey).is_empty());
        assert!(obstacle_of_last(&survey).unwrap().contains("neither is known to be newer"));
    }
}
