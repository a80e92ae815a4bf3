//! What exists only while this machine is the primary.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mirror::{Journal, MountWatch, Source};
use parking_lot::Mutex;
use standby::{Hello, Id, LinkId};
use supervise::Child;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use transparent_relay::Attachment;

use super::entrances::Entrance;
use super::gaps::Gap;
use super::link::Link;
use super::processes::Processes;
use super::readiness::Readiness;
use super::traffic::Traffic;
use crate::protocol::{Answer, Details, ServiceState, StandbyDetails};

/// A request to compare the copies now.
pub(super) type VerifyRequest = oneshot::Sender<Answer<Details>>;

pub(super) struct Term {
    pub(super) epoch: u64,
    pub(super) source: Arc<Source>,
    pub(super) journal: Arc<Journal>,
    pub(super) mount: OnceLock<Arc<MountWatch>>,
    pub(super) standbys: Mutex<BTreeMap<LinkId, (Hello, Arc<Link>)>>,
    /// Present while it takes new clients.
    pub(super) service: Mutex<Option<Arc<Service>>>,
    /// The service has exited for a pause.
    pub(super) is_paused: Mutex<bool>,
    /// Fails the syncs that wait for the standbys.
    pub(super) syncs_released: Notify,
    pub(super) jobs: Jobs,
    pub(super) verify: mpsc::Sender<VerifyRequest>,
    /// How far the running or last comparison has come.
    pub(super) verified_bytes: Mutex<u64>,
}

/// What ties the service to the lease.
pub(super) struct Fence {
    /// When the guard kills it.
    pub(super) deadline: watch::Sender<Duration>,
    /// The lease itself, if it is a kernel lock.
    pub(super) lock: Option<OwnedFd>,
}

/// The commands of `exec` that run on the mount of one term.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) running: Traffic,
    /// Has their callers kill them.
    pub(super) over: CancellationToken,
}

/// One run of the service.
pub(super) struct Service {
    pub(super) child: Child,
    pub(super) processes: Processes,
    /// One for each port, once all units or containers have started.
    pub(super) entrances: watch::Sender<Option<Arc<[Entrance]>>>,
    /// Let it bind the ports that it keeps.
    pub(super) _attachments: Vec<Attachment>,
    pub(super) traffic: Traffic,
    /// The last attempt to connect to it has failed.
    pub(super) refuses: Mutex<bool>,
    pub(super) readiness: Readiness,
    /// What it has been seen to do that a failover would not protect.
    pub(super) gaps: Mutex<BTreeSet<Gap>>,
    /// Ends its connections.
    pub(super) over: CancellationToken,
}

impl Service {
    /// Waits until all units or containers have started.
    pub(super) async fn until_started(&self) -> Arc<[Entrance]> {
        let mut entrances = self.entrances.subscribe();
        let entrances = entrances.wait_for(Option::is_some).await.expect("the sender is ours");
        entrances.clone().unwrap_or_default()
    }

    /// `index` is a place among the ports.
    pub(super) fn entrance(&self, index: usize) -> Option<Entrance> {
        self.entrances.borrow().as_ref()?.get(index).cloned()
    }
}

impl Term {
    pub(super) fn is_mounted(&self) -> bool {
        self.mount.get().is_some_and(|mount| mount.is_alive())
    }

    pub(super) fn service_state(&self) -> ServiceState {
        match &*self.service.lock() {
            Some(service) => service.readiness.state(),
            None if *self.is_paused.lock() && self.is_mounted() => ServiceState::Paused,
            None => ServiceState::Stopped,
        }
    }

    pub(super) fn details(&self, in_sync: &[Id]) -> Vec<StandbyDetails> {
        let head = self.journal.head().number;
        let describe = |(hello, link): &(Hello, Arc<Link>)| StandbyDetails {
            copy: hello.copy,
            address: hello.address.clone(),
            in_sync: in_sync.contains(&hello.copy),
            lag: link.applied.borrow().map(|applied| head.saturating_sub(applied)),
            refill: *link.refill.lock(),
            comparison: link.comparison.lock().clone(),
        };
        self.standbys.lock().values().map(describe).collect()
    }
}
