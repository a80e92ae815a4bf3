//! Runs work inside this process while the lease is held, for programs without a child process.
//!
//! It does the job of a guard for a future: [`Turn::stopping`] takes the place of SIGTERM, and dropping the future that
//! of SIGKILL. **The future is dropped before the lease is released.**

use std::future::Future;
use std::time::Duration;

use tokio::sync::watch;

use crate::lease::State;

use super::clock::{self, Timer};
use super::orders::Deadlines;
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
        match *self.states.borrow() {
            // A state with another token belongs to a later term.
            State::Held { token, stop_at, .. } => token == self.token && clock::now() < stop_at,
            _ => false,
        }
    }
}

/// Why the work of one lease term has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WorkEnd {
    /// It completed on its own, while the lease was still held.
    Completed,
    /// It completed after it was told to stop, or it was dropped at the deadline.
    Stopped,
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
        let mut deadlines = Deadlines { stop_at: Duration::MAX, kill_at: Duration::MAX };

        while let Some(order) = self.order().await {
            match order {
                Order::Arm { stop_at, kill_at } => deadlines = Deadlines { stop_at, kill_at },
                Order::Start { token } => {
                    let (stop_signal, stopping) = watch::channel(false);
                    let term = Turn { token, stopping, states: self.watch() };
                    let end = self.run_work(work(term), &timer, &stop_signal, deadlines).await;

                    // The state machine accepts a child's death only while it is stopping that child.
                    if end == WorkEnd::Completed {
                        self.give_up(Duration::ZERO);
                    }
                    self.child_dead();
                }
            }
        }
    }

    /// Runs the work of one lease term. The work has been dropped when this returns.
    async fn run_work(
        &mut self,
        work: impl Future<Output = ()>,
        timer: &Timer,
        stop_signal: &watch::Sender<bool>,
        mut deadlines: Deadlines,
    ) -> WorkEnd {
        tokio::pin!(work);
        let mut is_renewer_alive = true;

        loop {
            let now = clock::now();
            if now >= deadlines.kill_at {
                return WorkEnd::Stopped;
            }

            let must_stop = now >= deadlines.stop_at;
            if must_stop {
                stop_signal.send_replace(true);
            }

            let wake_at = if must_stop { deadlines.kill_at } else { deadlines.stop_at };
            tokio::select! {
                // The work comes last, so that it is not polled while an order or a deadline is waiting.
                biased;
                order = self.order(), if is_renewer_alive => match order {
                    Some(Order::Arm { stop_at, kill_at }) => deadlines = Deadlines { stop_at, kill_at },
                    Some(Order::Start { .. }) => {}
                    // The last deadlines still apply.
                    None => is_renewer_alive = false,
                },
                () = timer.until(wake_at) => {}
                () = &mut work => {
                    let was_told_to_stop = *stop_signal.borrow();
                    return if was_told_to_stop { WorkEnd::Stopped } else { WorkEnd::Completed };
                }
            }
        }
    }
}
