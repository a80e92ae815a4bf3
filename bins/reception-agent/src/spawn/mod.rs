//! `[[spawn]]`: keeps the nodes of a spawn-proxy in sync with the instances of a service.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`] | parses the tables into [`SpawnSpec`] |
//! | [`plan`] | what to change; pure |
//! | [`api`] | the proxy's API |
//! | [`clock`] | the monotonic clock for plans |
//! | [`owned_nodes`] | persists which nodes this agent added |
//! | [`run`](mod@run) | the task that reconciles one service at one proxy |
//! | [`metrics`] | counters and gauges |

pub mod api;
pub mod clock;
pub mod metrics;
pub mod owned_nodes;
pub mod plan;
pub mod run;
pub mod settings;

use std::path::PathBuf;

use http_fetch::Tls;

use crate::last_good_list;

pub use metrics::Counters;
pub use owned_nodes::check_format;
pub use run::run;
pub use settings::{check, specs};

/// One `[[spawn]]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpawnSpec {
    /// The service whose instances become nodes.
    pub service: String,
    /// Only those that have all of these tags.
    pub tags: Vec<reception::Tag>,
    /// The proxy's API: `http://H:P` or `https://H:P`, without a trailing slash.
    pub api: String,
    /// The file with the API's token.
    pub token_file: Option<PathBuf>,
    /// TLS settings; `None` for plain HTTP.
    pub tls: Option<Tls>,
    /// How to treat nodes whose instance has left.
    pub on_leave: plan::OnLeave,
    /// When an empty or shorter list replaces the last good one.
    pub held: last_good_list::Rule,
}
