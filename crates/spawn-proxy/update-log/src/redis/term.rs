//! A term: the time for which one process has the lease, and alone may change the log.
//!
//! The lease is taken before the files are downloaded. From then on Redis refuses the commits of every earlier term,
//! so the download is the whole log.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use common::queue::Sequence;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commits::{Commits, Reservation};
use super::committer::{self, Committer};
use super::connection::Observation;
use super::options::{RedisOptions, StoreError};
use super::scripts;
use super::term_disk::TermDisk;
use crate::disk::{self, Disk};
use crate::engine::journal::random;
use crate::{LogOptions, OpenError, UpdateLog};

/// Small, because a segment is deleted whole, and Redis keeps it in memory until then.
const SEGMENT_BYTES: u64 = 8 << 20;
/// The file for the caller's list of nodes.
pub(super) const NODES: &str = "shared";

/// This process's term. Dropping it ends the term without releasing the lease.
pub struct Term {
    disk: Arc<TermDisk>,
    lease: Lease,
}

/// What Redis said when the term began.
struct Granted {
    number: u64,
    /// How often Redis has lost commits of this log.
    losses: u64,
    lost_view: Option<Vec<u8>>,
}

/// Ends the term and removes its directory when it is dropped, which includes a download that fails.
struct Lease {
    granted: Granted,
    commits: Arc<Commits>,
    dir: PathBuf,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.commits.end("it was given up".to_owned());
        // The next term removes what is left.
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Term").field("number", &self.number()).finish_non_exhaustive()
    }
}

impl Term {
    /// Takes the lease and downloads the log. `None` if the log has changed since `observation`, for which a
    /// [`Contender`](super::Contender) must have allowed this.
    ///
    /// # Errors
    /// [`StoreError`]. The lease may have been taken, and then expires.
    pub async fn begin(
        options: Arc<RedisOptions>,
        observation: &Observation,
    ) -> Result<Option<Self>, StoreError> {
        let commits = Arc::new(Commits::default());
        let Some(granted) = start_committer(&options, &commits, observation).await? else { return Ok(None) };

        let number = granted.number;
        let dir = options.dir.join(format!("term-{number}"));
        let lease = Lease { granted, commits: commits.clone(), dir: dir.clone() };

        // What earlier terms have left is outdated.
        let _ = std::fs::remove_dir_all(&options.dir);
        let mut connection = committer::dial(&options).await?;
        let disk = Arc::new(TermDisk::download(&options, &mut connection, dir, commits, number).await?);
        Ok(Some(Self { disk, lease }))
    }

    /// Larger than that of every earlier term.
    pub fn number(&self) -> u64 {
        self.lease.granted.number
    }

    /// The newest view that another process saw and Redis lost, until a leader has [dealt](Self::settle_loss) with it.
    pub fn lost_view(&self) -> Option<&[u8]> {
        self.lease.granted.lost_view.as_deref()
    }

    /// Forgets the lost view with the next commit.
    pub fn settle_loss(&self) {
        self.lease.commits.lock().batch.push("HDEL", "meta", &[b"lost_view"]);
    }

