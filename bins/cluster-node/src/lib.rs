//! cluster-node: membership, quorum, and authenticated messages between named nodes.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`], [`config`] | the table of settings; the typed, validated configuration |
//! | [`tunables`] | the settings that can change at run time, by flag name |
//! | [`members`] | the members of the cluster, and the file that stores them |
//! | [`data_dir`] | where the members are stored |
//! | [`custody`] | follows each message until a reader has it |
//! | [`app`] | the subcommands; [`keygen`], [`doctor`], [`print_members`] and [`print_replies`] are the small ones |
//! | [`client`] | how the last two ask the running node |
//! | [`run`] | the daemon: start, reload, shutdown |
//! | [`runtime_config`] | settings and peers that the API and reloads change |
//! | [`event`], [`ring`] | the external form of events; the ring buffer for replay |
//! | [`dispatcher`] | takes the cluster's events, keeps them for replay, passes them on to applications |
//! | [`on_change`], [`hook`] | runs a command when members or quorum change |
//! | [`query`] | requests to many members, and their replies |
//! | [`status`] | the cluster's status, as JSON and for Prometheus |
//! | [`api`] | the HTTP API: access control, responses, event streams |
//! | [`apps`] | applications that connect by ZeroMQ |

#![forbid(unsafe_code)]

pub mod api;
pub mod app;
pub mod apps;
pub mod client;
pub mod config;
pub mod custody;
pub mod data_dir;
pub mod dispatcher;
pub mod doctor;
pub mod event;
pub mod hook;
pub mod keygen;
pub mod members;
pub mod on_change;
pub mod print_members;
pub mod print_replies;
pub mod query;
pub mod ring;
pub mod run;
pub mod runtime_config;
pub mod settings;
pub mod status;
pub mod tunables;
