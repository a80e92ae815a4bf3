//! Accepts clients, and connects each to the service, here or on the primary.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use daemon::drain::{Drain, Guard};
use futures_util::FutureExt;
use rustix::process::{Resource, getrlimit};
use standby::SILENCE;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use super::relay::{self, Input, Output};
use crate::peer::{Peer, Purpose, Stream};
use crate::port::Port;
use crate::protocol::{Call, Client};
use crate::run::host::processes::is_own_connection;
use crate::run::state::node::{Node, Topic};
use crate::run::state::term::{Service, Term};
use crate::run::state::traffic::Connection;

const RETRY: Duration = Duration::from_millis(100);
const RESERVED_FILES: u64 = 1024;

/// The connection that carries one port's clients to the primary of an epoch.
type Uplink = Mutex<Option<(u64, Peer)>>;

/// Beyond the limit, connections wait in the kernel's queue.
pub(crate) async fn accept(
    listener: &TcpListener,
    limit: &Arc<Semaphore>,
) -> (TcpStream, SocketAddr, OwnedSemaphorePermit) {
    let permit = limit.clone().acquire_owned().await.expect("it is never closed");
    loop {
        match listener.accept().await {
            Ok((socket, from)) => return (socket, from, permit),
            Err(error) => tracing::warn!(%error, "cannot accept a connection, retrying"),
        }
        sleep(RETRY).await;
    }
}

/// `waiting` counts the clients that are not yet connected to the service, and ends the listener.
pub(crate) async fn listen(node: Arc<Node>, port: usize, listener: TcpListener, waiting: Drain) {
    let (limit, uplink, _open) =
        (Arc::new(Semaphore::new(most_clients(node.as_ref()))), Arc::<Uplink>::default(), waiting.guard());
    loop {
        let (socket, from, permit) = tokio::select! {
            biased;
            accepted = accept(&listener, &limit) => accepted,
            () = waiting.draining() => return,
        };
        let Ok(to) = socket.local_addr() else { continue };
        let ports = &node.run.ports;
        let client = Client { from, to, port, ports: ports.len(), service: ports[port].service_name() };
        node.counters.connections.inc();

        let served = serve(node.clone(), uplink.clone(), client, socket, waiting.guard());
        tokio::spawn(while_address_stays(node.clone(), to.ip(), served).map(|()| drop(permit)));
    }
}

/// A client that waits for data would never learn that its floating address has moved, so it is reset before that.
async fn while_address_stays(node: Arc<Node>, address: IpAddr, served: impl Future) {
    let is_floating =
        node.run.floating_addresses.iter().any(|floating| floating.ip() == address.to_canonical());
    tokio::select! {
        _ = served => {}
        () = node.addresses_end.notified(), if is_floating => {}
    }
}

