//! What exists only while this machine is the primary.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use mirror::{Journal, MappedFiles, Mount, MountWatch, Source};
use parking_lot::Mutex;
use runner::will::Will;
use standby::{Hello, Id, LinkId};
use supervise::Child;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use transparent_relay::Attachment;

use super::link::Link;
use super::traffic::Traffic;
use crate::protocol::{Answer, Details, ServiceState, StandbyDetails};
use crate::run::host::entrances::Entrance;
use crate::run::host::processes::Processes;
use crate::run::host::readiness::Readiness;

/// A request to compare the copies now.
pub(crate) type VerifyRequest = oneshot::Sender<Answer<Details>>;

pub(crate) struct Term {
    pub(crate) epoch: u64,
    pub(crate) source: Arc<Source>,
    pub(crate) journal: Arc<Journal>,
    pub(crate) mount: OnceLock<Arc<MountWatch>>,
    pub(crate) mapped: OnceLock<Arc<MappedFiles>>,
    /// The mount itself, which must end with the term.
    pub(crate) mounted: OnceLock<Weak<Mount>>,
    pub(crate) standbys: Mutex<BTreeMap<LinkId, (Hello, Arc<Link>)>>,
    /// Present while it takes new clients.
    pub(crate) service: Mutex<Option<Arc<Service>>>,
    /// The service has exited for a pause.
    pub(crate) is_paused: Mutex<bool>,
    /// Held while the service runs. A task that needs the service stopped takes this lock.
    pub(crate) turn: tokio::sync::Mutex<()>,
    /// Someone waits for the `turn`, so the service is to stop.
    pub(crate) is_turn_wanted: watch::Sender<bool>,
    /// Locked while a directory is being added.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    /// The calls that wait for the standbys.
    pub(crate) held_calls: Traffic,
    /// Ends them.
    pub(crate) calls_released: Notify,
    pub(crate) jobs: Jobs,
    /// Has the lease released if this runner is killed.
    pub(crate) will: Option<Arc<Will>>,
    pub(crate) verify: mpsc::Sender<VerifyRequest>,
    /// How far the running or last comparison has come.
    pub(crate) verified_bytes: Mutex<u64>,
}

/// What ties the service to the lease.
pub(crate) struct Fence {
    /// When the guard kills it.
    pub(crate) deadline: watch::Sender<Duration>,
    /// The lease itself, if it is a kernel lock.
    pub(crate) lock: Option<OwnedFd>,
}

/// The commands of `exec` that run on the mount of one term.
#[derive(Default)]
pub(crate) struct Jobs {
    pub(crate) running: Traffic,
    /// Has their callers kill them.
    pub(crate) over: CancellationToken,
}

/// One run of the service.
pub(crate) struct Service {
    pub(crate) child: Child,
    pub(crate) processes: Processes,
    /// One for each port, once all units or containers have started.
    pub(crate) entrances: watch::Sender<Option<Arc<[Entrance]>>>,
    /// Let it bind the ports that it keeps.
    pub(crate) _attachments: Vec<Attachment>,
    pub(crate) traffic: Traffic,
    /// The last attempt to connect to it has failed.
    pub(crate) refuses: Mutex<bool>,
    pub(crate) readiness: Readiness,
    /// `drill --crash` has killed it, so its end says nothing about the time that a stop needs.
    pub(crate) is_killed_on_request: Mutex<bool>,
    /// Ends its connections.
    pub(crate) over: CancellationToken,
}

impl Service {
    /// Waits until all units or containers have started.
    pub(crate) async fn until_started(&self) -> Arc<[Entrance]> {
        let mut entrances = self.entrances.subscribe();
        let entrances = entrances.wait_for(Option::is_some).await.expect("the sender is ours");
        entrances.clone().unwrap_or_default()
    }

    /// `index` is a place among the ports.
    pub(crate) fn entrance(&self, index: usize) -> Option<Entrance> {
        self.entrances.borrow().as_ref()?.get(index).cloned()
    }
}

impl Term {
    pub(crate) fn is_mounted(&self) -> bool {
        self.mount.get().is_some_and(|mount| mount.is_alive())
    }

    /// Returns when the journal has all that was written through mappings so far.
    pub(crate) async fn write_back(&self) -> io::Result<()> {
        let Some(mapped) = self.mapped.get() else { return Ok(()) };
        mapped.write_back().await
    }

    pub(crate) fn has_lost_pages(&self) -> bool {
        self.mapped.get().is_some_and(|mapped| mapped.has_lost_pages())
    }

    pub(crate) fn service_state(&self) -> ServiceState {
        match &*self.service.lock() {
            Some(service) => service.readiness.state(),
            None if *self.is_paused.lock() && self.is_mounted() => ServiceState::Paused,
            None => ServiceState::Stopped,
        }
    }

    pub(crate) fn details(&self, in_sync: &[Id]) -> Vec<StandbyDetails> {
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
