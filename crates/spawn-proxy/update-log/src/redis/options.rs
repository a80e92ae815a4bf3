//! The options and errors of a log in Redis.

use std::path::PathBuf;
use std::time::Duration;

use redis_link::{RedisUrl, Sentinels, UrlError};

/// The durability required of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The log opens only with `appendonly yes`, `appendfsync always`, `no-appendfsync-on-rewrite no` and
    /// `maxmemory-policy noeviction`.
    Strict,
    /// Any settings are accepted, with a warning; Redis may lose acknowledged writes.
    Relaxed,
}

/// Where in Redis a log is kept, and how.
#[derive(Debug, Clone)]
pub struct RedisOptions {
    /// The address of Redis or its Sentinels.
    pub url: RedisUrl,
    /// The log's name; every key begins with `{muster:NAME}:`.
    pub name: String,
    /// A directory for the leader's copy of the files, for this process alone.
    pub dir: PathBuf,
    /// The durability required of Redis.
    pub durability: Durability,
    /// Number of replicas that must have a commit before it counts; 0: only the server.
    pub replicas: u32,
    /// Timeout for connecting and for each reply.
    pub timeout: Duration,
    /// Maximum time until another process leads after the leader has died.
    pub takeover: Duration,
    /// What the Sentinels of `url` say, once a connection has been opened.
    pub sentinels: Sentinels,
}

impl RedisOptions {
    /// The defaults for the log at a URL: `redis://HOST[:PORT][/DB][?stream=NAME]`, `rediss://` for TLS,
    /// `?sentinel=MASTER` for Sentinels. The log's own options are `stream` (default `spawn`) and `replicas`
    /// (1 with Sentinels, otherwise 0).
    ///
    /// # Errors
    /// [`UrlError`] if the URL is invalid; it never shows the password.
    pub fn new(url: &str, dir: impl Into<PathBuf>) -> Result<Self, UrlError> {
        let mut name = "spawn".to_owned();
        let mut replicas = None;
        let mut take_option = |option: &str, value: &str| {
            let usage = || "stream=NAME (1 to 100 bytes, no braces and no spaces), replicas=N".to_owned();
            match option {
                "stream" if is_name(value) => name = value.to_owned(),
                "replicas" => replicas = Some(value.parse().map_err(|_| usage())?),
                _ => return Err(usage()),
            }
            Ok(())
        };
        let url = RedisUrl::parse(url, &mut take_option)?;
        let replicas = replicas.unwrap_or_else(|| default_replicas(&url));

        Ok(Self {
            url,
            name,
            dir: dir.into(),
            durability: Durability::Strict,
            replicas,
            timeout: Duration::from_secs(2),
            takeover: Duration::from_secs(5),
            sentinels: Sentinels::default(),
        })
    }

    /// How long the lease lasts. The last fifth of `takeover` is for loading the log.
    pub fn lease(&self) -> Duration {
        self.takeover / 5 * 4
    }

    pub(super) fn unavailable(&self, what: impl Into<String>) -> StoreError {
        StoreError::Unavailable { log: self.address(), what: what.into() }
    }

    pub(super) fn failed(&self, doing: &str, error: &redis::RedisError) -> StoreError {
        let reason = redis_link::server_message(error);
        // A command that is refused inside a script has no such code, and each version of Redis has its own words.
        let is_forbidden = error.code() == Some("NOPERM")
            || ["user executing the script", "ACL failure"].iter().any(|words| reason.contains(words));

        if is_forbidden {
            return self.forbidden(format!("a command for {doing}"), reason);
        }
        self.unavailable(format!("{doing}: {reason}"))
    }

    pub(super) fn forbidden(&self, what: String, reason: String) -> StoreError {
        StoreError::Forbidden { log: self.address(), what, prefix: self.key(""), reason }
    }

    /// The address for messages, without the password.
    pub(super) fn address(&self) -> String {
        format!("the log {:?} in {}", self.name, self.url)
    }

    /// A full key name. The braces are a hash tag, which puts all keys into one cluster slot.
    pub(super) fn key(&self, rest: &str) -> String {
        format!("{{muster:{}}}:{rest}", self.name)
    }
}

/// Sentinels replace a master that is cut off. If commits waited for no replica, that master would keep a leader of
/// its own, whose acknowledged writes are lost when the two sides meet again.
fn default_replicas(url: &RedisUrl) -> u32 {
    u32::from(url.sentinel.is_some())
}

fn is_name(text: &str) -> bool {
    let is_forbidden = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '{' | '}');
    (1..=100).contains(&text.len()) && !text.contains(is_forbidden)
}

/// Why a log in Redis cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// A certificate in the URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// No connection, or it broke.
    #[error("{log}: {what}")]
    Unavailable {
        /// The log's address.
        log: String,
        /// The cause.
        what: String,
    },
    /// The server lacks commands that the log needs.
    #[error("{log}: {found} is too old: the log needs Redis 6.2 or later, or Valkey")]
    TooOld {
        /// The log's address.
        log: String,
        /// The server's name and version.
        found: String,
    },
    /// Redis may lose acknowledged writes.
    #[error(
        "{log}: Redis is set to {found}, so it may lose acknowledged writes: set {required} there, or \
         updates.durability = \"relaxed\" here"
    )]
    Unsafe {
        /// The log's address.
        log: String,
        /// The setting and its current value.
        found: String,
        /// The setting and its required value.
        required: &'static str,
    },
    /// Redis does not show its settings.
    #[error(
        "{log}: cannot check that Redis keeps what it acknowledges: allow CONFIG GET there, or set \
         updates.durability = \"relaxed\" here. If this is a Sentinel, add sentinel=MASTER to the address ({reason})"
    )]
    Unchecked {
        /// The log's address.
        log: String,
        /// What Redis said.
        reason: String,
    },
    /// The log has a newer format.
    #[error("{log} has format {found}, but this version supports at most format 2: use a newer version")]
    Newer {
        /// The log's address.
        log: String,
        /// Its format.
        found: String,
    },
    /// The user in Redis lacks a permission.
    #[error(
        "{log}: the user in Redis may not use {what}: allow it with ACL SETUSER, for the keys {prefix}* and the channel \
         {prefix}news ({reason})"
    )]
    Forbidden {
        /// The log's address.
        log: String,
        /// The command.
        what: String,
        /// What the log's keys begin with.
        prefix: String,
        /// What Redis said.
        reason: String,
    },
    /// The directory for the copy of the files cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The log that is to be restored cannot be copied, or is damaged.
    #[error(transparent)]
    Backup(#[from] crate::OpenError),
}

impl StoreError {
    /// The daemon's exit code: 78 if only a configuration change can help, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Newer { .. }
            | Self::TooOld { .. }
            | Self::Unsafe { .. }
            | Self::Unchecked { .. }
            | Self::Forbidden { .. }
            | Self::Url(_) => 78,
            Self::Unavailable { .. } | Self::Directory { .. } | Self::Backup(_) => 1,
        }
    }
}
