//! Runs the deliverer of a node while this proxy holds the lease on the node.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use common::node::NodeId;
use gone::keeper::{Stopper, Turn};
use tokio::sync::{mpsc, watch};
use update_log::LogError;
use update_log::roles::{Claims, Queues};

use super::deliverer::{Deliverer, DeliveryMode, IdleJob};
use super::remote_progress::RemoteProgress;
use crate::shared_log::SharedLog;
use crate::upstream::state::NodeState;
use crate::worker::Worker;

/// Interval for publishing a node's progress while another proxy delivers to it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before claiming a node again, if the log is unavailable.
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Pause before contending for the lease again after an error.
const CONTEND_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of jobs that wait for a deliverer.
const MAX_QUEUED_JOBS: usize = 16;

/// Delivers to one node while this proxy holds the lease on it.
pub struct LeasedDeliverer {
    shared_log: Arc<SharedLog>,
    worker: Rc<Worker>,
    live: Arc<NodeState>,
    current: RefCell<Option<CurrentSession>>,
}

/// The channels to the deliverer while this proxy holds the lease.
struct CurrentSession {
    mode: watch::Sender<DeliveryMode>,
    jobs: mpsc::Sender<IdleJob>,
    /// The node is claimed, and its deliverer runs.
    delivers: bool,
}

impl LeasedDeliverer {
    /// A deliverer for a node that has a queue in the log.
    pub fn new(shared_log: Arc<SharedLog>, worker: Rc<Worker>, live: Arc<NodeState>) -> Self {
        Self { shared_log, worker, live, current: RefCell::default() }
    }

    fn node(&self) -> &NodeId {
        &self.live.id
    }

    /// Runs until the mode is [`DeliveryMode::Stop`] and no attempt is in flight.
    pub async fn run(self, mut modes: watch::Receiver<DeliveryMode>, mut jobs: mpsc::Receiver<IdleJob>) {
        let this = Rc::new(self);
        loop {
            if *modes.borrow() == DeliveryMode::Stop {
                return;
            }
            match this.shared_log.contend(this.node()) {
                Ok(handle) => {
                    let stopper = handle.stopper();
                    let first = modes.clone();
                    let held = handle.run_while_held(|session| {
                        let (this, mode) = (this.clone(), *first.borrow());
                        async move { this.session(session, mode).await }
                    });
                    let attending = this.serve_requests(&mut modes, &mut jobs, &stopper);
                    tokio::select! {
                        () = held => {}
                        () = attending => {}
                    }
                }
                Err(error) => {
                    tracing::error!(node = %this.live.id, %error, "cannot contend for the node's delivery lease, retrying");
                }
            }
            if *modes.borrow() == DeliveryMode::Stop {
                return;
            }
            tracing::error!(node = %this.live.id,
                "stopped contending for the node's delivery lease, retrying; check that updates.takeover is the same on all proxies");
            let stop = modes.wait_for(|mode| *mode == DeliveryMode::Stop);
            if tokio::time::timeout(CONTEND_RETRY_DELAY, stop).await.is_ok() {
                return;
            }
        }
    }

    /// Forwards mode changes and jobs, and publishes the node's progress while another proxy delivers to it.
    /// Never returns.
    async fn serve_requests(
        &self,
        modes: &mut watch::Receiver<DeliveryMode>,
        jobs: &mut mpsc::Receiver<IdleJob>,
        stopper: &Stopper,
    ) {
        let mut remote_progress = RemoteProgress::new();
        let mut orphaned = false;
        loop {
            let mode = *modes.borrow_and_update();
            if mode == DeliveryMode::Stop {
                stopper.stop();
            }
            self.forward_mode(mode);
            if !self.current.borrow().as_ref().is_some_and(|current| current.delivers) {
                remote_progress.publish(&self.shared_log, &self.worker, &self.live);
                self.worker.shared.floor.wake();
                remote_progress.fetch_error(&self.shared_log, &self.live).await;
            }
            self.live.set_parked(self.shared_log.log.is_parked(self.node()));
            tokio::select! {
                changed = modes.changed(), if !orphaned => orphaned = changed.is_err(),
                // Takes a job only if the deliverer has capacity for it: mode changes must not wait behind
                // jobs.
                Some(job) = jobs.recv(), if self.has_capacity() => self.run_or_forward(job),
                () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
            }
        }
    }

