//! Every flag, variable and key of reception-agent, in one table.

use std::time::Duration;

use daemon::http::LOCAL_USERS_SETTING;
use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Unit, Uses};

mod rows;
mod serve;

pub use rows::SIGNALS;
use serve::SERVE;

/// The command line and configuration of reception-agent.
pub static PROGRAM: Program = Program {
    examples: "reception-agent register web --address 10.0.0.7 --port 8080 --backend etcd://10.0.0.1 -- /usr/bin/web\n\
               reception-agent list web --json\n\
               reception-agent watch web\n\
               reception-agent elect scheduler --backend consul://127.0.0.1 -- /usr/bin/scheduler\n\
               reception-agent serve --api 127.0.0.1:7130 --config /etc/reception-agent.toml\n\
               reception-agent elect scheduler --backend zk://10.0.0.1 --check-config",
    settings: SETTINGS,
    main_flags: &[
        "backend",
        "prefix",
        "ttl",
        "id",
        "address",
        "port",
        "attr",
        "tag",
        "check-http",
        "check-cmd",
        "api",
    ],
    subcommands: &[REGISTER, LIST, WATCH, SERVICES, LEADER, ELECT, SERVE, RENDER],
    subcommand_required: true,
    api: Api::Address { address: "api.address", certificates: &["tls.cert"] },
    routes: &[
        ("/v1/services", "GET, HEAD"),
        ("/v1/services/{name}", "GET, HEAD"),
        ("/v1/services/{name}/{id}", "PUT, DELETE"),
        ("/v1/services/{name}/{id}/heartbeat", "POST"),
        ("/v1/leader/{name}", "GET, HEAD, POST"),
        ("/v1/leader/{name}/{id}", "DELETE"),
    ],
    unit: Unit {
        subcommand: Some("serve"),
        state_flag: Some("data-dir"),
        // systemd sends SIGTERM only to the agent, which stops its commands gracefully; the final SIGKILL
        // goes to all processes. Other users must be able to read the [[render]] files. These do not go in
        // /run/reception-agent, the default store of root's agents, because systemd deletes a runtime
        // directory when the service stops.
        extra: &["KillMode=mixed", "UMask=0022", "RuntimeDirectory=reception-agent-files"],
        writes: &[("render", "path")],
        ..Unit::DEFAULT
    },
    ..Program::new(
        "reception-agent",
        "Service registration, discovery and leader election on Consul, etcd, ZooKeeper or a directory",
        env!("CARGO_PKG_VERSION"),
    )
};

const STORE: &str = "Store";
const CHECKS: &str = "Health check";
const CONSUL: &str = "Consul";
const INSTANCE: &str = "Instance";
const COMMAND: &str = "Command";
const API: &str = "API of `serve`";
const OUTPUT: &str = "Output";
const SYNC: &str = "Files and proxies of `serve`";

/// The ttl range: below a second, networks are too slow; above a day, dead instances would linger.
const TTL: Kind = Kind::Duration { min: Duration::from_secs(1), max: Duration::from_secs(86_400) };

