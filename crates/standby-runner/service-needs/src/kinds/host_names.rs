//! The names in `/etc/hosts`. The file cannot be copied, since it also has each machine's own name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use serde::{Deserialize, Serialize};
use terminal_text::word;

use super::{Check, Group, Here, Kind, Member, Needs};
use crate::coverage::{Coverage, Subject};
use crate::flaw::Flaw;
use crate::uses::Use;

/// Each machine has its own version of this file, so only the names in it are compared.
pub const HOSTS: &str = "/etc/hosts";
const LARGEST_FILE: u64 = 16 << 20;
const MOST_NAMES: usize = 1000;
/// Debian gives a machine's own name this address, and leaves the line there when the machine is renamed.
const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 1, 1);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostNames {
    pub(super) reads_host_names: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Question {
    host_names: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answer {
    /// `None` unless it was asked for, or if it has too many names.
    #[serde(rename = "host_names")]
    pub(super) table: Option<Table>,
}

/// What a machine's `/etc/hosts` says. All names are in lower case.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Table {
    /// The names of the machine itself. Other machines may know it by other addresses, or not at all.
    pub(super) own: BTreeSet<String>,
    /// The addresses of each other name.
    pub(super) others: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl Kind for HostNames {
    type Needs = Self;
    type Question = Question;
    type Answer = Answer;
    const CHECKS: &[Check] = &[("files_equal", are_equal)];

    fn note(&mut self, used: &Use) {
        self.reads_host_names |= matches!(used, Use::HostNames);
    }

    fn needs(&self, coverage: &Coverage) -> Self {
        Self { reads_host_names: self.reads_host_names && !coverage.ignores_path(Path::new(HOSTS)) }
    }

    fn question(all: &[&Needs]) -> Question {
        Question { host_names: all.iter().any(|needs| needs.host_names.reads_host_names) }
    }

    fn answer(&self, question: &Question, _: &mut Here<'_>) -> io::Result<Answer> {
        Ok(Answer { table: question.host_names.then(of_this_machine).flatten() })
    }
}

/// One flaw for each machine that would resolve a name otherwise than one on which the service has read the file.
fn are_equal(group: &Group) -> Vec<Flaw> {
    let tables: Vec<(&Member, &Table)> = group
        .answers()
        .filter_map(|(machine, inventory)| Some((machine, inventory.host_names.table.as_ref()?)))
        .collect();

    // A machine that is away cannot tell its names.
    let has_answered = |address: &&String| tables.iter().any(|(machine, _)| machine.address == **address);
    let absent = group.addresses.iter().filter(|address| !has_answered(address));
    let absent: BTreeSet<IpAddr> =
        absent.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.ip())).collect();
    let is_of_a_machine = |name: &String, addresses: &BTreeSet<IpAddr>| {
        tables.iter().any(|(_, table)| table.own.contains(name)) || !addresses.is_disjoint(&absent)
    };

    let read = tables.iter().filter(|(machine, _)| machine.needs.host_names.reads_host_names);
    let mut seen = BTreeSet::new();
    let wanted: Vec<_> = read
        .flat_map(|(source, table)| {
            table.others.iter().map(move |(name, addresses)| (source, name, addresses))
        })
        .filter(|(_, name, addresses)| !is_of_a_machine(name, addresses) && seen.insert(*name))
        .collect();

    let first_difference = |(machine, table): &(&Member, &Table)| {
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

/// `None` if it has too many to compare. A file that cannot be read gives the resolver no names either. It blocks.
fn of_this_machine() -> Option<Table> {
    let text = text_file::read(Path::new(HOSTS), LARGEST_FILE).unwrap_or_default();
    let names = parse(&text, &rustix::system::uname().nodename().to_string_lossy());
    (names.own.len() + names.others.len() <= MOST_NAMES).then_some(names)
}

fn parse(text: &str, hostname: &str) -> Table {
    let hostname = hostname.to_lowercase();
    let short_name = first_label(&hostname);
    let mut names = Table { own: [hostname.clone(), short_name.to_owned()].into(), ..Table::default() };

    for (address, aliases) in text.lines().filter_map(entry_in) {
        let is_own_line = aliases.iter().any(|alias| *alias == hostname || alias == short_name);

        for name in aliases.into_iter().filter(|name| !is_conventional(name)) {
            if address == OWN_ADDRESS || is_own_line && first_label(&name) == short_name {
                names.own.insert(name);
            } else {
                names.others.entry(name).or_default().insert(address);
            }
        }
    }
    names
}

/// A list of blocked domains gives them the address 0.0.0.0, and does not count.
fn entry_in(line: &str) -> Option<(IpAddr, Vec<String>)> {
    let mut words = line.split('#').next()?.split_whitespace();
    let address: IpAddr = words.next()?.parse().ok()?;
    (!address.is_unspecified()).then(|| (address, words.map(str::to_lowercase).collect()))
}

/// Each installer writes these in its own way.
fn is_conventional(name: &str) -> bool {
    name.starts_with("localhost") || name.starts_with("ip6-")
}

fn first_label(name: &str) -> &str {
    name.split('.').next().unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machines_own_names_are_set_apart() {
        let text = "127.0.0.1 localhost App.internal # old\r\n127.0.1.1 debian\n::1 ip6-loopback app.internal\n\
                    10.0.0.1 web1.example web1\n# 10.0.0.9 gone\nnonsense here\n0.0.0.0 ads.example\n10.9.0.5 web1.partner.example";
        let names = parse(text, "Web1");

        assert!(names.own.iter().eq(["debian", "web1", "web1.example"]));
        assert!(names.others.keys().eq(["app.internal", "web1.partner.example"]));
        assert_eq!(names.others["app.internal"].len(), 2);
    }
}
