//! Opens the proxy's storage: the data directory and the update log.

use std::path::Path;
use std::sync::Arc;

use daemon::Failure;
use daemon::state_dir::{StateDir, StateDirError};
use update_log::{LogOptions, UpdateLog};

use crate::config::{Config, LogConfig, Mode};
use crate::sequencer::nodes::store::{self, StoredNodes};

/// The format version of the data directory. The log has its own.
const FORMAT: u32 = 1;

/// Size of the newest writes that are also kept in memory, measured as on disk; in memory they take a few
/// times as much. Nodes that keep up are served from there, and those with a backlog from disk.
const RECENT: u64 = 16 << 20;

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

/// The options for a log in `dir`.
pub(crate) fn log_options(dir: &Path, config: LogConfig) -> LogOptions {
    let LogConfig { max_pending_bytes, remember, max_keys, retain, retain_bytes } = config;
    LogOptions {
        max_pending_bytes,
        retain,
        retain_bytes,
        remember,
        max_keys,
        cache_bytes: RECENT,
        ..LogOptions::new(dir)
    }
}

/// Opens the update log in a local directory.
///
/// # Errors
/// As [`open_data_dir`], and if the log is damaged.
pub(crate) fn open_log(dir: &Path, config: &Config) -> anyhow::Result<Arc<UpdateLog>> {
    let syncs_attempts = config.reloadable.mode == Mode::Primary;
    Ok(UpdateLog::open(LogOptions { syncs_attempts, ..log_options(dir, config.log) })
        .map_err(|error| Failure::code(error.exit_code(), error.to_string()))?)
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
