//! Compares the images of a compose project between the machines. No I/O.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use standby::{Item, Supply};
use terminal_text::{operand, word};

use crate::finding::Remedy;

/// Those of one machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Images {
    /// A checksum of each.
    pub images: BTreeMap<String, String>,
    /// When each was built, in seconds since 1970.
    pub image_times: BTreeMap<String, i64>,
}

/// Why a standby should not start the service: an older program may damage the files that a newer one has written.
pub fn outdated(primary: &Images, standby: &Images, address: &str) -> Option<String> {
    if let Some(names) = names_where(standby, Ordering::Less, primary) {
        let host = operand(address.rsplit_once(':')?.0.trim_matches(['[', ']']));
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
pub fn names_where(machine: &Images, age: Ordering, other: &Images) -> Option<String> {
    let names = machine.images.keys();
    let names: Vec<String> =
        names.filter(|name| compare(name, machine, other) == Some(age)).map(word).collect();
    (!names.is_empty()).then(|| names.join(" "))
}

/// `None` if both have the same image, or one reports none of that name. The newer one is the greater.
fn compare(name: &str, one: &Images, other: &Images) -> Option<Ordering> {
    if one.images.get(name)? == other.images.get(name)? {
        return None;
    }

    let times = one.image_times.get(name).zip(other.image_times.get(name));
    Some(times.map_or(Ordering::Equal, |(one, other)| one.cmp(other)))
}

/// The steps that give every machine the newest version of each image of the `definer`, whose compose file counts.
/// `machines` have their addresses, and begin with the primary.
///
/// A machine that does not report an image gets it too, since its compose file may be about to name it.
pub fn remedies(machines: &[(&str, &Images)], definer: &str) -> BTreeSet<Remedy> {
    let has = |machine: &Images, name: &str| machine.images.contains_key(name);
    let of_definer = machines.iter().filter(|(address, _)| *address == definer);

    let mut remedies = BTreeSet::new();
    for name in of_definer.flat_map(|(_, definer)| definer.images.keys()) {
        let is_newest = |(_, machine): &&(&str, &Images)| {
            has(machine, name)
                && machines.iter().all(|(_, other)| compare(name, machine, other).is_none_or(Ordering::is_gt))
        };
        let Some(&(source, newest)) = machines.iter().find(is_newest) else { continue };

        let lacking = machines
            .iter()
            .filter(|(_, machine)| !has(machine, name) || compare(name, machine, newest).is_some());
        remedies.extend(lacking.map(|&(address, _)| Remedy::Take {
            machine: address.to_owned(),
            supply: Supply { item: Item::Image(name.clone()), source: source.to_owned() },
        }));
    }
    remedies
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each machine has a version of the image `db`, and was told when that was built.
    fn machines_with(images: [Option<(&str, i64)>; 3]) -> [Images; 3] {
        images.map(|image| Images {
            images: BTreeMap::from_iter(image.map(|(version, _)| ("db".to_owned(), version.to_owned()))),
            image_times: BTreeMap::from_iter(image.map(|(_, time)| ("db".to_owned(), time))),
        })
    }

    fn copies(machines: &[Images; 3]) -> Vec<String> {
        let copy = |remedy| match remedy {
            Remedy::Take { machine, supply } => format!("{} to {machine}", supply.source),
            other => panic!("{other:?}"),
        };
        let with_addresses: Vec<_> = ["m0:1", "m1:1", "m2:1"].into_iter().zip(machines).collect();
        remedies(&with_addresses, "m0:1").into_iter().map(copy).collect()
    }

    fn obstacle_of_last([primary, _, last]: &[Images; 3]) -> Option<String> {
        outdated(primary, last, "m2:1")
    }

    #[test]
    fn the_primarys_new_image_goes_to_those_that_lack_it() {
        let machines = machines_with([Some(("new", 2)), None, Some(("old", 1))]);
        assert_eq!(copies(&machines), ["m0:1 to m1:1", "m0:1 to m2:1"]);
        assert!(obstacle_of_last(&machines).unwrap().contains("docker save db | ssh m2 docker load"));
    }

    #[test]
    fn an_old_image_never_replaces_a_new_one() {
        let machines = machines_with([Some(("old", 1)), Some(("old", 1)), Some(("new", 2))]);
        assert_eq!(copies(&machines), ["m2:1 to m0:1", "m2:1 to m1:1"]);
        assert_eq!(obstacle_of_last(&machines), None);
    }

    #[test]
    fn images_of_the_same_age_are_left_to_the_owner() {
        let machines = machines_with([Some(("one", 0)), Some(("one", 0)), Some(("other", 0))]);
        assert!(copies(&machines).is_empty());
        assert!(obstacle_of_last(&machines).unwrap().contains("neither is known to be newer"));
    }
}