static SETTINGS: &[Setting] = &[
    Setting::new(
        "backend",
        Kind::Url,
        "The store: consul://HOST, etcd://HOSTS/PREFIX, zk://HOSTS/PREFIX, exhibitor://HOST/PATH or file:DIR",
    )
    .flag("backend")
    .group(STORE)
    .default_note("file: in the user's runtime directory; none for elections")
    .at_start(),
    Setting::new("ttl", TTL, "Time without a renewal after which an instance or leader is considered dead")
        .flag("ttl")
        .group(STORE)
        .default("10s")
        .at_start(),
    Setting::new(
        "prefix",
        Kind::Text,
        "Prefix for every name in the store; in Consul, only for election keys",
    )
    .flag("prefix")
    .group(STORE)
    .default_note("the path of --backend")
    .at_start(),
    Setting::new("timeout", Kind::WAIT, "Timeout for each request to the store")
        .flag("timeout")
        .group(STORE)
        .default("5s")
        .at_start(),
    Setting::new("fresh", Kind::Switch, "The election is new, so its first leader need not wait for a forgotten one")
        .flag("fresh")
        .group(STORE)
        .at_start(),
    Setting::new("check.http", Kind::Url, "List the instance only while this URL responds with 2xx")
        .flag("check-http")
        .group(CHECKS)
        .at_start(),
    Setting::new(
        "check.host",
        Kind::Host,
        "Run a built-in health server, which the Consul agent polls at this host name or IP address",
    )
    .flag("check-host")
    .group(CONSUL)
    .at_start(),
    Setting::new("check.port", Kind::PORT, "Port of the built-in health server; 0 picks a free one")
        .flag("check-port")
        .group(CONSUL)
        .default_note("0")
        .at_start(),
    Setting::new("check.interval", Kind::WAIT, "Interval between health checks")
        .flag("check-interval")
        .group(CHECKS)
        .default("5s")
        .at_start(),
    Setting::new("check.timeout", Kind::WAIT, "Timeout for each health check")
        .flag("check-timeout")
        .group(CHECKS)
        .default("10s")
        .at_start(),
    Setting::new(
        "deregister-after",
        Kind::WAIT,
        "Consul deregisters an instance that stays critical for this long, but not before one minute",
    )
    .flag("deregister-after")
    .group(CONSUL)
    .default("30s")
    .at_start(),
    Setting::new(
        "lock-delay",
        Kind::DURATION,
        "How long Consul blocks a new leader after the previous one dies",
    )
    .flag("lock-delay")
    .group(CONSUL)
    .default("1s")
    .at_start(),
    Setting::new("api.address", Kind::Address, "Address on which the API listens")
        .flag("api")
        .group(API)
        .default("127.0.0.1:7130")
        .at_start(),
    Setting::new(
        "api.token-file",
        Kind::Path,
        "File with the bearer token that callers need to make changes, and to read unless they are trusted local users",
    )
    .flag("api-token-file")
    .warn_if_removed("the API no longer checks a token")
    .group(API),
    LOCAL_USERS_SETTING.group(API),
    Setting::new(
        "api.insecure",
        Kind::Switch,
        "Allow changes through the API without a token or certificate",
    )
    .flag("insecure-api")
    .warn_if_added("the API may accept changes without authentication")
    .group(API),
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
        "Require client certificates signed by a CA in this file (PEM)",
    )
    .flag("tls-client-ca")
    .warn_if_removed("the API no longer checks client certificates")
    .group(API),
];

const ID: Setting = Setting::new("id", Kind::Text, "Id of the instance or candidate")
    .flag("id")
    .value_name("ID")
    .group(INSTANCE)
    .default_note("a random UUID")
    .at_start();
const ID_FILE: Setting = Setting::new(
    "id-file",
    Kind::Path,
    "File that keeps the id; if it is missing, it is created with a new id",
)
.flag("id-file")
.value_name("FILE")
.group(INSTANCE)
.at_start();
const ADDRESS: Setting =
    Setting::new("address", Kind::Text, "Host name or IP address at which clients reach the instance")
        .flag("address")
        .value_name("HOST")
        .group(INSTANCE)
        .at_start();
const PORT: Setting = Setting::new("port", Kind::PORT, "Port at which clients reach the instance")
    .flag("port")
    .group(INSTANCE)
    .at_start();
const ATTR: Setting =
    Setting::new("attr", Kind::Texts, "Attribute to publish with the instance; can be repeated")
        .flag("attr")
        .value_name("K=V")
        .group(INSTANCE)
        .at_start();
const GRACE: Setting = Setting::new(
    "grace",
    Kind::DURATION,
    "How long the command has to exit after SIGTERM, before it gets SIGKILL",
)
.flag("grace")
.group(COMMAND)
.default_note("5s; for elect: min(5s, TTL/4)")
.at_start();
const WORDS: Setting =
    Setting::new("command", Kind::Texts, "The command and its arguments, if none follows `--`")
        .group(COMMAND)
        .at_start();
const JSON: Setting = Setting::new("json", Kind::Switch, "Print JSON").flag("json").group(OUTPUT).flag_only();
const WITH_TAG: Setting = Setting::new(
    "with-tag",
    Kind::Texts,
    "Show only instances with this tag; if you repeat it, they must have all the tags",
)
.flag("tag")
// In the environment of a registered command, RECEPTION_AGENT_TAG has that command's own tags.
.env("RECEPTION_AGENT_WITH_TAG")
.value_name("TAG")
.group(OUTPUT)
.flag_only();

const NAME: Argument = Argument::required("name", "The service's name");
const AFTER_DASHES: Argument = Argument::command("command", "The command to run, with its arguments");

/// Those who only read need the ttl too, for their session in ZooKeeper and their watch in etcd.
const STORE_FLAGS: &[&str] = &["backend", "prefix", "timeout", "ttl"];
const CHECK_FLAGS: &[&str] =
    &["check-http", "check-host", "check-port", "check-interval", "check-timeout", "deregister-after"];
