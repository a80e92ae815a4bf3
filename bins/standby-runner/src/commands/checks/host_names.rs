//! Compares the names in `/etc/hosts`. The file cannot be copied, since it also has each machine's own name.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use terminal_text::word;

use super::{Facts, Flaw};
use crate::coverage::Subject;
use crate::needs::{HOSTS, HostNames};
use crate::protocol::Details;

/// One flaw for each machine that would resolve a name otherwise than one on which the service has read the file.
pub(super) fn are_equal(facts: &Facts<'_>) -> Vec<Flaw> {
    let tables: Vec<(&Details, &HostNames)> = facts
        .answers()
        .filter_map(|(machine, inventory)| Some((machine, inventory.host_names.as_ref()?)))
        .collect();

    // A machine that is away cannot tell its names.
    let has_answered = |address: &&String| tables.iter().any(|(machine, _)| machine.address == **address);
    let absent = facts.survey.record.copies.values().filter(|address| !has_answered(address));
    let absent: BTreeSet<IpAddr> =
        absent.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.ip())).collect();
    let is_of_a_machine = |name: &String, addresses: &BTreeSet<IpAddr>| {
        tables.iter().any(|(_, table)| table.own.contains(name)) || !addresses.is_disjoint(&absent)
    };

    let read = tables.iter().filter(|(machine, _)| machine.service.needs.reads_host_names);
    let mut seen = BTreeSet::new();
    let wanted: Vec<_> = read
        .flat_map(|(source, table)| {
            table.others.iter().map(move |(name, addresses)| (source, name, addresses))
        })
        .filter(|(_, name, addresses)| !is_of_a_machine(name, addresses) && seen.insert(*name))
        .collect();

    let first_difference = |(machine, table): &(&Details, &HostNames)| {
        let (source, name, addresses) =
            wanted.iter().find(|(_, name, addresses)| table.others.get(*name) != Some(addresses))?;

        Some(Flaw::stated(format!(
            "The service reads {HOSTS}, which gives {} {} on {}, but {} on {}: make that equal on all machines by hand, or {}.",
            word(name),
            in_words(Some(addresses)),
            source.address,
            in_words(table.others.get(*name)),
            machine.address,
            Subject::Path(HOSTS.into()).way_to_accept()
        )))
    };
    tables.iter().filter_map(first_difference).collect()
}

fn in_words(addresses: Option<&BTreeSet<IpAddr>>) -> String {
    let Some(addresses) = addresses else { return "no address".to_owned() };
    addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" and ")
}