    /// Passes a mode to the deliverer. A deliverer that is stopping cannot be resumed.
    fn forward_mode(&self, mode: DeliveryMode) {
        if let Some(current) = &*self.current.borrow() {
            current
                .mode
                .send_if_modified(|now| *now != DeliveryMode::Stop && std::mem::replace(now, mode) != mode);
        }
    }

    fn has_capacity(&self) -> bool {
        self.current.borrow().as_ref().is_none_or(|current| current.jobs.capacity() > 0)
    }

    /// Passes a job to the deliverer, which runs it while no attempt is in flight. Without the lease no
    /// attempt can be in flight, so the job runs at once. If the lease ends at this moment, the job is
    /// dropped and its caller retries.
    fn run_or_forward(&self, job: IdleJob) {
        match &*self.current.borrow() {
            Some(current) => drop(current.jobs.try_send(job)),
            None => drop(tokio::task::spawn_local(job)),
        }
    }

    /// Claims the node and delivers to it. Dropped when the lease ends, together with all attempts in flight.
    async fn session(&self, session: Turn, mode: DeliveryMode) {
        let (modes, mut mode_receiver) = watch::channel(mode);
        let (jobs, jobs_in) = mpsc::channel(MAX_QUEUED_JOBS);
        self.shared_log.leases.lock().insert(self.node().clone(), session.clone());
        *self.current.borrow_mut() =
            Some(CurrentSession { mode: modes, jobs: jobs.clone(), delivers: false });
        let _ending = SessionGuard(self);
        let stopped = mode_receiver.clone();
        let claimed = tokio::select! {
            biased;
            () = session.stopping() => false,
            _ = mode_receiver.wait_for(|mode| *mode == DeliveryMode::Stop) => false,
            claimed = self.claim() => claimed,
        };
        if !claimed {
            return;
        }
        tracing::debug!(node = %self.live.id, term = session.token, "delivering");
        if let Some(current) = &mut *self.current.borrow_mut() {
            current.delivers = true;
        }
        let (worker, live) = (self.worker.clone(), self.live.clone());
        let deliverer = Deliverer::new(worker, live, stopped, jobs_in, Some(session.token));
        tokio::select! {
            () = deliverer.run() => {}
            () = self.watch_over(&session, &jobs) => {}
        }
        if let Err(error) = self.shared_log.log.release(self.node()).await {
            tracing::debug!(node = %self.live.id, %error, "cannot release the claim on the node");
        }
    }

    /// Claims the node and runs the pending admin requests of other proxies; false if another proxy has the
    /// node.
    async fn claim(&self) -> bool {
        let log = &self.shared_log.log;
        loop {
            let claimed = match log.claim(self.node()).await {
                Ok(()) => log.run_admin_requests(self.node()).await,
                Err(error) => Err(error),
            };
            match claimed {
                Ok(()) => return true,
                Err(LogError::Stale(_)) => {
                    tokio::time::sleep(CLAIM_RETRY_DELAY).await;
                    return false;
                }
                Err(error) => {
                    tracing::debug!(node = %self.live.id, %error, "cannot claim the node, retrying")
                }
            }
            tokio::time::sleep(CLAIM_RETRY_DELAY).await;
        }
    }

    /// Stops the deliverer when the lease or the claim ends, and has it run admin requests of other proxies.
    /// Never returns.
    async fn watch_over(&self, session: &Turn, jobs: &mpsc::Sender<IdleJob>) {
        let log = &self.shared_log.log;
        let mut claims = log.claims();
        while log.is_claimed(self.node()) {
            if log.take_admin_request(self.node()) {
                let (log, node) = (log.clone(), self.node().clone());
                let job = async move {
                    if let Err(error) = log.run_admin_requests(&node).await {
                        tracing::warn!(%node, %error, "admin requests for the node failed");
                    }
                };
                let _ = jobs.send(Box::pin(job)).await;
            }
            tokio::select! {
                () = session.stopping() => break,
                _ = claims.changed() => {}
            }
        }
        self.forward_mode(DeliveryMode::Stop);
        std::future::pending().await
    }
}

/// Cleans up when a session ends for any reason.
struct SessionGuard<'a>(&'a LeasedDeliverer);

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        let Self(deliverer) = self;
        deliverer.shared_log.leases.lock().remove(deliverer.node());
        *deliverer.current.borrow_mut() = None;
        // From here on only the log knows the dead letters: another proxy may still deliver them.
        deliverer.live.set_missing(std::iter::empty());
        RemoteProgress::new().publish(&deliverer.shared_log, &deliverer.worker, &deliverer.live);
    }
}
