//! gone-runner: runs a command on exactly one host, and delivers messages to it wherever it runs.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`], [`config`] | the table of settings; the typed, validated configuration |
//! | [`app`] | the subcommands |
//! | [`run`] | `run`: the lease, the child under its guard, health checks, messages, API |
//! | [`schedule`] | the times of `run --schedule`, and which of them have had their run |
//! | [`once`] | `once`: the same, for jobs that every host starts at the same time |
//! | [`last_success`], [`last_exit`], [`ending`], [`note`] | when such a job last succeeded, how its last run ended; how both are stored |
//! | [`fencing`] | keeps a job within the runner's reach |
//! | [`send`] | `send` |
//! | [`job`], [`last_run`] | what the store tells of a job |
//! | [`host`] | the names and addresses of a host |
//! | [`status`], [`list`], [`step_down`], [`keygen`] | the subcommands of those names |

pub mod app;
pub mod config;
pub mod ending;
pub mod fencing;
pub mod host;
pub mod job;
pub mod keygen;
pub mod last_exit;
pub mod last_run;
pub mod last_success;
pub mod list;
pub mod note;
pub mod once;
mod preflight;
pub mod run;
pub mod schedule;
pub mod send;
pub mod settings;
pub mod status;
pub mod step_down;
