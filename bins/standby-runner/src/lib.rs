//! standby-runner: runs one copy of any service, and keeps its files on several machines.
//!
//! The crate `standby` decides who leads, `mirror` handles the files, and `service-needs` knows what else the service
//! uses. This one connects them to the store, the other machines, the service and its clients.
//!
//! | module | what it does |
//! | --- | --- |
//! | [`settings`], `config` | the table of settings; the typed, validated configuration |
//! | `layout`, `port` | the service's directories and ports |
//! | [`app`] | chooses the subcommand |
//! | `run` | the daemon |
//! | [`installer`], `own_program` | passes `setup`, `join` and their like to the crate `standby-setup`; what that needs of this one |
//! | [`backup`] | connects the crate `standby-backup` to the primary and to the command line |
//! | `commands` | all other subcommands |
//! | `copy`, `store` | the state directory; the group's record |
//! | [`protocol`], `peer` | what machines say to each other; how it travels |
//! | [`mount_watchdog`], [`stage`] | helper processes: one lets a killed runner end, and one adds a directory to the mirror |
//! | `replica` | the receiving end of a mirror, for a standby |

#![forbid(unsafe_code)]

pub mod app;
pub mod backup;
mod commands;
mod config;
mod copy;
mod dismissed;
mod group_file;
mod helper;
pub mod installer;
pub mod join_token;
mod last_record;
mod layout;
mod lookout;
mod marks_file;
mod mount_name;
pub mod mount_watchdog;
mod own_program;
mod peer;
mod port;
mod privacy;
pub mod protocol;
mod reached;
mod replica;
mod reserve;
mod run;
pub mod seal;
mod service_details;
pub mod settings;
mod setup;
pub mod stage;
mod stop_grace;
mod store;
