//! Sends the batches of one term to Redis, one at a time, which also renews its lease.
//!
//! **A round is confirmed only while the lease is certainly still ours.** The lease counts from when a commit was
//! first sent. The other processes count from when they saw it, which is later.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use redis::InfoDict;
use redis::aio::MultiplexedConnection;
use redis_link::Standing;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::batch::Batch;
use super::commits::{Commits, RETRY_DELAY, ViewSource};
use super::options::{RedisOptions, StoreError};
use super::scripts;

/// Interval for noticing changes of the view that nobody waits for.
const VIEW_INTERVAL: Duration = Duration::from_millis(25);
/// The longest that a commit waits for a [`Reservation`](super::Reservation).
const RESERVED_FOR: Duration = Duration::from_millis(1);
/// Redis's memory is checked this often, and after each large batch.
const MEMORY_INTERVAL: Duration = Duration::from_millis(100);
const LARGE_BATCH: usize = 64 * 1024;
/// After a failure of Redis, the other proxies need this long to connect again and to repeat their calls. A response
/// that came earlier would reach no client.
const RECONNECTS_WAIT: Duration = Duration::from_millis(400);

/// The sending side of a term.
pub(super) struct Committer {
    pub(super) options: Arc<RedisOptions>,
    pub(super) commits: Arc<Commits>,
    /// `None` after an error, until the next try has connected again.
    pub(super) connection: Option<MultiplexedConnection>,
    /// A random name for this term. Its number could be given out again by a server that has lost it.
    pub(super) owner: String,
    pub(super) term: u64,
    /// The number of the last commit that was sent. By it, Redis applies a repeated commit only once.
    pub(super) position: u64,
    /// When the last accepted commit was first sent.
    pub(super) renewed: Instant,
    pub(super) memory_checked: Option<Instant>,
}

/// What Redis says to a commit.
enum Reply {
    Accepted,
    /// The term is no longer ours, or the server lacks an earlier commit.
    Refused,
}

/// How a commit went.
enum CommitOutcome {
    Prompt,
    /// It was accepted, but after an error or after the lease had run out.
    Delayed,
    /// The term is over, for this reason.
    TermOver(String),
}

impl Committer {
    /// Commits until the term is over.
    pub(super) async fn run(mut self) {
        let commits = self.commits.clone();
        tokio::select! {
            why = self.commit_all() => commits.end(why),
            _ = commits.ended() => {}
        }
    }

    /// Runs one round after another. Returns why the term is over.
    async fn commit_all(&mut self) -> String {
        let renewal_interval = self.options.lease() / 8;
        let mut stored_view = None;
        let mut is_confirmation_owed = false;
        let mut confirm_from = Instant::now();

        loop {
            self.commits.wait_for_request(VIEW_INTERVAL.min(renewal_interval)).await;
            let round = self.commits.begin_round();
            let batch = self.take_batch(round.view_source, &mut stored_view);

            // An empty round is confirmed without Redis. But not after a long pause, since a renewal is due then.
            if !batch.is_empty() || self.renewed.elapsed() >= renewal_interval {
                match self.commit_and_renew(batch).await {
                    CommitOutcome::Prompt => {}
                    CommitOutcome::Delayed => confirm_from = Instant::now() + RECONNECTS_WAIT,
                    CommitOutcome::TermOver(why) => return why,
                }
            }

            // A commit that was held up proves only that the term was ours when Redis got it. So the next one, which
            // is due at once, has to be accepted in time. Confirming a round confirms all earlier ones.
            is_confirmation_owed |= round.is_requested;
            if (confirm_from..self.expiry()).contains(&Instant::now()) {
                self.commits.end_lapse();
                if is_confirmation_owed {
                    is_confirmation_owed = false;
                    self.commits.confirm(round.number);
                }
            }

            let _ = timeout(RESERVED_FOR, round.reservations.closed()).await;
        }
    }

    /// The changes so far, and the view if that differs from the stored one.
    fn take_batch(&self, view_source: Option<ViewSource>, stored_view: &mut Option<Vec<u8>>) -> Batch {
        // First the view, so that the batch has every record that was written before it.
        let view = view_source.and_then(|make_view| make_view());
        let changed_view = view.filter(|view| Some(view) != stored_view.as_ref());
        let mut batch = std::mem::take(&mut self.commits.lock().batch);

        if let Some(view) = changed_view {
            batch.push("HSET", "meta", &[b"view", &view]);
            *stored_view = Some(view);
        }
        batch
    }

