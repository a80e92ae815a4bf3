//! How the runner reaches the service at each of its ports.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use daemon::Failure;
use daemon::settings::Address;
use futures_util::future::select_ok;
use managed_service::{ContainerPort, Plan, Started, sockets};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, lookup_host};
use transparent_relay::{
    Attachment, ClientAddress, Container, Destination, Handshake, PrivatePort, Rebinding,
};

use super::private_port::{PortGuard, Target};
use super::processes::Processes;
use crate::config::AddressRule;
use crate::peer::within;
use crate::port::{Port, loopback_addresses};

/// Enough for the kernel to repeat a packet that was lost.
pub(crate) const KNOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// One port of the running service.
#[derive(Clone)]
pub(crate) struct Entrance {
    /// As the operator knows it.
    pub(crate) name: String,
    /// The number under which the kernel lists the service's socket.
    number: u16,
    /// A process in the service's network namespace, if that is not ours.
    container: Option<i32>,
    dialer: Dialer,
    admission: Admission,
}

/// Keeps a port from reaching further than it did without the runner.
#[derive(Clone)]
enum Admission {
    Everybody,
    /// Only clients that come from a loopback address.
    Local,
    Guarded(Arc<PortGuard>),
}

#[derive(Clone)]
enum Dialer {
    Plain(Address),
    Redirected(Arc<Destination>),
}

impl Entrance {
    /// It may block.
    pub(crate) fn is_listening(&self) -> bool {
        let listeners = self.container.map_or_else(sockets::listeners, sockets::listeners_beside);
        listeners.iter().any(|socket| socket.port == self.number)
    }

    /// See [`sockets::unread_input`]. It may block.
    pub(crate) fn unread_input(&self) -> BTreeMap<String, u64> {
        sockets::unread_input(self.number, self.container)
    }

    /// Whether the service takes clients here, but none from the network.
    pub(crate) async fn is_local(&self) -> bool {
        match &self.admission {
            Admission::Everybody => false,
            Admission::Local => true,
            Admission::Guarded(guard) => {
                let targets = guard.targets().await;
                !targets.is_empty() && !targets.iter().any(|target| target.is_for_network)
            }
        }
    }

    /// Tells at which of its addresses the service may get this client.
    async fn rule_for(&self, client: IpAddr) -> impl Fn(IpAddr) -> bool {
        let is_local = client.to_canonical().is_loopback();
        let targets = match &self.admission {
            Admission::Local if !is_local => Some(Vec::new()),
            Admission::Everybody | Admission::Local => None,
            Admission::Guarded(guard) => Some(guard.targets().await),
        };
        move |address| {
            let admits = |target: &Target| target.address == address && (is_local || target.is_for_network);
            targets.as_ref().is_none_or(|targets| targets.iter().any(admits))
        }
    }

    /// Goes this client's way up to the service, which does not learn of it.
    pub(crate) async fn knock(&self, client: IpAddr) -> io::Result<()> {
        match &self.dialer {
            Dialer::Plain(address) => knock_at(&address.to_string()).await,
            Dialer::Redirected(destination) => {
                destination.connect(client, Handshake::Half, self.rule_for(client).await).await.map(drop)
            }
        }
    }

