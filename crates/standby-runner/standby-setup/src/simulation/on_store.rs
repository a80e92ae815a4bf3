//! etcd, or the directory that takes its place on a machine that is alone, as a simulated process uses it.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use etcd_gateway::Seat;

use super::trial::Process;
use super::world::World;
use crate::host::Etcd;

impl Process {
    /// The cluster whose member responds at this URL. A learner does not.
    pub(super) fn reach(&self, url: &str) -> anyhow::Result<usize> {
        if url.starts_with("file:") {
            return self
                .in_world(|world| world.local_store_of(self.machine))
                .context("there is no such directory");
        }

        let (address, query) = url.trim_start_matches("etcd://").split_once('?').unwrap();
        let ip = address.parse::<SocketAddr>()?.ip();
        let authority_file = query.split('&').find_map(|pair| pair.strip_prefix("ca=")).unwrap();

        let reached = self.in_world(|world| {
            let machine = if ip.is_loopback() { self.machine } else { world.machine_at(ip)? };
            let number = world.cluster_of(machine)?;
            let cluster = &world.clusters[number];

            let votes = cluster
                .seats
                .iter()
                .any(|seat| Some(seat.id) == world.machines[machine].seat && !seat.is_learner);
            let is_trusted = world.machines[self.machine].files.text(authority_file)? == cluster.authority;
            (votes && is_trusted).then_some(number)
        });
        reached.with_context(|| format!("no member of etcd responds at {address}"))
    }

    pub(super) fn reach_quorum(&self, url: &str) -> anyhow::Result<usize> {
        let cluster = self.reach(url)?;
        ensure!(self.in_world(|world| world.works(cluster)), "etcd has no quorum");
        Ok(cluster)
    }

    fn set_seats(&self, name: &str, url: &str, seats: Vec<Seat>) -> anyhow::Result<()> {
        let cluster = self.reach_quorum(url)?;
        ensure!(self.in_world(|world| world.has_quorum(&seats)), "etcd would lose its quorum");
        self.step(name, |world| world.clusters[cluster].seats = seats);
        Ok(())
    }
}

impl Etcd for Process {
    fn program(&self, _of_group: Option<&str>) -> anyhow::Result<PathBuf> {
        Ok("/usr/bin/etcd".into())
    }

    fn version(&self, _url: &str) -> anyhow::Result<String> {
        Ok("3.4.0".to_owned())
    }

    fn first_working(&self, urls: &[String]) -> Option<String> {
        urls.iter().find(|url| self.reach_quorum(url).is_ok()).cloned()
    }

    fn seats(&self, url: &str) -> anyhow::Result<Vec<Seat>> {
        let cluster = self.reach(url)?;
        Ok(self.in_world(|world| world.clusters[cluster].seats.clone()))
    }

    fn add_learner(&self, url: &str, peer_url: &str) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        let is_healthy =
            self.in_world(|world| seats.iter().all(|seat| !seat.is_learner && world.is_running(seat)));
        ensure!(is_healthy, "etcd has a learner, or a member that is down");

        let id = self.in_world(World::new_id);
        seats.push(Seat { id, name: String::new(), peer_url: peer_url.to_owned(), is_learner: true });
        self.set_seats("add a learner", url, seats)
    }

    fn promote(&self, url: &str, id: u64) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        let seat = seats.iter_mut().find(|seat| seat.id == id).unwrap();
        ensure!(self.in_world(|world| world.is_running(seat)), "the learner has not caught up");

        seat.is_learner = false;
        self.set_seats("promote the learner", url, seats)
    }

    fn remove_seat(&self, url: &str, id: u64) -> anyhow::Result<()> {
        let mut seats = self.seats(url)?;
        seats.retain(|seat| seat.id != id);
        self.set_seats("remove a seat", url, seats)
    }
}
