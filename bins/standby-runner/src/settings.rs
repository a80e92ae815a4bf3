//! The settings table: every flag, environment variable and file key of standby-runner.

mod backup;
mod commands;
mod installer;

use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Task, Unit, Uses};
use runner::{command, health, lease, service};

/// The command line of standby-runner.
pub static PROGRAM: Program = Program {
    examples: "standby-runner setup --unit redis-server.service\n\
               standby-runner setup --compose /srv/wiki/compose.yml\n\
               standby-runner status --watch\n\
               standby-runner switchover\n\
               standby-runner join TOKEN --backup /var/backups/wiki\n\
               standby-runner restore --at '10 minutes ago' --into /srv/before",
    settings: SETTINGS,
    main_flags: &[
        "id",
        "lock",
        "secret-file",
        "state-dir",
        "advertise",
        "dir",
        "mount",
        "unit",
        "compose",
        "user",
        "port",
        "floating-address",
        "check-cmd",
        "check-url",
        "machine",
        "keep-changes",
        "keep-days",
        "from",
    ],
    shared: &[runner::api::SETTINGS],
    subcommands: &[
        installer::SETUP,
        installer::JOIN,
        installer::TOKEN,
        installer::LEAVE,
        installer::RECOVER,
        installer::INVITE,
        installer::DISMISS,
        commands::INIT,
        RUN,
        commands::STATUS,
        commands::PROTECT,
        commands::IGNORE,
        commands::SWITCHOVER,
        commands::DRILL,
        commands::PAUSE,
        commands::RESUME,
        commands::EXEC,
        commands::RELOAD,
        backup::BACKUP,
        backup::RESTORE,
        commands::VERIFY,
        commands::REMOVE,
        commands::MIN_COPIES,
        commands::PROMOTE,
    ],
    tasks: TASKS,
    subcommand_required: true,
    find_config: Some(crate::group_file::find),
    api: Api::Address { address: "api.address", certificates: &["tls.cert"] },
    routes: &[("/status", "GET, HEAD"), ("/primary", "GET, HEAD, OPTIONS")],
    unit: Unit {
        subcommand: Some("run"),
        mounts: true,
        manages_with: &["unit", "compose"],
        // When its machine shuts down, a primary needs the store to hand over, and the engine to stop containers.
        after: &["etcd.service", "consul.service", "docker.service"],
        extra: &[
            "# The command shares this unit, and many programs expect the usual limit of open files.",
            "LimitNOFILE=1024:524288",
            "# The runner itself deals with a command that ran out of memory.",
            "OOMPolicy=continue",
            "# SIGTERM goes only to the runner, which stops the command gracefully; the final SIGKILL goes to all.",
            "KillMode=mixed",
        ],
        // A primary drains twice: its service's clients, then those that it passes to its successor.
        stop_after: &["drain-timeout"],
        job: Some("id"),
        ..Unit::DEFAULT
    },
    ..Program::new(
        "standby-runner",
        "Runs a service on one machine at a time, and mirrors its files to standbys that can take over",
        env!("CARGO_PKG_VERSION"),
    )
};

const TASKS: &[Task] = &[
    Task { heading: "Commands to set a group up", commands: &["setup", "join", "token", "leave"] },
    Task { heading: "Commands to check it", commands: &["status", "drill", "verify"] },
    Task {
        heading: "Commands for the service",
        commands: &["switchover", "pause", "resume", "exec", "reload"],
    },
    Task {
        heading: "Commands to change the group",
        commands: &["protect", "ignore", "min-copies", "remove"],
    },
    Task {
        heading: "Commands for backups and disasters",
        commands: &["backup", "restore", "recover", "promote"],
    },
    Task { heading: "Commands for a group without `setup`", commands: &["init", "run", "service"] },
    Task {
        heading: "Commands of every daemon",
        commands: &["healthcheck", "reference", "completions", "man"],
    },
    Task { heading: "Commands that only the runner's units use", commands: &["invite", "dismiss"] },
];

const GROUP: &str = "Group";
const MACHINE: &str = "This machine";
const LEASE: &str = "Lease";
const SERVICE: &str = "Service";
const CLIENTS: &str = "Clients";
const OPTIONS: &str = "Options of this command";

/// A setting whose flag has the name of its key.
const fn setting(key: &'static str, kind: Kind, group: &'static str, help: &'static str) -> Setting {
    Setting::new(key, kind, help).flag(key).group(group)
}

