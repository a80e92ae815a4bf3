//! Commits the batches of one term, one at a time, which also renews its lease.

use std::io;
use std::mem::take;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use redis::InfoDict;
use redis::aio::MultiplexedConnection;
use redis_link::Standing;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::batch::Batch;
use super::options::{RedisOptions, StoreError};
use super::scripts;

/// Interval for noticing changes of the view that nobody waits for.
const VIEW_INTERVAL: Duration = Duration::from_millis(25);
/// The longest that a commit waits for a [`Reservation`].
const RESERVED_FOR: Duration = Duration::from_millis(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Redis's memory is checked this often, and after each large batch.
const MEMORY_INTERVAL: Duration = Duration::from_millis(100);
const LARGE_BATCH: usize = 64 * 1024;
/// A term whose lease has run out waits at most this long for Redis.
const LONGEST_LAPSE: Duration = Duration::from_secs(300);
/// After trouble with Redis, the other proxies need this long to connect again and to repeat their calls. An answer
/// that came earlier would reach no client.
const RECONNECTS_WAIT: Duration = Duration::from_millis(400);

/// Makes the view; `None` keeps the stored one.
pub(super) type ViewSource = Arc<dyn Fn() -> Option<Vec<u8>> + Send + Sync>;

/// Whether the term may go on waiting for Redis without its lease.
pub(super) type MayWait = Arc<dyn Fn() -> bool + Send + Sync>;

/// A place in the commit after the next, which waits briefly until this is dropped.
pub struct Reservation {
    _held: watch::Receiver<()>,
}

/// The changes that wait for a commit, and the callers that wait for them.
#[derive(Default)]
pub(super) struct Commits {
    state: Mutex<State>,
    asked: Notify,
    /// The same news twice: for threads and for tasks.
    progress: Condvar,
    confirmed: watch::Sender<u64>,
    ending: watch::Sender<Option<String>>,
    /// The lease has run out, so another process may lead.
    pub(super) is_lapsed: watch::Sender<bool>,
    pub(super) is_short_of_memory: AtomicBool,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) batch: Batch,
    pub(super) view: Option<ViewSource>,
    pub(super) may_wait: Option<MayWait>,
    /// The number of rounds that have begun.
    begun: u64,
    is_asked: bool,
    reservations: watch::Sender<()>,
}

impl Commits {
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a commit of all changes so far, with a view from after now. Returns the number of its round.
    fn ask(&self) -> u64 {
        let mut state = self.lock();
        state.is_asked = true;
        self.asked.notify_one();
        state.begun + 1
    }

    /// Commits, and blocks until that is confirmed. After an error the result is unknown.
    pub(super) fn commit_blocking(&self) -> io::Result<()> {
        let round = self.ask();
        let waits = |_: &mut State| *self.confirmed.borrow() < round && self.ending.borrow().is_none();
        drop(self.progress.wait_while(self.lock(), waits));
        match &*self.ending.borrow() {
            Some(why) if *self.confirmed.borrow() < round => {
                Err(io::Error::other(format!("the term is over: {why}")))
            }
            _ => Ok(()),
        }
    }

