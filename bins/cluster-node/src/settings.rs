//! Every flag, variable and key of cluster-node, in one table.

use std::time::Duration;

use daemon::http::{LISTENER_SETTINGS, LOCAL_USERS_SETTING};
use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Unit, Uses};

/// The command line, settings and routes of cluster-node.
pub static PROGRAM: Program = Program {
    examples: "cluster-node --name n1 --listen tcp://10.0.0.1:9654 --secret-file /etc/cluster/secret --peer n2=tcp://10.0.0.2:9654 --peer n3=tcp://10.0.0.3:9654\n\
               cluster-node --config /etc/cluster-node.toml --app ipc:///run/cluster-node/app.sock\n\
               cluster-node members --config /etc/cluster-node.toml\n\
               cluster-node query load --tag role=web --config /etc/cluster-node.toml\n\
               cluster-node doctor n2 --config /etc/cluster-node.toml\n\
               (umask 077; cluster-node keygen > n1.key)\n\
               cluster-node keygen --public-of n1.key",
    settings: SETTINGS,
    main_flags: &["name", "listen", "secret-file", "peer", "tag", "expect", "on-change", "app", "api"],
    shared: &[LISTENER_SETTINGS],
    subcommands: &[MEMBERS, QUERY, DOCTOR, KEYGEN],
    api: Api::Address { address: "api.address", certificates: &["tls.cert"] },
    routes: &[
        ("/api/v1/login", "POST"),
        ("/api/v1/cluster", "GET, HEAD"),
        ("/api/v1/cluster/{name}", "GET, HEAD"),
        ("/api/v1/cluster/{name}/admin/{node}/{action}", "POST"),
        ("/api/v1/cluster/{name}/broadcast", "POST"),
        ("/api/v1/cluster/{name}/send/{node}", "POST"),
        ("/api/v1/cluster/{name}/query/{query}", "POST"),
        ("/api/v1/cluster/{name}/reply/{node}/{id}", "POST"),
        ("/api/v1/cluster/{name}/nodes/{node}", "PUT, DELETE"),
        ("/api/v1/cluster/{name}/settings", "GET, HEAD, PUT"),
        ("/api/v1/cluster/{name}/statedump", "POST"),
        ("/api/v1/cluster/{name}/events", "GET, HEAD"),
    ],
    unit: Unit { state_flag: Some("data-dir"), extra: &["RuntimeDirectory=cluster-node"], ..Unit::DEFAULT },
    ..Program::new(
        "cluster-node",
        "Tracks cluster membership and quorum, and carries authenticated messages between nodes",
        env!("CARGO_PKG_VERSION"),
    )
};

const CLUSTER: &str = "Cluster";
const TIMES: &str = "Intervals and timeouts";
const MESSAGES: &str = "Messages";
const APPS: &str = "Applications";
const API: &str = "API";
const LIMITS: &str = "Limits";

/// Range of intervals and timeouts: shorter ones would leave a node no time for anything else.
const INTERVAL: Kind = Kind::Duration { min: Duration::from_millis(10), max: Duration::from_secs(86_400) };
/// The longest message that a link carries.
const LARGEST: u64 = 64 << 20;

