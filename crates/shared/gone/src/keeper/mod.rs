//! Contends for one lease, and renews it while it is held.
//!
//! [`Keeper::start`] spawns a task that runs the [state machine](crate::lease), and returns a [`Handle`]. The task only
//! gives orders. **Two holders never overlap as long as each caller carries them out:** it ends its work by the
//! deadline, and reports the end only when it is true. [`Handle::run_while_held`] does that for a future.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use gone::{Keeper, Options};
//!
//! let lock = gone::lock::dial("redis://127.0.0.1:6379")?;
//! let handle = Keeper::new(lock, "nightly-report", Options::default())?.start()?;
//! handle
//!     .run_while_held(|lease| async move {
//!         // Pass `lease.token` with every write; return soon after `lease.stopping()`.
//!         lease.stopping().await;
//!     })
//!     .await;
//! # Ok(())
//! # }
//! ```

mod handle;
mod one_shot;
mod orders;
#[cfg(test)]
mod paused_clock;
mod renewer;
mod reporting;
mod run_while_held;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

#[cfg(not(test))]
use crate::clock;
use crate::lease::rules::Contender;
use crate::lease::{Lease, Terms, Timing, Unsafe};
use crate::lock::{Id, Lock};
#[cfg(feature = "messages")]
use crate::published_key::PublishedKey;

#[cfg(test)]
use paused_clock as clock;
use renewer::LeaseRenewer;
use reporting::{OutageReporter, StatePublisher};

pub use handle::{Handle, Stopper};
pub use one_shot::{create_released, look, release_for};
pub use orders::Order;
pub use run_while_held::Turn;

/// Options of a contender.
#[derive(Clone, Debug)]
pub struct Options {
    /// Lease timing: expiry, renewal interval and grace period.
    pub timing: Timing,
    /// The holder's address for messages; empty if it accepts none.
    pub address: String,
    /// Acquire the lease immediately if the store has no record of the id. For demos and tests.
    pub fresh: bool,
    /// Legacy (go-one) nodes contend too. `address` must be one that they can send to.
    pub compat: bool,
}

impl Default for Options {
    fn default() -> Self {
        let timing = Timing::of(Duration::from_secs(30));
        Self { timing, address: String::new(), fresh: false, compat: false }
    }
}

/// Why a contender could not be started.
#[derive(Debug, thiserror::Error)]
pub enum KeeperError {
    /// The id is invalid.
    #[error("{0}")]
    Id(String),
    /// The timing is unsafe, or the store does not support it.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Unsafe(Vec<Unsafe>),
    /// Legacy nodes need an address.
    #[error("compat requires an address that go-one nodes can send to")]
    NoAddress,
    /// The process is out of file descriptors, so it cannot create a timer.
    #[error("cannot create a timer: {0}")]
    Timer(std::io::Error),
}

/// A contender that has not started.
#[derive(Debug)]
pub struct Keeper {
    lock: Arc<dyn Lock>,
    id: Id,
    options: Options,
    owner: String,
    runs_once: bool,
    stop_grace: Duration,
    token_floor: u64,
}

impl Keeper {
    /// Validates the id and the timing.
    ///
    /// # Errors
    /// [`KeeperError`], which lists all timing problems together.
    pub fn new(lock: Arc<dyn Lock>, id: &str, options: Options) -> Result<Self, KeeperError> {
        let checked_id = Id::new(id).map_err(KeeperError::Id)?;

        let mut problems = options.timing.problems();
        problems.extend(lock.problems(&options.timing));
        if !problems.is_empty() {
            return Err(KeeperError::Unsafe(problems));
        }
        if options.compat && options.address.is_empty() {
            return Err(KeeperError::NoAddress);
        }

        let owner = random_owner();
        let stop_grace = options.timing.grace;
        Ok(Self { lock, id: checked_id, options, owner, runs_once: false, stop_grace, token_floor: 0 })
    }

    /// For a job that all hosts start at the same time, but that must run only once. Contending ends
    /// ([`End::Stopped`](crate::lease::End::Stopped)) when another host is running the job or has just run
    /// it, or after this host has run it.
    #[must_use]
    pub fn once(self) -> Self {
        Self { runs_once: true, ..self }
    }

    /// Sets a separate grace period for when the lease is given up voluntarily. It may exceed the expiry,
    /// because the lease is renewed meanwhile.
    #[must_use]
    pub fn stop_within(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// Puts the key for this contender's messages into the record, whenever it holds the lease.
    #[cfg(feature = "messages")]
    #[must_use]
    pub fn publishing(self, key: &PublishedKey) -> Self {
        Self { owner: key.appended_to(&self.owner), ..self }
    }

    /// Acquires only tokens greater than this one. A store that knows only lower ones has lost data, so the first
    /// lease may come one expiry later.
    #[must_use]
    pub fn above(self, token: u64) -> Self {
        Self { token_floor: self.token_floor.max(token), ..self }
    }

    /// Starts contending, in a task on the current tokio runtime.
    ///
    /// # Errors
    /// [`KeeperError::Timer`].
    pub fn start(self) -> Result<Handle, KeeperError> {
        let timer = clock::Timer::new().map_err(KeeperError::Timer)?;
        let contender = self.contender();
        let terms = self.terms();

        let now = clock::now();
        let lease = self.state_machine(terms, now);

        let (state_sender, states) = watch::channel(lease.state(now));
        let (inputs, input_receiver) = mpsc::unbounded_channel();
        let (order_sender, orders) = orders::channel();
        let (outage_sender, outages) = watch::channel(None);

        let renewer = LeaseRenewer::new(
            self.lock.clone(),
            self.id.clone(),
            contender.clone(),
            lease,
            StatePublisher::new(state_sender),
            OutageReporter::new(outage_sender),
        );
        tokio::spawn(renewer.run(timer, input_receiver, order_sender));

        Ok(Handle { lock: self.lock, id: self.id, contender, states, outages, inputs, orders })
    }

    /// How the store knows this contender.
    fn contender(&self) -> Contender {
        Contender {
            owner: self.owner.clone(),
            address: self.options.address.clone(),
            expiry_ms: u64::try_from(self.options.timing.expiry.as_millis()).unwrap_or(u64::MAX),
            compat: self.options.compat,
        }
    }

    fn terms(&self) -> Terms {
        Terms {
            timing: self.options.timing,
            owner: self.owner.clone(),
            fresh: self.options.fresh,
            look_every: self.lock.look_every(),
        }
    }

    fn state_machine(&self, terms: Terms, now: Duration) -> Lease {
        let lease = Lease::new(terms, now).stop_within(self.stop_grace).above(self.token_floor);
        if self.runs_once { lease.once() } else { lease }
    }
}

/// A name for the record with 128 random bits, so that no other process has it, not even a restarted one on the same
/// address. A runner takes a record with its own name for its own lease, and does not wait it out.
fn random_owner() -> String {
    format!("{:032x}", rand::random::<u128>())
}
