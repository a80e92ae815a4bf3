//! All of keyrouter's flags, environment variables and configuration keys, in one table.

use common::ring::Algorithm;
use daemon::http::{LISTENER_SETTINGS, LOCAL_USERS_SETTING};
use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Unit, Uses};

/// keyrouter's settings, subcommands, routes and help text.
pub static PROGRAM: Program = Program {
    examples: "keyrouter --services /etc/keyrouter/services.toml --watch\n\
               keyrouter --services services.toml --check-config\n\
               keyrouter lookup --services services.toml sessions user-7 --max 2\n\
               keyrouter diff services.toml services.toml.new\n\
               keyrouter diff services.toml services.toml.new --keys keys.txt",
    settings: SETTINGS,
    main_flags: &["services", "algorithm", "watch", "hold-empty", "address", "api-token-file"],
    shared: &[LISTENER_SETTINGS],
    subcommands: &[LOOKUP, DIFF, CONFIRM_EMPTY],
    api: Api::Address { address: "address", certificates: &["tls.cert"] },
    routes: &[
        ("/service", "GET, HEAD, POST"),
        ("/service/{name}", "GET, HEAD, POST"),
        ("/batch/{name}", "POST"),
        ("/nodes/{name}", "GET, HEAD"),
        ("/confirm-empty/{name}", "POST"),
    ],
    kingpin_help_flags: true,
    unit: Unit { low_ports: true, ..Unit::DEFAULT },
    ..Program::new(
        "keyrouter",
        "HTTP service that maps keys to nodes by consistent hashing",
        env!("CARGO_PKG_VERSION"),
    )
};

const SERVICES: &str = "Services";
const LISTENING: &str = "Listening";
const LIMITS: &str = "Limits";

static SETTINGS: &[Setting] = &[
    Setting::new("services", Kind::Path, "File that lists the services and their nodes; reloaded on SIGHUP")
        .flag("services")
        .group(SERVICES)
        .default("services.toml")
        .at_start(),
    Setting::new(
        "algorithm",
        Kind::Choice(&Algorithm::NAMES),
        "Hashing algorithm, unless the services file sets one",
    )
    .flag("algorithm")
    .group(SERVICES)
    .default("ring"),
    Setting::new("watch", Kind::Switch, "Reload the services file within 2 s of a change")
        .flag("watch")
        .group(SERVICES)
        .at_start(),
    Setting::new(
        "hold-empty",
        Kind::Switch,
        "If a reload would leave a service without nodes, keep its old ones until you run `confirm-empty`",
    )
    .flag("hold-empty")
    .group(SERVICES),
    Setting::new("address", Kind::Address, "Address on which the API listens")
        .flag("address")
        .group(LISTENING)
        .default(":8080")
        .at_start(),
    Setting::new("workers", Kind::Integer { min: 1, max: 256 }, "Number of worker threads")
        .flag("workers")
        .group(LISTENING)
        .default_note("one per processor")
        .at_start(),
    Setting::new("api.token-file", Kind::Path, "File with the bearer token required for every lookup")
        .flag("api-token-file")
        .warn_if_removed("the API no longer checks a token")
        .group(LISTENING),
    LOCAL_USERS_SETTING.group(LISTENING),
    Setting::new(
        "api.cors-origin",
        Kind::Text,
        "Origin whose web pages may call the API (CORS), or * for any",
    )
    .flag("cors-origin")
    .group(LISTENING)
    .value_name("ORIGIN"),
    Setting::new(
        "tls.cert",
        Kind::Path,
        "File with the API's TLS certificate chain (PEM); read again on reload",
    )
    .flag("tls-cert")
    .group(LISTENING),
    Setting::new("tls.key", Kind::Path, "File with the private key of that certificate (PEM)")
        .flag("tls-key")
        .group(LISTENING),
    Setting::new(
        "tls.client-ca",
        Kind::Path,
        "Require client certificates signed by a CA in this file (PEM)",
    )
    .flag("tls-client-ca")
    .warn_if_removed("the API no longer checks client certificates")
    .group(LISTENING),
    Setting::new(
        "max-batch",
        Kind::Integer { min: 1, max: 10_000_000 },
        "Maximum number of keys in a batch; larger batches get status 413",
    )
    .flag("max-batch")
    .group(LIMITS)
    .default("10000"),
    Setting::new(
        "max-body",
        Kind::Size { min: 1, max: 1 << 30 },
        "Maximum size of a request body; larger requests get status 413",
    )
    .flag("max-body")
    .group(LIMITS)
    .default("1MiB"),
    Setting::new(
        "max-buffer",
        Kind::SIZE,
        "Total memory for request bodies and large responses; requests get status 503 when it is used up",
    )
    .flag("max-buffer")
    .group(LIMITS)
    .default("64MiB"),
    Setting::new(
        "max-services-size",
        Kind::Size { min: 1, max: 1 << 30 },
        "Maximum size of the services file",
    )
    .flag("max-services-size")
    .group(LIMITS)
    .default("4MiB"),
    Setting::new(
        "body-timeout",
        Kind::WAIT,
        "How long a client may pause while sending a body; it must also average 500 bytes per second",
    )
    .flag("body-timeout")
    .group(LIMITS)
    .default("10s"),
];

const COUNT: Kind = Kind::Integer { min: i64::MIN, max: i64::MAX };

const LOOKUP: Subcommand = Subcommand {
    name: "lookup",
    about: "Look up a key in the services file and print its nodes, one per line; needs no running daemon",
    uses: Uses::only(&[&["services", "algorithm", "max-services-size"]]),
    settings: &[
        Setting::new("min", COUNT, "Fail if the service has fewer nodes than this")
            .flag("min")
            .default("1")
            .flag_only(),
        Setting::new("max", COUNT, "Maximum number of nodes to print")
            .flag("max")
            .default_note("the greater of min and 1")
            .flag_only(),
    ],
    arguments: &[
        Argument::required("service", "The service's name"),
        Argument::required("key", "The key to look up, or - to read keys from stdin, one per line"),
    ],
};

const DIFF: Subcommand = Subcommand {
    name: "diff",
    about: "Compare two services files and print the share of keys that would move, per service and node",
    uses: Uses::only(&[&["algorithm", "max-services-size"]]),
    settings: &[
        Setting::new(
            "keys",
            Kind::Text,
            "Number of sample keys per service, or a file with your own keys, one per line (- for stdin)",
        )
        .flag("keys")
        .value_name("N|FILE")
        .default("100000")
        .flag_only(),
        Setting::new("json", Kind::Switch, "Print JSON").flag("json").flag_only(),
    ],
    arguments: &[
        Argument::required("old", "The current services file"),
        Argument::required("new", "The edited services file"),
    ],
};

const CONFIRM_EMPTY: Subcommand = Subcommand {
    name: "confirm-empty",
    about: "Tell the running daemon to drop the nodes that --hold-empty keeps for these services",
    uses: Uses::only(&[&["address", "api-token-file", "tls-cert", "tls-key"]]),
    settings: &[],
    arguments: &[Argument { many: true, ..Argument::required("service", "The services' names") }],
};
