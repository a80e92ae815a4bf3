//! Tells the neighbours which hardware address an IP address has now: by ARP, or by a neighbour advertisement.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, sendto};
use socket2::{Domain, Protocol, Socket, Type};

use crate::interface::Interface;

const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
/// Neighbours take no other, since only a packet that no router has passed on has it.
const HOP_LIMIT: u32 = 255;

type HardwareAddress = [u8; 6];

pub(crate) fn send(ip: IpAddr, interface: &Interface) -> io::Result<()> {
    let Some((link, own)) = interface.link.and_then(|link| Some((link, link.addr()?))) else { return Ok(()) };

    match ip {
        IpAddr::V4(ip) => {
            let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
            sendto(socket.as_raw_fd(), &arp_announcement(ip, own), &link, MsgFlags::MSG_DONTWAIT)?;
        }
        IpAddr::V6(ip) => {
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
            socket.set_nonblocking(true)?;
            socket.set_multicast_hops_v6(HOP_LIMIT)?;
            socket.set_multicast_loop_v6(false)?;

            let all_nodes = SocketAddrV6::new(ALL_NODES, 0, 0, link.ifindex() as u32);
            socket.send_to(&neighbour_advertisement(ip, own), &all_nodes.into())?;
        }
    }
    Ok(())
}

/// An Ethernet frame with a request for the sender's own address, as in RFC 5227.
fn arp_announcement(ip: Ipv4Addr, own: HardwareAddress) -> Vec<u8> {
    const BROADCAST: HardwareAddress = [0xff; 6];
    const UNKNOWN: HardwareAddress = [0; 6];
    const ARP: [u8; 2] = [0x08, 0x06];
    const REQUEST_FOR_IPV4_ON_ETHERNET: [u8; 8] = [0, 1, 0x08, 0x00, 6, 4, 0, 1];

    [&BROADCAST[..], &own, &ARP, &REQUEST_FOR_IPV4_ON_ETHERNET, &own, &ip.octets(), &UNKNOWN, &ip.octets()]
        .concat()
}

/// As in RFC 4861. The kernel fills in the checksum.
fn neighbour_advertisement(ip: Ipv6Addr, own: HardwareAddress) -> Vec<u8> {
    const ADVERTISEMENT: [u8; 4] = [136, 0, 0, 0];
    const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
    const TARGET_HARDWARE_ADDRESS: [u8; 2] = [2, 1];

    [&ADVERTISEMENT[..], &OVERRIDE, &ip.octets(), &TARGET_HARDWARE_ADDRESS, &own].concat()
}
