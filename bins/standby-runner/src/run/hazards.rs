//! Looks for ways in which a service's answers or writes could pass the runner by.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use super::gate;
use super::node::{Node, Topic};
use crate::config::{Port, RunConfig};
use crate::peer::within;

const FIRST_LOOK: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After this time, a service that does not listen is worth a warning.
const SLOW_START: Duration = Duration::from_secs(6);
const MOST_WARNINGS: usize = 20;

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

/// Waits until the service listens on one of its ports.
pub(super) async fn until_listening(ports: &[Port]) {
    let began = Instant::now();
    loop {
        let listeners = threads::blocking(listeners).await;
        for Port { service, .. } in ports {
            if listeners.iter().any(|(_, number)| *number == service.port()) {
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

/// Warns once of each hazard, while the service runs.
pub(super) async fn watch(node: &Node) -> Infallible {
    let (began, mut warned) = (Instant::now(), BTreeSet::new());
    loop {
        sleep(began.elapsed().clamp(FIRST_LOOK, LOOK_EVERY)).await;
        let mount = node.run.mount.clone();
        let (listeners, mapped) = threads::blocking(move || (listeners(), mapped_files(&mount))).await;
        let at = |port: &Port| {
            listeners
                .iter()
                .filter(|(_, number)| *number == port.service.port())
                .map(|(ip, _)| *ip)
                .collect::<Vec<_>>()
        };
        let has_passed = node.service().is_some_and(|service| service.readiness.has_passed());
        match node.run.ports.iter().find(|port| at(port).is_empty()) {
            // A service that has not passed its check is still starting, and need not listen.
            _ if !has_passed => {}
            None => _ = node.solved(Topic::Service),
            Some(Port { service, .. }) if began.elapsed() > SLOW_START => node.problem(
                Topic::Service,
                format!("the service runs, but does not listen on {service}: clients wait; check --port"),
            ),
            Some(_) => {}
        }
        let is_ours =
            |port: &Port, ip: &IpAddr| port.public.port() == port.service.port() && !ip.is_unspecified();
        let public = node
            .run
            .ports
            .iter()
            .filter(|port| at(port).iter().any(|ip| !ip.is_loopback() && !is_ours(port, ip)));
        let public = public.map(|port| {
            format!(
                "the service's port {} is open to the network, and what clients write there can be lost: let it \
                 listen on 127.0.0.1 only",
                port.service.port()
            )
        });
        let mapped = mapped.iter().map(|file| {
            format!(
                "{file} is written through mmap: standbys get such changes only when the service syncs them"
            )
        });
        for warning in public.chain(mapped) {
            if warned.len() < MOST_WARNINGS && warned.insert(warning.clone()) {
                tracing::warn!("{warning}");
            }
        }
    }
}

pub(super) fn listeners() -> Vec<(IpAddr, u16)> {
    let tables =
        ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(listener).collect()
}

fn listener(row: &str) -> Option<(IpAddr, u16)> {
    let [_, local, _, "0A", ..] = row.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    let (ip, port) = local.split_once(':')?;
    // The kernel prints each four bytes as a number in the machine's order.
    let words = (0..ip.len()).step_by(8).filter_map(|at| u32::from_str_radix(ip.get(at..at + 8)?, 16).ok());
    let bytes: Vec<u8> = words.flat_map(u32::to_ne_bytes).collect();
    let ip = <[u8; 16]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or(<[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from));
    Some((ip.ok()?.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

fn mapped_files(mount: &Path) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let maps = fs::read_to_string(process.path().join("maps")).unwrap_or_default();
        let shared =
            maps.lines().filter(|row| row.contains(" rw-s ")).filter_map(|row| row.get(row.find('/')?..));
        // SQLite and LMDB rebuild these at each start.
        let matters =
            |file: &&str| !["-shm", "lock.mdb", "-lock", " (deleted)"].iter().any(|end| file.ends_with(end));
        files.extend(
            shared.filter(|file| Path::new(file).starts_with(mount)).filter(matters).map(str::to_owned),
        );
    }
    files
}
