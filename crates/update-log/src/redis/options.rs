//! Opening a log in Redis: options and errors.

use std::path::PathBuf;
use std::time::Duration;

use redis_link::{RedisUrl, UrlError};

/// The durability required of Redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// The log opens only with `appendonly yes`, `appendfsync always`, `no-appendfsync-on-rewrite no` and
    /// `maxmemory-policy noeviction`.
    Strict,
    /// Any settings are accepted, with a warning; Redis may lose acknowledged writes.
    Relaxed,
}

/// Settings of a [`RedisLog`](crate::RedisLog).
#[derive(Debug, Clone)]
pub struct RedisLogOptions {
    /// The address of Redis or its Sentinels.
    pub url: RedisUrl,
    /// The log's name; every key begins with `{muster:NAME}:`.
    pub name: String,
    /// A directory for bodies that are too large for memory, for this process alone; emptied on open.
    pub spool_dir: PathBuf,
    /// Appends are refused while undelivered writes exceed this size.
    pub max_pending_bytes: u64,
    /// Writes that every node has are kept for this long, counted from when the last one got it ...
    pub retain: Duration,
    /// ... unless they take more than this.
    pub retain_bytes: u64,
    /// An idempotency key is remembered for this long, and as long as its write is undelivered anywhere.
    pub remember: Duration,
    /// Appends with a key are refused while this many are remembered.
    pub max_keys: u64,
    /// Size of the in-memory cache of the newest writes.
    pub cache_bytes: u64,
    /// Maximum delay before a delivery outcome is recorded, if no client waits for it.
    pub outcome_delay: Duration,
    /// The durability required of Redis.
    pub durability: Durability,
    /// Number of replicas that must have an append before it is answered; 0: only the server.
    pub replicas: u32,
    /// Timeout for connecting and for each reply.
    pub timeout: Duration,
    /// How long an append without a reply waits for a reconnect before it is in doubt.
    pub reconnect_timeout: Duration,
}

impl RedisLogOptions {
    /// The defaults for the log at a URL: `redis://HOST[:PORT][/DB][?stream=NAME]`, `rediss://` for TLS,
    /// `?sentinel=MASTER` for Sentinels. The log's own options are `stream` (default `spawn`) and `replicas`
    /// (0).
    ///
    /// # Errors
    /// [`UrlError`] if the URL is invalid; it never shows the password.
    pub fn new(url: &str, spool_dir: impl Into<PathBuf>) -> Result<Self, UrlError> {
        let (mut name, mut replicas) = ("spawn".to_owned(), 0);
        let mut own = |option: &str, value: &str| {
            let bad = || Err("stream=NAME (1 to 100 bytes, no braces and no spaces), replicas=N".to_owned());
            match option {
                "stream" if is_name(value) => name = value.to_owned(),
                "replicas" => match value.parse() {
                    Ok(number) => replicas = number,
                    Err(_) => return bad(),
                },
                _ => return bad(),
            }
            Ok(())
        };
        let url = RedisUrl::parse(url, &mut own)?;
        Ok(Self {
            url,
            name,
            spool_dir: spool_dir.into(),
            max_pending_bytes: 1 << 30,
            retain: Duration::from_secs(600),
            retain_bytes: 256 << 20,
            remember: Duration::from_secs(600),
            max_keys: 1_000_000,
            cache_bytes: 64 << 20,
            outcome_delay: Duration::from_millis(10),
            durability: Durability::Strict,
            replicas,
            timeout: Duration::from_secs(2),
            reconnect_timeout: Duration::from_secs(3),
        })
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

fn is_name(text: &str) -> bool {
    let bad = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '{' | '}');
    (1..=100).contains(&text.len()) && !text.contains(bad)
}

/// Why a log in Redis cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum RedisOpenError {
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
    /// The log has a newer format.
    #[error("{log} has format {found}, but this version only supports format 1: use a newer version")]
    Newer {
        /// The log's address.
        log: String,
        /// Its format.
        found: String,
    },
    /// The directory for large bodies cannot be used.
    #[error("cannot use {}: {source}", path.display())]
    Spool {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
}

impl RedisOpenError {
    /// The daemon's exit code: 78 if only a configuration change can help, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Newer { .. } | Self::TooOld { .. } | Self::Unsafe { .. } | Self::Url(_) => 78,
            Self::Unavailable { .. } | Self::Spool { .. } => 1,
        }
    }
}