static SETTINGS: &[Setting] = &[
    Setting::new("name", Kind::Text, "Name by which peers know this node; required")
        .flag("name")
        .value_name("NAME")
        .group(CLUSTER)
        .at_start(),
    Setting::new(
        "listen",
        Kind::Text,
        "Address on which this node listens for peers: tcp://IP:PORT or tcp://*:PORT",
    )
    .flag("listen")
    .value_name("ENDPOINT")
    .group(CLUSTER)
    .default("tcp://*:9654")
    .at_start(),
    Setting::new(
        "secret-file",
        Kind::Path,
        "File with the cluster's secrets, one per line. The node uses the first and accepts all; read again \
         on reload",
    )
    .flag("secret-file")
    .group(CLUSTER),
    Setting::new(
        "key-file",
        Kind::Path,
        "File with this node's own key, made by `keygen`; its peers then need the public key",
    )
    .flag("key-file")
    .group(CLUSTER)
    .at_start(),
    Setting::new(
        "peers",
        Kind::Tables(PEER),
        "Another node, as NAME=tcp://HOST:PORT[,key=PUBLIC KEY]; can be repeated. A reload adds and removes \
         peers",
    )
    .flag("peer")
    .warn_if_removed("no peer is configured any more, so this node may have a quorum alone")
    .value_name("NAME=ADDR")
    .group(CLUSTER),
    Setting::new(
        "tags",
        Kind::Texts,
        "A tag of this node; can be repeated. With `members` and `query`, the flag selects the nodes that \
         have the tag",
    )
    .flag("tag")
    .value_name("KEY=VALUE")
    .group(CLUSTER),
    Setting::new(
        "expect",
        Kind::Integer { min: 1, max: 1_000_000 },
        "Number of nodes in the cluster, if that is more than are configured; a quorum is more than half of them",
    )
    .flag("expect")
    .group(CLUSTER)
    .default_note("the configured nodes"),
    Setting::new(
        "data-dir",
        Kind::Path,
        "Directory that keeps the changes to peers and `expect` made through the API; created on first use",
    )
    .flag("data-dir")
    .group(CLUSTER)
    .default_note("~/.local/state/cluster-node/PORT")
    .at_start(),
    Setting::new(
        "on-change",
        Kind::Text,
        "Shell command to run at startup and whenever members or quorum change",
    )
    .flag("on-change")
    .value_name("COMMAND")
    .group(CLUSTER)
    .at_start(),
    Setting::new("on-change-timeout", INTERVAL, "Kill the on-change command if it runs for longer than this")
        .flag("on-change-timeout")
        .group(CLUSTER)
        .default("30s")
        .at_start(),
    Setting::new("on-query", Kind::Text, "Shell command whose output is this node's reply to a query")
        .flag("on-query")
        .value_name("COMMAND")
        .group(CLUSTER)
        .at_start(),
    Setting::new("ping-interval", INTERVAL, "Time between pings on each link")
        .flag("ping-interval")
        .group(TIMES)
        .default("1s"),
    Setting::new("join-delay", Kind::DURATION, "How long a link must be up before its node joins")
        .flag("join-delay")
        .group(TIMES)
        .default("100ms"),
    Setting::new("read-timeout", INTERVAL, "A peer that sends nothing for this long counts as having left")
        .flag("read-timeout")
        .group(TIMES)
        .default("3s"),
    Setting::new("connect-interval", INTERVAL, "Time between attempts to connect to an unreachable peer")
        .flag("connect-interval")
        .group(TIMES)
        .default("1s"),
    Setting::new("connect-timeout", INTERVAL, "Timeout for each connection attempt")
        .flag("connect-timeout")
        .group(TIMES)
        .default("5s"),
    Setting::new(
        "resend-for",
        Kind::DURATION,
        "How long messages are kept for an unreachable peer, to be sent when it is back",
    )
    .flag("resend-for")
    .group(MESSAGES)
    .default("30s"),
    Setting::new(
        "window",
        Kind::Size { min: 65, max: 1 << 40 },
        "Maximum total size of the messages that one peer has not acknowledged yet",
    )
    .flag("window")
    .group(MESSAGES)
    .default("64MiB"),
    Setting::new(
        "window-messages",
        Kind::Integer { min: 1, max: 1_000_000_000 },
        "Maximum number of messages that one peer has not acknowledged yet",
    )
    .flag("window-messages")
    .group(MESSAGES)
    .default("500000"),
    Setting::new(
        "max-message",
        Kind::Size { min: 1, max: LARGEST },
        "Maximum size of a message; the API refuses larger ones with status 413",
    )
    .flag("max-message")
    .group(MESSAGES)
    .default("4MiB"),
    Setting::new(
        "buffer",
        Kind::Integer { min: 1, max: 100_000_000 },
        "How many messages may wait for an application before the sending peers are slowed down",
    )
    .flag("buffer")
    .group(MESSAGES)
    .default("10000"),
    Setting::new(
        "buffer-bytes",
        Kind::Size { min: 65, max: 1 << 40 },
        "How many bytes may wait for an application before the sending peers are slowed down",
    )
    .flag("buffer-bytes")
    .group(MESSAGES)
    .default("16MiB"),
    Setting::new("log-traffic", Kind::Switch, "Log each message received, at level debug")
        .flag("log-traffic")
        .group(MESSAGES),
    Setting::new(
        "app.endpoint",
        Kind::Text,
        "Address on which this node listens for local applications: ipc:///PATH or tcp://127.0.0.1:PORT",
    )
    .flag("app")
    .value_name("ENDPOINT")
    .group(APPS)
    .default_note("disabled")
    .at_start(),
    Setting::new(
        "app.patience",
        Kind::WAIT,
        "If an application's buffer is full and it reads nothing for this long, it misses messages and gets \
         a `gap`",
    )
    .flag("app-patience")
    .group(APPS)
    .default("2s")
    .at_start(),
    Setting::new(
        "app.max",
        Kind::Integer { min: 1, max: 100_000 },
        "Maximum number of connected applications",
    )
    .flag("max-apps")
    .group(APPS)
    .default("64")
    .at_start(),
    Setting::new("api.address", Kind::Address, "Address on which the API listens")
        .flag("api")
        .group(API)
        .default("127.0.0.1:9480")
        .at_start(),
    Setting::new("no-api", Kind::Switch, "Disable the API").flag("no-api").group(API).at_start(),
    Setting::new(
        "api.secret-file",
        Kind::Path,
        "File with the login password; a login is valid on all nodes that share it",
    )
    .flag("api-secret-file")
    .warn_if_removed("logins no longer have a password of their own")
    .group(API)
    .default_note("the first secret of --secret-file, over loopback or TLS only"),
    Setting::new(
        "api.token-file",
        Kind::Path,
        "File with a bearer token that programs can use instead of a login",
    )
    .flag("api-token-file")
    .warn_if_removed("the API no longer checks a token")
    .group(API),
    LOCAL_USERS_SETTING.group(API),
    Setting::new(
        "api.insecure",
        Kind::Switch,
        "Give anyone who can reach the API full access without a login",
    )
    .flag("insecure-api")
    .warn_if_added("the API may accept changes without authentication")
    .group(API),
    Setting::new(
        "token-duration",
        Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(31_536_000) },
        "How long the token from a login stays valid",
    )
    .flag("token-duration")
    .group(API)
    .default("1h"),
    Setting::new(
        "tls.cert",
        Kind::Path,
        "File with the API's TLS certificate chain (PEM); read again on reload",
    )
    .flag("tls-cert")
    .group(API),
    Setting::new("tls.key", Kind::Path, "File with the private key of that certificate (PEM)")
        .flag("tls-key")
        .group(API),
    Setting::new(
        "tls.client-ca",
        Kind::Path,
        "Require client certificates signed by a CA in this file (PEM); such clients need no login",
    )
    .flag("tls-client-ca")
    .warn_if_removed("the API no longer checks client certificates")
    .group(API),
    Setting::new(
        "max-streams",
        Kind::Integer { min: 1, max: 1_000_000 },
        "Maximum number of open event streams",
    )
    .flag("max-streams")
    .group(LIMITS)
    .default("256")
    .at_start(),
    Setting::new("body-timeout", Kind::WAIT, "How long a client may pause while sending a request body")
        .flag("body-timeout")
        .group(LIMITS)
        .default("10s")
        .at_start(),
    Setting::new("max-buffer", Kind::Size { min: 1 << 20, max: 1 << 40 }, "Total memory for request bodies")
        .flag("max-buffer")
        .group(LIMITS)
        .default("256MiB")
        .at_start(),
];

