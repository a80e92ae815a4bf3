//! Connects to a service on behalf of a client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::IpBindAddressNoPort;
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use crate::fallback::best_connection;
use crate::knock::stop_halfway;
use crate::network::Network;
use crate::rebind::{PUBLIC_LOOPBACK, PrivatePort};
use crate::return_path::{self, Family};
use crate::sources::{Attempt, DUMMY, attempts};

/// On one machine a connection is made at once, unless its replies go astray or the service's queue is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whose address the service sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAddress {
    /// The client's own.
    Real,
    /// The address that a client on the service's own machine would have.
    Loopback,
}

/// How far a connection goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handshake {
    /// The service gets it.
    Whole,
    /// As with [`crate::knock`]. The connection has to be dropped at once.
    Half,
}

/// A container, as far as its network goes.
#[derive(Debug)]
pub struct Container<'a> {
    /// One of its processes.
    pub pid: i32,
    /// Its own addresses, for a service that listens only there.
    pub addresses: &'a [IpAddr],
    /// The address that its host has for it.
    pub gateway: Option<IpAddr>,
}

/// A port of a service, with the routes that its replies need. Dropping it removes them.
#[derive(Debug)]
pub struct Destination {
    network: Network,
    port: u16,
    targets: Vec<IpAddr>,
    client_address: ClientAddress,
    /// What the service sees of a client on this machine.
    local_client: Option<IpAddr>,
    /// The families that have a return path.
    routed: Vec<Family>,
    is_repairing: AtomicBool,
}

impl Destination {
    /// A service at one of these loopback addresses of this machine. It blocks while it adds the routes.
    ///
    /// # Errors
    /// If the routes for real addresses cannot be added.
    pub fn on_loopback(addresses: &[IpAddr], port: u16, client_address: ClientAddress) -> io::Result<Self> {
        let mut destination = Self::new(Network::Own, port, addresses.to_vec(), client_address);
        if client_address == ClientAddress::Real {
            destination.open_return_paths()?;
        }
        Ok(destination)
    }

    /// A service that a [`crate::Rebinding`] has moved to this port.
    ///
    /// # Errors
    /// As [`Self::on_loopback`].
    pub fn rebound(port: u16, client_address: ClientAddress) -> io::Result<Self> {
        Self::on_loopback(&PrivatePort::ADDRESSES, port, client_address)
    }

    /// A service in a container. The connections are made inside its network namespace, so no route on the host is
    /// needed, and none outlives the container.
    ///
    /// # Errors
    /// If the container has ended, or the routes cannot be added there.
    pub fn in_container(
        container: &Container<'_>,
        port: u16,
        client_address: ClientAddress,
    ) -> io::Result<Self> {
        let network = Network::of_process(container.pid)?;
        // Older engines turn even ::1 off. If it stays off, IPv6 clients come over IPv4.
        let _ = network.inside(|| std::fs::write("/proc/sys/net/ipv6/conf/lo/disable_ipv6", "0"));

        let targets = [&[PUBLIC_LOOPBACK.into(), Ipv6Addr::LOCALHOST.into()], container.addresses].concat();
        let mut destination = Self::new(network, port, targets, client_address);
        // As with a published port. A container's own loopback address often needs no password.
        destination.local_client = Some(container.gateway.unwrap_or(DUMMY));

        destination.open_return_paths()?;
        Ok(destination)
    }

    fn new(network: Network, port: u16, targets: Vec<IpAddr>, client_address: ClientAddress) -> Self {
        let is_repairing = AtomicBool::new(false);
        Self { network, port, targets, client_address, local_client: None, routed: Vec::new(), is_repairing }
    }

    fn open_return_paths(&mut self) -> io::Result<()> {
        if self.targets.iter().any(IpAddr::is_ipv4) {
            self.open_return_path(Family::V4)?;
            self.routed.push(Family::V4);
        }
        if self.targets.iter().any(IpAddr::is_ipv6) {
            match self.open_return_path(Family::V6) {
                Ok(()) => self.routed.push(Family::V6),
                Err(error) if self.routed.is_empty() => return Err(error),
                // The machine has no IPv6.
                Err(_) => self.targets.retain(IpAddr::is_ipv4),
            }
        }
        Ok(())
    }

