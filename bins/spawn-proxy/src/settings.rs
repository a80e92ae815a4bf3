//! The table of all settings of spawn-proxy: flags, variables and keys.

use std::time::Duration;

use daemon::http::LISTENER_SETTINGS;
use daemon::settings::{Api, Argument, BareUnit, Kind, Program, Setting, Subcommand, Unit, Uses};

mod logins;
pub mod profiles;
mod sameness;

/// The command line, the settings and the service of spawn-proxy.
pub static PROGRAM: Program = Program {
    examples: "spawn-proxy --node 10.0.0.1:8080 --node 10.0.0.2:8080 --node 10.0.0.3:8080 --round-robin\n\
               spawn-proxy --profile couchdb --node 10.0.0.1:5984 --node 10.0.0.2:5984\n\
               spawn-proxy --config /etc/spawn.toml --check-config\n\
               spawn-proxy --config /etc/spawn.toml --print-config\n\
               spawn-proxy --config /etc/spawn.toml status\n\
               spawn-proxy passwd alice >> users.toml",
    settings: SETTINGS,
    subcommands: &[
        Subcommand {
            name: "status",
            about: "Show each node, each proxy and Redis, and exit with 0 only if any one machine can be lost now",
            uses: Uses::only(&[API_CLIENT_FLAGS]),
            settings: &[],
            arguments: &[],
        },
        Subcommand {
            name: "passwd",
            about: "Ask for a password, or read it from stdin, and print an entry for auth.file",
            uses: Uses::NONE.refusing(&[("auth-file", "it prints the entry, so write `>> FILE`")]),
            settings: logins::PASSWD,
            arguments: &[Argument::required("name", "The user's login name")],
        },
        Subcommand {
            name: "backup",
            about: "Copy the log with its translations: from Redis at any time, from files while the proxy is stopped",
            uses: Uses::only(&[LOG_FLAGS]),
            settings: &[],
            arguments: &[Argument::required("dir", "A new or empty directory")],
        },
        Subcommand {
            name: "restore",
            about: "Fill a new log from a backup, or move a log from files to Redis",
            uses: Uses::only(&[LOG_FLAGS]),
            settings: &[],
            arguments: &[Argument::required("dir", "A backup, or the directory `log` of a stopped proxy")],
        },
        Subcommand {
            name: "profile",
            about: "Print the settings of a profile, or list the profiles",
            uses: Uses::NONE,
            settings: &[],
            arguments: &[Argument::optional("name", "The profile")],
        },
    ],
    profiles: profiles::FILES,
    shared: &[sameness::SETTINGS, LISTENER_SETTINGS, logins::SETTINGS],
    api: Api::HostPort { host: "api.host", port: "api.port", certificates: &["tls.api-cert", "tls.cert"] },
    bare_service_words: true,
    lowercase_version_flag: true,
    unit: Unit {
        state_flag: Some("data-dir"),
        low_ports: true,
        several: true,
        // SIGTERM goes to the proxy alone. If it also hit the clone-command, the command would fail and the
        // clone would be cancelled.
        extra: &["KillMode=mixed"],
        ..Unit::DEFAULT
    },
    ..Program::new(
        "spawn-proxy",
        "Sends reads to one healthy node and writes to every node in one order; a node that was unavailable catches up",
        env!("CARGO_PKG_VERSION"),
    )
};

/// A certificate is accepted only with its key.
const API_CLIENT_FLAGS: &[&str] =
    &["api-host", "api-port", "api-token-file", "api-tls-cert", "api-tls-key", "tls-cert", "tls-key"];
const LOG_FLAGS: &[&str] = &["data-dir", "log"];

const LISTENING: &str = "Listening";
const TLS: &str = "TLS";
const READS: &str = "Reads";
const HEALTH: &str = "Health checks";
const WRITES: &str = "Writes";
const LIMITS: &str = "Limits";

const SECONDS: Kind = Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(86_400) };
const PORTS: Kind = Kind::PORT;

