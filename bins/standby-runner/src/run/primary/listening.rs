//! Watches the service's own addresses: they must be free before it starts, and it must listen there.

use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use crate::peer::within;
use crate::run::host::entrances::Entrance;
use crate::run::state::node::{Node, Topic};
use crate::run::state::term::Service;

const FIRST_LOOK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After this time, a service that does not listen is worth a line in the log.
const SLOW_START: Duration = Duration::from_secs(6);

/// Another program at the service's address, such as its old installation, would get the clients.
pub(super) async fn ports_are_free(node: &Node) -> anyhow::Result<()> {
    let end = Instant::now() + node.run.timing.expiry;
    for service in node.installation.entrances.host_addresses() {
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

/// The names of the entrances at which nothing listens.
async fn silent(entrances: &Arc<[Entrance]>) -> Vec<String> {
    let entrances = entrances.clone();
    threads::blocking(move || {
        entrances
            .iter()
            .filter(|entrance| !entrance.is_listening())
            .map(|entrance| entrance.name.clone())
            .collect()
    })
    .await
}

/// Waits until the service has started, and listens on one of its ports if it has any.
pub(super) async fn until_listening(service: &Service) {
    let mut entrances = service.until_started().await;
    let began = Instant::now();
    while !entrances.is_empty() && silent(&entrances).await.len() == entrances.len() {
        // A command may start its service in a network namespace that we do not know. Connecting comes second,
        // because services log such a client.
        for entrance in entrances.iter().filter(|_| began.elapsed() > SLOW_START) {
            if within(FIRST_LOOK, entrance.connect(Ipv4Addr::LOCALHOST.into(), "")).await.is_ok() {
                return;
            }
        }
        sleep((began.elapsed() / 8).clamp(FIRST_LOOK / 20, FIRST_LOOK)).await;
        // A container that was restarted has new ones.
        entrances = service.until_started().await;
    }
}

/// Says when the service does not listen where `--port` expects it.
pub(super) async fn watch(node: &Node, service: &Service) -> Infallible {
    service.until_started().await;
    let readiness = &service.readiness;
    let mut entrances = service.entrances.subscribe();
    let mut began = Instant::now();
    loop {
        let pause = began.elapsed().clamp(FIRST_LOOK, LOOK_EVERY);
        if timeout(pause, entrances.changed()).await.is_ok() {
            // A container was restarted, and gets its time to listen again.
            began = Instant::now();
            continue;
        }
        let silent = silent(&service.until_started().await).await;

        // A recovery can take minutes, in which the service need not listen.
        let may_be_starting = !readiness.has_listened() && began.elapsed() < node.health.borrow().start;
        match silent.first() {
            _ if !readiness.has_passed() => {}
            None => drop(node.solved(Topic::Service)),
            Some(_) if began.elapsed() < SLOW_START => {}
            Some(name) if may_be_starting => {
                tracing::info!("clients wait, because the service does not listen on {name} yet");
            }
            Some(name) => node.problem(
                Topic::Service,
                format!("the service runs, but does not listen on {name}: clients wait; check --port"),
            ),
        }
    }
}
