//! Opens the proxy's storage: the data directory and the update log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daemon::Failure;
use daemon::state_dir::{StateDir, StateDirError};
use update_log::{FileLog, FileLogOptions, RedisLog, RedisLogOptions, RedisOpenError, UpdateLog};

use crate::config::{Config, LogConfig, LogLocation};
use crate::nodes::store::{self, StoredNodes};
use crate::shared_log::{Leases, SharedLog};

/// The format version of the data directory. The log has its own.
const FORMAT: u32 = 1;

/// Size of the newest writes that are also kept in memory, measured as on disk; in memory they take a few
/// times as much. Nodes that keep up are served from there, and those with a backlog from disk.
const RECENT: u64 = 16 << 20;

/// How long startup waits for Redis.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before opening the log again.
const OPEN_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Opens the data directory, and locks it against a second instance.
///
/// # Errors
/// If it is in use, read-only, full, or written by a newer version.
pub(crate) fn open_data_dir(config: &Config) -> anyhow::Result<Arc<StateDir>> {
    let open = || {
        let state = StateDir::open(&config.data_dir)?;
        state.check_format("spawn-proxy", FORMAT)?;
        state.restrict(|name| [store::FILE, "log", "spool"].contains(&name));
        Ok(state)
    };
    let failed = |error: StateDirError| Failure::code(error.exit_code(), error.to_string());
    Ok(Arc::new(open().map_err(failed)?))
}

/// Opens the update log, in files or in Redis.
///
/// # Errors
/// As [`open_data_dir`], and if the log is damaged.
pub(crate) fn open_log(config: &Config) -> anyhow::Result<OpenedLog> {
    let LogConfig { max_pending_bytes, remember, max_keys, retain, retain_bytes } = config.log;
    match &config.log_location {
        LogLocation::Files(dir) => {
            let options = FileLogOptions {
                max_pending_bytes,
                retain,
                retain_bytes,
                remember,
                max_keys,
                cache_bytes: RECENT,
                ..FileLogOptions::new(dir)
            };
            let log = FileLog::open(options)
                .map_err(|error| Failure::code(error.exit_code(), error.to_string()))?;
            Ok(OpenedLog { log: log.clone(), files: Some(log), shared_log: None })
        }
        LogLocation::Redis { options, takeover } => {
            let options = RedisLogOptions {
                max_pending_bytes,
                retain,
                retain_bytes,
                remember,
                max_keys,
                cache_bytes: RECENT,
                ..(**options).clone()
            };
            let (url, name, leases) =
                (options.url.clone(), options.name.clone(), Arc::new(Leases::default()));
            let log = open_redis(&options, &leases)
                .map_err(|error| Failure::code(error.exit_code(), error.to_string()))?;
            let shared_log = SharedLog::new(log.clone(), leases, url, name, *takeover)?;
            tracing::warn!(
                "with a log in Redis, reads may be behind by reads.max-lag, and a node that differs is only reported: a log in files has neither limit"
            );
            Ok(OpenedLog { log, files: None, shared_log: Some(Arc::new(shared_log)) })
        }
    }
}

/// Retries for a while, because Redis may be starting, too.
fn open_redis(options: &RedisLogOptions, leases: &Arc<Leases>) -> Result<Arc<RedisLog>, RedisOpenError> {
    let begun = Instant::now();
    loop {
        match RedisLog::open(options.clone(), leases.clone()) {
            Err(error @ RedisOpenError::Unavailable { .. }) if begun.elapsed() < START_TIMEOUT => {
                tracing::warn!(%error, "cannot open the update log, retrying");
                std::thread::sleep(OPEN_RETRY_DELAY);
            }
            opened => return opened,
        }
    }
}

/// The update log, and again as what it is: `files`, or `shared_log` if several proxies share it.
pub(crate) struct OpenedLog {
    pub(crate) log: Arc<dyn UpdateLog>,
    pub(crate) files: Option<Arc<FileLog>>,
    pub(crate) shared_log: Option<Arc<SharedLog>>,
}

/// The nodes stored by the previous run; `None` at the first start.
///
/// # Errors
/// If their file cannot be read or parsed.
pub(crate) fn stored_nodes(state: &StateDir) -> anyhow::Result<Option<StoredNodes>> {
    let Some(content) = state.read(store::FILE)? else { return Ok(None) };
    StoredNodes::from_json(&content).map(Some).map_err(|error| {
        let what = format!(
            "{} in the data directory cannot be parsed: {error}; remove it to use the configured nodes",
            store::FILE
        );
        Failure::running(what).into()
    })
}
