//! Runs work inside this process while the lease is held, for programs without a child process.

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;

use crate::lease::State;

use super::clock::{self, Timer};
use super::{Handle, Order};

/// One lease term: from acquisition until release or loss.
#[derive(Clone, Debug)]
pub struct Turn {
    /// The fencing token.
    pub token: u64,
    stopping: watch::Receiver<bool>,
    states: watch::Receiver<State>,
}

impl Turn {
    /// Resolves when the work must end: the lease was given up or is running out.
    pub async fn stopping(&self) {
        // An error means that the sender was dropped, which also ends the work.
        let _ = self.stopping.clone().wait_for(|stopping| *stopping).await;
    }

    /// Whether this lease is held at this moment.
    pub fn is_held(&self) -> bool {
        matches!(*self.states.borrow(), State::Held { token, stop_at, .. }
            if token == self.token && clock::now() < stop_at)
    }
}

impl Handle {
    /// Runs `work` whenever the lease is held, until contending ends. [`Turn::stopping`] tells the future to
    /// end; at the deadline it is dropped. When it completes on its own, the lease is released and contended
    /// for again.
    ///
    /// A future can be dropped only at an await point. Work that blocks its thread or runs in other tasks
    /// continues. If that matters, run it as a child process under a guard.
    pub async fn run_while_held<F, W>(mut self, mut work: F)
    where
        F: FnMut(Turn) -> W,
        W: Future<Output = ()>,
    {
        let Ok(timer) = Timer::new() else { return };
        let mut armed = (Duration::MAX, Duration::MAX);
        while let Some(order) = self.order().await {
            match order {
                Order::Arm { stop_at, kill_at } => armed = (stop_at, kill_at),
                Order::Start { token } => {
                    let (stop, stopping) = watch::channel(false);
                    let lease = Turn { token, stopping, states: self.watch() };
                    if self.run_work(work(lease), &timer, &stop, armed).await {
                        self.give_up(Duration::ZERO);
                    }
                    self.child_dead();
                }
            }
        }
    }

    /// Runs the work for one lease. Returns true if it completed on its own.
    async fn run_work(
        &mut self,
        work: impl Future<Output = ()>,
        timer: &Timer,
        stop: &watch::Sender<bool>,
        mut armed: (Duration, Duration),
    ) -> bool {
        tokio::pin!(work);
        let mut open = true;
        loop {
            let (stop_at, kill_at) = armed;
            let now = clock::now();
            if now >= kill_at {
                return false;
            }
            if now >= stop_at {
                stop.send_replace(true);
            }
            let next = if now >= stop_at { kill_at } else { stop_at };
            tokio::select! {
                biased;
                order = self.order(), if open => match order {
                    Some(Order::Arm { stop_at, kill_at }) => armed = (stop_at, kill_at),
                    Some(Order::Start { .. }) => {}
                    // The renewer is gone; the last deadlines still apply.
                    None => open = false,
                },
                () = timer.until(next) => {}
                () = &mut work => return !*stop.borrow(),
            }
        }
    }
}
