//! Signal forwarding: a daemon that runs a command catches these signals and passes them to the child.

use signal_hook::consts::{SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH};
use signal_hook::iterator::{Handle, Signals};
use tokio::sync::mpsc;

/// Forwarded unchanged. SIGTERM and SIGINT stop the daemon, and SIGHUP makes it reload.
const FORWARDED: [i32; 4] = [SIGUSR1, SIGUSR2, SIGQUIT, SIGWINCH];
/// Capacity of the queue. Further signals are dropped, much as the kernel merges pending ones.
const WAITING: usize = 64;

/// The queue of caught signals to forward.
#[derive(Debug)]
pub struct Forwarded {
    numbers: mpsc::Receiver<i32>,
    handle: Handle,
}

impl Forwarded {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If a handler cannot be installed or the thread cannot be spawned.
    pub fn install() -> std::io::Result<Self> {
        let mut caught = Signals::new(FORWARDED)?;
        let handle = caught.handle();
        let (sender, numbers) = mpsc::channel(WAITING);
        std::thread::Builder::new().name("forward".into()).spawn(move || {
            for number in caught.forever() {
                let _ = sender.try_send(number);
            }
        })?;
        Ok(Self { numbers, handle })
    }

    /// Waits for the next signal and returns its number.
    pub async fn next(&mut self) -> i32 {
        match self.numbers.recv().await {
            Some(number) => number,
            None => std::future::pending().await,
        }
    }
}

impl Drop for Forwarded {
    fn drop(&mut self) {
        self.handle.close();
    }
}
