//! Settings for listener limits, shared by all daemons that serve many clients.
use super::Limits;
use crate::settings::{Key, Kind, Setting, Values};

/// The settings that [`Limits::from_values`] reads. List them in
/// [`Program::shared`](crate::settings::Program::shared).
pub static LISTENER_SETTINGS: &[Setting] = &[
    Setting::new(
        "max-connections",
        Kind::Integer { min: 1, max: 10_000_000 },
        "Maximum number of open client connections; further clients wait",
    )
    .flag("max-connections")
    .group("Limits")
    .default("50000")
    .at_start(),
    Setting::new(
        "max-header",
        Kind::Size { min: 8192, max: 16 << 20 },
        "Maximum size of a request's headers; larger requests get status 431",
    )
    .flag("max-header")
    .group("Limits")
    .default("64KiB")
    .at_start(),
    Setting::new("header-timeout", Kind::WAIT, "Timeout for receiving request headers")
        .flag("header-timeout")
        .group("Limits")
        .default("10s")
        .at_start(),
    Setting::new("keep-alive", Kind::WAIT, "How long a connection may be idle between requests")
        .flag("keep-alive")
        .group("Limits")
        .default("75s")
        .at_start(),
    Setting::new(
        "send-timeout",
        Kind::WAIT,
        "Disconnect a client that reads nothing of its response for this long",
    )
    .flag("send-timeout")
    .group("Limits")
    .default("60s")
    .at_start(),
];

impl Limits {
    /// Builds the limits from [`LISTENER_SETTINGS`]; `None` if one of them has no usable value.
    pub fn from_values(values: &Values) -> Option<Self> {
        let mut limits = Self::new(values.opt_integer(Key::unchecked("max-connections"))?);
        limits.max_head_bytes = usize::try_from(values.opt_size(Key::unchecked("max-header"))?).ok()?;
        limits.header_timeout = values.opt_duration(Key::unchecked("header-timeout"))?;
        limits.idle_timeout = values.opt_duration(Key::unchecked("keep-alive"))?;
        limits.send_timeout = values.opt_duration(Key::unchecked("send-timeout"))?;
        Some(limits)
    }
}
