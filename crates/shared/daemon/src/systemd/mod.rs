//! systemd: status notifications, and the hardened unit file.
mod notify;
mod unit;

pub use notify::Notifier;
pub use unit::{UnitOptions, unit_text};
