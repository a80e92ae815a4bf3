//! Contends for one lease, and renews it while it is held.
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

#[cfg(test)]
mod paused_clock;
mod renewer;
mod run_while_held;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

#[cfg(not(test))]
use crate::clock;
use crate::error::LockError;
use crate::lease::rules::{Contender, Reply, Request, View};
use crate::lease::{HeldLease, Input, Lease, State, Terms, Timing, Unsafe};
use crate::lock::{Id, Lock};

#[cfg(test)]
use paused_clock as clock;
pub use run_while_held::Turn;

/// The latest orders for the child. They overwrite undelivered ones, so nothing queues up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct DesiredChild {
    /// Number of starts so far.
    starts: u64,
    token: u64,
    armed: Option<(Duration, Duration)>,
}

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

/// Orders for the child: the process or in-process task that the lease protects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// SIGTERM at `stop_at` and SIGKILL at `kill_at` (CLOCK_BOOTTIME), until the next such order. A time in
    /// the past means immediately.
    Arm {
        /// When to send SIGTERM.
        stop_at: Duration,
        /// When to send SIGKILL.
        kill_at: Duration,
    },
    /// Start the child; the guard was armed just before.
    Start {
        /// The fencing token.
        token: u64,
    },
}

/// A contender that has not started.
#[derive(Debug)]
pub struct Keeper {
    lock: Arc<dyn Lock>,
    id: Id,
    options: Options,
    owner: String,
    once: bool,
    stop_grace: Duration,
    floor: u64,
}

impl Keeper {
    /// Validates the id and the timing.
    ///
    /// # Errors
    /// [`KeeperError`], which lists all timing problems together.
    pub fn new(lock: Arc<dyn Lock>, id: &str, options: Options) -> Result<Self, KeeperError> {
        let id = Id::new(id).map_err(KeeperError::Id)?;
        let mut problems = options.timing.problems();
        problems.extend(lock.problems(&options.timing));
        if !problems.is_empty() {
            return Err(KeeperError::Unsafe(problems));
        }
        if options.compat && options.address.is_empty() {
            return Err(KeeperError::NoAddress);
        }
        // 128 random bits, so that no other process has this owner name, not even a restarted one on the same
        // address.
        let owner = format!("{:032x}", rand::random::<u128>());
        let stop_grace = options.timing.grace;
        Ok(Self { lock, id, options, owner, once: false, stop_grace, floor: 0 })
    }

    /// For a job that all hosts start at the same time, but that must run only once. Contending ends
    /// ([`End::Stopped`](crate::lease::End::Stopped)) when another host is running the job or has just run
    /// it, or after this host has run it.
    #[must_use]
    pub fn once(self) -> Self {
        Self { once: true, ..self }
    }

    /// Sets a separate grace period for when the lease is given up voluntarily. It may exceed the expiry,
    /// because the lease is renewed meanwhile.
    #[must_use]
    pub fn stop_within(self, stop_grace: Duration) -> Self {
        Self { stop_grace, ..self }
    }

    /// Acquires only tokens greater than this one. A store that knows only lower ones has lost data, so the first
    /// lease may come one expiry later.
    #[must_use]
    pub fn above(self, token: u64) -> Self {
        Self { floor: self.floor.max(token), ..self }
    }

    /// Starts contending, in a task on the current tokio runtime.
    ///
    /// # Errors
    /// [`KeeperError::Timer`].
    pub fn start(self) -> Result<Handle, KeeperError> {
        let timer = clock::Timer::new().map_err(KeeperError::Timer)?;
        let Self { lock, id, options, owner, once, stop_grace, floor } = self;
        let from = Contender {
            owner: owner.clone(),
            address: options.address,
            expiry_ms: u64::try_from(options.timing.expiry.as_millis()).unwrap_or(u64::MAX),
            compat: options.compat,
        };
        let terms = Terms {
            timing: options.timing,
            owner: owner.clone(),
            fresh: options.fresh,
            look_every: lock.look_every(),
        };
        let now = clock::now();
        let lease = Lease::new(terms, now).stop_within(stop_grace).above(floor);
        let lease = if once { lease.once() } else { lease };
        let (state, states) = watch::channel(lease.state(now));
        let (inputs, received) = mpsc::unbounded_channel();
        let (child_sender, desired_child) = watch::channel(DesiredChild::default());
        let (outage, outages) = watch::channel(None);
        let task = renewer::LeaseRenewer::new(lock.clone(), id.clone(), from.clone(), lease, state, outage);
        tokio::spawn(task.run(timer, received, child_sender));
        Ok(Handle {
            lock,
            id,
            from,
            states,
            outages,
            inputs,
            desired_child,
            delivered: DesiredChild::default(),
        })
    }
}

/// A running contender. When dropped, it stops contending and releases the lease: the child must be dead by then.
#[derive(Debug)]
pub struct Handle {
    lock: Arc<dyn Lock>,
    id: Id,
    from: Contender,
    states: watch::Receiver<State>,
    outages: watch::Receiver<Option<String>>,
    /// Unbounded: each lease has two or three inputs, and none may be lost.
    inputs: mpsc::UnboundedSender<Input>,
    desired_child: watch::Receiver<DesiredChild>,
    /// The orders that were delivered so far.
    delivered: DesiredChild,
}

impl Handle {
    /// The state of the lease. Each renewal updates [`State::Held`] with a later deadline.
    pub fn watch(&self) -> watch::Receiver<State> {
        self.states.clone()
    }

