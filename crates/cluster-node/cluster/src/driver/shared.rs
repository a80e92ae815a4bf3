//! State shared between the driver and the application's handles.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::core::{Core, Time};
use crate::driver::clock::RunningClock;
use crate::driver::keys::Keys;
use crate::stream::Hub;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) name: Arc<str>,
    core: Mutex<Core>,
    keys: Mutex<Keys>,
    /// Held while the configured peers change, so that `core` and `keys` change in the same order.
    change: Mutex<()>,
    pub(crate) clock: RunningClock,
    pub(crate) hub: Hub,
    waker: Arc<Waker>,
    /// Wakes senders that wait for capacity.
    pub(crate) capacity_freed: Notify,
    pub(crate) denied: AtomicU64,
    /// The shutdown is complete.
    pub(crate) ended: AtomicBool,
    pub(crate) end: Notify,
}

/// Wakes the driver, once per step.
#[derive(Debug, Default)]
pub(crate) struct Waker {
    raised: AtomicBool,
    notify: Notify,
}

impl Waker {
    fn wake(&self) {
        if !self.raised.swap(true, SeqCst) {
            self.notify.notify_one();
        }
    }

    pub(crate) async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Clears the wake-up flag. Call it before checking for work.
    pub(crate) fn lower(&self) {
        self.raised.store(false, SeqCst);
    }
}

impl Shared {
    pub(crate) fn new(name: Arc<str>, core: Core, keys: Keys) -> Self {
        let waker = Arc::new(Waker::default());
        let refill = Arc::clone(&waker);
        Self {
            name,
            core: Mutex::new(core),
            keys: Mutex::new(keys),
            change: Mutex::default(),
            clock: RunningClock::new(),
            hub: Hub::new(Arc::new(move || refill.wake())),
            waker,
            capacity_freed: Notify::new(),
            denied: AtomicU64::new(0),
            ended: AtomicBool::new(false),
            end: Notify::new(),
        }
    }

    pub(crate) fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn keys(&self) -> MutexGuard<'_, Keys> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks changes to the configured peers. Take it before the other locks.
    pub(crate) fn change(&self) -> MutexGuard<'_, ()> {
        self.change.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the core, then wakes the driver to carry out the resulting actions.
    pub(crate) fn with<R>(&self, change: impl FnOnce(&mut Core, Time) -> R) -> R {
        let result = {
            let mut core = self.core();
            change(&mut core, self.clock.now())
        };
        self.waker.wake();
        result
    }

    pub(crate) fn waker(&self) -> Arc<Waker> {
        Arc::clone(&self.waker)
    }
}
