//! The keys of the `[[render]]` and `[[spawn]]` tables.

use daemon::settings::{Kind, Setting};

/// The signals that can be sent.
pub const SIGNALS: &[&str] = &["HUP", "INT", "QUIT", "TERM", "USR1", "USR2", "WINCH"];

const MIN_INSTANCES: Setting = Setting::new(
    "min_instances",
    Kind::Integer { min: 0, max: 1_000_000 },
    "If a service has fewer instances than this, keep using its last good list",
)
.default("0");
const EMPTY_GRACE: Setting = Setting::new(
    "empty_grace",
    Kind::DURATION,
    "How long to keep using a service's last good list after all its instances have gone, or after an outage",
)
.default("30s");
const TAGS: Setting = Setting::new("tags", Kind::Texts, "Use only the instances that have all of these tags");

/// The keys of one `[[render]]`.
pub(super) static RENDER: &[Setting] = &[
    Setting::new("path", Kind::Path, "The file to write"),
    Setting::new("services", Kind::Texts, "Names of the services to include, or \"*\" for all"),
    TAGS,
    Setting::new("elections", Kind::Texts, "Names of the elections whose leaders the template uses"),
    Setting::new(
        "format",
        Kind::Choice(&["keyrouter", "keyrouter-names"]),
        "Built-in format: `keyrouter` for its services file, or `keyrouter-names` to add instance ids as \
         node names",
    ),
    Setting::new(
        "template",
        Kind::Path,
        "File with a minijinja template to use instead of a format; read again on SIGHUP",
    ),
    Setting::new("debounce", Kind::DURATION, "How long lists must stay unchanged before the file is written")
        .default("100ms"),
    Setting::new(
        "debounce_max",
        Kind::DURATION,
        "Write the file after this long even if the lists keep changing",
    )
    .default("2s"),
    MIN_INSTANCES,
    EMPTY_GRACE,
    Setting::new(
        "check",
        Kind::Text,
        "Shell command that must succeed before the new file replaces the old one; `%s` is the new file's \
         path",
    ),
    Setting::new("owner", Kind::Text, "User who owns the file, by name or number, in quotes"),
    Setting::new("group", Kind::Text, "Group of the file, by name or number"),
    Setting::new("mode", Kind::Text, "Permissions of the file in octal, from \"0400\" to \"0777\""),
    Setting::new(
        "in_place",
        Kind::Switch,
        "Overwrite the file instead of replacing it; required for single-file mounts",
    ),
    Setting::new(
        "on_change",
        Kind::Choice(&["none", "signal", "command"]),
        "How to tell the programs that read the file about a change: `none`, `signal` or `command`",
    )
    .default("none"),
    Setting::new("pid_file", Kind::Path, "File with the process id to signal"),
    Setting::new("signal", Kind::Choice(SIGNALS), "The signal to send").default("HUP").compat(without_sig),
    Setting::new(
        "command",
        Kind::Texts,
        "Program to run after a change, and its arguments, as a list of strings",
    ),
    Setting::new("command_timeout", Kind::WAIT, "Timeout for `command` and for `check`").default("30s"),
];

/// The keys of one `[[spawn]]`.
pub(super) static SPAWN: &[Setting] = &[
    Setting::new("service", Kind::Text, "The service whose instances become nodes"),
    TAGS,
    Setting::new("api", Kind::Url, "A spawn-proxy's API: http://HOST:PORT or https://HOST:PORT"),
    Setting::new(
        "token_file",
        Kind::Path,
        "File with the bearer token for that API; read again for each request",
    ),
    Setting::new("ca_file", Kind::Path, "CA certificates (PEM) to trust for https, instead of the system's"),
    Setting::new("cert_file", Kind::Path, "Client certificate (PEM) for https, if the API requires one"),
    Setting::new("key_file", Kind::Path, "Private key (PEM) of that certificate"),
    Setting::new(
        "on_leave",
        Kind::Choice(&["maintenance", "delete"]),
        "What to do with a node whose instance has left: `maintenance` or `delete`",
    )
    .default("maintenance"),
    Setting::new(
        "delete_after",
        Kind::DURATION,
        "With on_leave = \"delete\", how long the node stays in maintenance before it is removed",
    )
    .default("0s"),
    MIN_INSTANCES,
    EMPTY_GRACE,
];

fn without_sig(text: &str) -> Option<String> {
    let upper = text.to_ascii_uppercase();
    upper.strip_prefix("SIG").map(str::to_owned)
}