const PEER: &[Setting] = &[
    Setting::new("name", Kind::Text, "The peer's name"),
    Setting::new("addr", Kind::Text, "Address on which the peer listens: tcp://HOST:PORT"),
    Setting::new("key", Kind::Text, "The peer's public key, if it uses a key file"),
];

/// What it takes to ask the running node.
const CLIENT: Uses =
    Uses::only(&[&["api", "tls-cert", "api-token-file", "api-secret-file", "secret-file", "tag"]]);
const JSON: Setting =
    Setting::new("json", Kind::Switch, "Print JSON").flag("json").group(CLUSTER).flag_only();

const MEMBERS: Subcommand = Subcommand {
    name: "members",
    about: "Print the members and the quorum, as the running node sees them",
    uses: CLIENT,
    settings: &[JSON],
    arguments: &[],
};

const QUERY: Subcommand = Subcommand {
    name: "query",
    about: "Send a query to all members, or to those with a tag, and print the replies and who did not reply",
    uses: CLIENT,
    settings: &[
        JSON,
        Setting::new(
            "timeout",
            Kind::Duration { min: Duration::from_millis(10), max: crate::query::wire::LONGEST_TIMEOUT },
            "How long to wait for replies",
        )
        .flag("timeout")
        .group(CLUSTER)
        .default("5s")
        .flag_only(),
    ],
    arguments: &[
        Argument::required("query", "The name of the query"),
        Argument::optional(
            "payload",
            "Data that each node's on-query command gets on stdin, or - to read it from this command's stdin",
        ),
    ],
};

const DOCTOR: Subcommand = Subcommand {
    name: "doctor",
    about: "Test the connection to a configured peer with each secret, and say which side has the wrong key",
    uses: Uses::only(&[&[
        "name",
        "listen",
        "secret-file",
        "key-file",
        "peer",
        "data-dir",
        "connect-timeout",
    ]])
    .ignoring_the_rest(),
    settings: &[],
    arguments: &[Argument::required("peer", "The peer's name")],
};

const KEYGEN: Subcommand = Subcommand {
    name: "keygen",
    about: "Print a new key file. Make one for each node, as in `(umask 077; cluster-node keygen > n1.key)`",
    uses: Uses::NONE.refusing(&[("key-file", "write a new key with `> FILE`, or read one with --public-of")]),
    settings: &[Setting::new("public-of", Kind::Path, "Print the public key of this key file instead")
        .flag("public-of")
        .group(CLUSTER)
        .flag_only()],
    arguments: &[],
};
