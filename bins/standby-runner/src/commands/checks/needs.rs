//! The checks of what the service needs of each machine besides files: packages, accounts, empty directories and
//! other daemons.

use std::collections::BTreeMap;

use managed_service::dpkg::compare_versions;
use standby::{Item, Supply};
use standby_setup::{Account, AccountKind};
use terminal_text::{operand, word};

use super::{Facts, Flaw, service};
use crate::coverage::Subject;
use crate::protocol::{Concern, Details, Needs, Remedy};

pub(super) fn packages_are_present(facts: &Facts<'_>) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(facts) {
        let wanted = &facts.inventories.question.packages;
        let missing: Vec<&String> = wanted.iter().filter(|name| !installed.contains_key(*name)).collect();
        let Some(first) = missing.first() else { continue };
        let Some(user) = first_to_need(facts, |needs| needs.packages.contains(*first)) else { continue };

        flaws.push(Flaw::stated(format!(
            "{} lacks what the service has loaded from a package on {}: run `apt-get install {}` there, or {}.",
            machine.address,
            user.address,
            operands(missing.iter().copied()),
            Subject::Package((*first).clone()).way_to_accept()
        )));
    }
    flaws
}

/// A failover would run the old program on data that the new one has written. The other direction is an upgrade.
pub(super) fn own_packages_are_current(facts: &Facts<'_>) -> Vec<Flaw> {
    let own = &facts.primary.service.needs.own_packages;
    let of_primary = facts.inventories.of(facts.primary).and_then(|inventory| inventory.packages.as_ref());
    let Some(of_primary) = of_primary else { return Vec::new() };

    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(facts) {
        let with_versions =
            own.iter().filter_map(|name| Some((name, installed.get(name)?, of_primary.get(name)?)));
        let older: Vec<_> =
            with_versions.filter(|(_, theirs, ours)| compare_versions(theirs, ours).is_lt()).collect();
        let Some((name, theirs, ours)) = older.first() else { continue };

        flaws.push(Flaw::not_protected(format!(
            "{} would run version {theirs} of {name} on the data of version {ours}: run `apt-get install --only-upgrade {}` \
             there, or {}.",
            machine.address,
            operands(older.iter().map(|(name, ..)| *name)),
            Subject::Package((*name).clone()).way_to_accept()
        )));
    }
    flaws
}

/// Names each machine that has an older version than another, since that is the one to upgrade.
pub(super) fn versions_are_equal(facts: &Facts<'_>) -> Vec<Flaw> {
    let newest = |name: &String| {
        let versions =
            package_lists(facts).filter_map(|(machine, installed)| Some((machine, installed.get(name)?)));
        versions.max_by(|(_, one), (_, other)| compare_versions(one, other))
    };

    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(facts) {
        let with_newest = installed.iter().filter_map(|(name, own)| Some((name, own, newest(name)?)));
        let older: Vec<_> =
            with_newest.filter(|(_, own, (_, newest))| compare_versions(own, newest).is_lt()).collect();
        let Some((name, own, (other, newest))) = older.first() else { continue };

        flaws.push(Flaw::stated(format!(
            "run `apt-get install --only-upgrade {}` on {}, which has version {own} of {name}, while {} has {newest}",
            operands(older.iter().map(|(name, ..)| *name)),
            machine.address,
            other.address
        )));
    }
    flaws
}

fn package_lists<'a>(
    facts: &'a Facts<'_>,
) -> impl Iterator<Item = (&'a Details, &'a BTreeMap<String, String>)> {
    facts.answers().filter_map(|(machine, inventory)| Some((machine, inventory.packages.as_ref()?)))
}

fn operands<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(operand).collect::<Vec<_>>().join(" ")
}

pub(super) fn accounts_are_equal(facts: &Facts<'_>) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, inventory) in facts.answers() {
        for (account, difference) in facts.inventories.question.accounts.iter().zip(&inventory.accounts) {
            let Some(difference) = difference else { continue };
            let Some(source) = first_to_need(facts, |needs| needs.accounts.contains(account)) else {
                continue;
            };

            let Account { kind, name, .. } = account;
            let item = match kind {
                AccountKind::User => Item::User(name.clone()),
                AccountKind::Group => Item::Group(name.clone()),
            };
            let text = format!(
                "The service uses {item}, which on {} {difference}: run `standby-runner protect`, or {}.",
                machine.address,
                Subject::Account(*kind, name.clone()).way_to_accept()
            );
            flaws.push(Flaw::stated(text).settled_by([take(machine, item, source)]));
        }
    }
    flaws
}

pub(super) fn directories_are_present(facts: &Facts<'_>) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, inventory) in facts.answers() {
        for directory in &inventory.missing_directories {
            let Some(source) = first_to_need(facts, |needs| needs.volatile_directories.contains(directory))
            else {
                continue;
            };

            let text = format!(
                "The service uses the directory {} on {}, and {} lacks it: run `standby-runner protect`, or {}.",
                word(directory),
                source.address,
                machine.address,
                Subject::Path(directory.clone()).way_to_accept()
            );
            flaws.push(Flaw::stated(text).settled_by([take(
                machine,
                Item::Directory(directory.clone()),
                source,
            )]));
        }
    }
    flaws
}

/// A daemon with data must move with the service, which its runner reports. One without need only run everywhere.
pub(super) fn daemons_follow(facts: &Facts<'_>) -> Vec<Flaw> {
    let mut flaws = service::reported(facts, Concern::Daemon);
    let called = || facts.survey.primary_first().flat_map(|machine| &machine.service.needs.daemons);

    for (machine, inventory) in facts.answers() {
        for endpoint in &inventory.silent_endpoints {
            let Some(daemon) = called().find(|daemon| daemon.endpoint == *endpoint) else { continue };

            flaws.push(Flaw::stated(format!(
                "The service calls {} at {endpoint}, where nothing listens on {}: install and enable that daemon there, or {}.",
                daemon.unit.as_ref().map_or("a daemon".to_owned(), word),
                machine.address,
                Subject::of_daemon(daemon).way_to_accept()
            )));
        }
    }
    flaws
}

/// What a machine cannot find out, it cannot vouch for.
pub(super) fn are_all_known(facts: &Facts<'_>) -> Vec<Flaw> {
    service::reported(facts, Concern::BlindSpot)
}

/// The machine to take something from: the primary if the service has used it there, or else a standby.
fn first_to_need<'a>(facts: &'a Facts<'_>, has_it: impl Fn(&Needs) -> bool) -> Option<&'a Details> {
    facts.survey.primary_first().find(|machine| has_it(&machine.service.needs))
}

fn take(machine: &Details, item: Item, source: &Details) -> Remedy {
    Remedy::Take { machine: machine.address.clone(), supply: Supply { item, source: source.address.clone() } }
}