    /// Connects for this client, and sends the header.
    pub(crate) async fn connect(&self, client: IpAddr, header: &str) -> io::Result<TcpStream> {
        let mut socket = match &self.dialer {
            Dialer::Plain(address) => TcpStream::connect(address.to_string()).await?,
            Dialer::Redirected(destination) => {
                destination.connect(client, Handshake::Whole, self.rule_for(client).await).await?
            }
        };

        // While nothing listens, the kernel may pick that very port for our end, which then talks to itself.
        if socket.local_addr()? == socket.peer_addr()? {
            socket.set_zero_linger()?;
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        socket.set_nodelay(true)?;
        socket.write_all(header.as_bytes()).await?;
        Ok(socket)
    }
}

/// A [`transparent_relay::knock`] at HOST:PORT, in which any address of a name will do.
pub(crate) async fn knock_at(address: &str) -> io::Result<()> {
    let knocks = async {
        let knocks = lookup_host(address).await?.map(|address| Box::pin(transparent_relay::knock(address)));
        let knocks = Vec::from_iter(knocks);
        if knocks.is_empty() {
            return Err(io::ErrorKind::NotFound.into());
        }
        select_ok(knocks).await.map(drop)
    };
    within(KNOCK_TIMEOUT, knocks).await
}

/// What can be prepared for the ports before the service runs.
pub(crate) struct Entrances {
    /// In the order of the ports.
    prepared: Vec<Prepared>,
    /// A service may keep one port number at several public addresses.
    rebound: Vec<Rebound>,
    rule: AddressRule,
    /// Why clients from the network look local to the service, although the operator has not chosen that.
    pub(crate) hiding_cause: Option<String>,
}

enum Prepared {
    /// With the addresses that must be free before the service starts.
    OnHost(Entrance, Vec<Address>),
    /// Each run has new containers, so only the published number is known.
    InContainer(u16),
}

struct Rebound {
    public: u16,
    private: PrivatePort,
    programs: Rebinding,
    destination: Arc<Destination>,
}

impl Entrances {
    /// Blocks. It fails if this machine cannot do what a port needs, and then leaves nothing behind.
    pub(crate) fn prepare(ports: &[Port], rule: AddressRule, plan: &Plan) -> anyhow::Result<Self> {
        let mut entrances = Self { prepared: Vec::new(), rebound: Vec::new(), rule, hiding_cause: None };
        for port in ports {
            let prepared = entrances.prepare_port(port, plan);
            let refusal = |error| {
                Failure::configuration(format!("cannot pass clients to {}: {error}", port.service_name()))
            };
            entrances.prepared.push(prepared.map_err(refusal)?);
        }
        Ok(entrances)
    }

    fn prepare_port(&mut self, port: &Port, plan: &Plan) -> io::Result<Prepared> {
        if self.rule == AddressRule::ByProxyProtocol && port.hides_remote_clients() {
            self.hiding_cause = Some("the runner was started with `proxy-protocol`: restart it".to_owned());
        }

        let public = port.public.port();
        let (addresses, dialer) = match &port.service {
            Some(service) => (vec![service.clone()], self.dialer_for(port, service)?),
            None if plan.publishes(public) => return Ok(Prepared::InContainer(public)),
            None => {
                let Rebound { private, destination, .. } = self.rebind(public)?;
                let addresses =
                    PrivatePort::ADDRESSES.map(|ip| Address::new(&ip.to_string(), private.number()));
                (addresses.to_vec(), Dialer::Redirected(destination.clone()))
            }
        };

        let entrance = Entrance {
            name: port.service_name(),
            number: addresses[0].port(),
            container: None,
            dialer,
            admission: Admission::Everybody,
        };
        Ok(Prepared::OnHost(entrance, addresses))
    }

    fn client_address(&self) -> ClientAddress {
        match self.rule {
            AddressRule::Fixed(client_address) => client_address,
            AddressRule::RealWhereNeeded => ClientAddress::Real,
            AddressRule::ByProxyProtocol => ClientAddress::Loopback,
        }
    }

    fn dialer_for(&mut self, port: &Port, service: &Address) -> io::Result<Dialer> {
        let is_optional = self.rule == AddressRule::RealWhereNeeded;
        let is_real =
            self.client_address() == ClientAddress::Real && (!is_optional || port.hides_remote_clients());
        let Some(addresses) = loopback_addresses(service).filter(|_| is_real) else {
            return Ok(Dialer::Plain(service.clone()));
        };

        match Destination::on_loopback(&addresses, service.port(), ClientAddress::Real) {
            Ok(destination) => Ok(Dialer::Redirected(Arc::new(destination))),
            Err(error) if is_optional => {
                self.hiding_cause = Some(error.to_string());
                Ok(Dialer::Plain(service.clone()))
            }
            Err(error) => Err(error),
        }
    }

