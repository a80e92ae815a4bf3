//! Converts a log of format 1, in which Lua scripts kept the state, into the files of format 2.
//!
//! `step.lua` makes every change, and only for the holder of the lock. The old keys stay untouched until `meta` has a
//! `term`: before that a new attempt copies again, and after that it only deletes. `docs/design/shared-log.md` gives
//! the reasons.

mod copy;
mod decode;
mod nodes;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Once};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{Cmd, FromRedisValue, InfoDict, Pipeline, RedisError, ToRedisArgs};

use super::committer::Memory;
use super::options::{RedisOptions, StoreError};
use super::{committer, scripts};
use crate::engine::journal::random;

const STEP: &str = concat!(include_str!("../lua/prelude.lua"), include_str!("step.lua"));
/// An old proxy reports several times a second. This much silence also outlasts its leases of nodes.
const SILENCE: Duration = Duration::from_secs(10);
/// Keys per request.
const PIECE: usize = 256;
/// The keys of format 1, up to the first colon.
const OLD_KEYS: [&str; 26] = [
    "updates", "e", "c", "slot", "names", "ended", "x", "k", "keys", "scopes", "w", "p", "b", "bodies",
    "dead", "d", "t", "q", "f", "a", "diverged", "s", "sessions", "epochs", "gather", "shared",
];

/// Does what can be done now to make the format 2, on the server with this run id.
pub(super) async fn convert(
    connection: &mut MultiplexedConnection,
    options: &RedisOptions,
    run: &str,
) -> Result<(), StoreError> {
    let attempt = Attempt { connection: connection.clone(), options, id: random() };
    let shortage = attempt.lacking_memory().await?;
    let silence_ms = SILENCE.max(options.takeover).as_millis() as u64;

    let (outcome, redis_time_ms) = attempt.try_step("lock", (silence_ms, shortage.is_none())).await?;
    let stage = match outcome.as_str() {
        "done" => return Ok(()),
        "ok" => Stage::Copy { now_ms: redis_time_ms },
        "switched" => Stage::DeleteOldKeys,
        "alive" => {
            return Err(options.unavailable(format!(
                "it has format 1, and a proxy of an older version may still use it: stop all of those. The log is \
                 converted when they have been silent for {} s",
                silence_ms / 1000
            )));
        }
        "memory" => return Err(attempt.no_memory(&shortage.unwrap_or_default())),
        _ => return Err(attempt.overtaken()),
    };

    // Old proxies must be locked out at the next master too.
    committer::wait_for_replicas(options, connection, run).await?;
    tokio::select! {
        done = attempt.run(stage) => done,
        error = attempt.keep_lock() => Err(error),
    }
}

/// Where an attempt begins.
#[derive(Clone, Copy)]
enum Stage {
    /// The old keys are still the log. `now_ms` is Redis's time.
    Copy { now_ms: u64 },
    /// An earlier attempt has completed the copy, and switched to it.
    DeleteOldKeys,
}

/// One try at the conversion.
struct Attempt<'a> {
    connection: MultiplexedConnection,
    options: &'a RedisOptions,
    id: u64,
}

