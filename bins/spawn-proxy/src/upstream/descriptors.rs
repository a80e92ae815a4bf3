//! Divides the limit of open files, so that clients cannot take what checks, deliveries and the log need.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustix::io::Errno;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// Maximum number of connections to the API.
const MAX_API_CONNECTIONS: usize = 1024;
/// What a worker thread keeps open: its listener, a connection that waits there, and its event queue.
const FILES_PER_WORKER: usize = 6;
/// How long a read waits for another one to give up its connection.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);

static SHORTAGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// How many descriptors each use gets. The rest is the reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DescriptorShares {
    /// Connections from clients.
    pub clients: usize,
    /// Connections to nodes that have carried a client's read.
    pub reads: usize,
    /// Connections to the API.
    pub api: usize,
}

impl DescriptorShares {
    /// Reserves a quarter of `files`, and admits only as many clients as can each have a connection to a node.
    pub fn new(files: usize, workers: usize, max_connections: usize) -> Self {
        let reserve = files / 4;
        let for_clients = files.saturating_sub(reserve + workers * FILES_PER_WORKER).max(2);
        let clients = max_connections.min(for_clients / 2);

        Self { clients, reads: for_clients - clients, api: (reserve / 4).clamp(1, MAX_API_CONNECTIONS) }
    }
}

/// Limits the connections to nodes that clients' reads keep open. The limit of client connections cannot do that: one of
/// HTTP/2 has many reads, a tunnel does not count there, and idle connections outlive their clients.
#[derive(Debug, Clone)]
pub struct ReadBudget(Arc<Semaphore>);

/// A connection's part of the [`ReadBudget`].
#[derive(Debug)]
pub struct ReadPermit(OwnedSemaphorePermit);

impl ReadBudget {
    /// A budget of this many descriptors.
    pub fn new(descriptors: usize) -> Self {
        Self(Arc::new(Semaphore::new(descriptors.min(Semaphore::MAX_PERMITS))))
    }

    /// Takes the part for one connection. A tunnel also pays for its client's connection.
    ///
    /// # Errors
    /// A [shortage](is_shortage), if the budget stays used up.
    pub(super) async fn acquire(&self, is_tunnel: bool) -> io::Result<ReadPermit> {
        let descriptors = if is_tunnel { 2 } else { 1 };
        if let Ok(permit) = self.0.clone().try_acquire_many_owned(descriptors) {
            return Ok(ReadPermit(permit));
        }

        announce_shortage();
        match tokio::time::timeout(PERMIT_TIMEOUT, self.0.clone().acquire_many_owned(descriptors)).await {
            Ok(Ok(permit)) => Ok(ReadPermit(permit)),
            _ => Err(Errno::MFILE.into()),
        }
    }
}

impl ReadPermit {
    /// Whether the budget is used up, so that another read may be waiting for this part.
    pub(super) fn is_needed(&self) -> bool {
        self.0.semaphore().available_permits() == 0
    }
}

/// Has all threads close their idle connections.
pub(super) fn announce_shortage() {
    SHORTAGES.send_replace(());
}

/// Changes whenever pools have to [close their idle connections](super::pool::Pool::close_idle).
pub fn shortages() -> watch::Receiver<()> {
    SHORTAGES.subscribe()
}

/// Whether a connection failed because this process or its host has no free descriptor, port or buffer.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    let shortages =
        [Errno::MFILE, Errno::NFILE, Errno::ADDRNOTAVAIL, Errno::ADDRINUSE, Errno::NOBUFS, Errno::NOMEM];
    Errno::from_io_error(error).is_some_and(|code| shortages.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_admitted_client_can_read_and_the_reserve_stays_free() {
        for (files, workers) in [(64, 1), (256, 2), (1024, 64), (1 << 20, 256), (usize::MAX, 8)] {
            let shares = DescriptorShares::new(files, workers, 50_000);
            assert!(shares.clients > 0 && shares.reads >= shares.clients, "{shares:?}");
            assert!(files - shares.clients - shares.reads - shares.api >= files / 6, "{shares:?}");
        }
        assert_eq!(DescriptorShares::new(1 << 20, 8, 50_000).clients, 50_000);
    }
}