static SETTINGS: &[Setting] = &[
    Setting::new("host", Kind::Host, "Address to listen on for clients")
        .flag("host")
        .group(LISTENING)
        .default("0.0.0.0")
        .at_start(),
    Setting::new("port", PORTS, "Port to listen on for clients")
        .flag("port")
        .group(LISTENING)
        .default("7117")
        .at_start(),
    Setting::new("api.host", Kind::Host, "Address of the API")
        .flag("api-host")
        .group(LISTENING)
        .default("127.0.0.1")
        .at_start(),
    Setting::new("api.port", PORTS, "Port of the API")
        .flag("api-port")
        .group(LISTENING)
        .default("7118")
        .at_start(),
    Setting::new(
        "api.token-file",
        Kind::Path,
        "File with the bearer token required for changes through the API",
    )
    .flag("api-token-file")
    .warn_if_removed("the API no longer checks a token")
    .group(LISTENING),
    Setting::new(
        "api.insecure",
        Kind::Switch,
        "Let anyone who can reach the API make changes, without a token",
    )
    .flag("insecure-api")
    .warn_if_added("the API may accept changes without authentication")
    .group(LISTENING),
    Setting::new("api.cors-origin", Kind::Text, "Origin whose pages may call the API from a browser, or *")
        .flag("cors-origin")
        .group(LISTENING)
        .value_name("ORIGIN"),
    Setting::new("workers", Kind::Integer { min: 1, max: 256 }, "Threads that serve clients and nodes")
        .flag("workers")
        .group(LISTENING)
        .default_note("one per processor")
        .at_start(),
    Setting::new("nodes", Kind::Tables(NODE), "A node: [https://]HOST:PORT[,priority=N][,maintenance][,inactive]")
        .flag("node")
        .warn_if_removed("no node is configured any more")
        .value_name("NODE"),
    Setting::new("moved-nodes", Kind::Texts, "A node with a new address, which keeps its queue and its translations: HOST:PORT=HOST:PORT, the old one first")
        .flag("moved-node")
        .value_name("OLD=NEW"),
    Setting::new("profile", Kind::Choice(&profiles::NAMES), "Defaults for a known service: see spawn-proxy profile")
        .flag("profile")
        .value_name("NAME"),
    Setting::new(
        "mode",
        Kind::Choice(&["broadcast", "primary"]),
        "Whether a write goes to all nodes at once, or to a primary first, whose ids are translated for the others",
    )
    .flag("mode")
    .default("broadcast")
    .at_start(),
    Setting::new(
        "traceparent",
        Kind::Choice(&["sampled", "unsampled", "none"]),
        "The traceparent to add to a request that has none: sampled, unsampled, or none",
    )
    .default("none"),
    Setting::new("data-dir", Kind::Path, "Directory for the update log and the node list")
        .flag("data-dir")
        .default("spawn-data")
        .at_start(),
    Setting::new("log", Kind::Url, "Where the update log is kept: file:DIR, or redis://HOST:PORT/DB?stream=NAME for several proxies")
        .flag("log")
        .value_name("URL")
        .default_note("file:DATA-DIR/log")
        .at_start(),
    // TLS.
    Setting::new("tls.cert", Kind::Path, "Certificate chain of both listeners, PEM; reread on reload")
        .flag("tls-cert")
        .group(TLS),
    Setting::new("tls.key", Kind::Path, "Private key of the certificate, PEM").flag("tls-key").group(TLS),
    Setting::new("tls.api-cert", Kind::Path, "Separate certificate chain for the API, PEM")
        .flag("api-tls-cert")
        .group(TLS)
        .default_note("tls.cert"),
    Setting::new("tls.api-key", Kind::Path, "Private key of the API's certificate, PEM")
        .flag("api-tls-key")
        .group(TLS)
        .default_note("tls.key"),
    Setting::new(
        "tls.client-ca",
        Kind::Path,
        "Changes through the API require a client certificate from these CAs, PEM",
    )
    .flag("tls-client-ca")
    .group(TLS),
    Setting::new(
        "tls.proxy-client-ca",
        Kind::Path,
        "The proxy requires a client certificate from these CAs, PEM",
    )
    .flag("proxy-client-ca")
    .warn_if_removed("the proxy no longer checks client certificates")
    .group(TLS),
    Setting::new("nodes-tls.ca", Kind::Path, "CAs trusted for https nodes, PEM")
        .flag("nodes-tls-ca")
        .group(TLS)
        .default_note("the system's"),
    Setting::new("nodes-tls.cert", Kind::Path, "Client certificate chain for https nodes, PEM").group(TLS),
    Setting::new("nodes-tls.key", Kind::Path, "Private key of that certificate, PEM").group(TLS),
    Setting::new("nodes-tls.server-name", Kind::Host, "Name expected in https nodes' certificates")
        .group(TLS)
        .default_note("each node's own host"),
    // Reads.
    Setting::new("query-mode.round-robin", Kind::Switch, "Spread reads over the nodes in turn")
        .flag("round-robin")
        .group(READS),
    Setting::new(
        "query-mode.by-priority",
        Kind::Switch,
        "Reads prefer priority 1, then 2, 3, .., then 0, then -1, -2, ..",
    )
    .flag("by-priority")
    .group(READS),
    Setting::new(
        "timeout",
        Kind::WAIT,
        "How long to wait for a node's answer; then 504 for a read, and in broadcast mode 202 for a write",
    )
    .flag("timeout")
    .group(READS)
    .default("10s"),
    Setting::new(
        "reads.consistency",
        Kind::Choice(&["strong", "eventual"]),
        "Whether a read sees every write that was answered before it, or may go to a node that is behind",
    )
    .group(READS)
    .default("strong"),
    Setting::new("reads.methods", Kind::Texts, "Methods that go to one node")
        .group(READS)
        .default("GET HEAD OPTIONS TRACE PURGE PROPFIND REPORT SEARCH QUERY"),
    Setting::new("reads.match", Kind::Tables(MATCH), "Requests that are reads whatever their method")
        .group(READS),
    Setting::new(
        "reads.max-lag",
        Kind::DURATION,
        "With eventual consistency, a node further behind than this gets no reads, unless all nodes are",
    )
    .flag("max-lag")
    .group(READS)
    .default("1s"),
    Setting::new("reads.host", Kind::Choice(&["client", "node"]), "Host header sent to nodes: the client's, or the node's address")
        .group(READS)
        .default("client"),
    Setting::new(
        "reads.verify",
        Kind::Number,
        "Fraction of reads that also go to a second node, to compare the answers: 0.01 is one in a hundred",
    )
    .group(READS)
    .default("0"),
    Setting::new("reads.verify-headers", Kind::Texts, "Response headers to compare besides status and body")
        .group(READS),
    Setting::new("reads.verify-except", Kind::Texts, "Path prefixes that are neither compared nor probed")
        .group(READS),
    // Health.
    Setting::new("health-check.seconds", SECONDS, "Time between two health checks of a node; in primary mode 1s unless it is set")
        .flag("check-sec")
        .bare(BareUnit::Seconds)
        .group(HEALTH)
        .default("10s"),
    Setting::new(
        "health-check.url",
        Kind::Text,
        "Path or full URL that health checks request; if set, only 2xx and 3xx pass",
    )
    .flag("check-url")
    .value_name("PATH")
    .group(HEALTH)
    .default("/"),
    Setting::new("health-check.host", Kind::Text, "Host header of a health check: NAME or NAME:PORT")
        .flag("check-host")
        .value_name("HOST")
        .group(HEALTH)
        .default_note("the URL's host, else the node's address"),
    Setting::new("health-check.regexp", Kind::Regex, "Pattern that a health check's response body must match")
        .flag("check-regexp")
        .group(HEALTH),
    Setting::new("health-check.timeout", Kind::WAIT, "How long one health check may take")
        .group(HEALTH)
        .default("5s"),
    Setting::new("health-check.last-resort", Kind::Switch, "While no node passes its health check, use those that respond to it")
        .group(HEALTH)
        .default_note("only if no url or regexp is set, and not after a 503"),
    Setting::new("health-check.state-url", Kind::Text, "Path of a page whose body is equal on nodes with equal data")
        .value_name("PATH")
        .group(HEALTH),
    // Writes.
    Setting::new(
        "updates.ack",
        Kind::Choice(&["first", "quorum", "all", "queued"]),
        "When a write is answered: by the first node, once most or all nodes have answered, or at once (202)",
    )
    .flag("ack")
    .group(WRITES)
    .default("first"),
    Setting::new(
        "updates.ordering",
        ORDERINGS,
        "Which writes keep their order: all, those that may depend on each other, or only those whose paths conflict",
    )
    .flag("ordering")
    .group(WRITES)
    .default("global"),
    Setting::new("updates.order", Kind::Tables(ORDER), "Paths whose writes are ordered separately")
        .group(WRITES),
    Setting::new("updates.methods", Kind::Texts, "Methods that go to all nodes")
        .group(WRITES)
        .default("POST PUT PATCH DELETE PROPPATCH MKCOL COPY MOVE LOCK UNLOCK MKCALENDAR ACL BIND UNBIND REBIND ORDERPATCH"),
    Setting::new("updates.match", Kind::Tables(WRITE_MATCH), "Requests that are writes whatever their method")
        .group(WRITES),
    Setting::new(
        "updates.max-attempts",
        Kind::Integer { min: 1, max: 1_000_000 },
        "Failures on a healthy node before a write becomes a dead letter",
    )
    .flag("max-attempts")
    .group(WRITES)
    .default("12"),
    Setting::new("updates.retry-max", Kind::WAIT, "Longest wait between two attempts")
        .flag("retry-max")
        .group(WRITES)
        .default("5s"),
    Setting::new("updates.timeout", Kind::WAIT, "When a delivery to a node counts as slow; after ten times as long it is cut off")
        .group(WRITES)
        .default("60s"),
    Setting::new(
        "updates.concurrency",
        Kind::Integer { min: 1, max: 4096 },
        "Maximum concurrent deliveries per node",
    )
    .group(WRITES)
    .default("64"),
    Setting::new(
        "updates.unanimous-5xx",
        Kind::Choice(&["answer", "retry"]),
        "When every node refuses a write (5xx, 408, 425, 429): answer the client, or retry",
    )
    .group(WRITES)
    .default("answer"),
    Setting::new(
        "updates.when-full",
        Kind::Choice(&["park", "refuse"]),
        "When the log is full: park the node that fills it while others keep up, or refuse writes (503)",
    )
    .flag("when-full")
    .group(WRITES)
    .default("park"),
    Setting::new("updates.status-url", Kind::Url, "Base URL for the Location header of a 202")
        .group(WRITES)
        .default_note("the API's address"),
    Setting::new("updates.remember", Kind::DURATION, "How long a client's Idempotency-Key is remembered")
        .group(WRITES)
        .default("10m")
        .at_start(),
    Setting::new("updates.retain", Kind::DURATION, "How long a write is kept once every node has it")
        .group(WRITES)
        .default("10m")
        .at_start(),
    Setting::new("updates.retain-bytes", Kind::SIZE, "Maximum size of retained writes that every node has")
        .group(WRITES)
        .default("256MiB")
        .at_start(),
    Setting::new(
        "updates.durability",
        Kind::Choice(&["strict", "relaxed"]),
        "With a log in Redis: whether to refuse a Redis that may lose acknowledged writes, or accept it",
    )
    .group(WRITES)
    .default("strict")
    .at_start(),
    Setting::new(
        "updates.takeover",
        Kind::Duration { min: Duration::from_secs(2), max: Duration::from_secs(3600) },
        "With a log in Redis: maximum time until another proxy takes over from a dead one; must be the same on all proxies",
    )
    .group(WRITES)
    .default("5s")
    .at_start(),
    Setting::new(
        "clone-command",
        Kind::Text,
        "Shell command that copies a node's data to another: see POST /nodes/HOST/PORT/clone. Without it, copy by hand",
    )
    .flag("clone-command")
    .value_name("LINE")
    .group(WRITES),
    Setting::new(
        "clone-timeout",
        Kind::DURATION,
        "How long a clone may take before it is cancelled and the source gets writes again",
    )
    .flag("clone-timeout")
    .group(WRITES)
    .default("1h"),
    // Limits.
    Setting::new("max-body", Kind::SIZE, "Maximum size of a request body")
        .flag("max-body")
        .group(LIMITS)
        .default("64MiB"),
    Setting::new("max-buffer", Kind::SIZE, "Total memory for request bodies being received")
        .flag("max-buffer")
        .group(LIMITS)
        .default("256MiB"),
    Setting::new("max-answer-spool", Kind::SIZE, "Total disk space for answers to writes that clients read slowly")
        .group(LIMITS)
        .default("1GiB"),
    Setting::new(
        "max-pending-bytes",
        Kind::SIZE,
        "Maximum size of undelivered writes; when-full says what happens at the limit",
    )
    .flag("max-pending-bytes")
    .group(LIMITS)
    .default_note("8GiB; 1GiB in Redis")
    .at_start(),
    Setting::new("max-keys", Kind::COUNT, "Maximum number of client Idempotency-Keys remembered")
        .group(LIMITS)
        .default("5000000")
        .at_start(),
    Setting::new(
        "body-timeout",
        Kind::WAIT,
        "How long a request body may stall; it must also average 500 bytes a second",
    )
    .flag("body-timeout")
    .group(LIMITS)
    .default("30s"),
];

