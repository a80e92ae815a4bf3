//! Which clients a machine lets reach the runner. It names no interface, so that another machine can compare itself.

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::Firewall;
use crate::addresses::{Family, Span, number_of};
use crate::doors::{Clients, Door, Exposure};
use crate::network::Origin;
use crate::walk::{Receiver, Walker};

/// It is sent to each joining machine, and kept in each state of a backup.
const MOST_ENTRIES: usize = 10_000;

/// Which clients reach each port of a machine. It says nothing of those to which the machine has no route.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Admission(Vec<Entry>);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    port: u16,
    first: IpAddr,
    last: IpAddr,
    access: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Access {
    Admitted,
    Refused,
    /// These addresses are those of the machine itself, or of its containers.
    Local,
    /// It depends on more than the client's address. A kind of a later version counts as this one.
    #[serde(other)]
    Conditional,
}

impl Admission {
    /// Adds what the machine admits by the other version of IP.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn spans(&self, family: Family) -> impl Iterator<Item = Span> {
        self.0.iter().filter(move |entry| Family::of(entry.first) == family).map(Entry::span)
    }

    pub(crate) fn access(&self, port: u16, client: IpAddr) -> Option<Access> {
        let covers = |entry: &&Entry| entry.port == port && (entry.first..=entry.last).contains(&client);
        self.0.iter().find(covers).map(|entry| entry.access)
    }

    fn push(&mut self, entry: Entry) {
        match self.0.last_mut().filter(|last| last.is_continued_by(&entry)) {
            Some(last) => last.last = entry.last,
            None => self.0.push(entry),
        }
    }
}

impl Entry {
    fn span(&self) -> Span {
        number_of(self.first)..=number_of(self.last)
    }

    fn is_continued_by(&self, next: &Self) -> bool {
        self.port == next.port
            && self.access == next.access
            && number_of(self.last).checked_add(1) == Some(number_of(next.first))
    }
}

impl Firewall {
    /// Which clients reach the ports once the runner has them.
    ///
    /// # Errors
    /// If there are too many rules to tell.
    pub fn admission(&self, exposure: &Exposure) -> anyhow::Result<Admission> {
        let walker = Walker::new(self);
        let all_clients = self.clients(std::iter::empty());
        let doors = self.doors(exposure, &all_clients);
        let mut admission = Admission::default();

        for doors_of_port in doors.chunk_by(|one, other| one.port == other.port) {
            for clients in &all_clients {
                let Some(access) = access_of(&walker, doors_of_port, clients)? else { continue };
                let first = self.family.ip(*clients.addresses.start());
                let last = self.family.ip(*clients.addresses.end());
                admission.push(Entry { port: doors_of_port[0].port, first, last, access });
            }
        }

        ensure!(admission.0.len() <= MOST_ENTRIES, "it has too many rules");
        Ok(admission)
    }
}

/// `None` if none of these doors is for those clients.
pub(crate) fn access_of<'a>(
    walker: &Walker<'a>,
    doors_of_port: &[Door<'a>],
    clients: &Clients<'_>,
) -> anyhow::Result<Option<Access>> {
    if clients.origin == Origin::Local {
        return Ok(Some(Access::Local));
    }

    let mut results = BTreeSet::new();
    for door in doors_of_port.iter().filter(|door| door.is_for(clients)) {
        let fates =
            walker.explore(|answers| walker.arrive(door.packet_from(clients), Receiver::Runner, answers))?;
        results.extend(fates.all.iter().map(|fate| fate.is_admitted()));
    }

    Ok(match Vec::from_iter(results)[..] {
        [] => None,
        [true] => Some(Access::Admitted),
        [false] => Some(Access::Refused),
        _ => Some(Access::Conditional),
    })
}
