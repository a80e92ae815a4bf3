//! Puts an installed service under standby-runner on several machines, and takes it out again.
//!
//! It writes what an operator would write by hand, and then calls the runner's own commands. Every step first looks
//! at what is there, so a command that was interrupted can be run again. **Data is deleted only by a run that has
//! seen another copy of it. Otherwise it is kept aside.** `docs/design/setup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `commands` | `setup`, `join`, `leave`, `recover`, `protect` and the others, with their steps |
//! | `survey` | what a running service uses |
//! | `offer` | what a machine that joins gets from the one that invites it, and how it asks |
//! | `fit` | whether a machine can take a group, and what would change on it |
//! | `data` | the only places that move or delete data |
//! | `settings`, `group_files` | a group's settings; its files, units and store on one machine |
//! | `backup` | what a backup keeps of the service, besides its files |
//! | `installed` | what the runner's commands ask of the installer |
//! | `host` | the interfaces to a machine and its operator |
//! | `linux`, `simulation` | a real machine; simulated ones, for the tests |

#![forbid(unsafe_code)]

mod backup;
mod commands;
mod data;
mod fit;
mod group_files;
mod host;
mod installed;
mod linux;
mod offer;
#[cfg(test)]
mod planted_links;
mod settings;
#[cfg(test)]
mod simulation;
mod survey;

pub use backup::kept::Locate;
pub use backup::stored_description::open_description;
pub use commands::backup_machine::{join_as_backup, leave_as_backup};
pub use commands::dismiss::dismiss;
pub use commands::from_backup::{Backup, setup_from};
pub use commands::invite::{invite, print_token, revoke_token};
pub use commands::join::{JoinOptions, join};
pub use commands::leave::leave;
pub use commands::protect::{
    Examination, Machines, OwnFiles, RunningGroup, Wish, copy_out_of_mirror, protect, settle, unprotect,
};
pub use commands::recover::recover;
pub use commands::setup::{SetupOptions, check_platform, setup};
pub use fit::reachability::Reachability;
pub use group_files::units::store_unit_of;
pub use host::terminal::{ask, byte_bar, byte_counter, spinner};
pub use host::{CopyState, Host, Runner};
pub use indicatif::{HumanBytes, ProgressBar};
pub use installed::InstalledGroup;
pub use linux::{
    AccountChanges, backups_on_this_machine, follow_state_dir, groups_on_this_machine, this_machine,
};
pub use offer::token::is_token;
pub use settings::Choices;