    /// Commits. Never resolves if the term ends first, since nothing may be said or sent then.
    pub(super) fn commit(&self) -> impl Future<Output = ()> + Send + use<> {
        let (round, mut confirmed) = (self.ask(), self.confirmed.subscribe());
        async move {
            if confirmed.wait_for(|confirmed| *confirmed >= round).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    pub(super) fn reserve(&self) -> Reservation {
        Reservation { _held: self.lock().reservations.subscribe() }
    }

    /// Ends the term. The first reason stands.
    pub(super) fn end(&self, why: String) {
        let mut state = self.lock();
        let callbacks = (state.view.take(), state.may_wait.take());
        drop(state);
        self.ending.send_if_modified(|ending| ending.is_none() && ending.replace(why).is_none());
        self.wake_threads();
        // They may own the log, whose writer must have woken before it is dropped.
        drop(callbacks);
    }

    /// Resolves to the reason when the term is over.
    pub(super) async fn ended(&self) -> String {
        let mut ending = self.ending.subscribe();
        ending.wait_for(Option::is_some).await.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Resolves when a term without its lease should not wait any longer.
    async fn until_waiting_ends(&self) {
        let (patience, end) = (self.lock().may_wait.clone(), Instant::now() + LONGEST_LAPSE);
        while patience.as_ref().is_some_and(|may_wait| may_wait()) && Instant::now() < end {
            self.is_lapsed.send_if_modified(|is_lapsed| !std::mem::replace(is_lapsed, true));
            sleep(RETRY_DELAY).await;
        }
    }

    fn wake_threads(&self) {
        // With the lock, no thread is between its check and its wait.
        let _state = self.lock();
        self.progress.notify_all();
    }
}

/// The sending side of a term.
pub(super) struct Committer {
    pub(super) options: Arc<RedisOptions>,
    pub(super) commits: Arc<Commits>,
    pub(super) connection: Option<MultiplexedConnection>,
    /// A random name for this term. Its number could be given out again by a server that has lost it.
    pub(super) owner: String,
    pub(super) term: u64,
    pub(super) position: u64,
    /// When the last confirmed commit was first sent. Others count the lease from later than that.
    pub(super) renewed: Instant,
    pub(super) memory_checked: Option<Instant>,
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

    async fn commit_all(&mut self) -> String {
        let (commits, lease) = (self.commits.clone(), self.options.lease());
        let (mut stored_view, mut is_owed, mut quiet_until) = (None, false, Instant::now());
        loop {
            let _ = timeout(VIEW_INTERVAL.min(lease / 8), commits.asked.notified()).await;
            let (round, is_asked, source, reservations) = {
                let mut state = commits.lock();
                state.begun += 1;
                (state.begun, take(&mut state.is_asked), state.view.clone(), take(&mut state.reservations))
            };
            // First the view, so that the batch has every record that was written before it.
            let view = source.and_then(|source| source()).filter(|view| Some(view) != stored_view.as_ref());
            let mut batch = take(&mut commits.lock().batch);
            if let Some(view) = view {
                batch.push("HSET", "meta", &[b"view", &view]);
                stored_view = Some(view);
            }
            // A leader that was paused for long gets no confirmation either, since a renewal is due.
            if !batch.is_empty() || self.renewed.elapsed() >= lease / 8 {
                let (sent, expiry, mut trouble) = (Instant::now(), self.expiry(), None);
                let given_up = async {
                    sleep_until(expiry).await;
                    commits.until_waiting_ends().await;
                };
                let is_accepted = tokio::select! {
                    biased;
                    () = given_up => None,
                    is_accepted = self.commit(batch, &mut trouble) => Some(is_accepted),
                };
                match is_accepted {
                    Some(true) => self.renewed = sent,
                    Some(false) => {
                        return "another proxy leads, or Redis has lost a part of the log".to_owned();
                    }
                    None => {
                        let why = trouble.as_deref().unwrap_or("Redis does not answer");
                        return format!("the lease could not be renewed: {why}");
                    }
                }
                if trouble.is_some() || Instant::now() >= expiry {
                    quiet_until = Instant::now() + RECONNECTS_WAIT;
                }
            }
            // A commit that was held up proves only that the term was ours when Redis got it. So the next one, which
            // is due at once, has to be confirmed in time.
            is_owed |= is_asked;
            if (quiet_until..self.expiry()).contains(&Instant::now()) {
                commits.is_lapsed.send_if_modified(take);
                if take(&mut is_owed) {
                    commits.confirmed.send_replace(round);
                    commits.wake_threads();
                }
            }
            let _ = timeout(RESERVED_FOR, reservations.closed()).await;
        }
    }

    /// A tenth of the lease before another process may take it.
    fn expiry(&self) -> Instant {
        self.renewed + self.options.lease() / 10 * 9
    }

    /// Repeats a commit until it is confirmed; false if it is refused.
    async fn commit(&mut self, batch: Batch, trouble: &mut Option<String>) -> bool {
        self.position += 1;
        let checks_memory = batch.bytes() >= LARGE_BATCH
            || self.memory_checked.is_none_or(|at| at.elapsed() >= MEMORY_INTERVAL);
        let mut call = scripts::call(&self.options, scripts::COMMIT);
        batch.encode(call.arg(&self.owner).arg(self.term).arg(self.position));
        loop {
            match self.try_commit(&call, checks_memory).await {
                Ok(is_accepted) => return is_accepted,
                Err(error) => *trouble = Some(error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn try_commit(&mut self, call: &redis::Cmd, checks_memory: bool) -> Result<bool, StoreError> {
        let options = &*self.options;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => dial(options).await?,
        };
        let failed = |error| options.failed("committing", &error);
        let Some(run) = call.query_async::<Option<String>>(&mut connection).await.map_err(failed)? else {
            return Ok(false);
        };
        wait_for_replicas(options, &mut connection, &run).await?;
        if checks_memory {
            let info: InfoDict =
                redis::cmd("INFO").arg("memory").query_async(&mut connection).await.map_err(failed)?;
            let [used, most] =
                ["used_memory", "maxmemory"].map(|name| info.get::<u64>(name).unwrap_or_default());
            self.commits.is_short_of_memory.store(most > 0 && used > most / 10 * 9, Relaxed);
            self.memory_checked = Some(Instant::now());
        }
        self.connection = Some(connection);
        Ok(true)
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
    if options.replicas == 0 {
        return Ok(());
    }
    let patience = (options.timeout / 2).min(options.lease() / 4);
    let mut wait = async |wanted: u32, patience: Duration| {
        let mut wait = redis::cmd("WAIT");
        let found = wait.arg(wanted).arg(patience.as_millis().max(1) as u64).query_async::<u32>(connection);
        found.await.map_err(|error| options.failed("waiting for replicas", &error))
    };
    let (wanted, end) = (options.replicas, Instant::now() + patience);
    let mut found = wait(wanted, patience).await?;
    if found < wanted {
        return Err(options.unavailable(format!("only {found} of {wanted} replica(s) confirm writes")));
    }
    // If all replicas have it, so does whichever takes over. Otherwise none of the others may be taking over.
    while let Standing::InQuestion(all) = options.sentinels.standing(run)
        && all.is_none_or(|all| found < all)
    {
        if Instant::now() >= end {
            return Err(
                options.unavailable("a replica is missing, and the Sentinels do not vouch for this master")
            );
        }
        found = wait(all.unwrap_or(found + 1), RETRY_DELAY).await?;
    }
    Ok(())
}