    /// This contender's name in the record. It is random, so only those who can read the store know it.
    pub fn owner(&self) -> &str {
        &self.from.owner
    }

    /// The id for which it contends.
    pub fn id(&self) -> &Id {
        &self.id
    }

    /// How the store knows it, for [`release_for`].
    pub fn contender(&self) -> &Contender {
        &self.from
    }

    /// Why the store cannot be reached; `None` while it is reachable. During an outage, the lease is held
    /// until its deadline.
    pub fn outages(&self) -> watch::Receiver<Option<String>> {
        self.outages.clone()
    }

    /// The token and the deadline, if the lease is held at this moment. Check it before each acknowledgement.
    pub fn held(&self) -> Option<(u64, Duration)> {
        match *self.states.borrow() {
            State::Held { token, stop_at, deadline } if clock::now() < stop_at => Some((token, deadline)),
            _ => None,
        }
    }

    /// The next order for the child; `None` when contending has ended. After a start, call [`Handle::child_dead`] when
    /// the child and its descendants are dead.
    ///
    /// A later [`Order::Arm`] replaces an undelivered one. Cancel-safe.
    pub async fn order(&mut self) -> Option<Order> {
        loop {
            let now = *self.desired_child.borrow_and_update();
            if let Some((stop_at, kill_at)) = now.armed.filter(|_| now.armed != self.delivered.armed) {
                self.delivered.armed = now.armed;
                return Some(Order::Arm { stop_at, kill_at });
            }
            if now.starts != self.delivered.starts {
                self.delivered.starts = now.starts;
                return Some(Order::Start { token: now.token });
            }
            self.desired_child.changed().await.ok()?;
        }
    }

    /// Releases the lease as soon as the child is dead, and contends again after `pause`. For a child that
    /// exited or is unhealthy.
    pub fn give_up(&self, pause: Duration) {
        let _ = self.inputs.send(Input::GiveUp { pause });
    }

    /// Stops contending: first the child is stopped, then the lease released.
    pub fn stop(&self) {
        let _ = self.inputs.send(Input::Stop);
    }

    /// Returns a way to call [`Handle::stop`] from another task.
    pub fn stopper(&self) -> Stopper {
        Stopper(self.inputs.clone())
    }

    /// Reports that the child and its descendants are dead.
    pub fn child_dead(&self) {
        let _ = self.inputs.send(Input::ChildDead);
    }

    /// The descriptor to pass to the guard if the lease is a kernel lock; see [`Lock::descriptor`].
    pub fn descriptor(&self) -> Option<std::os::fd::OwnedFd> {
        self.lock.descriptor(&self.id)
    }
}

/// Stops contending, while the handle is in use elsewhere.
#[derive(Clone, Debug)]
pub struct Stopper(mpsc::UnboundedSender<Input>);

impl Stopper {
    /// Same as [`Handle::stop`].
    pub fn stop(&self) {
        let _ = self.0.send(Input::Stop);
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop();
        // Nothing else can report this later.
        self.child_dead();
    }
}

/// Reads an id's lease once, without contending.
///
/// # Errors
/// [`LockError`] when the store does not answer within `timeout`.
pub async fn look(lock: &dyn Lock, id: &Id, compat: bool, timeout: Duration) -> Result<View, LockError> {
    let from = Contender { owner: String::new(), address: String::new(), expiry_ms: 0, compat };
    let mut session = lock.open(id, &from, timeout, Arc::new(|_| {})).await?;
    match session.ask(&Request::Read).await? {
        Reply::Shown(view) => Ok(view),
        other => Err(LockError::Answer { lock: lock.address(), what: format!("{other:?}") }),
    }
}

/// Releases the lease of a runner on this host that has died, and returns whether it still held it. Call it only with
/// proof that the runner's child and all its descendants are dead, because a successor starts at once.
///
/// # Errors
/// [`LockError`] when the store does not answer before the lease's deadline.
pub async fn release_for(
    lock: &dyn Lock,
    id: &Id,
    runner: &Contender,
    lease: HeldLease,
) -> Result<bool, LockError> {
    let time_left = lease.deadline.saturating_sub(clock::now());
    if time_left.is_zero() {
        return Ok(false);
    }

    let release = async {
        let mut session = lock.open(id, runner, time_left, Arc::new(|_| {})).await?;
        let Some(request) = lease.release(clock::now()) else { return Ok(false) };
        Ok(session.ask(&request).await? == Reply::Released)
    };
    let released = tokio::time::timeout(time_left, release).await;
    released.map_err(|_| LockError::Silent { lock: lock.address(), within: time_left })?
}

/// Leaves a released lease if the store has no record of the id, so that the first contender acquires it at once.
/// Only for a new id: in a store that has lost its data, this skips the wait for the last holder.
///
/// # Errors
/// [`LockError`] when the store does not answer within `timeout`.
pub async fn create_released(lock: &dyn Lock, id: &Id, timeout: Duration) -> Result<(), LockError> {
    let owner = format!("{:032x}", rand::random::<u128>());
    // The shortest expiry, because a contender that doubts the record waits for the longer of this and its own.
    let from = Contender { owner, address: String::new(), expiry_ms: 1000, compat: false };
    let create = async { lock.open(id, &from, timeout, Arc::new(|_| {})).await?.create_released().await };
    let done = tokio::time::timeout(timeout, create).await;
    done.map_err(|_| LockError::Silent { lock: lock.address(), within: timeout })?
}
