//! The settings that every daemon has.
use super::setting::{Kind, Setting};

/// Accepted level names: those of syslog, Python and Rust.
pub(crate) const LEVELS: &[&str] =
    &["trace", "debug", "info", "notice", "warning", "warn", "error", "critical"];

/// Settings that are added to every daemon's own.
pub(super) const COMMON: &[Setting] = &[
    Setting::new("log-level", Kind::Choice(LEVELS), "Minimum log level; changes with a reload")
        .flag("log-level")
        .default("info")
        .value_name("LEVEL")
        .group("Common options"),
    Setting::new("log-format", Kind::Choice(&["text", "json"]), "Log format on stderr")
        .flag("log-format")
        .default("text")
        .value_name("FORMAT")
        .at_start()
        .group("Common options"),
    Setting::new("drain-timeout", Kind::DURATION, "Maximum wait for in-flight work at shutdown")
        .flag("drain-timeout")
        .default("10s")
        .group("Common options"),
    Setting::new("drain-delay", Kind::DURATION, "Time between failing readiness and closing listeners")
        .flag("drain-delay")
        .default("0s")
        .group("Common options"),
];
