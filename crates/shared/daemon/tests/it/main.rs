//! Listeners, settings, and daemons as processes and inside the test.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod embedded;
mod example;
mod http;
mod http_limits;
mod process;
mod settings;
