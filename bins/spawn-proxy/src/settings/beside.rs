//! The subcommands for one copy of a service: `beside` wraps it, and `claim` gives it a directory.

use daemon::settings::{Argument, Kind, Setting, Subcommand, Uses};

/// Its variables have a prefix of their own, since the proxy would silently ignore one such as `SPAWN_PROXY_LISTEN`.
pub(super) const SUBCOMMAND: Subcommand = Subcommand {
    name: "beside",
    about: "Run one copy of a service, so that it gets each write once and is refilled after a fault",
    uses: Uses::only(&[&["drain-timeout"]]),
    settings: &[
        Setting::new("beside.listen", Kind::Address, "Address to listen on for proxies and other wrappers")
            .flag("listen")
            .env("SPAWN_PROXY_BESIDE_LISTEN")
            .default(":7117")
            .at_start(),
        Setting::new("beside.service", Kind::Address, "Address on which the service listens (required)")
            .flag("service")
            .env("SPAWN_PROXY_BESIDE_SERVICE")
            .at_start(),
        Setting::new("beside.data", Kind::Path, "Directory with all of the service's data (required)")
            .flag("data")
            .env("SPAWN_PROXY_BESIDE_DATA")
            .value_name("DIR")
            .at_start(),
        Setting::new(
            "beside.secret-file",
            Kind::Path,
            "File with the secret that the proxy has too (required)",
        )
        .flag("secret-file")
        .env("SPAWN_PROXY_BESIDE_SECRET_FILE"),
        Setting::new(
            "beside.service-syncs",
            Kind::Switch,
            "The service syncs its files before it responds, so the wrapper need not",
        )
        .flag("service-syncs")
        .env("SPAWN_PROXY_BESIDE_SERVICE_SYNCS")
        .at_start(),
        Setting::new(
            "beside.service-version",
            Kind::Text,
            "Version of the service. A node is refilled by itself only from one with the same version",
        )
        .flag("service-version")
        .env("SPAWN_PROXY_BESIDE_SERVICE_VERSION")
        .at_start(),
        Setting::new("beside.stop-timeout", Kind::WAIT, "How long the service may take to end after SIGTERM")
            .flag("stop-timeout")
            .env("SPAWN_PROXY_BESIDE_STOP_TIMEOUT")
            .default("30s")
            .at_start(),
    ],
    arguments: &[Argument::command("command", "The service and its arguments")],
};

pub(super) const CLAIM: Subcommand = Subcommand {
    name: "claim",
    about: "Take a directory on a volume that several replicas share, and run a command with it",
    uses: Uses::NONE,
    settings: &[
        Setting::new("claim.volume", Kind::Path, "Directory that all replicas share (required)")
            .flag("volume")
            .env("SPAWN_PROXY_CLAIM_VOLUME")
            .value_name("DIR"),
        Setting::new("claim.data", Kind::Path, "Path that becomes a link to this replica's data (required)")
            .flag("data")
            .env("SPAWN_PROXY_CLAIM_DATA")
            .value_name("LINK"),
    ],
    arguments: &[Argument::command("command", "The command and its arguments")],
};
