//! The settings that only `serve` has.

use daemon::settings::{Kind, Setting, Subcommand, Uses};

use super::{FILES, SYNC, rows};

const LIMITS: &str = "Limits of `serve`";

pub(super) const SERVE: Subcommand = Subcommand {
    name: "serve",
    about: "Serve an HTTP API for local programs, and keep files and spawn-proxies in sync",
    uses: Uses::ALL,
    settings: &[
        FILES,
        Setting::new(
            "spawn",
            Kind::Tables(rows::SPAWN),
            "A spawn-proxy whose nodes the agent keeps in sync with a service's instances",
        )
        .group(SYNC),
        Setting::new(
            "data-dir",
            Kind::Path,
            "Directory in which the agent records the nodes that it added; created only if there is a \
             [[spawn]]",
        )
        .flag("data-dir")
        .group(SYNC)
        .default_note("reception-agent in the user's state directory")
        .at_start(),
        Setting::new(
            "watch-idle",
            Kind::WAIT,
            "How long the agent keeps watching a list of instances after the last request for it",
        )
        .flag("watch-idle")
        .group(LIMITS)
        .default("5m")
        .at_start(),
        Setting::new(
            "max-watches",
            Kind::COUNT,
            "Maximum number of lists that the agent watches for API callers; further requests get status 503",
        )
        .flag("max-watches")
        .group(LIMITS)
        .default("1000")
        .at_start(),
        Setting::new("max-wait", Kind::WAIT, "Maximum `wait` of a long poll; longer values are capped")
            .flag("max-wait")
            .group(LIMITS)
            .default("5m")
            .at_start(),
        Setting::new(
            "max-streams",
            Kind::COUNT,
            "Maximum number of open event streams; further requests get status 503",
        )
        .flag("max-streams")
        .group(LIMITS)
        .default("500")
        .at_start(),
        Setting::new(
            "max-polls",
            Kind::COUNT,
            "Maximum number of waiting long polls; further requests get status 503",
        )
        .flag("max-polls")
        .group(LIMITS)
        .default("500")
        .at_start(),
        Setting::new("heartbeat", Kind::WAIT, "Interval between keep-alive comments on an idle event stream")
            .flag("heartbeat")
            .group(LIMITS)
            .default("15s")
            .at_start(),
        Setting::new(
            "max-registrations",
            Kind::COUNT,
            "Maximum number of instances and candidates registered through the API; further ones get status \
             503",
        )
        .flag("max-registrations")
        .group(LIMITS)
        .default("1000")
        .at_start(),
        Setting::new(
            "max-connections",
            Kind::Integer { min: 1, max: 1_000_000 },
            "Maximum number of open connections; further clients wait. Must exceed max-streams plus \
             max-polls",
        )
        .flag("max-connections")
        .group(LIMITS)
        .default("2000")
        .at_start(),
        Setting::new(
            "send-timeout",
            Kind::WAIT,
            "Disconnect a client that reads nothing of its response for this long",
        )
        .flag("send-timeout")
        .group(LIMITS)
        .default("60s")
        .at_start(),
        Setting::new(
            "max-body",
            Kind::Size { min: 1, max: 16 << 20 },
            "Maximum size of a request body; larger requests get status 413",
        )
        .flag("max-body")
        .group(LIMITS)
        .default("256KiB")
        .at_start(),
        Setting::new("body-timeout", Kind::WAIT, "How long a client may pause while sending a request body")
            .flag("body-timeout")
            .group(LIMITS)
            .default("10s")
            .at_start(),
    ],
    arguments: &[],
};
