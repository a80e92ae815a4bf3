//! The settings table: every flag, environment variable and file key of standby-runner.

mod backup;
mod installer;

use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Unit, Uses};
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
    shared: &[runner::api::SETTINGS],
    subcommands: &[
        installer::SETUP,
        installer::JOIN,
        installer::TOKEN,
        installer::LEAVE,
        installer::RECOVER,
        installer::INVITE,
        installer::DISMISS,
        INIT,
        RUN,
        STATUS,
        PROTECT,
        IGNORE,
        SWITCHOVER,
        PAUSE,
        RESUME,
        EXEC,
        RELOAD,
        backup::BACKUP,
        backup::RESTORE,
        VERIFY,
        REMOVE,
        MIN_COPIES,
        PROMOTE,
    ],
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
        stop_after: &["stop-grace", "drain-timeout"],
        job: Some("id"),
        ..Unit::DEFAULT
    },
    ..Program::new(
        "standby-runner",
        "Runs one copy of any service, and keeps its files on several machines",
        env!("CARGO_PKG_VERSION"),
    )
};

const GROUP: &str = "Group";
const MACHINE: &str = "This machine";
const LEASE: &str = "Lease";
const CHILD: &str = "Child";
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
        "The store: etcd://H1,H2,H3, consul://H, kubernetes://NAMESPACE, postgres://USER@H/DB, file:DIR",
    )
    .at_start(),
    setting("secret-file", Kind::Path, GROUP, "File with the secret that all machines share, mode 0600")
        .at_start(),
    setting(
        "state-dir",
        Kind::Path,
        MACHINE,
        "Directory of this machine's copy; the files are in its `data`",
    )
    .at_start(),
    setting("advertise", Kind::Address, MACHINE, "Address at which the other machines reach this one")
        .at_start(),
];

const DIRECTORIES: Setting = Setting::new(
    "directories",
    Kind::Texts,
    "The directories of the service, in place of one --mount; `setup` adds those that it finds",
)
.flag("dir")
.value_name("DIR")
.group(GROUP)
.at_start();

const USER: Setting = setting("user", Kind::Text, CHILD, "Run the command as this user, without privileges")
    .value_name("USER[:GROUP]")
    .default_note("the runner's")
    .at_start();

const FLOATING_ADDRESS: Setting = setting(
    "floating-address",
    Kind::Texts,
    CLIENTS,
    "A free address of the machines' subnet, which the primary takes and announces",
)
.value_name("IP")
.at_start();

const ON_TAKEOVER: Setting = setting(
    "on-takeover",
    Kind::Text,
    CLIENTS,
    "A line for `sh -c`, which each new primary repeats until it succeeds",
)
.value_name("LINE")
.at_start();

const YES: Setting = option(
    "yes",
    Kind::Switch,
    "Do not ask before changing anything; `setup` mirrors what is in doubt, if that is safe",
);

const AT: Setting =
    option("at", Kind::Text, "The time in a backup, such as '2027-01-05 14:03:20' or '10 minutes ago'")
        .value_name("TIME")
        .default_note("its newest");

