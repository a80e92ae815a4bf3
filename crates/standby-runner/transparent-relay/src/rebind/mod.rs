//! Moves a service from its public TCP port to a private one, with BPF programs on its cgroup.
//!
//! The service binds its port as always, and gets a socket that only this machine can reach. When it asks for that
//! socket's address, or connects to itself, the public number still holds. Apache needs the first to find its
//! virtual host. The second lets an `ExecStop=` call the service while the runner holds other clients back.

mod assembler;
#[expect(unsafe_code, reason = "bpf(2) has no safe wrapper that is smaller than a whole loader")]
mod sys;

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::ops::RangeInclusive;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;

use assembler::{Field, Step, assemble};
use sys::Hook;

/// Stands for any one address of the machine that the service names, so that it can name 127.0.0.1 as well.
pub(crate) const PUBLIC_LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// By default, the kernel gives clients the ports below this one.
const FIRST_PRIVATE_PORT: u16 = 61000;

/// A port that no program listens on, and that no other runner on this machine gets while this value lives.
#[derive(Debug)]
pub struct PrivatePort {
    number: u16,
    _reservation: UnixDatagram,
}

impl PrivatePort {
    /// The numbers that it can have.
    pub const RANGE: RangeInclusive<u16> = FIRST_PRIVATE_PORT..=u16::MAX;
    /// Where the service may listen. Clients are passed to whichever program listens at one of these.
    pub const ADDRESSES: [IpAddr; 3] =
        [IpAddr::V4(PUBLIC_LOOPBACK), IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

    /// Prefers a number that an operator can recognise, such as 61080 for 80.
    ///
    /// # Errors
    /// If all are taken.
    pub fn reserve(public: u16) -> io::Result<Self> {
        let preferred = FIRST_PRIVATE_PORT + public % 1000;
        (preferred..=u16::MAX)
            .find_map(|number| Self::try_reserve(number).ok())
            .ok_or(io::ErrorKind::AddrInUse.into())
    }

    fn try_reserve(number: u16) -> io::Result<Self> {
        // The port itself has to stay free for the service. This name exists once in a network namespace, like a port.
        let reservation =
            UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("muster-port-{number}"))?)?;

        // A machine without IPv6 fails in another way.
        let is_taken = |address| {
            TcpListener::bind((address, number)).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        };
        if Self::ADDRESSES.into_iter().any(is_taken) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        Ok(Self { number, _reservation: reservation })
    }

    /// Whether the service has meant this listener of its private port for the network. `has_interface` is whether the
    /// socket is tied to one.
    pub fn is_for_network(address: IpAddr, has_interface: bool) -> bool {
        address.is_unspecified() || address == PUBLIC_LOOPBACK || address.is_ipv6() && has_interface
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.number
    }
}

/// The loaded programs for one port.
#[derive(Debug)]
pub struct Rebinding {
    programs: Vec<(Hook, OwnedFd)>,
}

/// Keeps a [`Rebinding`] in force. Sockets that it has moved stay moved when it is dropped.
#[derive(Debug)]
pub struct Attachment {
    _links: Vec<OwnedFd>,
}

impl Rebinding {
    /// Loads the programs, which has no effect yet.
    ///
    /// # Errors
    /// If the kernel refuses them. The message says what it needs.
    pub fn load(public: u16, private: &PrivatePort) -> io::Result<Self> {
        let load =
            |(hook, steps): (Hook, Step)| Ok((hook, sys::load(&assemble(&[steps]), hook).map_err(explain)?));
        Ok(Self {
            programs: programs(public, private.number).into_iter().map(load).collect::<io::Result<_>>()?,
        })
    }

    /// Applies it to all processes in and below this cgroup, which is created if it is missing.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub fn attach(&self, cgroup: &Path) -> io::Result<Attachment> {
        std::fs::create_dir_all(cgroup)?;
        let cgroup = File::open(cgroup)?;

        let attach = |(hook, program): &(Hook, OwnedFd)| sys::attach(program.as_fd(), cgroup.as_fd(), *hook);
        Ok(Attachment {
            _links: self.programs.iter().map(attach).collect::<io::Result<_>>().map_err(explain)?,
        })
    }
}