/// Clients must not use up the descriptors that the mirror needs. At the primary, each of its own takes two, and
/// each of another machine one.
fn most_clients(node: &Node) -> usize {
    let (wanted, limit) = (node.run.max_connections, getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
    let possible = (limit.saturating_sub(RESERVED_FILES) as usize / 4 / node.run.ports.len()).max(16);
    if possible < wanted {
        tracing::warn!(
            "the limit of {limit} open files allows {possible} clients at a port: raise it for more"
        );
    }
    wanted.min(possible)
}

enum Route {
    Here(Admitted),
    Primary(Stream),
}

async fn serve(
    node: Arc<Node>,
    uplink: Arc<Uplink>,
    client: Client,
    mut socket: TcpStream,
    waiting: Guard,
) -> io::Result<()> {
    relay::prepare_client(&socket)?;
    let route = timeout(node.tuning().client_wait, find_route(&node, &uplink, &client)).await;
    let route = route.inspect_err(|_| _ = node.counters.timeouts.inc())?;
    match route {
        Route::Here(admitted) => {
            drop(waiting);
            admitted.relay(&node, socket.split()).await
        }
        Route::Primary(Stream { sender, receiver }) => {
            let (connection, primary) = (node.relayed.open(), node.plan().primary);
            drop(waiting);
            // A primary that was cut off cannot say that it has gone.
            let replaced = async {
                node.until(|plan| plan.primary != primary).await;
                connection.idle_for(SILENCE).await;
            };
            tokio::select! {
            ended = relay::relay(socket.split(), (receiver, sender), &connection, || async { Ok(()) }) => ended,
            () = replaced => Ok(()),
            }
        }
    }
}

/// None of the client's bytes is read until the service has accepted it, so trying again repeats nothing.
async fn find_route(node: &Node, uplink: &Uplink, client: &Client) -> Route {
    loop {
        let plan = node.until(|plan| plan.primary.is_some()).await;
        let attempt = async {
            let route = match plan.lead {
                Some(_) => admit(node, client).await.map(Route::Here),
                None => call_primary(node, uplink, client).await.map(Route::Primary),
            };
            if route.is_none() {
                sleep(RETRY).await;
            }
            route
        };
        if let Some(Some(route)) =
            node.unless(|new| (new.primary, new.lead) != (plan.primary, plan.lead), attempt).await
        {
            return route;
        }
    }
}

async fn call_primary(node: &Node, uplink: &Uplink, client: &Client) -> Option<Stream> {
    let (mut uplink, record) = (uplink.lock().await, node.record()?);
    let peer = match &*uplink {
        Some((epoch, peer)) if *epoch == record.epoch && peer.is_open().await => peer.clone(),
        // Boxed, or the task of each client would have room for a handshake.
        _ => Box::pin(Peer::connect(&node.keys, record.primary_address()?, Purpose::Calls)).await.ok()?,
    };
    *uplink = Some((record.epoch, peer.clone()));
    drop(uplink);
    peer.call(&Call::Relay(client.clone())).await.ok().map(|((), stream)| stream)
}

/// Serves a client of another machine.
pub(crate) async fn relayed(
    node: &Node,
    client: &Client,
    Stream { mut sender, receiver }: Stream,
) -> io::Result<()> {
    let admitted = tokio::select! {
        admitted = node.unless(|plan| plan.lead.is_none(), admit(node, client)) => admitted.flatten(),
        () = sender.abandoned() => return Ok(()),
    };
    let Some(admitted) = admitted else { return sender.refuse("the service is not here").await };
    sender.accept().await?;
    admitted.relay(node, (receiver, sender)).await
}

/// A connection to the service on this machine.
struct Admitted {
    socket: TcpStream,
    term: Arc<Term>,
    service: Arc<Service>,
    connection: Connection,
}

impl Admitted {
    async fn relay(mut self, node: &Node, client: (impl Input, impl Output)) -> io::Result<()> {
        let relay = relay::relay(client, self.socket.split(), &self.connection, || {
            node.until_response_may_leave(&self.term)
        });
        self.service.over.run_until_cancelled(relay).await.unwrap_or(Ok(()))
    }
}

/// Waits until the service has passed its check and listens, and enough standbys are there for it to answer.
async fn admit(node: &Node, client: &Client) -> Option<Admitted> {
    let Some(port) = matching_port(&node.run.ports, client) else {
        let text = format!(
            "another machine has a --port for {}, and this one has not: give all the same",
            client.service
        );
        node.problem(Topic::Ports, text);
        return None;
    };
    let header = if node.tuning().proxy_protocol { proxy_header(client) } else { String::new() };
    node.recent_clients.note(client.from.ip());

    let began = Instant::now();
    let is_check = is_health_check(node, client).await;
    loop {
        node.until(|plan| plan.serve).await;
        if let Some((term, service)) = node.term().zip(node.service())
            && (is_check
                // A script that has stopped the application may need its database.
                || is_local(client) && service.readiness.is_down()
                || service.readiness.admits_clients(node.health.borrow().check.as_ref(), &node.run.ports))
            && let Some(entrance) = service.entrance(port)
        {
            let connection = service.traffic.open();
            let connected = entrance.connect(client.from.ip(), &header).await;
            *service.refuses.lock() = connected.is_err();
            if let Ok(socket) = connected {
                service.readiness.listens();
                return Some(Admitted { socket, term, service, connection });
            }
        }
        sleep((began.elapsed() / 32).clamp(RETRY / 20, RETRY)).await;
    }
}

/// A check such as `redis-cli ping` comes through the runner like any client, and must not wait for its own success.
async fn is_health_check(node: &Node, client: &Client) -> bool {
    let from = client.from;
    let awaits_check = node.service().is_some_and(|service| !service.readiness.has_passed());
    let has_check = node.health.borrow().check.is_some();

    is_local(client) && awaits_check && has_check && threads::blocking(move || is_own_connection(from)).await
}

fn is_local(Client { from, to, .. }: &Client) -> bool {
    from.ip() == to.ip() || from.ip().to_canonical().is_loopback()
}

/// Runners that share a host give their services different addresses. Then the order of the ports counts.
fn matching_port(ports: &[Port], client: &Client) -> Option<usize> {
    let same = ports.iter().position(|port| port.service_name() == client.service);
    same.or((ports.len() == client.ports && client.port < ports.len()).then_some(client.port))
}

fn proxy_header(Client { from, to, .. }: &Client) -> String {
    let (source, destination) = (from.ip().to_canonical(), to.ip().to_canonical());
    let family = if source.is_ipv4() { "TCP4" } else { "TCP6" };
    format!("PROXY {family} {source} {destination} {} {}\r\n", from.port(), to.port())
}
