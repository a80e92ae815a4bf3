//! The subcommands that operate a running proxy: `status`, planned work, and the repairs under `node`.

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

/// The flags that locate the API. A certificate is accepted only with its key.
pub(crate) const API_CLIENT_FLAGS: &[&str] =
    &["api-host", "api-port", "api-token-file", "api-tls-cert", "api-tls-key", "tls-cert", "tls-key"];

const YES: Setting = option("yes", Kind::Switch, "Do not ask for confirmation");
/// The default outlasts that of `clone-timeout`, so that the command reports how a slow clone has ended.
const WAIT: Setting = option("wait", Kind::WAIT, "How long to wait for each step").default("2h");

pub(super) const STATUS: Subcommand = Subcommand {
    name: "status",
    about: "Show the state of the nodes, the proxies and Redis. Exits with 0 only if any one machine can be lost now",
    uses: Uses::only(&[API_CLIENT_FLAGS]),
    settings: &[
        option("json", Kind::Switch, "Print JSON"),
        option(
            "nodes-only",
            Kind::Switch,
            "Exit with 0 if all nodes serve clients and keep up, even behind a single proxy",
        ),
    ],
    arguments: &[],
};

pub(super) const GROUPS: &[(&str, &str)] = &[("node", "Maintain a node, or repair it as `status` advises")];

pub(super) const WAIT_FOR_NODES: Subcommand = Subcommand {
    arguments: &[Argument {
        many: true,
        ..Argument::optional(
            "node",
            "The nodes, each as HOST:PORT or by its name. Without any, all that are listed",
        )
    }],
    ..on_node("wait", "Wait until the nodes serve clients and keep up")
};

pub(super) const SWITCHOVER: Subcommand = Subcommand {
    settings: &[],
    arguments: &[Argument::optional(
        "node",
        "The node, as HOST:PORT or by its name. Without it, the one that is least behind",
    )],
    ..on_node("switchover", "Make another node the primary")
};

pub(super) const PAUSE: Subcommand =
    Subcommand { arguments: &[], ..on_node("pause", "Hold all nodes at the same write, as for a migration") };

pub(super) const RESUME: Subcommand =
    Subcommand { settings: &[], arguments: &[], ..on_node("resume", "Accept writes again after `pause`") };

pub(super) const MAINTENANCE: Subcommand = Subcommand {
    settings: &[YES, WAIT],
    ..on_node("node maintenance", "Keep all requests from a node, and return when it can be stopped")
};

pub(super) const END_MAINTENANCE: Subcommand =
    on_node("node end-maintenance", "Let a node catch up, and return when it serves clients");

pub(super) const REPLACE: Subcommand = Subcommand {
    settings: &[
        option("with", Kind::Text, "The node whose data is copied (required)").value_name("NODE"),
        YES,
        WAIT,
    ],
    arguments: &[Argument {
        many: true,
        ..Argument::required("node", "The nodes to overwrite, each as HOST:PORT or by its name")
    }],
    ..on_node("node replace", "Overwrite nodes with the data of another. Shows what is lost, and asks")
};

pub(super) const RESEND: Subcommand =
    on_node("node resend", "Send a node the writes that it has missed, each once and in order");

pub(super) const RETRY: Subcommand = Subcommand {
    settings: &[
        option(
            "reorder",
            Kind::Switch,
            "Retry a dead letter even if the node has got a write that must follow it",
        ),
        WAIT,
    ],
    ..on_node("node retry", "Send a node its dead letters again")
};

pub(super) const IN_SYNC: Subcommand =
    on_node("node in-sync", "Declare that a node has the right data, so that it serves clients");

pub(super) const ACTIVATE: Subcommand = on_node("node activate", "Activate a node that has missed no writes");

pub(super) const FINISH_CLONE: Subcommand =
    on_node("node finish-clone", "End the clone to a node, once you have copied the data yourself");

pub(super) const CANCEL_CLONE: Subcommand = Subcommand {
    settings: &[],
    ..on_node("node cancel-clone", "Cancel the clone to a node, which then stays inactive")
};

pub(super) const FORGET: Subcommand = Subcommand {
    settings: &[YES],
    ..on_node(
        "node forget",
        "Remove what the proxy keeps of a missing or absent node, including its translations. Asks first",
    )
};

/// A subcommand that takes one node, and waits for it.
const fn on_node(name: &'static str, about: &'static str) -> Subcommand {
    const ONE_NODE: &[Argument] = &[Argument::required("node", "The node, as HOST:PORT or by its name")];
    Subcommand { name, about, uses: STATUS.uses, settings: &[WAIT], arguments: ONE_NODE }
}

/// A flag for one call, which has no place in the file.
const fn option(name: &'static str, kind: Kind, help: &'static str) -> Setting {
    Setting::new(name, kind, help).flag(name).flag_only()
}
