//! The subcommands of the installer.

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};
use runner::service;

use super::{AT, DIRECTORIES, FLOATING_ADDRESS, GROUP_FLAGS, ON_TAKEOVER, YES, option, subcommand};

const USES_INSTALLED_GROUP: Uses =
    Uses::only(&[&["id"]]).refusing_the_rest("it follows the settings of the group that --id names");

const EDIT_AFTERWARDS: &str = "set that afterwards, in the group's file in /etc/standby-runner";
const COMES_FROM_GROUP: &str = "leave that out, since it comes from the group";

const ADDRESS: Setting =
    option("address", Kind::Text, "The IP address at which the other machines reach this one")
        .value_name("IP")
        .default_note("that of its route to them");

pub(super) const SETUP: Subcommand = Subcommand {
    uses: Uses::only(&[GROUP_FLAGS, &["state-dir", "advertise"], runner::api::FLAGS])
        .refusing_the_rest(EDIT_AFTERWARDS),
    settings: &[
        service::UNIT,
        service::COMPOSE,
        DIRECTORIES,
        option("ignore", Kind::Texts, "Leave this path with each machine, or let a container lose it")
            .value_name("PATH"),
        option(
            "alone",
            Kind::Switch,
            "Protect this one machine with a backup, without etcd and without a failover",
        ),
        option("from", Kind::Path, "Run the service of this backup here, alone").value_name("DIR"),
        AT,
        FLOATING_ADDRESS,
        ON_TAKEOVER,
        ADDRESS,
        YES,
    ],
    ..subcommand(
        "setup",
        "Begin a group on the machine on which the service runs, and print the line to join with",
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
            "Take the place of this machine: a lost one, or this one as it was before",
        )
        .value_name("IP"),
        option(
            "witness",
            Kind::Switch,
            "Run only a member of etcd, as the third beside two machines with the data",
        ),
        option(
            "backup",
            Kind::Path,
            "Become no member, and keep a backup in this directory that follows the service",
        )
        .value_name("DIR"),
        ADDRESS,
        YES,
    ],
    arguments: &[Argument::required("token", "As `setup` or `token` has printed it")],
    ..subcommand("join", "Add this machine to a group")
};

pub(super) const TOKEN: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    ..subcommand("token", "Print a new line with which a machine can join")
};

pub(super) const LEAVE: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    settings: &[
        option(
            "force",
            Kind::Switch,
            "Ask neither the store nor another machine, and keep this machine's copy",
        ),
        option("only-backup", Kind::Switch, "Stop this machine's backup, and stay in the group"),
        YES,
    ],
    ..subcommand("leave", "Take this machine out of its group; the last one runs the service as before")
};

pub(super) const INVITE: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    ..subcommand("invite", "Serve the machines that join; `setup` and `token` start it as a unit")
};

pub(super) const RECOVER: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    settings: &[ADDRESS.default_note("its address so far, if it still has that"), YES],
    ..subcommand("recover", "Go on with this machine alone, from its copy, with a new store and new secrets")
};

pub(super) const DISMISS: Subcommand = Subcommand {
    uses: USES_INSTALLED_GROUP,
    ..subcommand(
        "dismiss",
        "Stop the machines that were left behind, if they return; `recover` starts it as a unit",
    )
};
