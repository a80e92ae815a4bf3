//! Goes a client's way, so that a firewall cannot close it unnoticed.
//!
//! The way has two steps that a firewall can break: from the network to a public port, which the other machines try for
//! this one, and from the runner to the service. Between them lies the connection to the primary, which the machines
//! use all the time. Each try is a [knock](transparent_relay::knock), so the service sees none.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use daemon::settings::Address;
use futures_util::future::join_all;
use service_needs::Subject;
use transparent_relay::DUMMY;

use crate::peer::{Peer, Purpose, within};
use crate::port::{Port, loopback_addresses};
use crate::protocol::{Answer, Call, Concern, Finding, Knocks, ServiceState};
use crate::run::host::entrances::{KNOCK_TIMEOUT, knock_at};
use crate::run::state::board::Observations;
use crate::run::state::node::Node;

const TRY_EVERY: Duration = Duration::from_secs(20);
/// A firewall may count the knocks. `ufw limit` refuses the sixth within 30 s.
const SPACING: Duration = Duration::from_secs(11);
const CALL_TIMEOUT: Duration = KNOCK_TIMEOUT.saturating_add(Duration::from_millis(700));

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Standby,
    /// With its epoch. The service works.
    Serving(u64),
    /// A primary whose service takes no clients, which another check reports.
    Idle,
}

impl Role {
    fn of(node: &Node) -> Self {
        match node.term() {
            None => Self::Standby,
            Some(term) if term.service_state() == ServiceState::Working => Self::Serving(term.epoch),
            Some(_) => Self::Idle,
        }
    }
}

/// What one trial has found.
struct Outcome {
    role: Role,
    /// The public addresses that take no connection, each with the error.
    closed: Vec<(Address, String)>,
    /// Why clients do not get from the runner to the service.
    broken_step: Option<String>,
}

/// Allows two trials at once, and one in each [`SPACING`] in the long run.
struct Allowance {
    /// When it is whole again.
    restored: Instant,
}

impl Allowance {
    fn take(&mut self, now: Instant) -> bool {
        let is_left = self.restored <= now + SPACING;
        if is_left {
            self.restored = self.restored.max(now) + SPACING;
        }
        is_left
    }
}

pub(crate) async fn keep_trying(node: Arc<Node>) {
    let section = node.board.section();
    let mut allowance = Allowance { restored: Instant::now() };
    let mut last: Option<Outcome> = None;
    let mut rechecks = node.rechecks.subscribe(TRY_EVERY);

    loop {
        let _request = rechecks.next().await;
        let role = Role::of(&node);
        last = last.filter(|outcome| outcome.role == role);

        if allowance.take(Instant::now()) || last.is_none() {
            let (closed, broken_step) = tokio::join!(closed_doors(&node, role), broken_step(&node, role));
            // A service that has stopped meanwhile refuses with good reason.
            last = (Role::of(&node) == role).then_some(Outcome { role, closed, broken_step });
        }
        section.publish(last.as_ref().map(|outcome| observations(&node, outcome)).unwrap_or_default());
    }
}

fn observations(node: &Node, outcome: &Outcome) -> Observations {
    let mut texts = Vec::new();
    for (door, error) in outcome.closed.iter().filter(|(door, _)| !may_be_closed(node, door.port())) {
        texts.push(format!(
            "a connection to {door} fails ({error}): open that port in the firewall, or if it is closed only to the \
             group's own machines, accept that with `standby-runner ignore closed:{}`",
            door.port()
        ));
    }

    // As an obstacle, it also keeps a switchover away from this machine.
    let mut obstacles = Vec::new();
    let of_step = if outcome.role == Role::Standby { &mut obstacles } else { &mut texts };
    of_step.extend(outcome.broken_step.clone());

    let findings = texts.into_iter().map(|text| Finding::new(Concern::Way, text)).collect();
    Observations { findings, obstacles, ..Observations::default() }
}

fn may_be_closed(node: &Node, port: u16) -> bool {
    node.coverage().declared.ignored.contains(&Subject::ClosedPort(port))
}

/// Those of this machine's public addresses at which nobody who has tried was let in.
async fn closed_doors(node: &Node, role: Role) -> Vec<(Address, String)> {
    let Ok(own) = node.run.address.parse::<Address>() else { return Vec::new() };
    let floating = floating_ips(node).filter(|_| matches!(role, Role::Serving(_)));
    let hosts: Vec<String> =
        own.host().map(str::to_owned).into_iter().chain(floating.map(|ip| ip.to_string())).collect();

    let mut doors: Vec<Address> = node.run.ports.iter().flat_map(|port| doors_of(port, &hosts)).collect();
    doors.retain(|door| !may_be_closed(node, door.port()));

    let others = other_machines(node);
    let (for_self, for_others): (Vec<&Address>, Vec<&Address>) = doors
        .iter()
        .partition(|door| loopback_addresses(door).is_some() || others.is_empty() && is_here(door));
    let (own_knocks, answers) = tokio::join!(knock_at_all(for_self), ask_to_knock(node, &others, for_others));

    let mut results = own_knocks;
    for Knocks { results: theirs, clients } in answers {
        results.extend(theirs);
        clients.into_iter().rev().for_each(|client| node.recent_clients.note(client));
    }
    doors.into_iter().filter_map(|door| Some((door.clone(), failure_of_all(&door, &results)?))).collect()
}