const fn option(key: &'static str, kind: Kind, help: &'static str) -> Setting {
    setting(key, kind, OPTIONS, help).flag_only()
}

const STORE_FLAGS: &[&str] = &["id", "lock"];
/// To find the group in its store, and to call its machines.
const GROUP_FLAGS: &[&str] = &["id", "lock", "secret-file"];

const USES_GROUP_AND_COPY: Uses = Uses::only(&[GROUP_FLAGS, &["state-dir"]]);

/// A subcommand that calls the machines of a group.
const fn subcommand(name: &'static str, about: &'static str) -> Subcommand {
    Subcommand { name, about, uses: Uses::only(&[GROUP_FLAGS]), settings: &[], arguments: &[] }
}

static SETTINGS: &[Setting] = &[
    setting("id", Kind::Text, GROUP, "Name of the group; the same on all machines")
        .value_name("ID")
        .at_start(),
    setting(
        "lock",
        Kind::Url,
        GROUP,
        "The store that decides which machine is the primary: etcd://H1,H2,H3, consul://H, \
         kubernetes://NAMESPACE, postgres://USER@H/DB, file:DIR",
    )
    .at_start(),
    setting("secret-file", Kind::Path, GROUP, "File with the secret that all machines share, mode 0600")
        .at_start(),
    setting(
        "state-dir",
        Kind::Path,
        MACHINE,
        "Directory for this machine's copy, which has the service's files in the subdirectory `data`",
    )
    .at_start(),
    setting("advertise", Kind::Address, MACHINE, "Address at which the other machines reach this one")
        .at_start(),
];

const DIRECTORIES: Setting = Setting::new(
    "directories",
    Kind::Texts,
    "A directory of the service to mirror; can be repeated. `setup` adds those that it finds",
)
.flag("dir")
.value_name("DIR")
.group(GROUP)
.at_start();

const UNIT: Setting = service::UNIT.group(SERVICE);
const COMPOSE: Setting = service::COMPOSE.group(SERVICE);
const COMPOSE_WITH: Setting = service::COMPOSE_WITH.group(SERVICE);

const USER: Setting =
    setting("user", Kind::Text, SERVICE, "Run the command as this user, without the runner's privileges")
        .value_name("USER[:GROUP]")
        .default_note("the runner's")
        .at_start();

const FLOATING_ADDRESS: Setting = setting(
    "floating-address",
    Kind::Texts,
    CLIENTS,
    "An unused IP address in the machines' subnet, which moves to whichever machine is the primary",
)
.value_name("IP")
.at_start();

const ON_TAKEOVER: Setting = setting(
    "on-takeover",
    Kind::Text,
    CLIENTS,
    "Shell command that each new primary runs with `sh -c`, and retries until it succeeds",
)
.value_name("LINE")
.at_start();

const IGNORE_FENCING: Setting = setting(
    "ignore-fencing",
    Kind::Switch,
    SERVICE,
    "Accept that the service starts a container or a unit which the runner cannot stop, and so may run twice",
);

const IGNORE_MEMORY: Setting = setting(
    "ignore-memory",
    Kind::Switch,
    SERVICE,
    "Accept that the service keeps acknowledged writes only in memory, so that a failover loses them",
);

const YES: Setting = option("yes", Kind::Switch, "Do not ask for confirmation");

const AT: Setting = option(
    "at",
    Kind::Text,
    "The time to restore from the backup, such as '2027-01-05 14:03:20' or '10 minutes ago'",
)
.value_name("TIME")
.default_note("the latest time in the backup");

const PARTIAL: Setting = option(
    "partial",
    Kind::Switch,
    "If some files of the backup are damaged, restore all others, and name those that are missing",
);

