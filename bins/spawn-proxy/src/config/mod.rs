//! The typed configuration. A reload changes what is in [`ReloadableConfig`]; the rest needs a restart.

pub mod ordering;
pub mod rules;
pub mod tls;
pub mod trace;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argon2::Params;
use common::Backoff;
use common::node::{Node, NodeId};
use daemon::http::{BodyLimits, Guard, Limits, LocalUsers, Token};
use http::{HeaderName, HeaderValue, Uri};
use regex::bytes::Regex;
use replication::ComparedFields;
use update_log::RedisOptions;

use crate::auth::AuthConfig;
use crate::config::ordering::OrderingRules;
use crate::config::rules::{RequestRule, Rules};
use crate::config::tls::ListenersTls;
use crate::config::tls::upstream::UpstreamTls;
use crate::config::trace::NewTrace;

/// The old and the new address of a node.
pub type Move = (NodeId, NodeId);

/// The configuration from flags, environment and file.
#[derive(Debug, Clone)]
pub struct Config {
    /// The address for clients, `host:port`.
    pub proxy_address: String,
    /// The address of the API, `host:port`.
    pub api_address: String,
    /// The directory for nodes and, by default, the update log.
    pub data_dir: PathBuf,
    /// Where the update log is kept.
    pub log_location: LogLocation,
    /// Limits of the update log.
    pub log: LogConfig,
    /// Limits for client connections.
    pub limits: Limits,
    /// Number of threads that serve clients.
    pub workers: usize,
    /// Whether every client that reaches the API may change nodes.
    pub insecure_api: bool,
    /// Who may use an API on loopback without a token.
    pub local_users: LocalUsers,
    /// The bearer token required for changes through the API.
    pub api_token: Option<Token>,
    /// How users log in.
    pub auth: AuthConfig,
    /// The cost of the password hashes that `passwd` makes.
    pub passwd: Params,
    /// The settings of `beside`, if that is the subcommand.
    pub wrapper: Option<beside::wrapper::Config>,
    /// The origin whose pages may call the API from a browser.
    pub cors_origin: Option<String>,
    /// TLS of the listeners.
    pub tls: ListenersTls,
    /// Upstream TLS, for connections to nodes.
    pub upstream_tls: Arc<UpstreamTls>,
    /// The nodes from the configuration file or the flags.
    pub nodes: Vec<Node>,
    /// The old and the new address of nodes that have moved.
    pub moved_nodes: Vec<Move>,
    /// The settings that a reload can change.
    pub reloadable: ReloadableConfig,
}

/// Where the update log is kept.
#[derive(Debug, Clone)]
pub enum LogLocation {
    /// In files in this directory.
    Files(PathBuf),
    /// In Redis, which several proxies can share.
    Redis(Box<RedisOptions>),
}

/// Limits of the update log.
#[derive(Debug, Clone, Copy)]
pub struct LogConfig {
    /// Maximum size of all pending writes.
    pub max_pending_bytes: u64,
    /// How long an `Idempotency-Key` is remembered.
    pub remember: Duration,
    /// Maximum number of remembered keys.
    pub max_keys: u64,
    /// How long delivered writes are kept.
    pub retain: Duration,
    /// Maximum size of the delivered writes that are kept.
    pub retain_bytes: u64,
}

/// The settings that a reload can change.
#[derive(Debug, Clone)]
pub struct ReloadableConfig {
    /// Which node gets a write first. A reload leaves it as it is.
    pub mode: Mode,
    /// How a node is chosen for a read.
    pub query_mode: QueryMode,
    /// Whether a read sees every write that was answered before it.
    pub strong_reads: bool,
    /// Whether a node that differs is taken out of service, and not only reported.
    pub takes_out: bool,
    /// Whether a node has all data by the time that it is added.
    pub trusts_new_nodes: bool,
    /// Whether nodes may run under wrappers.
    pub has_wrappers: bool,
    /// While the list has this many nodes, none counts as missing.
    pub expected_nodes: Option<usize>,
    /// Which fields of answers are compared.
    pub compared: ComparedFields,
    /// The writes in whose answers the matches of a pattern count as ids do. The first match wins.
    pub compared_bodies: Vec<(RequestRule, Regex)>,
    /// The GETs of clients that the proxy may repeat.
    pub safe_reads: Vec<RequestRule>,
    /// Which values are translated in primary mode.
    pub translate: TranslateConfig,
    /// Total disk space for answers that clients read slowly, in bytes.
    pub max_answer_spool: u64,
    /// How nodes are checked.
    pub health: HealthConfig,
    /// Which methods and paths are reads, and which are writes.
    pub rules: Rules,
    /// How long a client's request waits for a node's answer.
    pub timeout: Duration,
    /// How long a shutdown waits for work in flight.
    pub drain_timeout: Duration,
    /// Maximum stall within a request body.
    pub body_timeout: Duration,
    /// Maximum size of a request body, in bytes.
    pub max_body: u64,
    /// Total memory for request bodies, in bytes.
    pub max_buffer: u64,
    /// Maximum lag (age of the oldest undelivered write) at which a node still serves reads.
    pub max_lag: Duration,
    /// Whether requests carry the node's own address in `Host`.
    pub host_of_node: bool,
    /// The `traceparent` to add to a request that has none.
    pub traceparent: NewTrace,
    /// Which reads are compared between nodes.
    pub verify: VerifyConfig,
    /// How writes are delivered and answered.
    pub writes: WritesConfig,
    /// How a node's data is copied to another one.
    pub clone: CloneConfig,
}

