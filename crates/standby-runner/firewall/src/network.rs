//! A machine's own addresses, and the interface at which each client arrives: the one where the route to it leaves.

use std::collections::BTreeSet;

use anyhow::Context;
use serde::Deserialize;

use crate::addresses::{Family, Span, parse_addresses};
use crate::rules::{Action, Condition, Rule, Table};

pub(crate) const LOOPBACK: &str = "lo";

/// No connection from the network has such a source, or at least none that Docker would pass on.
const NO_CLIENTS_OF_VERSION_4: [&str; 3] = ["0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3"];
const NO_CLIENTS_OF_VERSION_6: [&str; 3] = ["::/8", "fe80::/10", "ff00::/8"];

/// An entry of `ip -json route`.
#[derive(Deserialize)]
struct Listed {
    #[serde(rename = "type")]
    kind: Option<String>,
    dst: String,
    dev: Option<String>,
    #[serde(default)]
    nexthops: Vec<NextHop>,
}

#[derive(Deserialize)]
struct NextHop {
    dev: String,
}

#[derive(Debug)]
struct Route {
    addresses: Span,
    interface: String,
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    /// Each with its interface.
    own_addresses: Vec<(u128, String)>,
    routes: Vec<Route>,
    no_clients: Vec<Span>,
    docker_bridges: BTreeSet<String>,
}

/// Where a source address is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Origin<'a> {
    /// On this machine, in one of its containers, or nowhere.
    Local,
    /// Behind any of these interfaces. There is none if no route leads there.
    Behind(BTreeSet<&'a str>),
}

impl Network {
    pub(crate) fn read(family: Family, routes: &str, tables: &[Table]) -> anyhow::Result<Self> {
        let listed: Vec<Listed> =
            serde_json::from_str(routes).context("cannot read the output of `ip route`")?;
        let no_clients = family.choose(NO_CLIENTS_OF_VERSION_4, NO_CLIENTS_OF_VERSION_6);

        let mut network = Self {
            no_clients: no_clients.into_iter().filter_map(parse_addresses).collect(),
            docker_bridges: interfaces_in_dockers_rules(tables),
            ..Self::default()
        };
        for route in listed {
            network.add(family, route);
        }
        Ok(network)
    }

    fn add(&mut self, family: Family, route: Listed) {
        let parsed =
            if route.dst == "default" { Some(family.all_addresses()) } else { parse_addresses(&route.dst) };
        let Some(addresses) = parsed else { return };

        let first = *addresses.start();
        let is_own_address = first == *addresses.end() && !self.is_no_client(first);

        for interface in route.dev.into_iter().chain(route.nexthops.into_iter().map(|hop| hop.dev)) {
            match route.kind.as_deref() {
                Some("local") if is_own_address => self.own_addresses.push((first, interface)),
                None | Some("unicast") => {
                    // A VPN overrides the default route with its two halves, but clients still come by both.
                    let is_half = addresses.end() - first == family.all_addresses().end() / 2;
                    let addresses = if is_half { family.all_addresses() } else { addresses.clone() };
                    self.routes.push(Route { addresses, interface });
                }
                Some(_) => {}
            }
        }
    }

    fn is_no_client(&self, address: u128) -> bool {
        self.no_clients.iter().any(|span| span.contains(&address))
    }

    pub(crate) fn has_address(&self, address: u128) -> bool {
        self.own_addresses.iter().any(|(own, _)| *own == address)
    }

    pub(crate) fn addresses_on(&self, interface: &str) -> impl Iterator<Item = u128> {
        self.own_addresses.iter().filter(move |(_, own)| own == interface).map(|(address, _)| *address)
    }

    /// The interfaces of the narrowest routes to this address.
    pub(crate) fn interfaces_towards(&self, address: u128) -> BTreeSet<&str> {
        let size = |route: &Route| route.addresses.end() - route.addresses.start();
        let leading_there = self.routes.iter().filter(|route| route.addresses.contains(&address));
        let narrowest = leading_there.clone().map(size).min();

        leading_there
            .filter(|route| Some(size(route)) == narrowest)
            .map(|route| route.interface.as_str())
            .collect()
    }

    pub(crate) fn origin_of(&self, source: u128) -> Origin<'_> {
        let interfaces = self.interfaces_towards(source);
        let is_inside = |interface: &&str| *interface == LOOPBACK || self.is_docker_bridge(interface);

        if self.has_address(source) || self.is_no_client(source) || interfaces.iter().any(is_inside) {
            Origin::Local
        } else {
            Origin::Behind(interfaces)
        }
    }

    /// The ranges at whose ends the origin can change.
    pub(crate) fn spans(&self) -> impl Iterator<Item = Span> {
        let own = self.own_addresses.iter().map(|(address, _)| *address..=*address);
        let routed = self.routes.iter().map(|route| route.addresses.clone());
        own.chain(routed).chain(self.no_clients.iter().cloned())
    }

    /// Docker names a bridge after the first 12 digits of its network's id, unless its owner has chosen a name.
    fn is_docker_bridge(&self, interface: &str) -> bool {
        let is_id = |id: &str| id.len() == 12 && id.chars().all(|digit| digit.is_ascii_hexdigit());
        interface == "docker0"
            || interface.strip_prefix("br-").is_some_and(is_id)
            || self.docker_bridges.contains(interface)
    }
}

fn interfaces_in_dockers_rules(tables: &[Table]) -> BTreeSet<String> {
    let chains =
        tables.iter().flat_map(|table| table.chains.iter().filter(|(name, _)| table.is_dockers(name)));
    let mut interfaces = BTreeSet::new();

    // An owner may have added a rule of their own there, so only one that publishes a port counts.
    let publishes = |rule: &&Rule| matches!(rule.action, Action::Translate { .. });
    for rule in chains.flat_map(|(_, chain)| &chain.rules).filter(publishes) {
        rule.condition.for_each_test(&mut |test| {
            if let Condition::Interface(_, name) = test {
                interfaces.insert(name.clone());
            }
        });
    }
    interfaces
}
