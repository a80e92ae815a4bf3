//! reception-agent: service discovery for programs in any language.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`], [`config`], [`checks`] | the settings table; the typed, validated configuration |
//! | [`store`], [`data_dir`] | choose the store and the data directory |
//! | [`app`] | the subcommands |
//! | [`query`], [`watch`], [`output`] | `list`, `services`, `leader` and `watch`; their output formats |
//! | [`render_now`] | `render --dry-run` and `render --once` |
//! | [`register`], [`elect`], [`child`], [`shutdown`] | `register` and `elect`, which may run a command |
//! | [`id_file`] | keeps the id of an instance in a file |
//! | [`term_times`] | deadlines for stopping a leader's command |
//! | [`serve`] | the per-host agent and its HTTP API |
//! | [`outage_log`] | logs a persistent failure at growing intervals |
//! | [`service_views`] | the latest known instances of services |
//! | [`last_good_list`] | keeps the last good list of a service while the latest one is in doubt |
//! | [`unknown_service`] | reports services that are not registered, with similar names |
//! | [`tags`] | tags in settings and messages |
//! | [`timer`] | sleeps until an optional deadline |
//! | [`task_set`] | runs one task for each entry of the configuration |
//! | [`render`] | `[[render]]`: files with lists of services |
//! | [`spawn`] | `[[spawn]]`: the nodes of a spawn-proxy |

#![forbid(unsafe_code)]

pub mod app;
pub mod checks;
pub mod child;
pub mod config;
pub mod data_dir;
pub mod elect;
pub mod id_file;
pub mod last_good_list;
pub mod outage_log;
pub mod output;
pub mod query;
pub mod register;
pub mod render;
pub mod render_now;
pub mod serve;
pub mod service_views;
pub mod settings;
pub mod shutdown;
pub mod spawn;
pub mod store;
pub mod tags;
pub mod task_set;
pub mod term_times;
pub mod timer;
pub mod unknown_service;
pub mod watch;
