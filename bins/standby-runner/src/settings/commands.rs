//! The subcommands that create a group by hand, and that operate on one.

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

use super::{
    AT, COMPOSE, COMPOSE_WITH, DIRECTORIES, GROUP_FLAGS, IGNORE_FENCING, IGNORE_MEMORY, OPTIONS, PARTIAL,
    STORE_FLAGS, UNIT, USER, USES_GROUP_AND_COPY, YES, option, subcommand,
};

pub(super) const INIT: Subcommand = Subcommand {
    uses: Uses::only(&[STORE_FLAGS, &["state-dir"]]),
    settings: &[
        option(
            "from",
            Kind::Path,
            "Copy the initial data from this directory, which is a backup or the data of a stopped service",
        ),
        AT,
        PARTIAL,
        option(
            "min-copies",
            Kind::Integer { min: 1, max: 9 },
            "How many machines must have a change before a client sees it",
        )
        .default("2"),
        option(
            "live",
            Kind::Switch,
            "Copy the data while the units or containers still run, then stop them and copy what has changed",
        ),
        DIRECTORIES,
        UNIT,
        COMPOSE,
        COMPOSE_WITH,
        IGNORE_FENCING,
        IGNORE_MEMORY,
    ],
    ..subcommand("init", "Create a group by hand; run it once, on the machine that has the data")
};

pub(super) const STATUS: Subcommand = Subcommand {
    settings: &[
        option("json", Kind::Switch, "Print JSON"),
        option("watch", Kind::Switch, "Keep running, and print the status again whenever it changes"),
    ],
    ..subcommand("status", "Show the group's state; exit with 0 only if any one machine can be lost now")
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

const UNDO: Setting = option("undo", Kind::Switch, "Undo an earlier call with the same arguments");

pub(super) const PROTECT: Subcommand = Subcommand {
    settings: &[
        protected(
            "protected-directories",
            "dir",
            "STANDBY_RUNNER_PROTECT_DIR",
            "Mirror this directory, starting from its content on the primary",
        )
        .value_name("DIR"),
        protected(
            "protected-files",
            "file",
            "STANDBY_RUNNER_PROTECT_FILE",
            "Copy this file from the primary to all machines; `status` fails if it differs later",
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
            "Start and stop this unit with the service, so that it runs only on the primary",
        )
        .value_name("UNIT"),
        protected(
            "protected-passwords",
            "password-of",
            "STANDBY_RUNNER_PROTECT_PASSWORD_OF",
            "Give this user of the service the same password, lock and expiry on all machines",
        )
        .value_name("USER"),
        Setting::new(
            "from-machine",
            Kind::Address,
            "With --file or --password-of: address of the machine whose version is copied",
        )
        .flag("from")
        .env("STANDBY_RUNNER_PROTECT_FROM")
        .group(OPTIONS)
        .flag_only()
        .default_note("the primary"),
        UNDO,
        YES,
    ],
    ..subcommand("protect", "Carry a change to the other machines, or add a directory, file, port or unit")
};

pub(super) const IGNORE: Subcommand = Subcommand {
    settings: &[UNDO],
    arguments: &[Argument::required(
        "name",
        "A path (with everything below it), a pattern such as '*.log', a port such as 8080 or 53/udp, a unit, package:NAME, user:NAME, group:NAME or unknown:KIND",
    )],
    ..subcommand("ignore", "Tell `status` to accept that a path, port or unit is left behind in a failover")
};

pub(super) const SWITCHOVER: Subcommand = Subcommand {
    settings: &[option("to", Kind::Address, "Address of the machine that should become the primary")
        .default_note("any standby that is in sync")],
    ..subcommand("switchover", "Move the service to another machine; new connections wait meanwhile")
};

pub(super) const DRILL: Subcommand = Subcommand {
    settings: &[
        option("start-timeout", Kind::WAIT, "How long each machine may take to start the service")
            .default("2m"),
        option(
            "crash",
            Kind::Switch,
            "Kill the service in place of stopping it, to prove that it recovers on each machine",
        ),
        YES,
    ],
    ..subcommand("drill", "Run the service on each standby in turn, to prove that every machine can start it")
};

pub(super) const PAUSE: Subcommand =
    subcommand("pause", "Stop the service, but keep its files mounted and mirrored for `exec`");

pub(super) const RESUME: Subcommand = subcommand("resume", "Start the service again after a pause");

pub(super) const EXEC: Subcommand = Subcommand {
    uses: Uses::only(&[GROUP_FLAGS, &["advertise"]]),
    settings: &[
        USER.group(OPTIONS),
        option(
            "if-primary",
            Kind::Switch,
            "On a standby, skip the command and exit with 0, so that all machines can have the same crontab",
        ),
    ],
    arguments: &[Argument::command(
        "job",
        "The command to run, such as a migration or a cron job, with its arguments",
    )],
    ..subcommand("exec", "Run a command here on the primary, and wait until the standbys have its changes")
};

pub(super) const RELOAD: Subcommand = Subcommand {
    settings: &[option(
        "signal",
        Kind::Choice(&["HUP", "USR1", "USR2"]),
        "The signal that makes the service reload",
    )
    .default("HUP")],
    ..subcommand("reload", "Send the service its reload signal, wherever it runs")
};

pub(super) const VERIFY: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    ..subcommand("verify", "Compare all copies now, and repair a copy that differs from the others")
};

pub(super) const REMOVE: Subcommand = Subcommand {
    arguments: &[Argument::required(
        "address",
        "The machine's address or the backup's name, as `status` shows it",
    )],
    ..subcommand("remove", "Remove a lost machine from the group and from its etcd, or remove a backup")
};

pub(super) const MIN_COPIES: Subcommand = Subcommand {
    uses: Uses::only(&[STORE_FLAGS]),
    arguments: &[Argument::required("number", "The number of machines, from 1 to 9")],
    ..subcommand("min-copies", "Change how many machines must have a change before a client sees it")
};

pub(super) const PROMOTE: Subcommand = Subcommand {
    uses: USES_GROUP_AND_COPY,
    settings: &[option(
        "accept-loss",
        Kind::Switch,
        "Confirm that this copy overwrites all others, and that changes which only they have are lost",
    )],
    ..subcommand(
        "promote",
        "Force this machine to be the primary, if none can or the store has lost the group",
    )
};
