//! Puts an installed service under standby-runner on several machines, and takes it out again.
//!
//! It writes what an operator would write by hand, and then calls the runner's own commands. The daemon knows nothing
//! of it. Every step first looks at what is there, so a command that was interrupted can be run again.
//! `docs/design/setup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `setup`, `join`, `leave` | the commands |
//! | `invite`, `token`, `protocol` | lets the holder of a token in |
//! | `switch`, `restore` | moves the data under the runner; moves it back |
//! | `survey`, `requirements`, `accounts` | what the service uses; whether another machine has that |
//! | `home`, `settings`, `units` | a group's files on one machine |
//! | `store`, `certificates` | its etcd |
//! | `runner`, `terminal` | the runner's commands; the operator |

#![forbid(unsafe_code)]

mod accounts;
mod aside;
mod certificates;
mod disk;
mod home;
mod invite;
mod join;
mod leave;
mod linux;
mod protocol;
mod requirements;
mod restore;
mod runner;
mod settings;
mod setup;
mod store;
mod survey;
mod switch;
mod terminal;
mod token;
mod units;

pub use home::{awaits_machines, groups_on_this_machine};
pub use indicatif::{HumanBytes, ProgressBar};
pub use invite::{invite, print_token};
pub use join::{JoinOptions, join};
pub use leave::leave;
pub use linux::MOUNT_PREFIX;
pub use requirements::size_of;
pub use setup::{SetupOptions, setup};
pub use terminal::{byte_bar, byte_counter, spinner};