fn explain(error: io::Error) -> io::Error {
    let need = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "the runner needs CAP_NET_ADMIN, CAP_SYS_ADMIN and the system call bpf"
        }
        _ => "it takes Linux 5.14 or later with CONFIG_CGROUP_BPF",
    };
    io::Error::other(format!("the kernel refuses a BPF program ({error}): {need}"))
}

fn programs(public: u16, private: u16) -> [(Hook, Step); 6] {
    let to_private = Step::Set(Field::PORT, port(private));
    let to_public = Step::Set(Field::PORT, port(public));
    let moved = [to_private.clone(), Step::BindToLoopbackDevice];
    let if_to = |address: Vec<(Field, u32)>| Step::If(address, vec![to_private.clone()]);

    let bind_4 = [&moved[..], &to_loopback_4(Field::IPV4)].concat();
    // IPv6 has only one loopback address, so the device tells which sockets were meant for the network.
    let stays_local = Step::If(ipv6(Ipv6Addr::LOCALHOST), vec![to_private.clone(), Step::Done]);
    let bind_6 = [&[stays_local][..], &moved[..], &to_loopback_6()].concat();
    let connect_4 = vec![if_to(vec![(Field::IPV4, ipv4(Ipv4Addr::LOCALHOST))])];
    let connect_6 = vec![if_to(ipv6(Ipv6Addr::LOCALHOST)), if_to(ipv6(Ipv4Addr::LOCALHOST.to_ipv6_mapped()))];

    [
        (Hook::Bind4, if_tcp_port(public, bind_4)),
        (Hook::Bind6, if_tcp_port(public, bind_6)),
        (Hook::Connect4, if_tcp_port(public, connect_4)),
        (Hook::Connect6, if_tcp_port(public, connect_6)),
        (Hook::GetSockName4, if_tcp_port(private, vec![to_public.clone()])),
        (Hook::GetSockName6, if_tcp_port(private, vec![to_public])),
    ]
}

fn if_tcp_port(number: u16, steps: Vec<Step>) -> Step {
    Step::If(vec![(Field::SOCKET_TYPE, libc::SOCK_STREAM as u32), (Field::PORT, port(number))], steps)
}

/// The wildcard stays, so that one socket still serves both versions of IP.
fn to_loopback_4(field: Field) -> Vec<Step> {
    let keep = |address| Step::If(vec![(field, ipv4(address))], vec![Step::Done]);
    vec![keep(Ipv4Addr::UNSPECIFIED), keep(Ipv4Addr::LOCALHOST), Step::Set(field, ipv4(PUBLIC_LOOPBACK))]
}

fn to_loopback_6() -> Vec<Step> {
    let keep_wildcard = Step::If(ipv6(Ipv6Addr::UNSPECIFIED), vec![Step::Done]);

    // Java binds IPv4 addresses in this form.
    let mapped_prefix = ipv6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped())[..3].to_vec();
    let mapped = Step::If(mapped_prefix, [to_loopback_4(Field::IPV6[3]), vec![Step::Done]].concat());

    let to_loopback = ipv6(Ipv6Addr::LOCALHOST).into_iter().map(|(field, word)| Step::Set(field, word));
    [keep_wildcard, mapped].into_iter().chain(to_loopback).collect()
}

/// The fields have their bytes in the network's order.
fn port(number: u16) -> u32 {
    number.to_be().into()
}

fn ipv4(address: Ipv4Addr) -> u32 {
    u32::from_ne_bytes(address.octets())
}

fn ipv6(address: Ipv6Addr) -> Vec<(Field, u32)> {
    let octets = address.octets();
    Field::IPV6.into_iter().zip(octets.as_chunks().0.iter().copied().map(u32::from_ne_bytes)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_runners_get_different_ports() {
        let first = PrivatePort::reserve(80).unwrap();
        let second = PrivatePort::reserve(8080).unwrap();
        assert!((61080..second.number()).contains(&first.number()));
    }

    #[test]
    fn a_port_is_passed_over_if_another_program_has_it_at_any_of_its_addresses() {
        let free = PrivatePort::reserve(443).unwrap().number();

        for address in PrivatePort::ADDRESSES {
            let Ok(_stranger) = TcpListener::bind((address, free)) else { continue };
            assert_ne!(PrivatePort::reserve(443).unwrap().number(), free, "{address}");
        }
    }
}