    /// Tries to commit a batch until the lease runs out, and beyond that for as long as the term may wait.
    async fn commit_and_renew(&mut self, batch: Batch) -> CommitOutcome {
        let sent = Instant::now();
        let expiry = self.expiry();
        let commits = self.commits.clone();
        let mut last_error = None;

        let deadline = async {
            sleep_until(expiry).await;
            commits.until_waiting_ends().await;
        };
        let reply = tokio::select! {
            // The deadline first, so that a leader that was paused beyond it gives up. If it does send, the script
            // refuses the batch once another proxy leads.
            biased;
            () = deadline => None,
            reply = self.commit(batch, &mut last_error) => Some(reply),
        };

        match reply {
            Some(Reply::Accepted) => {
                self.renewed = sent;
                let was_delayed = last_error.is_some() || Instant::now() >= expiry;
                if was_delayed { CommitOutcome::Delayed } else { CommitOutcome::Prompt }
            }
            Some(Reply::Refused) => {
                CommitOutcome::TermOver("another proxy leads, or Redis has lost a part of the log".to_owned())
            }
            None => {
                let why = last_error.as_deref().unwrap_or("Redis does not respond");
                CommitOutcome::TermOver(format!("the lease could not be renewed: {why}"))
            }
        }
    }

    /// A tenth of the lease before another process may take it.
    fn expiry(&self) -> Instant {
        self.renewed + self.options.lease() / 10 * 9
    }

    /// Repeats a commit until Redis replies. Errors go to `last_error`, since the caller may cancel this.
    async fn commit(&mut self, batch: Batch, last_error: &mut Option<String>) -> Reply {
        self.position += 1;
        let checks_memory = batch.bytes() >= LARGE_BATCH
            || self.memory_checked.is_none_or(|at| at.elapsed() >= MEMORY_INTERVAL);
        let mut call = scripts::call(&self.options, scripts::COMMIT);
        batch.encode(call.arg(&self.owner).arg(self.term).arg(self.position));

        loop {
            match self.try_commit(&call, checks_memory).await {
                Ok(reply) => return reply,
                Err(error) => *last_error = Some(error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_commit(&mut self, call: &redis::Cmd, checks_memory: bool) -> Result<Reply, StoreError> {
        let options = &*self.options;
        let failed = |error| options.failed("committing", &error);

        // The connection is put back only after a success, so every retry looks for the master anew.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => dial(options).await?,
        };

        let accepted_by: Option<String> = call.query_async(&mut connection).await.map_err(failed)?;
        let Some(run) = accepted_by else { return Ok(Reply::Refused) };
        wait_for_replicas(options, &mut connection, &run).await?;

        if checks_memory {
            let info: InfoDict =
                redis::cmd("INFO").arg("memory").query_async(&mut connection).await.map_err(failed)?;
            self.commits.is_short_of_memory.store(Memory::of(&info).is_short(), Relaxed);
            self.memory_checked = Some(Instant::now());
        }

        self.connection = Some(connection);
        Ok(Reply::Accepted)
    }
}

/// A server's memory, in bytes.
pub(super) struct Memory {
    pub(super) used: u64,
    /// 0 if there is none.
    pub(super) limit: u64,
}

impl Memory {
    /// From the reply to `INFO memory`.
    pub(super) fn of(info: &InfoDict) -> Self {
        Self {
            used: info.get("used_memory").unwrap_or_default(),
            limit: info.get("maxmemory").unwrap_or_default(),
        }
    }

    /// The last tenth is kept for the records that finish writes and remove old files.
    fn is_short(&self) -> bool {
        self.limit > 0 && self.used > self.limit / 10 * 9
    }
}

/// A connection of its own, because `WAIT` holds up everything behind it.
pub(super) async fn dial(options: &RedisOptions) -> Result<MultiplexedConnection, StoreError> {
    redis_link::dial(&options.url, options.timeout, drop)
        .await
        .map_err(|error| options.unavailable(error.to_string()))
}

/// Waits until what this connection has written to the server `run` would outlast that server.
pub(super) async fn wait_for_replicas(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
    run: &str,
) -> Result<(), StoreError> {
    let required = options.replicas;
    if required == 0 {
        return Ok(());
    }
    let longest_wait = (options.timeout / 2).min(options.lease() / 4);
    let deadline = Instant::now() + longest_wait;

    let mut confirming = count_replicas(options, connection, required, longest_wait).await?;
    if confirming < required {
        return Err(options.unavailable(format!(
            "only {confirming} of {required} replica(s) confirm writes: start a replica of Redis, or set \
             replicas={confirming} in the address if a failover may lose acknowledged writes"
        )));
    }

    // If all replicas have it, so does whichever takes over. Otherwise none of the others may be taking over.
    while let Standing::InQuestion(all) = options.sentinels.standing(run)
        && all.is_none_or(|all| confirming < all)
    {
        if Instant::now() >= deadline {
            return Err(
                options.unavailable("a replica is missing, and the Sentinels do not vouch for this master")
            );
        }
        confirming = count_replicas(options, connection, all.unwrap_or(confirming + 1), RETRY_DELAY).await?;
    }
    Ok(())
}

/// The number of replicas that have this connection's writes, once it is `desired` or the time is up.
async fn count_replicas(
    options: &RedisOptions,
    connection: &mut MultiplexedConnection,
    desired: u32,
    longest_wait: Duration,
) -> Result<u32, StoreError> {
    // With 0 it would wait for ever.
    let timeout_ms = longest_wait.as_millis().max(1) as u64;
    let reply = redis::cmd("WAIT").arg(desired).arg(timeout_ms).query_async(connection).await;
    reply.map_err(|error| options.failed("waiting for replicas", &error))
}