const RUN: Subcommand = Subcommand {
    uses: Uses::ALL,
    settings: &[
        setting("listen", Kind::Address, MACHINE, "Address to listen on for the other machines")
            .default_note("ADVERTISE; all addresses if that is a name")
            .at_start(),
        setting("mount", Kind::Path, MACHINE, "Empty directory in which the service sees its files")
            .at_start(),
        DIRECTORIES,
        Setting::new(
            "ports",
            Kind::Texts,
            "Accept clients at PUBLIC, and pass them to SERVICE on the primary; a unit or a compose project can keep \
             its port, and needs no SERVICE",
        )
        .flag("port")
        .value_name("PUBLIC[=SERVICE]")
        .default_note("none, as for a worker")
        .group(CLIENTS)
        .at_start(),
        setting(
            "client-address",
            Kind::Choice(&["real", "loopback"]),
            CLIENTS,
            "Whether the service sees each client's own address, or sees all as local",
        )
        .default_note("real for units and compose projects, loopback for a command")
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
            "Maximum number of clients at each port of this machine; more wait",
        )
        .default("4096")
        .at_start(),
        setting(
            "client-wait",
            Kind::WAIT,
            CLIENTS,
            "How long a connection waits for the service, or an answer for the standbys",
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
        setting("stop-grace", Kind::DURATION, LEASE, "Time between SIGTERM and SIGKILL in a switchover")
            .default("10s")
            .at_start(),
        command::COMMAND,
        service::UNIT,
        service::COMPOSE,
        service::COMPOSE_WITH,
        USER,
        setting(
            "ignore-unprotected",
            Kind::Texts,
            CHILD,
            "Accept that this path, with all below it, this port or this unit stays with each machine",
        )
        .value_name("PATH|PORT|NAME"),
        setting("equal-files", Kind::Texts, CHILD, "A file that is not mirrored, and must be equal on all machines")
            .value_name("FILE"),
        setting(
            "undecided",
            Kind::Texts,
            CHILD,
            "A path or a unit for which `status` fails until it is protected or ignored",
        )
        .value_name("PATH|NAME"),
        health::CHECK_CMD,
        health::CHECK_URL,
        health::CHECK_INTERVAL,
        health::CHECK_FAILURES,
        // A recovery after a crash can take minutes, and a restart would only begin it again.
        health::CHECK_START.default("10m"),
        setting(
            "fsync-waits-for",
            Kind::Choice(&["standbys", "disk"]),
            GROUP,
            "Whether the service's fsync also waits until the standbys have its changes, or only for the local disk",
        )
        .default("standbys"),
        setting(
            "standbys-sync",
            Kind::Choice(&["before-response", "background"]),
            GROUP,
            "Whether a response waits until the standbys' disks have what the service has synced",
        )
        .default("before-response"),
        setting(
            "failover-keeps",
            Kind::Choice(&["all", "synced"]),
            GROUP,
            "Whether a failover keeps all writes that a client was told of, or only those that the service has synced",
        )
        .default("all")
        // A write under way during a reload could miss the wait of both modes.
        .at_start(),
        setting("verify-every", Kind::WAIT, GROUP, "Pause between two comparisons of the copies")
            .default("1h"),
        setting(
            "verify-rate",
            Kind::Size { min: 64 << 10, max: 1 << 40 },
            GROUP,
            "How much such a comparison reads in a second",
        )
        .default("16MiB"),
    ],
    arguments: &[Argument::command("command", "The service, with its arguments")],
    ..subcommand(
        "run",
        "Keep a copy of the files, accept clients, and run the service while this is the primary",
    )
};

const INIT: Subcommand = Subcommand {
    uses: Uses::only(&[STORE_FLAGS, &["state-dir"]]),
    settings: &[
        option(
            "from",
            Kind::Path,
            "Begin with a copy of this directory: a stopped service's data, or a backup",
        ),
        AT,
        option(
            "min-copies",
            Kind::Integer { min: 1, max: 9 },
            "Machines that must have a change before a client sees it",
        )
        .default("2"),
        option(
            "live",
            Kind::Switch,
            "Copy the directories while the units or containers run, stop them, and copy the rest",
        ),
        DIRECTORIES,
        service::UNIT,
        service::COMPOSE,
        service::COMPOSE_WITH,
    ],
    ..subcommand("init", "Create the group, once and on one machine")
};

const STATUS: Subcommand = Subcommand {
    settings: &[
        option("json", Kind::Switch, "Print JSON"),
        option("watch", Kind::Switch, "Go on, and show each change as it happens"),
    ],
    ..subcommand(
        "status",
        "Show all machines, and exit with 0 only if the service works and any one can be lost",
    )
};