    fn open_return_path(&self, family: Family) -> io::Result<()> {
        self.network.inside(|| return_path::open(family, self.port))
    }

    /// Removes the routes now, for a program that ends while it still has references to this. It blocks.
    pub fn remove_routes(&self) {
        if matches!(self.network, Network::Own) {
            for family in &self.routed {
                // A rule that stays matches only the replies of a service that no longer runs.
                let _ = return_path::close(*family, self.port);
            }
        }
    }

    /// Connects on behalf of this client, to one of those of its addresses that are allowed.
    ///
    /// # Errors
    /// Mostly that the service does not listen.
    pub async fn connect(
        self: &Arc<Self>,
        client: IpAddr,
        handshake: Handshake,
        is_allowed: impl Fn(IpAddr) -> bool,
    ) -> io::Result<TcpStream> {
        let mut attempts = attempts(self.apparent_client(client.to_canonical()), &self.targets);
        attempts.retain(|attempt| is_allowed(attempt.target));
        best_connection(&attempts, |attempt| self.connect_in_time(attempt, handshake)).await
    }

    /// Tries this client's way while the service does not run. A refusal shows that packets get there and back.
    ///
    /// # Errors
    /// If they do not.
    pub async fn try_way(self: &Arc<Self>, client: IpAddr) -> io::Result<()> {
        let attempts = attempts(self.apparent_client(client.to_canonical()), &self.targets);
        let Some(best) = attempts.first() else { return Ok(()) };

        match self.connect_in_time(*best, Handshake::Half).await {
            Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
            _ => Ok(()),
        }
    }

    async fn connect_in_time(
        self: &Arc<Self>,
        attempt: Attempt,
        handshake: Handshake,
    ) -> io::Result<TcpStream> {
        let outcome = timeout(CONNECT_TIMEOUT, self.try_to_connect(attempt, handshake)).await;
        outcome.inspect_err(|_| self.repair_return_paths())?
    }

    fn apparent_client(&self, client: IpAddr) -> IpAddr {
        if self.client_address == ClientAddress::Real && !client.is_loopback() {
            return client;
        }
        let loopback = if client.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
        self.local_client.unwrap_or(loopback)
    }

    async fn try_to_connect(
        &self,
        Attempt { source, target }: Attempt,
        handshake: Handshake,
    ) -> io::Result<TcpStream> {
        let target = SocketAddr::new(target, self.port);
        let socket = self
            .network
            .inside(|| Socket::new(Domain::for_address(target), Type::STREAM.nonblocking(), None))?;

        if handshake == Handshake::Half {
            stop_halfway(&socket)?;
        }
        if let Some(source) = source {
            match source {
                IpAddr::V4(_) => socket.set_ip_transparent_v4(true)?,
                IpAddr::V6(_) => socket.set_ip_transparent_v6(true)?,
            }
            // Otherwise each closed connection would keep a port from this client for a minute.
            setsockopt(&socket, IpBindAddressNoPort, &true)?;
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        TcpSocket::from_std_stream(socket.into()).connect(target).await
    }

    /// A firewall's script or a network manager may have flushed the rules.
    fn repair_return_paths(self: &Arc<Self>) {
        if self.is_repairing.swap(true, Ordering::Relaxed) {
            return;
        }

        let destination = self.clone();
        tokio::spawn(async move {
            let repaired = destination.clone();
            let repair =
                move || repaired.routed.iter().try_for_each(|family| repaired.open_return_path(*family));
            if let Err(error) = threads::blocking(repair).await {
                tracing::warn!(%error, "cannot restore the route for the service's responses");
            }

            sleep(CONNECT_TIMEOUT).await;
            destination.is_repairing.store(false, Ordering::Relaxed);
        });
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        self.remove_routes();
    }
}