/// Where a port can be tried: on loopback, or at those of `hosts` on which it listens. To any other address of this
/// machine, the others may have no route.
fn doors_of(port: &Port, hosts: &[String]) -> Vec<Address> {
    if loopback_addresses(&port.public).is_some() {
        return vec![port.public.clone()];
    }

    let listens_on = |host: &&String| match port.public.host() {
        None => true,
        Some("0.0.0.0") => host.parse::<Ipv6Addr>().is_err(),
        Some("::") => host.parse::<Ipv6Addr>().is_ok(),
        Some(only) => only == *host,
    };
    hosts.iter().filter(listens_on).map(|host| Address::new(host, port.public.port())).collect()
}

fn is_here(door: &Address) -> bool {
    door.to_string().parse().is_ok_and(|door: SocketAddr| UdpSocket::bind((door.ip(), 0)).is_ok())
}

/// One machine that gets in is enough, since the other may be kept in by its own firewall.
fn failure_of_all(door: &Address, results: &[(String, Answer<()>)]) -> Option<String> {
    let name = door.to_string();
    let of_door = results.iter().filter(|(address, _)| *address == name);
    let errors: Option<Vec<&String>> = of_door.map(|(_, result)| result.as_ref().err()).collect();
    errors?.first().copied().cloned()
}

/// A machine that is away or has release 0.6.0 gives no answer.
async fn ask_to_knock(node: &Node, machines: &BTreeSet<String>, doors: Vec<&Address>) -> Vec<Knocks> {
    if node.run.ports.iter().all(|port| loopback_addresses(&port.public).is_some()) {
        return Vec::new();
    }

    let call = Call::Knock(doors.iter().map(ToString::to_string).collect());
    let ask = async |machine: &String| {
        let peer = Peer::connect(&node.keys, machine, Purpose::Calls).await?;
        peer.call(&call).await.map(|(knocks, _)| knocks)
    };
    let unreached = node.board.read().unreached;
    let asked = machines.iter().filter(|machine| !unreached.contains(machine));
    join_all(asked.map(|machine| within(CALL_TIMEOUT, ask(machine)))).await.into_iter().flatten().collect()
}

/// Knocks for another machine, but only at the group's own addresses.
pub(crate) async fn knock_for_other(node: &Node, doors: &[String]) -> Knocks {
    let machines = other_machines(node);
    let is_of_group = |door: &Address| {
        let is_floating = floating_ips(node).any(|ip| door.host() == Some(&ip.to_string()));
        is_floating
            || machines
                .iter()
                .any(|machine| machine.parse().is_ok_and(|at: Address| at.host() == door.host()))
    };

    let mut doors: Vec<Address> = doors.iter().filter_map(|door| door.parse().ok()).collect();
    doors.retain(|door| is_of_group(door) && !may_be_closed(node, door.port()));

    let clients = if node.term().is_some() { node.recent_clients.list() } else { Vec::new() };
    Knocks { results: knock_at_all(doors.iter().collect()).await, clients }
}

async fn knock_at_all(doors: Vec<&Address>) -> Vec<(String, Answer<()>)> {
    let knock = async |door: String| {
        let result = knock_at(&door).await.map_err(|error| error.to_string());
        (door, result)
    };
    join_all(doors.iter().map(ToString::to_string).map(knock)).await
}

fn other_machines(node: &Node) -> BTreeSet<String> {
    let all = node.record().into_iter().flat_map(|record| record.copies.into_values());
    all.filter(|address| *address != node.run.address).collect()
}

fn floating_ips(node: &Node) -> impl Iterator<Item = IpAddr> {
    node.run.floating_addresses.iter().map(|address| address.ip())
}

/// The addresses from which the step to the service is tried. None is the group's own, which a firewall often trusts.
struct Sources {
    /// These have come in at a public port.
    clients: Vec<IpAddr>,
    /// One for the internet, and one for the machine's subnet.
    strangers: Vec<IpAddr>,
}

impl Sources {
    fn local() -> Self {
        Self { clients: Vec::new(), strangers: vec![Ipv4Addr::LOCALHOST.into()] }
    }

    fn of_network(node: &Node) -> Self {
        let ip_of = |address: &String| address.parse().ok().map(|address: SocketAddr| address.ip());
        let own = ip_of(&node.run.address);
        let of_group: Vec<IpAddr> =
            other_machines(node).iter().filter_map(ip_of).chain(own).chain(floating_ips(node)).collect();

        let mut clients = node.recent_clients.list();
        clients.retain(|client| !of_group.contains(client));

        let neighbour = own.filter(|own| !own.is_loopback()).and_then(|own| neighbour_of(own, &of_group));
        Self { clients, strangers: [DUMMY].into_iter().chain(neighbour).collect() }
    }
}

