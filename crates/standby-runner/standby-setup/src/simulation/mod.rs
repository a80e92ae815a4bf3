//! Runs the installer's commands on simulated machines, with a mishap at every step.
//!
//! A step is a call that changes a machine, or one file of a copy or a deletion. A client writes after each. It checks
//! that the service runs only once and has every acknowledged write. After a mishap, the operator repeats the command.
//!
//! | module | what it has |
//! | --- | --- |
//! | `files` | the file systems of a machine, with what they have synced |
//! | `world` | the machines, and what systemd, etcd and the runners do on their own |
//! | `client` | the writes after each step, and the checks of the data |
//! | `trial` | one run: its mishap, and the calls that the installer makes |
//! | `on_disk`, `on_compatibility`, `on_group`, `on_machine`, `on_runner`, `on_store` | the installer's interfaces |
//! | `lab` | the operator |
//! | `stories`, `one_server`, `protecting`, `upgrade` | the tests |

mod client;
mod files;
mod lab;
mod on_compatibility;
mod on_disk;
mod on_group;
mod on_machine;
mod on_runner;
mod on_store;
mod one_server;
mod protecting;
mod stories;
mod trial;
mod upgrade;
mod world;