/// Its flag may also be that of a setting of `run`, whose key and variable must not count here.
const fn protected(
    key: &'static str,
    flag: &'static str,
    variable: &'static str,
    help: &'static str,
) -> Setting {
    Setting::new(key, Kind::Texts, help).flag(flag).env(variable).group(OPTIONS).flag_only()
}

const UNDO: Setting = option("undo", Kind::Switch, "Take back what an earlier call has added");

const PROTECT: Subcommand = Subcommand {
    settings: &[
        protected(
            "protected-directories",
            "dir",
            "STANDBY_RUNNER_PROTECT_DIR",
            "Mirror this directory, as the primary has it",
        )
        .value_name("DIR"),
        protected(
            "protected-files",
            "file",
            "STANDBY_RUNNER_PROTECT_FILE",
            "Copy this file from the primary to all machines, and keep comparing it",
        )
        .value_name("FILE"),
        protected(
            "protected-ports",
            "port",
            "STANDBY_RUNNER_PROTECT_PORT",
            "Accept clients at this port on every machine",
        )
        .value_name("PUBLIC[=SERVICE]"),
        protected(
            "protected-units",
            "unit",
            "STANDBY_RUNNER_PROTECT_UNIT",
            "Run this unit only with the service",
        )
        .value_name("UNIT"),
        UNDO,
        YES,
    ],
    ..subcommand("protect", "Make a directory, a file, a port or a unit follow the service, on all machines")
};

const IGNORE: Subcommand = Subcommand {
    settings: &[UNDO],
    arguments: &[Argument::required(
        "name",
        "A path, with all below it; a port such as 8080 or 53/udp; or a unit",
    )],
    ..subcommand("ignore", "Accept, for all machines, that something does not follow the service")
};

const SWITCHOVER: Subcommand = Subcommand {
    settings: &[
        option("to", Kind::Address, "The machine that takes over").default_note("any that is in sync")
    ],
    ..subcommand("switchover", "Move the service to another machine, while new connections wait")
};

const PAUSE: Subcommand =
    subcommand("pause", "Stop the service, and keep its files mounted and mirrored for exec");

const RESUME: Subcommand = subcommand("resume", "Start the service again after a pause");

const EXEC: Subcommand = Subcommand {
    uses: Uses::only(&[GROUP_FLAGS, &["advertise"]]),
    settings: &[
        USER,
        option("if-primary", Kind::Switch, "Exit with 0 on a standby, so that one crontab fits all machines"),
    ],
    arguments: &[Argument::command("job", "A migration or a cron job, with its arguments")],
    ..subcommand("exec", "On the primary: run a command, and return once the standbys have its changes")
};

const RELOAD: Subcommand = Subcommand {
    settings: &[option(
        "signal",
        Kind::Choice(&["HUP", "USR1", "USR2"]),
        "The signal at which the service reloads",
    )
    .default("HUP")],
    ..subcommand("reload", "Send the service its reload signal, wherever it runs")
};

const VERIFY: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    ..subcommand("verify", "Compare all copies now, and refill one that differs")
};

const REMOVE: Subcommand = Subcommand {
    arguments: &[Argument::required("address", "Its address, or a backup's name, as status shows it")],
    ..subcommand(
        "remove",
        "Forget a backup or a machine that is gone for good, and its member of the group's etcd",
    )
};

const MIN_COPIES: Subcommand = Subcommand {
    uses: Uses::only(&[STORE_FLAGS]),
    arguments: &[Argument::required("number", "From 1 to 9")],
    ..subcommand("min-copies", "Change how many machines must have a change before a client sees it")
};

const PROMOTE: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    settings: &[option(
        "accept-loss",
        Kind::Switch,
        "Agree that all other copies are overwritten with this one",
    )],
    ..subcommand(
        "promote",
        "Let this machine's copy lead when no machine can, or the store has lost the group",
    )
};