    /// Opens the log, once; `options.dir` is not used. Sequences before `next` that the log lacks are skipped, and
    /// their number is returned. Blocks.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open_log(&self, options: LogOptions, next: Sequence) -> Result<(Arc<UpdateLog>, u64), OpenError> {
        let boot = boot(self.lease.granted.losses);
        let options = LogOptions { boot, segment_bytes: options.segment_bytes.min(SEGMENT_BYTES), ..options };
        UpdateLog::open_from(self.disk.clone(), options, None, next)
    }

    /// Sets what makes the [view](Observation::view) for each commit. It must not block for long. While it returns `None`,
    /// the stored view stays.
    pub fn show(&self, view: impl Fn() -> Option<Vec<u8>> + Send + Sync + 'static) {
        self.lease.commits.lock().view = Some(Arc::new(view));
    }

    /// Lets the term outlast its lease while `may_wait` holds, which must not block for long. No commit is confirmed
    /// during such a lapse. If Redis returns with all of the log and without another leader, the term goes on, and
    /// keeps the results of its deliveries, which a successor would have to doubt.
    pub fn wait_for_redis_while(&self, may_wait: impl Fn() -> bool + Send + Sync + 'static) {
        self.lease.commits.lock().may_wait = Some(Arc::new(may_wait));
    }

    /// Resolves when the lease has run out and the term waits for Redis, or when it has the lease.
    pub async fn until_lapsed(&self, is_lapsed: bool) {
        let _ = self.lease.commits.is_lapsed.subscribe().wait_for(|now| *now == is_lapsed).await;
    }

    /// Resolves when Redis has all that was written so far, and a view from after this call. Never resolves if the
    /// term ends first.
    pub fn commit(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lease.commits.commit()
    }

    /// For a caller that has just asked for a commit and will at once need another. Without this, others would begin a
    /// commit just before it is back, and it would have to wait for two.
    pub fn reserve(&self) -> Reservation {
        self.lease.commits.reserve()
    }

    /// What [`store_nodes`](Self::store_nodes) has stored in any term.
    ///
    /// # Errors
    /// If the local copy cannot be read.
    pub fn nodes(&self) -> io::Result<Option<Vec<u8>>> {
        match self.disk.open(NODES) {
            Ok(file) => disk::read(&*file, 0, file.len()? as usize).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Replaces the list of nodes. Blocks until Redis has it.
    ///
    /// # Errors
    /// If the local disk fails, or the term ends.
    pub fn store_nodes(&self, nodes: &[u8]) -> io::Result<()> {
        disk::replace(&*self.disk, NODES, nodes)
    }

    /// Resolves to the reason when the term is over.
    pub async fn ended(&self) -> String {
        self.lease.commits.ended().await
    }

    /// Ends the term at once.
    pub fn end(&self) {
        self.lease.commits.end("it was given up".to_owned());
    }

    /// Ends the term, and lets the process with the address `successor` begin the next at once; any process if it is 0.
    /// Nothing may be in flight to a node.
    pub async fn release(&self, successor: u64) {
        let heir = successor.to_string();
        self.lease.commits.lock().batch.push("HSET", "meta", &[b"lease", b"0", b"heir", heir.as_bytes()]);

        tokio::select! {
            () = self.commit() => self.end(),
            _ = self.ended() => {}
        }
    }
}

/// Takes the place of the kernel's boot id. It changes with each loss, after which the log is what a power cut would
/// have left.
pub(super) fn boot(losses: u64) -> String {
    format!("redis {losses}")
}

/// Takes the lease, and renews it until the term is over. That runs on a thread of its own, so that no other work
/// delays it.
async fn start_committer(
    options: &Arc<RedisOptions>,
    commits: &Arc<Commits>,
    observation: &Observation,
) -> Result<Option<Granted>, StoreError> {
    let (reply, replied) = oneshot::channel();
    let acquiring = acquire(options.clone(), commits.clone(), observation.clone());

    let acquire_and_commit = async move {
        match acquiring.await {
            Ok(Some((granted, committer))) => {
                // If the caller has gone, the lease is left to expire.
                if reply.send(Ok(Some(granted))).is_ok() {
                    committer.run().await;
                }
            }
            not_granted => drop(reply.send(not_granted.map(|_| None))),
        }
    };
    threads::spawn("commits", || {
        threads::local_runtime().map(|runtime| runtime.block_on(acquire_and_commit))
    })
    .map_err(|error| options.unavailable(format!("cannot start a thread: {error}")))?;

    replied.await.map_err(|_| options.unavailable("cannot start a runtime"))?
}

/// Begins a term in Redis; `None` if the log has changed since `observation`.
async fn acquire(
    options: Arc<RedisOptions>,
    commits: Arc<Commits>,
    observation: Observation,
) -> Result<Option<(Granted, Committer)>, StoreError> {
    let mut connection = committer::dial(&options).await?;

    let owner = format!("{:016x}", random());
    let mut call = scripts::call(&options, scripts::ACQUIRE);
    call.arg(&observation.run).arg(observation.term).arg(observation.position);
    call.arg(options.lease().as_millis() as u64).arg(&owner);

    // Before the call, so that the lease ends here no later than the others think.
    let renewed = Instant::now();
    let reply: Option<(u64, u64, u64, Option<Vec<u8>>)> = call
        .query_async(&mut connection)
        .await
        .map_err(|error| options.failed("taking the lease", &error))?;
    let Some((term, position, losses, lost_view)) = reply else { return Ok(None) };
    committer::wait_for_replicas(&options, &mut connection, &observation.run).await?;

    let committer = Committer {
        options,
        commits,
        connection: Some(connection),
        owner,
        term,
        position,
        renewed,
        memory_checked: None,
    };
    Ok(Some((Granted { number: term, losses, lost_view }, committer)))
}