fn neighbour_of(own: IpAddr, taken: &[IpAddr]) -> Option<IpAddr> {
    let with_flipped = |bits: u8| match own {
        IpAddr::V4(own) => IpAddr::from(Ipv4Addr::from_bits(own.to_bits() ^ u32::from(bits))),
        IpAddr::V6(own) => IpAddr::from(Ipv6Addr::from_bits(own.to_bits() ^ u128::from(bits))),
    };
    (1..=u8::MAX).map(with_flipped).find(|neighbour| !taken.contains(neighbour))
}

/// A client that fails may have been banned, and a stranger may rightly be kept out. Only both together show a fault.
/// Until a client is known, it is one if no stranger gets through.
fn fault_among<'a, E>(clients: &'a [Result<(), E>], strangers: &'a [Result<(), E>]) -> Option<&'a E> {
    let first_error = |results: &'a [Result<(), E>]| results.iter().find_map(|result| result.as_ref().err());

    if clients.is_empty() {
        first_error(strangers).filter(|_| strangers.iter().all(Result::is_err))
    } else {
        first_error(strangers).and(first_error(clients))
    }
}

/// Why clients do not get from the runner to the service, at the first port that has such a fault.
async fn broken_step(node: &Node, role: Role) -> Option<String> {
    let of_network = Sources::of_network(node);
    let of_machine = Sources::local();

    let try_port = async |(index, port): (usize, &Port)| {
        let sources = if loopback_addresses(&port.public).is_some() { &of_machine } else { &of_network };
        let (clients, strangers) = tokio::join!(
            join_all(sources.clients.iter().map(|client| try_step(node, role, index, *client))),
            join_all(sources.strangers.iter().map(|stranger| try_step(node, role, index, *stranger))),
        );

        let error = fault_among(&clients, &strangers)?;
        let other_cause =
            if role == Role::Standby { "" } else { ", unless the service is too busy to accept them" };
        Some(format!(
            "the runner cannot pass clients to the service at {} ({error}): let the firewall there accept all that \
             arrives on the interface lo, whatever its source{other_cause}",
            port.service_name()
        ))
    };
    join_all(node.run.ports.iter().enumerate().map(try_port)).await.into_iter().flatten().next()
}

async fn try_step(node: &Node, role: Role, port: usize, source: IpAddr) -> io::Result<()> {
    let entrance = match role {
        Role::Standby => return node.installation.entrances.try_way(port, source).await,
        Role::Serving(_) => node.service().and_then(|service| service.entrance(port)),
        Role::Idle => None,
    };
    let Some(entrance) = entrance else { return Ok(()) };
    let Err(error) = entrance.knock(source).await else { return Ok(()) };

    // Other checks report a service that does not listen, or not for the network.
    let is_closed_to_source = !source.is_loopback() && entrance.is_local().await;
    let is_listening = threads::blocking(move || entrance.is_listening()).await;
    if is_listening && !is_closed_to_source { Err(error) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_tried_only_where_it_listens() {
        let hosts = ["10.0.0.1", "fd00::9"].map(str::to_owned);
        let doors = |port| {
            let doors = doors_of(&Port::parse(port).unwrap(), &hosts);
            Vec::from_iter(doors.iter().map(ToString::to_string)).join(" ")
        };

        assert_eq!(doors("80"), "10.0.0.1:80 [fd00::9]:80");
        assert_eq!(doors("0.0.0.0:80=127.0.0.1:8080"), "10.0.0.1:80");
        assert_eq!(doors("[::]:80"), "[fd00::9]:80");
        assert_eq!(doors("127.0.0.1:80"), "127.0.0.1:80");
        assert_eq!(doors("172.17.0.1:80"), "");
    }

    #[test]
    fn a_port_is_closed_if_all_that_have_tried_have_failed() {
        let door = Address::new("10.0.0.1", 80);
        let refused = (door.to_string(), Err("refused".to_owned()));
        let other_door = ("10.0.0.1:81".to_owned(), Ok(()));

        assert_eq!(failure_of_all(&door, &[refused.clone(), other_door]).unwrap(), "refused");
        assert_eq!(failure_of_all(&door, &[refused, (door.to_string(), Ok(()))]), None);
        assert_eq!(failure_of_all(&door, &[]), None);
    }

    #[test]
    fn neither_a_ban_nor_a_firewall_for_one_subnet_is_a_fault() {
        let (passes, fails) = (Ok(()), Err(()));
        let is_fault = |clients: &[Result<(), ()>], strangers| fault_among(clients, strangers).is_some();
        let [none, one, both] = [[passes, passes], [fails, passes], [fails, fails]];

        assert!(is_fault(&[], &both) && is_fault(&[passes, fails], &one));
        assert!(!is_fault(&[], &one) && !is_fault(&[passes], &both) && !is_fault(&[fails], &none));
    }

    #[test]
    fn a_loop_of_status_stays_below_the_limit_of_ufw() {
        let start = Instant::now();
        let mut allowance = Allowance { restored: start };
        let allowed = (0..=30).filter(|second| allowance.take(start + Duration::from_secs(*second)));
        assert_eq!(Vec::from_iter(allowed), [0, 1, 11, 22]);
    }
}