/// Which node gets a write first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Mode {
    /// All at once.
    Broadcast,
    /// The primary, and the others once it has answered.
    Primary,
}

/// Which values are translated.
#[derive(Debug, Clone)]
pub struct TranslateConfig {
    /// Which are learnt.
    pub selection: translate::Selection,
    /// How many are kept for each node.
    pub limits: translate::Limits,
    /// The requests that upload or download files, which are never changed.
    pub stored: Vec<RequestRule>,
}

/// How a node is chosen for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueryMode {
    /// Nodes take turns.
    pub round_robin: bool,
    /// Nodes with the best priority are preferred.
    pub by_priority: bool,
}

/// Which reads are compared between nodes, and which parts of the answers.
#[derive(Debug, Clone)]
pub struct VerifyConfig {
    /// The fraction of reads that also go to a second node, from 0 to 1.
    pub share: f64,
    /// Response headers that are compared in addition to status and body.
    pub headers: Arc<[HeaderName]>,
    /// Path prefixes that are not compared.
    pub except: Vec<String>,
}

impl VerifyConfig {
    /// Whether equal nodes answer a read of this path alike.
    pub fn covers(&self, path: &str) -> bool {
        !self.except.iter().any(|prefix| path.starts_with(prefix.as_str()))
    }
}

/// How a node's data is copied to another one.
#[derive(Debug, Clone)]
pub struct CloneConfig {
    /// The command that copies the data, for `sh -c`; `None` if an operator copies it.
    pub command: Option<String>,
    /// Whether nodes that are out of sync are cloned without being asked.
    pub heals: bool,
    /// Timeout of a clone, counted from the API call.
    pub timeout: Duration,
}

/// How nodes are checked.
#[derive(Debug, Clone)]
pub struct HealthConfig {
    /// Interval between two checks of a node.
    pub interval: Duration,
    /// Timeout of one check.
    pub timeout: Duration,
    /// Consecutive failed checks that take a node out; at least 1.
    pub failures: u32,
    /// The path to request.
    pub target: Uri,
    /// The `Host` header; `None` for the node's address.
    pub host: Option<HeaderValue>,
    /// Whether the path was configured. If so, only 2xx and 3xx pass; otherwise anything below 500 does.
    pub strict: bool,
    /// The pattern that the response body must match.
    pub regexp: Option<Regex>,
    /// The path of a page that is equal on equal nodes.
    pub state_target: Option<Arc<str>>,
    /// Whether nodes that fail their check are used while none passes; `None` if the operator has not said.
    pub last_resort: Option<bool>,
}

impl HealthConfig {
    /// Whether the operator has said how a node shows that it is ready.
    pub fn is_configured(&self) -> bool {
        self.strict || self.regexp.is_some()
    }
}

/// How writes are delivered and answered.
#[derive(Debug, Clone)]
pub struct WritesConfig {
    /// Which answer the client gets.
    pub ack: Ack,
    /// Which writes must be delivered in order.
    pub ordering_rules: Arc<OrderingRules>,
    /// Timeout of one delivery.
    pub timeout: Duration,
    /// Limits for the deliveries to one node.
    pub delivery: DeliveryPolicy,
    /// Whether a write that every node refuses gets the refusal as its answer instead of being retried.
    pub unanimous_answer: bool,
    /// The denials with which the primary rejects a write.
    pub rejecting_statuses: Vec<u16>,
    /// What happens when the log is full.
    pub when_full: WhenFull,
    /// The base of `Location` in 202 answers, without a trailing slash; `None` for the API's own address.
    pub status_url: Option<String>,
}

/// Limits for the deliveries to one node.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryPolicy {
    /// Maximum number of writes in flight.
    pub concurrency: usize,
    /// Counted failures after which a write becomes a dead letter.
    pub max_attempts: u32,
    /// How long to wait between attempts.
    pub backoff: Backoff,
}

/// Which answer the client gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    /// The first answer of a node that is not behind.
    First,
    /// The majority's response, once a majority of the nodes has responded.
    Quorum,
    /// The majority's response, once all nodes have responded.
    All,
    /// 202 at once, without waiting for a node.
    Queued,
}

/// What happens when the log is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WhenFull {
    /// Refuse writes.
    Refuse,
    /// Park the node that blocks the log, if another node keeps up.
    Park,
}

impl ReloadableConfig {
    /// The limits for request bodies.
    pub fn body_limits(&self) -> BodyLimits {
        BodyLimits { max_bytes: self.max_body, timeout: self.body_timeout }
    }
}

impl Config {
    /// The rules for changes through the API.
    pub fn api_guard(&self) -> Guard {
        Guard {
            token: self.api_token.clone(),
            certificates: self.tls.api_asks(),
            insecure: self.insecure_api,
            local_users: self.local_users.clone(),
            cors_origin: self.cors_origin.clone(),
        }
    }
}

impl ReloadableConfig {
    /// Whether a node may get this write again although it may have applied it.
    pub fn is_repeatable(&self, method: &http::Method, target: &str) -> bool {
        self.mode == Mode::Broadcast || self.rules.is_idempotent(method, target)
    }
}
