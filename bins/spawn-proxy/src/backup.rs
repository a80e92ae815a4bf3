//! `backup` and `restore`, which also move a log between files and Redis.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use daemon::Failure;
use daemon::settings::Loaded;
use terminal_text::{operand, word};
use update_log::{OpenError, RedisConnection, RedisOptions, StoppedLog};

use crate::commands;
use crate::config::{Config, LogLocation};
use crate::sequencer::nodes::storage;
use crate::upstream::dictionary;

async fn connect(options: &RedisOptions) -> anyhow::Result<RedisConnection> {
    Ok(RedisConnection::open(Arc::new(options.clone()), drop).await?)
}

pub(crate) async fn back_up(loaded: &Loaded, config: &Config, dir: &Path) -> anyhow::Result<()> {
    let made = match &config.log_location {
        LogLocation::Files(log) => back_up_files(loaded, log, dir).await,
        LogLocation::Redis(options) => {
            async { anyhow::Ok(connect(options).await?.back_up(dir).await?) }.await
        }
    };
    made.with_context(|| format!("no backup was made in {}", dir.display()))?;
    Ok(writeln!(std::io::stdout(), "{} holds the log. Keep it with the data of a node.", word(dir))?)
}

async fn back_up_files(loaded: &Loaded, log: &Path, dir: &Path) -> anyhow::Result<()> {
    match StoppedLog::open(log) {
        Err(OpenError::Locked { .. }) => {}
        Err(error @ OpenError::Io { .. }) if !log.exists() => {
            bail!("{error}. Give this command the proxy's --config, --data-dir or --port")
        }
        stopped => return Ok(stopped?.copy_to(dir).await?),
    }

    let name = tokio::task::block_in_place(|| commands::snapshot::take(loaded))
        .context("a proxy is using the log, and has made no snapshot of it")?;
    let snapshot = log.join(name);
    ensure!(
        snapshot.is_dir(),
        "the API is not that of the proxy that uses {}: check --api-port",
        log.display()
    );

    let copied = async { StoppedLog::open(&snapshot)?.copy_to(dir).await }.await;
    // Otherwise the proxy removes it, at its next snapshot or start.
    let _ = std::fs::remove_dir_all(&snapshot);
    Ok(copied?)
}

pub(crate) async fn restore(config: &Config, dir: &Path) -> anyhow::Result<()> {
    let from = StoppedLog::open(dir)?;
    match &config.log_location {
        LogLocation::Files(log) => {
            from.copy_to(log).await.with_context(|| format!("cannot restore to {}", log.display()))?
        }
        LogLocation::Redis(options) => connect(options).await?.restore(&from).await?,
    }
    Ok(writeln!(
        std::io::stdout(),
        "The log is a copy of {} now. Start the proxies. If this was a backup, keep the other nodes stopped until they are cloned.",
        word(dir)
    )?)
}

/// Refuses to begin an empty log in Redis while one of the `earlier_logs` has pending writes or translations.
/// Clients would notice their loss only at the next change of primary.
pub(crate) async fn check_nothing_is_left_behind(
    config: &Config,
    earlier_logs: &[PathBuf],
    redis: &RedisConnection,
) -> anyhow::Result<()> {
    if earlier_logs.is_empty() || !redis.look(None).await.is_ok_and(|observation| observation.is_unused()) {
        return Ok(());
    }

    for dir in earlier_logs {
        check_is_dispensable(config, dir).await?;
    }
    Ok(())
}

async fn check_is_dispensable(config: &Config, dir: &Path) -> anyhow::Result<()> {
    let log = storage::open_log(dir, config)?;
    let has_pending = log.nodes().iter().filter_map(|node| log.queue(node)).any(|queue| queue.pending > 0);
    let has_pairs = !dictionary::nodes_with_tables(&log).is_empty();
    log.close().await?;

    let content = if has_pending { "pending writes" } else { "translations" };
    let advice = format!(
        "{} has {content} that the new log in Redis lacks: run `spawn-proxy restore {}` with these settings, or \
         move that directory away if it is outdated",
        dir.display(),
        operand(dir)
    );
    ensure!(!has_pending && !has_pairs, Failure::configuration(advice));
    Ok(())
}
