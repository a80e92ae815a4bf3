//! Watches the service's own addresses: they must be free before it starts, and it must listen there.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::ensure;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use super::node::{Node, Topic};
use super::readiness::Readiness;
use super::{gate, sockets};
use crate::config::{Port, RunConfig};
use crate::peer::within;

const FIRST_LOOK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After this time, a service that does not listen is worth a line in the log.
const SLOW_START: Duration = Duration::from_secs(6);

/// Another program at the service's address, such as its old installation, would get the clients.
pub(super) async fn ports_are_free(run: &RunConfig) -> anyhow::Result<()> {
    let end = Instant::now() + run.timing.expiry;
    for Port { service, .. } in &run.ports {
        while TcpListener::bind(service.to_string())
            .await
            .is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        {
            ensure!(
                Instant::now() < end,
                "another program listens on {service}, where the service should: stop it"
            );
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

/// Waits until the service listens on one of its ports, if it has any.
pub(super) async fn until_listening(ports: &[Port]) {
    let began = Instant::now();
    while !ports.is_empty() {
        let listeners = threads::blocking(sockets::listeners).await;
        for Port { service, .. } in ports {
            if listeners.iter().any(|socket| socket.port == service.port()) {
                return;
            }
            // A service in another network namespace is not in the table. Connecting comes second, because
            // services log such a client.
            if began.elapsed() > SLOW_START && within(FIRST_LOOK, gate::connect(service, "")).await.is_ok() {
                return;
            }
        }
        sleep((began.elapsed() / 8).clamp(FIRST_LOOK / 20, FIRST_LOOK)).await;
    }
}

/// Says when the service does not listen where `--port` expects it.
pub(super) async fn watch(node: &Node, readiness: &Readiness) -> Infallible {
    let began = Instant::now();
    loop {
        sleep(began.elapsed().clamp(FIRST_LOOK, LOOK_EVERY)).await;
        let listeners = threads::blocking(sockets::listeners).await;
        let is_silent = |port: &&Port| listeners.iter().all(|socket| socket.port != port.service.port());

        // A recovery can take minutes, in which the service need not listen.
        let may_be_starting = !readiness.has_listened() && began.elapsed() < node.health.borrow().start;
        match node.run.ports.iter().find(is_silent) {
            _ if !readiness.has_passed() => {}
            None => drop(node.solved(Topic::Service)),
            Some(_) if began.elapsed() < SLOW_START => {}
            Some(Port { service, .. }) if may_be_starting => {
                tracing::info!("clients wait, because the service does not listen on {service} yet");
            }
            Some(Port { service, .. }) => node.problem(
                Topic::Service,
                format!("the service runs, but does not listen on {service}: clients wait; check --port"),
            ),
        }
    }
}
