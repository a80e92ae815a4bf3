//! The table of all settings of spawn-proxy: flags, variables and keys.

use std::time::Duration;

use daemon::http::{LISTENER_SETTINGS, LOCAL_USERS_SETTING};
use daemon::settings::{Api, Argument, BareUnit, Kind, Program, Setting, Subcommand, Unit, Uses};

pub(crate) use self::commands::API_CLIENT_FLAGS;
use self::rows::{MATCH, NODE};

mod beside;
mod commands;
mod logins;
pub mod profiles;
mod rows;
mod sameness;
mod writes;

/// The command line, the settings and the service of spawn-proxy.
pub static PROGRAM: Program = Program {
    examples: "spawn-proxy --node 10.0.0.1:8080 --node 10.0.0.2:8080 --node 10.0.0.3:8080 --round-robin\n\
               spawn-proxy --profile couchdb --node 10.0.0.1:5984 --node 10.0.0.2:5984\n\
               spawn-proxy --config /etc/spawn.toml --check-config\n\
               spawn-proxy --config /etc/spawn.toml status\n\
               spawn-proxy node replace 10.0.0.3:8080 --with 10.0.0.1:8080\n\
               spawn-proxy passwd alice >> users.toml",
    settings: SETTINGS,
    main_flags: &[
        "node",
        "nodes-secret-file",
        "profile",
        "mode",
        "host",
        "port",
        "api-port",
        "api-token-file",
        "data-dir",
        "log",
        "round-robin",
        "check-url",
    ],
    subcommands: &[
        beside::SUBCOMMAND,
        beside::CLAIM,
        commands::STATUS,
        commands::WAIT_FOR_NODES,
        commands::SWITCHOVER,
        commands::PAUSE,
        commands::RESUME,
        commands::MAINTENANCE,
        commands::END_MAINTENANCE,
        commands::REPLACE,
        commands::RESEND,
        commands::RETRY,
        commands::IN_SYNC,
        commands::ACTIVATE,
        commands::FINISH_CLONE,
        commands::CANCEL_CLONE,
        commands::FORGET,
        Subcommand {
            name: "passwd",
            about: "Print a user's entry for auth.file. Asks for the password, or reads it from stdin",
            uses: Uses::NONE.refusing(&[("auth-file", "it prints the entry, so write `>> FILE`")]),
            settings: logins::PASSWD,
            arguments: &[Argument::required("name", "The user's login name")],
        },
        Subcommand {
            name: "backup",
            about: "Copy the log of writes and its translation tables to a directory",
            uses: Uses::only(&[LOG_FLAGS, API_CLIENT_FLAGS]),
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
    subcommand_groups: commands::GROUPS,
    profiles: profiles::FILES,
    shared: &[writes::SETTINGS, sameness::SETTINGS, LISTENER_SETTINGS, logins::SETTINGS],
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

const LOG_FLAGS: &[&str] = &["data-dir", "log", "port"];

const LISTENING: &str = "Listening";
const TLS: &str = "TLS";
const READS: &str = "Reads";
const HEALTH: &str = "Health checks";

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
    LOCAL_USERS_SETTING.group(LISTENING),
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
        "A copy of your service, as [https://]HOST:PORT[,name=NAME][,priority=N][,maintenance][,inactive]",
    )
    .flag("node")
    .warn_if_removed("no node is configured any more")
    .value_name("NODE"),
    Setting::new(
        "nodes-secret-file",
        Kind::Path,
        "File with the secret of the nodes that run under `spawn-proxy beside`",
    )
    .flag("nodes-secret-file")
    .warn_if_removed("wrapped nodes can no longer be reached"),
    Setting::new(
        "expected-nodes",
        Kind::Integer { min: 0, max: 1000 },
        "While the list has this many nodes, none that has left it counts as missing. By default, a named or \
         wrapped node does until it returns or is forgotten",
    )
    .flag("expected-nodes"),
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
        Kind::Choice(&["primary", "broadcast"]),
        "Whether the service may generate ids and must get each write once (primary), or is deterministic and \
         tolerates repeats (broadcast)",
    )
    .flag("mode")
    .default("primary")
    .at_start(),
    Setting::new(
        "traceparent",
        Kind::Choice(&["sampled", "unsampled", "none"]),
        "Which traceparent header to add to a request that lacks one: sampled, unsampled or none",
    )
    .default("none"),
    Setting::new("data-dir", Kind::Path, "Directory for the log of writes and the list of nodes")
        .flag("data-dir")
        .default_note("~/.local/state/spawn-proxy/PORT")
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
        "Send reads to the node with the best priority: 1 is best, then 2, 3, ..., then 0, then -1, -2, ... In \
         primary mode only with --round-robin",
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
        .default("GET HEAD OPTIONS TRACE PROPFIND REPORT SEARCH QUERY"),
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
        "Time between two health checks of a node",
    )
    .flag("check-sec")
    .bare(BareUnit::Seconds)
    .group(HEALTH)
    .default("1s"),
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
        "health-check.failures",
        Kind::Integer { min: 1, max: 1000 },
        "Take a node out after this many consecutive failed checks",
    )
    .flag("check-failures")
    .group(HEALTH)
    .default("1"),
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
];