    fn rebind(&mut self, public: u16) -> io::Result<&Rebound> {
        if let Some(index) = self.rebound.iter().position(|rebound| rebound.public == public) {
            return Ok(&self.rebound[index]);
        }

        let private = PrivatePort::reserve(public)?;
        let programs = Rebinding::load(public, &private)?;
        let destination = Arc::new(Destination::rebound(private.number(), self.client_address())?);
        Ok(self.rebound.push_mut(Rebound { public, private, programs, destination }))
    }

    /// Tries this client's way to one of the ports while the service does not run here. The way into a container does
    /// not exist then, and does not pass the machine's firewall.
    pub(crate) async fn try_way(&self, index: usize, client: IpAddr) -> io::Result<()> {
        match &self.prepared[index] {
            Prepared::OnHost(Entrance { dialer: Dialer::Redirected(destination), .. }, _) => {
                destination.try_way(client).await
            }
            Prepared::OnHost(..) | Prepared::InContainer(_) => Ok(()),
        }
    }

    /// For the end of the runner. It blocks.
    pub(crate) fn remove_routes(&self) {
        for prepared in &self.prepared {
            if let Prepared::OnHost(Entrance { dialer: Dialer::Redirected(destination), .. }, _) = prepared {
                destination.remove_routes();
            }
        }
    }

    /// The addresses of this machine at which the service will listen.
    pub(crate) fn host_addresses(&self) -> Vec<Address> {
        let on_host = |prepared: &Prepared| match prepared {
            Prepared::OnHost(_, addresses) => addresses.clone(),
            Prepared::InContainer(_) => Vec::new(),
        };
        self.prepared.iter().flat_map(on_host).collect()
    }

    /// Whether this is the port to which a service that keeps its own was moved.
    pub(crate) fn is_private(&self, number: u16) -> bool {
        self.rebound.iter().any(|rebound| rebound.private.number() == number)
    }

    /// Lets the processes of a cgroup bind the kept ports. Call it before each start, as the cgroup may be new.
    pub(crate) fn attach(&self, cgroup: &Path) -> io::Result<Vec<Attachment>> {
        self.rebound.iter().map(|rebound| rebound.programs.attach(cgroup)).collect()
    }

    /// The entrances of a service that has started, in the order of the ports. It blocks.
    pub(crate) fn open(&self, started: &Started, processes: &Processes) -> anyhow::Result<Vec<Entrance>> {
        let open = |prepared: &Prepared| match prepared {
            Prepared::OnHost(entrance, _) if self.is_private(entrance.number) => {
                let guard = PortGuard::new(entrance.number, processes.clone());
                Ok(Entrance { admission: Admission::Guarded(Arc::new(guard)), ..entrance.clone() })
            }
            Prepared::OnHost(entrance, _) => Ok(entrance.clone()),
            Prepared::InContainer(public) => {
                // It may be published at several addresses, of which the widest counts.
                let published = started.ports.iter().filter(|port| port.public == *public);
                let port = published.min_by_key(|port| port.is_local).with_context(|| {
                    format!("no running container publishes port {public}: check the compose file")
                })?;
                self.open_in_container(port)
                    .with_context(|| format!("cannot reach the container of port {public}"))
            }
        };
        self.prepared.iter().map(open).collect()
    }

    fn open_in_container(&self, port: &ContainerPort) -> io::Result<Entrance> {
        let container = Container { pid: port.pid, addresses: &port.addresses, gateway: port.gateway };
        let destination = Destination::in_container(&container, port.port, self.client_address())?;

        Ok(Entrance {
            name: format!("port {} of its container", port.port),
            number: port.port,
            container: Some(port.pid),
            admission: if port.is_local { Admission::Local } else { Admission::Everybody },
            dialer: Dialer::Redirected(Arc::new(destination)),
        })
    }
}