const DRAIN_FLAGS: &[&str] = &["drain-timeout", "drain-delay"];

const REGISTER: Subcommand = Subcommand {
    name: "register",
    about: "Register an instance, print its id, and keep it registered while the agent or the command runs",
    uses: Uses::only(&[STORE_FLAGS, CHECK_FLAGS, DRAIN_FLAGS]),
    settings: &[
        ID,
        ID_FILE,
        ADDRESS,
        PORT,
        ATTR,
        Setting::new("tag", Kind::Texts, "Tag to publish with the instance; can be repeated")
            .flag("tag")
            .value_name("TAG")
            .group(INSTANCE)
            .at_start(),
        Setting::new("check.cmd", Kind::Text, "List the instance only while `sh -c LINE` exits with 0")
            .flag("check-cmd")
            .value_name("LINE")
            .group(CHECKS)
            .at_start(),
        Setting::new(
            "on-disconnect",
            Kind::Text,
            "What to do if the registration is lost: `exit`, `log`, or a shell command to run. The last two \
             also register again",
        )
        .flag("on-disconnect")
        .value_name("WHAT")
        .group(INSTANCE)
        .default("log")
        .at_start(),
        GRACE,
        WORDS,
        Setting::new("quiet", Kind::Switch, "Do not print the id; stdout carries only the command's output")
            .flag("quiet")
            .group(OUTPUT)
            .flag_only(),
    ],
    arguments: &[NAME, AFTER_DASHES],
};

const LIST: Subcommand = Subcommand {
    name: "list",
    about: "Print the instances of a service",
    uses: Uses::only(&[STORE_FLAGS]),
    settings: &[
        Setting::new("all", Kind::Switch, "Include instances that Consul considers unhealthy")
            .flag("all")
            .group(OUTPUT)
            .flag_only(),
        WITH_TAG,
        JSON,
    ],
    arguments: &[NAME],
};

const WATCH: Subcommand = Subcommand {
    name: "watch",
    about: "Print the instances of a service, then each change",
    uses: Uses::only(&[STORE_FLAGS, &["drain-delay"]]),
    settings: &[WITH_TAG, JSON],
    arguments: &[NAME],
};

const SERVICES: Subcommand = Subcommand {
    name: "services",
    about: "Print the names of services that have instances",
    uses: Uses::only(&[STORE_FLAGS]),
    settings: &[JSON],
    arguments: &[],
};

const LEADER: Subcommand = Subcommand {
    name: "leader",
    about: "Print the current leader of an election",
    uses: Uses::only(&[STORE_FLAGS]),
    settings: &[JSON],
    arguments: &[NAME],
};

const ELECT: Subcommand = Subcommand {
    name: "elect",
    about: "Join an election and run the command while this agent is the leader; without a command, \
            print each change",
    uses: Uses::only(&[STORE_FLAGS, DRAIN_FLAGS, &["lock-delay", "fresh"]]),
    settings: &[ID, ID_FILE, ADDRESS, PORT, ATTR, GRACE, WORDS],
    arguments: &[NAME, AFTER_DASHES],
};

const FILES: Setting = Setting::new(
    "render",
    Kind::Tables(rows::RENDER),
    "A file that the agent writes from the lists of instances",
)
.group(SYNC);

const RENDER: Subcommand = Subcommand {
    name: "render",
    about: "Print what the [[render]] files would contain now, or write them once",
    uses: Uses::only(&[STORE_FLAGS]),
    settings: &[
        FILES,
        Setting::new("dry-run", Kind::Switch, "Print the content without writing it")
            .flag("dry-run")
            .group(OUTPUT)
            .flag_only(),
        Setting::new(
            "once",
            Kind::Switch,
            "Check and write the files once, then exit, for example in a container's entry point",
        )
        .flag("once")
        .group(OUTPUT)
        .flag_only(),
        Setting::new(
            "wait",
            Kind::DURATION,
            "How long --once waits for the store, and for each service to have enough instances",
        )
        .flag("wait")
        .group(OUTPUT)
        .default("30s")
        .flag_only(),
        Setting::new("diff", Kind::Switch, "Print a diff against the current file")
            .flag("diff")
            .group(OUTPUT)
            .flag_only(),
    ],
    arguments: &[Argument::optional("path", "The file to render; all files if omitted")],
};