static NODE: &[Setting] = &[
    Setting::new("host", Kind::Host, "Name or address"),
    Setting::new("port", Kind::Integer { min: 1, max: 65535 }, "Port"),
    Setting::new(
        "priority",
        Kind::Integer { min: i64::MIN, max: i64::MAX },
        "Rank: 1 is best, then 2, 3, .., then 0, then -1, -2, ..",
    )
    .default("0"),
    Setting::new("active", Kind::Switch, "Gets reads and writes; in JSON the default is false"),
    Setting::new("maintenance", Kind::Switch, "No reads, and its writes wait"),
    Setting::new("tls", Kind::Switch, "Requests to it use https"),
];

const ORDERINGS: Kind = Kind::Choice(&["global", "causal", "path"]);

const METHOD: Setting = Setting::new("method", Kind::Text, "Only this method");
const PREFIX: Setting = Setting::new("path", Kind::Text, "Only paths that begin with this");
const PATTERN: Setting =
    Setting::new("pattern", Kind::Regex, "Only paths that this matches whole, decoded and normalized");
const QUERY: Setting =
    Setting::new("query", Kind::Text, "NAME=PATTERN: only if the pattern matches that parameter whole");
const NOT_QUERY: Setting =
    Setting::new("not-query", Kind::Text, "NAME=PATTERN: not if the pattern matches that parameter whole");

static ORDER: &[Setting] = &[
    Setting::new("path", Kind::Text, "Applies to this path and those below it"),
    Setting::new(
        "pattern",
        Kind::Regex,
        "Only paths that this matches whole; each value of its captures has an order of its own",
    ),
    QUERY,
    NOT_QUERY,
    Setting::new("ordering", ORDERINGS, "Which of them keep their order").default("global"),
];

static MATCH: &[Setting] = &[METHOD, PREFIX, PATTERN, QUERY, NOT_QUERY];

static BODY_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("parts", Kind::Text, "Regular expression for the parts of the body that count")
        .default_note("all of it"),
];

static WRITE_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("idempotent", Kind::Switch, "Whether applying them twice is harmless")
        .default_note("as for other writes"),
];
