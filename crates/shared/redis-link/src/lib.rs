//! Redis connections: URLs, Sentinel, TLS, and timeouts for all requests.
//!
//! What is stored is up to the callers. A displayed URL never includes its password.

#![forbid(unsafe_code)]

mod connect;
mod majority;
mod reason;
mod redundancy;
mod sentinels;
mod server;
mod survey;
mod url;

pub use connect::{DialError, check, dial, dial_with_address};
pub use http_fetch::url::UrlError;
pub use majority::Majority;
pub use reason::server_message;
pub use redundancy::{Member, Redundancy};
pub use sentinels::{Sentinels, Standing};
pub use server::Server;
pub use survey::RequiredSetting;
pub use url::RedisUrl;
