//! The settings that this crate reads.

use daemon::settings::{Kind, Program, Setting};

/// The table that `key!` checks this crate's keys against.
pub(crate) static PROGRAM: Program = Program {
    settings: &[
        // Each daemon defines these two itself, with its own help and defaults.
        Setting::new("lock", Kind::Url, ""),
        Setting::new("expiry", Kind::WAIT, ""),
        EXTEND_EVERY,
        GRACE,
        COMMAND,
        UNIT,
        COMPOSE,
        COMPOSE_WITH,
        CHECK_CMD,
        CHECK_URL,
        CHECK_INTERVAL,
        CHECK_FAILURES,
        CHECK_START,
    ],
    shared: &[SETTINGS],
    ..Program::new("runner", "", "")
};

const LEASE: &str = "Lease";
const COMMAND_GROUP: &str = "Command";
const HEALTH: &str = "Health check";
const API: &str = "API";

/// The setting `extend-every`.
pub const EXTEND_EVERY: Setting = Setting::new("extend-every", Kind::WAIT, "Interval between lease renewals")
    .flag("extend-every")
    .group(LEASE)
    .default_note("EXPIRY/3")
    .at_start();
/// The setting `grace`.
pub const GRACE: Setting = Setting::new(
    "grace",
    Kind::DURATION,
    "Time between SIGTERM and SIGKILL, for example when the lease cannot be renewed",
)
.flag("grace")
.group(LEASE)
.default_note("min(5s, EXPIRY/4)")
.at_start();
/// The setting `command`.
pub const COMMAND: Setting =
    Setting::new("command", Kind::Texts, "The command with its arguments, if none follows `--`")
        .group(COMMAND_GROUP)
        .at_start();
/// The setting `unit`.
pub const UNIT: Setting = Setting::new(
    "unit",
    Kind::Texts,
    "The service's systemd unit, if it is not a plain command; can be repeated",
)
.flag("unit")
.value_name("UNIT")
.group(COMMAND_GROUP)
.at_start();
/// The setting `compose`.
pub const COMPOSE: Setting =
    Setting::new("compose", Kind::Path, "The service's compose file, if it runs in containers")
        .flag("compose")
        .value_name("FILE")
        .group(COMMAND_GROUP)
        .at_start();
/// The setting `compose-with`. Its variables may be passwords.
pub const COMPOSE_WITH: Setting = Setting::new(
    "compose-with",
    Kind::Texts,
    "Further options of the compose project, such as its name or a profile, each as KEY=VALUE",
)
.secret()
.group(COMMAND_GROUP)
.at_start();
/// The setting `check.cmd`.
pub const CHECK_CMD: Setting = Setting::new(
    "check.cmd",
    Kind::Text,
    "Shell command for the health check, which passes if `sh -c LINE` exits with 0",
)
.flag("check-cmd")
.value_name("LINE")
.group(HEALTH);
/// The setting `check.url`.
pub const CHECK_URL: Setting = Setting::new(
    "check.url",
    Kind::Url,
    "An http:// or https:// URL for the health check, which passes if the response is 2xx",
)
.flag("check-url")
.group(HEALTH);
/// The setting `check.interval`.
pub const CHECK_INTERVAL: Setting =
    Setting::new("check.interval", Kind::WAIT, "Interval between checks, and timeout of each")
        .flag("check-interval")
        .group(HEALTH)
        .default_note("EXPIRY/3");
/// The setting `check.failures`.
pub const CHECK_FAILURES: Setting = Setting::new(
    "check.failures",
    Kind::Integer { min: 1, max: 1_000_000 },
    "Release the lease after this many consecutive failed checks",
)
.flag("check-failures")
.group(HEALTH)
.default("3");
/// The setting `check.start`.
pub const CHECK_START: Setting = Setting::new(
    "check.start",
    Kind::DURATION,
    "How long failed checks are ignored after a start; the first successful check ends this period",
)
.flag("check-start")
.group(HEALTH)
.default("0s");

/// The settings of the API, for `Program::shared`.
pub const SETTINGS: &[Setting] = &[
    Setting::new("api.address", Kind::Address, "Address at which `run` serves /status and the admin routes")
        .flag("api")
        .group(API)
        .default_note("no API")
        .at_start(),
    Setting::new("api.token-file", Kind::Path, "File with the bearer token that /status requires")
        .flag("api-token-file")
        .warn_if_removed("the API no longer checks a token")
        .group(API),
    Setting::new("tls.cert", Kind::Path, "Certificate chain of the API, PEM; reread on reload")
        .flag("tls-cert")
        .group(API),
    Setting::new("tls.key", Kind::Path, "Private key of the certificate, PEM").flag("tls-key").group(API),
    Setting::new("tls.client-ca", Kind::Path, "Require a client certificate from these CAs, PEM")
        .flag("tls-client-ca")
        .warn_if_removed("the API no longer checks client certificates")
        .group(API),
];

/// The flags of [`SETTINGS`], for `Uses::only`.
pub const FLAGS: &[&str] = &["api", "api-token-file", "tls-cert", "tls-key", "tls-client-ca"];