const RUN: Subcommand = Subcommand {
    uses: Uses::ALL,
    settings: &[
        setting("listen", Kind::Address, MACHINE, "Address to listen on for the other machines")
            .default_note("ADVERTISE, or all addresses if that is a host name")
            .at_start(),
        setting(
            "mount",
            Kind::Path,
            MACHINE,
            "Empty directory at which the runner mounts the mirrored files for the service",
        )
        .at_start(),
        DIRECTORIES,
        Setting::new(
            "ports",
            Kind::Texts,
            "Accept clients at the address PUBLIC, and forward them to the address SERVICE on the primary. \
             With --unit or --compose, give PUBLIC alone to let the service keep its port",
        )
        .flag("port")
        .value_name("PUBLIC[=SERVICE]")
        .default_note("none, for a service without clients")
        .group(CLIENTS)
        .at_start(),
        setting(
            "client-address",
            Kind::Choice(&["real", "loopback"]),
            CLIENTS,
            "Whether the service sees each client's real address, or a loopback address for all clients",
        )
        .default_note("real, or loopback with --proxy-protocol")
        .at_start(),
        setting(
            "proxy-protocol",
            Kind::Switch,
            CLIENTS,
            "Tell the service each client's address by the PROXY protocol, version 1",
        ),
        setting(
            "max-connections",
            Kind::Integer { min: 1, max: 1_000_000 },
            CLIENTS,
            "Maximum number of client connections at each port of this machine; further clients wait",
        )
        .default("4096")
        .at_start(),
        setting(
            "client-wait",
            Kind::WAIT,
            CLIENTS,
            "How long a client may wait for the service to become available, or for the standbys to have \
             the changes behind a response",
        )
        .default("2m"),
        FLOATING_ADDRESS,
        ON_TAKEOVER,
        setting(
            "expiry",
            Kind::WAIT,
            LEASE,
            "How long the lease lasts without a renewal; the same on all machines",
        )
        .default_note("5s, or 10s with Consul")
        .at_start(),
        lease::EXTEND_EVERY,
        lease::GRACE,
        setting(
            "stop-grace",
            Kind::DURATION,
            LEASE,
            "Time between SIGTERM and SIGKILL when the service is stopped for a switchover or a pause",
        )
        .default_note("what its units or containers allow, or 90s for a command")
        .at_start(),
        command::COMMAND.group(SERVICE),
        UNIT,
        COMPOSE,
        COMPOSE_WITH,
        USER,
        IGNORE_FENCING,
        IGNORE_MEMORY,
        setting(
            "ignore-unprotected",
            Kind::Texts,
            SERVICE,
            "A path, port or unit that does not move in a failover, and that `status` should accept. A path \
             includes everything below it",
        )
        .value_name("PATH|PORT|NAME"),
        setting(
            "equal-files",
            Kind::Texts,
            SERVICE,
            "A file that is not mirrored, and must be equal on all machines",
        )
        .value_name("FILE"),
        setting(
            "undecided",
            Kind::Texts,
            SERVICE,
            "A path or unit that may belong to the service; `status` fails until it is protected or ignored",
        )
        .value_name("PATH|NAME"),
        health::CHECK_CMD,
        health::CHECK_URL,
        Setting::new(
            "check.fails-on",
            Kind::Choice(&["no-success", "server-error"]),
            "Whether every response but 2xx fails the check of a URL, or only 5xx other than 503",
        )
        .flag("check-fails-on")
        .group("Health check")
        .default("no-success"),
        health::CHECK_INTERVAL,
        health::CHECK_FAILURES,
        // A recovery after a crash can take minutes, and a restart would only begin it again.
        health::CHECK_START.default("10m"),
        setting(
            "fsync-waits-for",
            Kind::Choice(&["standbys", "disk"]),
            GROUP,
            "Whether the service's fsync waits until the standbys have its changes too, or only for the \
             local disk",
        )
        .default("standbys"),
        setting(
            "standbys-sync",
            Kind::Choice(&["before-response", "background"]),
            GROUP,
            "Whether the standbys write synced changes to their disks before a response leaves, or in the \
             background",
        )
        .default("before-response"),
        setting(
            "failover-keeps",
            Kind::Choice(&["all", "synced"]),
            GROUP,
            "Whether a failover keeps every write that was confirmed to a client, or only those that the \
             service has synced",
        )
        .default("all")
        // A write under way during a reload could miss the wait of both modes.
        .at_start(),
        setting(
            "verify-every",
            Kind::WAIT,
            GROUP,
            "Pause between the background comparisons of the standbys' copies with the primary's",
        )
        .default("1h"),
        setting(
            "verify-rate",
            Kind::Size { min: 64 << 10, max: 1 << 40 },
            GROUP,
            "How much data a background comparison reads per second",
        )
        .default("16MiB"),
    ],
    arguments: &[Argument::command("command", "The command that runs the service, with its arguments")],
    ..subcommand("run", "Run the daemon, which keeps a copy and runs the service while it is the primary")
};
