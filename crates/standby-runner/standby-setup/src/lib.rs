//! Puts an installed service under standby-runner on several machines, and takes it out again.
//!
//! It writes what an operator would write by hand, and then calls the runner's own commands. Every step first looks
//! at what is there, so a command that was interrupted can be run again. **Data is deleted only by a run that has
//! seen another copy of it. Otherwise it is kept aside.** `docs/design/setup.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `setup`, `plan`, `switch` | begins a group; says what it will cover; moves the data under the runner |
//! | `first_start`, `put_back` | checks that the service works there; otherwise gives the plain one back |
//! | `join`, `earlier`, `arrival` | adds a machine; ends its earlier membership; waits until it has the data |
//! | `backup_machine`, `description` | adds and removes a backup; what that keeps of the service |
//! | `from_backup`, `kept` | runs the service from a backup; gets its single files and images from there |
//! | `reachability`, `access` | floating addresses, and the command for a takeover; whom the firewall admits |
//! | `invite`, `inviter`, `token`, `protocol` | lets the holder of a token in |
//! | `leave`, `departure`, `restore` | takes a machine out; decides whether it may go; moves the data back |
//! | `recover`, `dismiss` | goes on with one machine; stops the ones that were left behind |
//! | `protect` | adds a directory, a file, a port or a unit to a running group, or takes it out; settles all findings |
//! | `state_dir`, `aside` | the only places that delete data, or move it out of the way |
//! | `survey`, `requirements`, `accounts`, `place`, `comparison` | what the service uses; whether a machine has that |
//! | `container_files` | what a container has written outside its volumes |
//! | `single_file`, `offered_files` | copies a file that cannot be mirrored; those that `join` copies |
//! | `phase` | how far these commands have come on this machine |
//! | `group_files`, `settings`, `amended`, `units` | a group's files on one machine |
//! | `store`, `certificates` | its etcd |
//! | `runner`, `installed` | what it asks of the runner's commands; what they ask of it |
//! | `host`, `disk`, `compatibility` | the interfaces to a machine |
//! | `linux`, `terminal`, `simulation` | a real machine and its operator; simulated ones, for the tests |

#![forbid(unsafe_code)]

mod access;
mod accounts;
mod amended;
mod arrival;
mod aside;
mod backup_machine;
mod certificates;
mod comparison;
mod compatibility;
mod container_files;
mod departure;
mod description;
mod disk;
mod dismiss;
mod earlier;
mod first_start;
mod from_backup;
mod group_files;
mod hazards;
mod host;
mod installed;
mod invite;
mod inviter;
mod join;
mod kept;
mod leave;
mod linux;
mod offered_files;
mod phase;
mod place;
mod plan;
#[cfg(test)]
mod planted_links;
mod protect;
mod protocol;
mod put_back;
mod reachability;
mod recover;
mod regular_file;
mod requirements;
mod restore;
mod runner;
mod settings;
mod setup;
#[cfg(test)]
mod simulation;
mod single_file;
mod state_dir;
mod store;
mod stored_description;
mod survey;
mod switch;
mod terminal;
mod token;
mod units;

pub use accounts::{Account, Kind as AccountKind};
pub use backup_machine::{join_as_backup, leave_as_backup};
pub use container_files::ContainerFiles;
pub use dismiss::dismiss;
pub use from_backup::{Backup, setup_from};
pub use hazards::{Hazard, Overrides};
pub use host::{CopyState, Host, Runner};
pub use indicatif::{HumanBytes, ProgressBar};
pub use installed::InstalledGroup;
pub use invite::{invite, print_token, revoke_token};
pub use join::{JoinOptions, join};
pub use kept::Locate;
pub use leave::leave;
pub use linux::{
    AccountChanges, MOUNT_PREFIX, backups_on_this_machine, groups_on_this_machine, this_machine,
};
pub use protect::{
    Examination, FileCopy, Machines, OwnFiles, Remedy, RunningGroup, Wish, copy_out_of_mirror, protect,
    settle, unprotect,
};
pub use reachability::Reachability;
pub use recover::recover;
pub use requirements::{ids_of_process, size_of};
pub use settings::Choices;
pub use setup::{SetupOptions, check_platform, setup};
pub use single_file::{EmptyDirectory, LARGEST_SINGLE_FILE, REPLACED_FILES, SingleFile};
pub use stored_description::open_description;
pub use terminal::{ask, byte_bar, byte_counter, spinner};
pub use token::is_token;
