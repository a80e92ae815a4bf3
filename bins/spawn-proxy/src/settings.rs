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
            about: "Show the state of the nodes, the proxies and Redis. Exits with 0 only if any one \
                    machine can be lost now",
            uses: Uses::only(&[API_CLIENT_FLAGS]),
            settings: &[],
            arguments: &[],
        },
        Subcommand {
            name: "passwd",
            about: "Print a user's entry for auth.file. Asks for the password, or reads it from stdin",
            uses: Uses::NONE.refusing(&[("auth-file", "it prints the entry, so write `>> FILE`")]),
            settings: logins::PASSWD,
            arguments: &[Argument::required("name", "The user's login name")],
        },
        Subcommand {
            name: "backup",
            about: "Copy the log of writes and its translation tables to a directory. If the log is in \
                    files, stop the proxy first",
            uses: Uses::only(&[LOG_FLAGS]),
            settings: &[],
            arguments: &[Argument::required("dir", "Where to put the backup: a new or empty directory")],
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
            arguments: &[Argument::optional(
                "name",
                "Name of the profile. Without it, all profiles are listed",
            )],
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
        "Sends reads to one healthy node and writes to every node in one order; a node that was unavailable \
         catches up",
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
    Setting::new("api.host", Kind::Host, "Address to listen on for the API and the panel")
        .flag("api-host")
        .group(LISTENING)
        .default("127.0.0.1")
        .at_start(),
    Setting::new("api.port", PORTS, "Port to listen on for the API and the panel")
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
    Setting::new(
        "api.cors-origin",
        Kind::Text,
        "Origin whose pages may call the API from a browser, or * for any",
    )
    .flag("cors-origin")
    .group(LISTENING)
    .value_name("ORIGIN"),
    Setting::new(
        "workers",
        Kind::Integer { min: 1, max: 256 },
        "Number of threads that serve clients and nodes",
    )
    .flag("workers")
    .group(LISTENING)
    .default_note("one per processor")
    .at_start(),
    Setting::new(
        "nodes",
        Kind::Tables(NODE),
        "A copy of your service, as [https://]HOST:PORT[,priority=N][,maintenance][,inactive]",
    )
    .flag("node")
    .warn_if_removed("no node is configured any more")
    .value_name("NODE"),
    Setting::new(
        "moved-nodes",
        Kind::Texts,
        "The old and the new HOST:PORT of a node that has moved, so that it keeps its queue and its \
         translation table",
    )
    .flag("moved-node")
    .value_name("OLD=NEW"),
    Setting::new(
        "profile",
        Kind::Choice(&profiles::NAMES),
        "Use the settings for a known service as defaults. `spawn-proxy profile` lists them",
    )
    .flag("profile")
    .value_name("NAME"),
    Setting::new(
        "mode",
        Kind::Choice(&["broadcast", "primary"]),
        "Send each write to all nodes at once (broadcast), or to one node first and translate its ids for \
         the others (primary)",
    )
    .flag("mode")
    .default("broadcast")
    .at_start(),
    Setting::new(
        "traceparent",
        Kind::Choice(&["sampled", "unsampled", "none"]),
        "Which traceparent header to add to a request that lacks one: sampled, unsampled or none",
    )
    .default("none"),
    Setting::new("data-dir", Kind::Path, "Directory for the log of writes and the list of nodes")
        .flag("data-dir")
        .default("spawn-data")
        .at_start(),
    Setting::new(
        "log",
        Kind::Url,
        "Where the log of writes is kept: file:DIR, or redis://HOST:PORT/DB?stream=NAME for several proxies",
    )
    .flag("log")
    .value_name("URL")
    .default_note("file:DATA-DIR/log")
    .at_start(),
    // TLS.
    Setting::new(
        "tls.cert",
        Kind::Path,
        "PEM file with the certificate chain for the proxy and the API. A reload reads it again",
    )
    .flag("tls-cert")
    .group(TLS),
    Setting::new("tls.key", Kind::Path, "PEM file with the private key for tls.cert")
        .flag("tls-key")
        .group(TLS),
    Setting::new("tls.api-cert", Kind::Path, "PEM file with a separate certificate chain for the API")
        .flag("api-tls-cert")
        .group(TLS)
        .default_note("tls.cert"),
    Setting::new("tls.api-key", Kind::Path, "PEM file with the private key for tls.api-cert")
        .flag("api-tls-key")
        .group(TLS)
        .default_note("tls.key"),
    Setting::new(
        "tls.client-ca",
        Kind::Path,
        "PEM file with CAs. Changes through the API then require a client certificate from one of them",
    )
    .flag("tls-client-ca")
    .group(TLS),
    Setting::new(
        "tls.proxy-client-ca",
        Kind::Path,
        "PEM file with CAs. Clients of the proxy then need a certificate from one of them",
    )
    .flag("proxy-client-ca")
    .warn_if_removed("the proxy no longer checks client certificates")
    .group(TLS),
    Setting::new("nodes-tls.ca", Kind::Path, "PEM file with the CAs to trust for https nodes")
        .flag("nodes-tls-ca")
        .group(TLS)
        .default_note("the system's"),
    Setting::new(
        "nodes-tls.cert",
        Kind::Path,
        "PEM file with the client certificate chain to present to https nodes",
    )
    .group(TLS),
    Setting::new("nodes-tls.key", Kind::Path, "PEM file with the private key for nodes-tls.cert").group(TLS),
    Setting::new(
        "nodes-tls.server-name",
        Kind::Host,
        "Name that the certificates of https nodes must be valid for",
    )
    .group(TLS)
    .default_note("each node's own host"),
    // Reads.
    Setting::new("query-mode.round-robin", Kind::Switch, "Spread reads over the nodes in turn")
        .flag("round-robin")
        .group(READS),
    Setting::new(
        "query-mode.by-priority",
        Kind::Switch,
        "Send reads to the node with the best priority: 1 is best, then 2, 3, ..., then 0, then -1, -2, ...",
    )
    .flag("by-priority")
    .group(READS),
    Setting::new(
        "timeout",
        Kind::WAIT,
        "How long to wait for a node's response. After that, a read gets 504, and a write in broadcast mode \
         gets 202",
    )
    .flag("timeout")
    .group(READS)
    .default("10s"),
    Setting::new(
        "reads.consistency",
        Kind::Choice(&["strong", "eventual"]),
        "Whether a read sees every write that already has a response (strong), or may go to a node that is \
         behind (eventual)",
    )
    .group(READS)
    .default("strong"),
    Setting::new("reads.methods", Kind::Texts, "Methods that count as reads, and go to one node")
        .group(READS)
        .default("GET HEAD OPTIONS TRACE PURGE PROPFIND REPORT SEARCH QUERY"),
    Setting::new(
        "reads.match",
        Kind::Tables(MATCH),
        "Rules for requests that count as reads whatever their method",
    )
    .group(READS),
    Setting::new(
        "reads.max-lag",
        Kind::DURATION,
        "With eventual consistency, a node further behind than this gets no reads, unless all nodes are",
    )
    .flag("max-lag")
    .group(READS)
    .default("1s"),
    Setting::new(
        "reads.host",
        Kind::Choice(&["client", "node"]),
        "Host header that nodes get with reads and writes: the one that the client sent, or the node's \
         address",
    )
    .group(READS)
    .default("client"),
    Setting::new(
        "reads.verify",
        Kind::Number,
        "Fraction of reads that also go to a second node, to compare the responses. For example, 0.01 is one \
         in a hundred",
    )
    .group(READS)
    .default("0"),
    Setting::new(
        "reads.verify-headers",
        Kind::Texts,
        "Response headers to compare when a read is verified, besides the status and the body",
    )
    .group(READS),
    Setting::new(
        "reads.verify-except",
        Kind::Texts,
        "Path prefixes to leave out of verified reads, and out of the probes that compare nodes",
    )
    .group(READS),
    // Health.
    Setting::new(
        "health-check.seconds",
        SECONDS,
        "Time between two health checks of a node. In primary mode, the default is 1s",
    )
    .flag("check-sec")
    .bare(BareUnit::Seconds)
    .group(HEALTH)
    .default("10s"),
    Setting::new(
        "health-check.url",
        Kind::Text,
        "Path or full URL that health checks request. If you set it, only 2xx and 3xx pass, and otherwise \
         any status below 500",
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
    Setting::new(
        "health-check.regexp",
        Kind::Regex,
        "Regular expression that the body of a health check's response must match",
    )
    .flag("check-regexp")
    .group(HEALTH),
    Setting::new("health-check.timeout", Kind::WAIT, "How long one health check may take")
        .group(HEALTH)
        .default("5s"),
    Setting::new(
        "health-check.last-resort",
        Kind::Switch,
        "While no node passes its health check, keep using the nodes that at least respond to it",
    )
    .group(HEALTH)
    .default_note("only if no url or regexp is set, and not after a 503"),
    Setting::new(
        "health-check.state-url",
        Kind::Text,
        "Path of a page, such as a checksum, that is the same on all nodes with the same data. The proxy \
         compares nodes by it",
    )
    .value_name("PATH")
    .group(HEALTH),
    // Writes.
    Setting::new(
        "updates.ack",
        Kind::Choice(&["first", "quorum", "all", "queued"]),
        "When the client gets the response to a write: after the first node, a majority or all nodes have \
         responded, or as soon as the write is stored (queued, with 202)",
    )
    .flag("ack")
    .group(WRITES)
    .default("first"),
    Setting::new(
        "updates.ordering",
        ORDERINGS,
        "Which writes keep their order: all (global), those that may depend on each other (causal), or those \
         whose paths conflict (path)",
    )
    .flag("ordering")
    .group(WRITES)
    .default("global"),
    Setting::new(
        "updates.order",
        Kind::Tables(ORDER),
        "Rules that give the writes to some paths an order of their own",
    )
    .group(WRITES),
    Setting::new("updates.methods", Kind::Texts, "Methods that count as writes, and go to all nodes")
        .group(WRITES)
        .default(
            "POST PUT PATCH DELETE PROPPATCH MKCOL COPY MOVE LOCK UNLOCK MKCALENDAR ACL BIND UNBIND REBIND \
             ORDERPATCH",
        ),
    Setting::new(
        "updates.match",
        Kind::Tables(WRITE_MATCH),
        "Rules for requests that count as writes whatever their method",
    )
    .group(WRITES),
    Setting::new(
        "updates.max-attempts",
        Kind::Integer { min: 1, max: 1_000_000 },
        "How many times a write may fail on a healthy node before it becomes a dead letter",
    )
    .flag("max-attempts")
    .group(WRITES)
    .default("12"),
    Setting::new("updates.retry-max", Kind::WAIT, "Longest wait between two attempts to deliver a write")
        .flag("retry-max")
        .group(WRITES)
        .default("5s"),
    Setting::new(
        "updates.timeout",
        Kind::WAIT,
        "How long a node may work on a write before the proxy checks its health. After ten times as long, \
         the delivery is cut off",
    )
    .group(WRITES)
    .default("60s"),
    Setting::new(
        "updates.concurrency",
        Kind::Integer { min: 1, max: 4096 },
        "Maximum number of writes that one node gets at a time",
    )
    .group(WRITES)
    .default("64"),
    Setting::new(
        "updates.unanimous-5xx",
        Kind::Choice(&["answer", "retry"]),
        "What to do when every node refuses a write (5xx, 408, 425, 429): pass the refusal to the client \
         (answer), or retry",
    )
    .group(WRITES)
    .default("answer"),
    Setting::new(
        "updates.when-full",
        Kind::Choice(&["park", "refuse"]),
        "What to do when the log is full: park the node that is behind if others keep up, or refuse new \
         writes with 503",
    )
    .flag("when-full")
    .group(WRITES)
    .default("park"),
    Setting::new(
        "updates.status-url",
        Kind::Url,
        "URL at which clients reach the API, for the Location header of a 202",
    )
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
    Setting::new(
        "updates.retain-bytes",
        Kind::SIZE,
        "Maximum total size of the writes that are kept although every node has them",
    )
    .group(WRITES)
    .default("256MiB")
    .at_start(),
    Setting::new(
        "updates.durability",
        Kind::Choice(&["strict", "relaxed"]),
        "Whether to refuse (strict) or accept (relaxed) a Redis that may lose acknowledged writes",
    )
    .group(WRITES)
    .default("strict")
    .at_start(),
    Setting::new(
        "updates.takeover",
        Kind::Duration { min: Duration::from_secs(2), max: Duration::from_secs(3600) },
        "With a log in Redis, the longest time until another proxy takes over from a dead leader. It must be \
         the same on all proxies",
    )
    .group(WRITES)
    .default("5s")
    .at_start(),
    Setting::new(
        "clone-command",
        Kind::Text,
        "Shell command that copies one node's data to another during a clone. Without it, you copy the data \
         yourself",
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
    Setting::new(
        "max-answer-spool",
        Kind::SIZE,
        "Total disk space for buffering the responses to writes while clients read them slowly",
    )
    .group(LIMITS)
    .default("1GiB"),
    Setting::new(
        "max-pending-bytes",
        Kind::SIZE,
        "Maximum total size of pending writes. updates.when-full says what happens at the limit",
    )
    .flag("max-pending-bytes")
    .group(LIMITS)
    .default_note("8GiB; 1GiB in Redis")
    .at_start(),
    Setting::new(
        "max-keys",
        Kind::COUNT,
        "Maximum number of clients' idempotency keys that the proxy remembers",
    )
    .group(LIMITS)
    .default("5000000")
    .at_start(),
    Setting::new(
        "body-timeout",
        Kind::WAIT,
        "How long a client may pause while it sends a request body. It must also average 500 bytes a second",
    )
    .flag("body-timeout")
    .group(LIMITS)
    .default("30s"),
];

static NODE: &[Setting] = &[
    Setting::new("host", Kind::Host, "Host name or IP address of the node"),
    Setting::new("port", Kind::Integer { min: 1, max: 65535 }, "Port of the node"),
    Setting::new(
        "priority",
        Kind::Integer { min: i64::MIN, max: i64::MAX },
        "Rank for reads by priority: 1 is best, then 2, 3, ..., then 0, then -1, -2, ...",
    )
    .default("0"),
    Setting::new(
        "active",
        Kind::Switch,
        "Whether the node gets reads and writes. In JSON, the default is false",
    ),
    Setting::new(
        "maintenance",
        Kind::Switch,
        "Whether the node is in maintenance: it gets no reads, and its writes wait in its queue",
    ),
    Setting::new("tls", Kind::Switch, "Whether the proxy connects to the node with https"),
];

const ORDERINGS: Kind = Kind::Choice(&["global", "causal", "path"]);

const METHOD: Setting = Setting::new("method", Kind::Text, "Match only requests with this method");
const PREFIX: Setting = Setting::new("path", Kind::Text, "Match only paths that begin with this prefix");
const PATTERN: Setting = Setting::new(
    "pattern",
    Kind::Regex,
    "Regular expression that must match the whole path, after decoding and normalizing",
);
const QUERY: Setting = Setting::new(
    "query",
    Kind::Text,
    "NAME=PATTERN: match only if PATTERN matches the whole value of the query parameter NAME",
);
const NOT_QUERY: Setting = Setting::new(
    "not-query",
    Kind::Text,
    "NAME=PATTERN: do not match if PATTERN matches the whole value of the query parameter NAME",
);

static ORDER: &[Setting] = &[
    Setting::new("path", Kind::Text, "Match this path and the paths below it"),
    Setting::new(
        "pattern",
        Kind::Regex,
        "Regular expression that must match the whole path. Writes with different captured values are \
         ordered separately",
    ),
    QUERY,
    NOT_QUERY,
    Setting::new(
        "ordering",
        ORDERINGS,
        "Which of the matching writes keep their order, as in updates.ordering",
    )
    .default("global"),
];

static MATCH: &[Setting] = &[METHOD, PREFIX, PATTERN, QUERY, NOT_QUERY];

static BODY_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("parts", Kind::Text, "Regular expression that selects the parts of the body to compare")
        .default_note("all of it"),
];

static WRITE_MATCH: &[Setting] = &[
    METHOD,
    PREFIX,
    PATTERN,
    QUERY,
    NOT_QUERY,
    Setting::new("idempotent", Kind::Switch, "Whether it is harmless to apply a matching write twice")
        .default_note("as for other writes"),
];
