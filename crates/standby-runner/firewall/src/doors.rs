//! The ways in which clients come to a service's ports.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use crate::Firewall;
use crate::addresses::{Family, Span, number_of};
use crate::network::{LOOPBACK, Origin};
use crate::rules::{Condition, Field};
use crate::walk::Packet;

/// Where the runner will take a service's clients.
#[derive(Clone, Debug, Default)]
pub struct Exposure {
    /// A wildcard stands for the addresses of its own version of IP only.
    pub listeners: Vec<SocketAddr>,
    /// The addresses that the machine gets while it is the primary.
    pub floating_addresses: Vec<IpAddr>,
    /// The ports on loopback to which the runner passes the clients. `None` if it does that inside a container.
    pub private_ports: Option<RangeInclusive<u16>>,
}

/// A port at one address, for the clients behind one interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Door<'a> {
    pub(crate) port: u16,
    pub(crate) interface: &'a str,
    pub(crate) address: u128,
    /// The address that the clients use so far. It differs only for a floating address.
    pub(crate) former_address: u128,
}

/// Source addresses that neither the rules nor the routes tell apart.
#[derive(Debug)]
pub(crate) struct Clients<'a> {
    pub(crate) addresses: Span,
    pub(crate) origin: Origin<'a>,
}

impl<'a> Door<'a> {
    pub(crate) fn is_for(&self, clients: &Clients<'_>) -> bool {
        matches!(&clients.origin, Origin::Behind(interfaces) if interfaces.contains(self.interface))
    }

    pub(crate) fn packet_from(&self, clients: &Clients<'_>) -> Packet<'a> {
        let source = *clients.addresses.start();
        Packet { interface: self.interface, source, destination: self.address, port: self.port.into() }
    }
}

impl Firewall {
    /// Divides all addresses, in their order. The ends of the `further` ranges divide them too.
    pub(crate) fn clients(&self, further: impl Iterator<Item = Span>) -> Vec<Clients<'_>> {
        let mut spans: Vec<Span> = self.network.spans().chain(further).collect();
        for rule in self.tables.iter().flat_map(|table| table.chains.values()).flat_map(|chain| &chain.rules)
        {
            rule.condition.for_each_test(&mut |test| {
                if let Condition::Within(Field::Source, span) = test {
                    spans.push(span.clone());
                }
            });
        }

        let last_address = *self.family.all_addresses().end();
        let ends = spans.iter().flat_map(|span| [Some(*span.start()), span.end().checked_add(1)]).flatten();
        let firsts: BTreeSet<u128> = ends.chain([0]).filter(|first| *first <= last_address).collect();
        let lasts = firsts.iter().skip(1).map(|next| next - 1).chain([last_address]);

        let between =
            |(&first, last)| Clients { addresses: first..=last, origin: self.network.origin_of(first) };
        firsts.iter().zip(lasts).map(between).collect()
    }

    /// In the order of their ports, and then of their interfaces.
    pub(crate) fn doors<'a>(&self, exposure: &Exposure, clients: &[Clients<'a>]) -> Vec<Door<'a>> {
        let mut interfaces: BTreeSet<&str> = BTreeSet::new();
        for range in clients {
            if let Origin::Behind(behind) = &range.origin {
                interfaces.extend(behind);
            }
        }

        let mut doors = BTreeSet::new();
        for listener in exposure.listeners.iter().filter(|listener| Family::of(listener.ip()) == self.family)
        {
            for interface in &interfaces {
                doors.extend(self.doors_at(*listener, interface, exposure));
            }
        }
        doors.into_iter().collect()
    }

    fn doors_at<'a>(&self, listener: SocketAddr, interface: &'a str, exposure: &Exposure) -> Vec<Door<'a>> {
        let door =
            |address, former_address| Door { port: listener.port(), interface, address, former_address };
        let of_family = exposure.floating_addresses.iter().filter(|ip| Family::of(**ip) == self.family);
        let floating: Vec<u128> = of_family.copied().map(number_of).collect();

        if !listener.ip().is_unspecified() {
            let address = number_of(listener.ip());
            let is_here = self.network.has_address(address) || floating.contains(&address);
            return Vec::from_iter(is_here.then(|| door(address, address)));
        }

        // An address that a router sends to the machine is often on its loopback device.
        let own = self.network.addresses_on(interface).chain(self.network.addresses_on(LOOPBACK));
        let mut doors: Vec<Door<'a>> =
            own.filter(|address| !floating.contains(address)).map(|address| door(address, address)).collect();

        if let Some(former_address) = doors.first().map(|door| door.address) {
            let is_there = |address: &u128| self.network.interfaces_towards(*address).contains(interface);
            doors.extend(floating.into_iter().filter(is_there).map(|address| door(address, former_address)));
        }
        doors
    }
}
