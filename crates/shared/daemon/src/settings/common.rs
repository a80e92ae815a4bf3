//! The settings that every daemon has.
use super::setting::{Kind, Setting};

/// Accepted level names: those of syslog, Python and Rust.
pub(crate) const LEVELS: &[&str] =
    &["trace", "debug", "info", "notice", "warning", "warn", "error", "critical"];

/// Settings that are added to every daemon's own.
pub(super) const COMMON: &[Setting] = &[
    Setting::new(
        "log-level",
        Kind::Choice(LEVELS),
        "Lowest level of the log lines to print; a reload can change it",
    )
    .flag("log-level")
    .default("info")
    .value_name("LEVEL")
    .group("Common options"),
    Setting::new("log-format", Kind::Choice(&["text", "json"]), "Format of the log lines on stderr")
        .flag("log-format")
        .default("text")
        .value_name("FORMAT")
        .at_start()
        .group("Common options"),
    Setting::new(
        "drain-timeout",
        Kind::DURATION,
        "At shutdown, how long to wait for work in progress to finish",
    )
    .flag("drain-timeout")
    .default("10s")
    .group("Common options"),
    Setting::new(
        "drain-delay",
        Kind::DURATION,
        "At shutdown, how long to keep serving after /readyz starts to fail, or after an instance is deregistered",
    )
    .flag("drain-delay")
    .default("0s")
    .group("Common options"),
];
