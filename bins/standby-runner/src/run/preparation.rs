//! What a runner does before it opens its copy: it takes the service over, and then its ports.

use std::io;
use std::net::SocketAddr;

use anyhow::Context;
use daemon::settings::Address;
use socket2::{Domain, Socket, Type};
use standby::{Accepted, Amendments};
use tokio::net::TcpListener;

use super::host::installation::{self, Installation};
use super::state::node::Startup;
use crate::config::{Config, RunConfig};
use crate::last_record;
use crate::port::Port;

const BACKLOG: i32 = 4096;

/// The service is fenced, and the runner has its ports.
pub(super) struct Prepared {
    pub(super) run: RunConfig,
    pub(super) installation: Installation,
    pub(super) peers: TcpListener,
    pub(super) ports: Vec<TcpListener>,
}

/// A port or a unit that `protect` has added must not keep the runner from starting, or nothing could take it back.
pub(super) async fn prepare_with_amendments(
    config: &Config,
    own: RunConfig,
) -> anyhow::Result<(Prepared, Startup)> {
    let state_dir = config.state_dir()?.to_owned();
    if let Err(error) = threads::blocking(move || standby_setup::follow_state_dir(&state_dir)).await {
        tracing::warn!(
            "after a boot, the runner may start before the disk of its state directory is mounted: {error:#}"
        );
    }

    // The store has them too, so a file that cannot be read costs only a restart.
    let remembered = last_record::read(config.state_dir()?).ok().flatten();
    let accepted = remembered.as_ref().map(Accepted::of_own).unwrap_or_default();

    let amendments = &accepted.amendments;
    let amended = own.amended(amendments);
    let has_additions = !amended.has_same_ports_and_service(&own);

    let (prepared, failure) = match prepare(config, amended, amendments).await {
        Err(error) if has_additions => {
            (prepare(config, own.clone(), amendments).await?, Some(format!("{error:#}")))
        }
        prepared => (prepared?, None),
    };
    Ok((prepared, Startup { own, accepted, failure }))
}

async fn prepare(config: &Config, run: RunConfig, amendments: &Amendments) -> anyhow::Result<Prepared> {
    // Before the ports, which the installed service may still have.
    let installation = installation::take_over(config, &run, amendments).await?;

    let peers = listen("peers", &run.listen)?;
    let ports = run.ports.iter().map(listen_for_clients).collect::<Result<_, _>>()?;
    Ok(Prepared { run, installation, peers, ports })
}

/// A service may listen on an address that comes up later, or that only some machines have, such as that of a VPN. Any
/// other address in its place would open the port to more clients.
fn listen_for_clients(port: &Port) -> anyhow::Result<TcpListener> {
    let is_absent = |address: &SocketAddr| {
        std::net::TcpListener::bind((address.ip(), 0))
            .is_err_and(|error| error.kind() == io::ErrorKind::AddrNotAvailable)
    };
    let absent = port.kept().and(port.public.to_string().parse().ok()).filter(is_absent);
    let Some(address) = absent else { return listen("clients", &port.public) };

    tracing::warn!(
        "this machine lacks the address of {address}, so clients cannot connect there until the address is \
         added"
    );
    listen_ahead(address).with_context(|| format!("cannot listen on {address}"))
}

fn listen_ahead(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    // Linux takes this option for IPv6 too.
    socket.set_freebind_v4(true)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn listen(role: &str, address: &Address) -> anyhow::Result<TcpListener> {
    let listener = daemon::http::bind(address)?;
    daemon::log::log_listening(role, listener.addr());
    Ok(TcpListener::from_std(listener.into_std())?)
}
