//! The subcommands of the installer.

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

use super::{
    AT, COMPOSE, DIRECTORIES, FLOATING_ADDRESS, GROUP_FLAGS, IGNORE_FENCING, IGNORE_MEMORY, ON_TAKEOVER,
    PARTIAL, UNIT, YES, option, subcommand,
};

const USES_INSTALLED_GROUP: Uses =
    Uses::only(&[&["id"]]).refusing_the_rest("it follows the settings of the group that --id names");

const EDIT_AFTERWARDS: &str = "set that afterwards, in the group's file in /etc/standby-runner";
const COMES_FROM_GROUP: &str = "leave that out, since it comes from the group";

const ADDRESS: Setting =
    option("address", Kind::Text, "The IP address at which the other machines reach this one")
        .value_name("IP")
        .default_note("the source address of this machine's route to the others");

const PUBLIC_ADDRESS: Setting = option(
    "public-address",
    Kind::Text,
    "The IP address at which a backup reaches this machine through a NAT, as in most clouds",
)
.value_name("IP");

const IGNORE_FIREWALL: Setting = option(
    "ignore-firewall",
    Kind::Switch,
    "Go on even if this machine's firewall would change which clients reach the service, or cannot be judged",
);

const IGNORE_PLATFORM: Setting = option(
    "ignore-platform",
    Kind::Switch,
    "Go on even if SELinux is enforcing, or Docker is installed as a snap",
);

pub(super) const SETUP: Subcommand = Subcommand {
    uses: Uses::only(&[GROUP_FLAGS, &["state-dir", "advertise"], runner::api::FLAGS])
        .refusing_the_rest(EDIT_AFTERWARDS),
    settings: &[
        UNIT,
        COMPOSE,
        DIRECTORIES,
        option(
            "ignore",
            Kind::Texts,
            "Do not mirror this path, which may be a pattern. For a path inside a container, accept that its data is lost at each \
             start",
        )
        .value_name("PATH"),
        option(
            "alone",
            Kind::Switch,
            "Set up a single machine that a backup can follow, without etcd and without automatic failover",
        ),
        option(
            "from",
            Kind::Path,
            "Restore the service from the backup in this directory, and run it on this machine alone",
        )
        .value_name("DIR"),
        AT,
        PARTIAL,
        option(
            "accept-images",
            Kind::Switch,
            "With --from, run this machine's images even if the service had other versions, as after a new build",
        ),
        FLOATING_ADDRESS,
        ON_TAKEOVER,
        ADDRESS,
        PUBLIC_ADDRESS,
        IGNORE_FENCING,
        IGNORE_MEMORY,
        IGNORE_FIREWALL,
        IGNORE_PLATFORM,
        option(
            "yes",
            Kind::Switch,
            "Do not ask for confirmation. `setup` then mirrors what it would have asked about, where that is \
             safe",
        ),
    ],
    ..subcommand(
        "setup",
        "Create a group for a service that runs here, and print the `join` command",
    )
};

pub(super) const JOIN: Subcommand = Subcommand {
    uses: Uses::only(&[&["state-dir"], runner::api::FLAGS])
        .refusing(&[
            ("id", COMES_FROM_GROUP),
            ("lock", COMES_FROM_GROUP),
            ("secret-file", COMES_FROM_GROUP),
            ("advertise", "name this machine with --address"),
        ])
        .refusing_the_rest(EDIT_AFTERWARDS),
    settings: &[
        option(
            "replace",
            Kind::Text,
            "Replace the machine that had this address in the group: a lost machine, or this one if it \
             rejoins",
        )
        .value_name("IP"),
        option(
            "witness",
            Kind::Switch,
            "Join as a witness, which runs only a member of etcd and has no copy of the data",
        ),
        option(
            "backup",
            Kind::Path,
            "Instead of becoming a member, follow the service with a backup that is kept in this directory",
        )
        .value_name("DIR"),
        option("token-file", Kind::Path, "Read the token from this file, in place of the argument")
            .value_name("FILE"),
        ADDRESS,
        IGNORE_FIREWALL,
        IGNORE_PLATFORM,
        YES,
    ],
    arguments: &[Argument::optional(
        "token",
        "The token that `setup` or `token` has printed, or - to read it from standard input",
    )],
    ..subcommand("join", "Add this machine to a group")
};

pub(super) const TOKEN: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    settings: &[
        option("revoke", Kind::Switch, "End this machine's token, and make no new one"),
        PUBLIC_ADDRESS,
    ],
    ..subcommand("token", "Print a `join` command with a new token, to add a machine or a backup")
};

pub(super) const LEAVE: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    settings: &[
        option(
            "force",
            Kind::Switch,
            "Leave without contacting the store or the other machines, and keep this machine's copy",
        ),
        option(
            "only-backup",
            Kind::Switch,
            "Only stop the backup that this machine keeps, and stay in the group",
        ),
        YES,
    ],
    ..subcommand(
        "leave",
        "Take this machine out of its group; the last one runs the service on its own again",
    )
};

pub(super) const INVITE: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    ..subcommand("invite", "Admit the machines that join, on behalf of `setup` and `token`")
};

pub(super) const RECOVER: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    settings: &[ADDRESS.default_note("its address in the group, if the machine still has it"), YES],
    ..subcommand("recover", "Rebuild the group from this machine's copy, with a new store and new secrets")
};

pub(super) const DISMISS: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    ..subcommand("dismiss", "Stop the runners of the former group if they return, on behalf of `recover`")
};