impl Attempt<'_> {
    async fn run(&self, stage: Stage) -> Result<(), StoreError> {
        let log = self.options.address();

        if let Stage::Copy { now_ms } = stage {
            // An attempt that fails is repeated several times a second.
            static ANNOUNCED: Once = Once::new();
            ANNOUNCED.call_once(|| tracing::info!(%log, "converting the log from format 1"));

            let copy::Copied { files, highest_token } = copy::copy(self, now_ms).await?;
            // A fencing token was at least the time of its lease, and those of removed nodes are not in the log.
            self.step("switch", (files, highest_token.max(now_ms))).await?;
        }

        self.delete_old_keys().await?;
        self.step("finish", None::<u8>).await?;
        tracing::info!(%log, "converted the log to format 2");
        Ok(())
    }

    fn lock_time(&self) -> Duration {
        self.options.takeover.max(self.options.timeout)
    }

    /// Renews the lock. Resolves only when that fails.
    async fn keep_lock(&self) -> StoreError {
        loop {
            tokio::time::sleep(self.lock_time() / 4).await;
            if let Err(error) = self.step("renew", None::<u8>).await {
                return error;
            }
        }
    }

    /// Runs a step of `step.lua`. Returns its word for the outcome, and a number.
    async fn try_step(&self, step: &str, arguments: impl ToRedisArgs) -> Result<(String, u64), StoreError> {
        // The same in each attempt of one store, which therefore need not wait for its own lock.
        static PROCESS: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let mut call = scripts::call(self.options, STEP);
        call.arg(step).arg(PROCESS.hash_one(&self.options.dir)).arg(self.id);
        self.query(call.arg(self.lock_time().as_millis() as u64).arg(arguments)).await
    }

    /// A step that needs the lock.
    async fn step(&self, step: &str, arguments: impl ToRedisArgs) -> Result<(), StoreError> {
        let (outcome, _) = self.try_step(step, arguments).await?;
        if outcome == "ok" { Ok(()) } else { Err(self.overtaken()) }
    }

    /// A command on a key of the log.
    fn command(&self, name: &str, key: &str) -> Cmd {
        let mut command = redis::cmd(name);
        command.arg(self.options.key(key));
        command
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, StoreError> {
        command.query_async(&mut self.connection.clone()).await.map_err(|error| self.failed(&error))
    }

    async fn query_all<T: FromRedisValue>(
        &self,
        commands: impl IntoIterator<Item = Cmd>,
    ) -> Result<Vec<T>, StoreError> {
        let mut pipeline = Pipeline::new();
        for command in commands {
            pipeline.add_command(command);
        }
        if pipeline.is_empty() {
            return Ok(Vec::new());
        }
        pipeline.query_async(&mut self.connection.clone()).await.map_err(|error| self.failed(&error))
    }

    /// How much memory is missing for the copy, by an estimate. Asked before the lock, so that old proxies can still
    /// deliver their backlog.
    async fn lacking_memory(&self) -> Result<Option<String>, StoreError> {
        let info: InfoDict = self.query(redis::cmd("INFO").arg("memory")).await?;
        let Memory { used, limit } = Memory::of(&info);
        if limit == 0 {
            return Ok(None);
        }

        let mut usage = redis::cmd("MEMORY");
        usage.arg("USAGE").arg(self.options.key("updates")).arg("SAMPLES").arg(100);
        let counted = [("XLEN", "updates"), ("HLEN", "names"), ("ZCARD", "keys"), ("HLEN", "dead")];
        let counts = counted.map(|(name, key)| self.command(name, key));
        let sizes: Vec<Option<u64>> = self.query_all([usage].into_iter().chain(counts)).await?;
        let [record_bytes, writes, nodes, keys, dead] =
            std::array::from_fn(|at| sizes.get(at).copied().flatten().unwrap_or_default());

        // The allocator rounds each file up by as much as a quarter.
        let needed = (record_bytes + writes * nodes * 48 + keys * 256 + dead * 1024) / 4 * 5 + (256 << 10);
        Ok((used + needed > limit)
            .then(|| format!("about {} MiB more", (used + needed - limit).div_ceil(1 << 20))))
    }

    /// Deletes the keys of format 1, and files of earlier attempts, except those that the new log has.
    async fn delete_old_keys(&self) -> Result<(), StoreError> {
        let kept: HashSet<Vec<u8>> = self.query(&self.command("HVALS", "files")).await?;
        let prefix = self.options.key("");
        // Every character is escaped, because the log's name may have some that are special in a pattern.
        let pattern: String = prefix.chars().flat_map(|c| ['\\', c]).chain(['*']).collect();
        let is_old = |key: &&[u8]| is_old_or_copied(key) && !kept.contains(*key);

        let mut cursor = 0;
        loop {
            let mut scan = redis::cmd("SCAN");
            scan.arg(cursor).arg("MATCH").arg(&pattern).arg("COUNT").arg(4 * PIECE);
            let (next, keys): (u64, Vec<Vec<u8>>) = self.query(&scan).await?;

            let old: Vec<&[u8]> =
                keys.iter().filter_map(|key| key.strip_prefix(prefix.as_bytes())).filter(is_old).collect();
            if !old.is_empty() {
                self.step("delete", old).await?;
            }

            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
    }

    fn failed(&self, error: &RedisError) -> StoreError {
        if redis_link::server_message(error).contains("'maxmemory'") {
            return self.no_memory("more");
        }
        self.options.failed("converting it from format 1", error)
    }

    fn no_memory(&self, amount: &str) -> StoreError {
        self.options.unavailable(format!(
            "converting it from format 1 needs {amount} memory in Redis: raise maxmemory until that is done"
        ))
    }

    fn overtaken(&self) -> StoreError {
        self.options.unavailable("another proxy is converting it from format 1: wait for that")
    }

    fn damaged(&self, what: impl std::fmt::Display) -> StoreError {
        self.options.unavailable(format!(
            "cannot convert it from format 1: {what}. Its writes are unchanged. Restore Redis from a backup, or \
             start with an empty log under another stream name"
        ))
    }
}

/// Whether a key, without the log's prefix, is one of format 1 or a file of a conversion.
fn is_old_or_copied(key: &[u8]) -> bool {
    let kind = key.split(|byte| *byte == b':').next().unwrap_or_default();
    key.starts_with(b"file:0-") || OLD_KEYS.iter().any(|old| old.as_bytes() == kind)
}
