//! The packages from which the service has loaded something. Only their owner can install or upgrade them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use managed_service::dpkg::compare_versions;
use serde::{Deserialize, Serialize};
use terminal_text::operand;

use super::bounds::insert_name;
use super::{Check, Group, Here, Kind, Member, Needs};
use crate::coverage::{Coverage, Subject};
use crate::flaw::Flaw;
use crate::installed_files::Versions;
use crate::uses::Use;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Packages {
    #[serde(rename = "packages")]
    pub(super) names: BTreeSet<String>,
    /// Those that are the service itself, and not a library. Versions up to 0.6 do not send them.
    pub(crate) own_packages: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Installed {
    /// Of each of the packages that the machine has. `None` without dpkg.
    #[serde(rename = "packages")]
    pub(super) versions: Option<BTreeMap<String, String>>,
}

impl Kind for Packages {
    type Needs = Self;
    type Question = Self;
    type Answer = Installed;
    const CHECKS: &[Check] = &[
        ("packages_present", packages_are_present),
        ("own_packages_current", own_packages_are_current),
        ("versions_equal", versions_are_equal),
    ];

    fn note(&mut self, used: &Use) {
        if let Use::Package { name, .. } = used {
            insert_name(&mut self.names, name.clone());
        }
    }

    /// What is gone from this machine is no longer needed, as far as this machine knows.
    fn look_up(&mut self, _: &Coverage, versions: &mut Versions) {
        if let Ok(Some(versions)) = versions.now() {
            self.names.retain(|name| versions.contains_key(name));
        }
    }

    fn needs(&self, coverage: &Coverage) -> Self {
        let mut needs = self.clone();
        needs.names.retain(|name| !coverage.ignores(&Subject::Package(name.clone())));
        needs.own_packages.retain(|name| needs.names.contains(name));
        needs
    }

    fn question(all: &[&Needs]) -> Self {
        Self { names: all.iter().flat_map(|needs| needs.packages.names.clone()).collect(), ..Self::default() }
    }

    fn answer(&self, question: &Self, here: &mut Here<'_>) -> io::Result<Installed> {
        let wanted = |all: &BTreeMap<String, String>| {
            question.names.iter().filter_map(|name| Some((name.clone(), all.get(name)?.clone()))).collect()
        };
        Ok(Installed { versions: here.stocktaker.versions.now()?.map(wanted) })
    }
}

fn packages_are_present(group: &Group) -> Vec<Flaw> {
    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(group) {
        let wanted = &group.question.packages.names;
        let missing: Vec<&String> = wanted.iter().filter(|name| !installed.contains_key(*name)).collect();
        let Some(first) = missing.first() else { continue };
        let Some(user) = group.first_to_need(|needs| needs.packages.names.contains(*first)) else { continue };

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
fn own_packages_are_current(group: &Group) -> Vec<Flaw> {
    let Some((primary, inventory)) = group.primary() else { return Vec::new() };
    let Some(of_primary) = &inventory.packages.versions else { return Vec::new() };
    let own = &primary.needs.packages.own_packages;

    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(group) {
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
fn versions_are_equal(group: &Group) -> Vec<Flaw> {
    let newest = |name: &String| {
        let versions =
            package_lists(group).filter_map(|(machine, installed)| Some((machine, installed.get(name)?)));
        versions.max_by(|(_, one), (_, other)| compare_versions(one, other))
    };

    let mut flaws = Vec::new();
    for (machine, installed) in package_lists(group) {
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

fn package_lists(group: &Group) -> impl Iterator<Item = (&Member, &BTreeMap<String, String>)> {
    group.answers().filter_map(|(machine, inventory)| Some((machine, inventory.packages.versions.as_ref()?)))
}

fn operands<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(operand).collect::<Vec<_>>().join(" ")
}
