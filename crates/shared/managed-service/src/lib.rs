//! Runs a service as it is installed: as systemd units, or in containers.
//!
//! systemd and Docker start a service's processes themselves, out of a guard's reach. So the runner owns a **slice**,
//! a cgroup that they put those processes into, and a **permit**, a file without which they cannot start them. The
//! guard's [fence](supervise::Fence) removes the permit and kills the slice. The guard's child is a **driver**: this
//! program, started again, which asks the manager to start the service, watches it, and stops it at SIGTERM.
//!
//! A runner first makes a [`Plan`], which changes nothing on the machine, and then [installs](Plan::install) it.
//! `docs/design/installed.md` has the reasons.
//!
//! | module | what it does |
//! | --- | --- |
//! | `plan`, `options`, `managed`, `findings` | chooses how a service is fenced; keeps it ready to start, and inspects it |
//! | `recognise`, `scripts` | finds `docker` and `systemctl` in a command, and in its scripts |
//! | `slice`, `requirements` | the slice and its permit; what they need of the machine |
//! | `aftermath` | stops a service without a slice after its runner was killed |
//! | `proof` | proves that a service is dead after its runner and guard were killed |
//! | `description`, `open_files`, [`sockets`], [`places`] | what a service uses, and which of it is data |
//! | [`caches`], [`pattern`] | what needs no decision of its owner; what the owner has accepted |
//! | `driver`, `report` | the guard's child, and what it tells the runner |
//! | `manager`, `systemd`, `compose`, `docker`, `engine`, `tool` | the managers, through their command lines |
//! | [`dpkg`] | the installed packages, and whether they are being upgraded |
//! | `sync` | puts what they have written on disk |

#![forbid(unsafe_code)]

mod aftermath;
pub mod caches;
mod compose;
mod description;
mod docker;
pub mod dpkg;
mod driver;
mod engine;
mod findings;
mod image_file;
mod managed;
mod manager;
mod open_files;
mod options;
pub mod pattern;
pub mod places;
mod plan;
mod proof;
mod recognise;
mod report;
mod requirements;
mod scripts;
mod slice;
pub mod sockets;
mod sync;
mod systemd;
mod tool;

pub use compose::{ComposeProject, EngineNeeds, ImagePlan};
pub use description::{Description, OtherService, arguments_of, pids_in_cgroup};
pub use driver::LOOK_NOW;
pub use findings::Findings;
pub use image_file::{load_image, replace_image, save_image};
pub use managed::{Inspector, Launch, Managed};
pub use open_files::OpenFiles;
pub use options::Options;
pub use plan::{Plan, Service, job_hides_container, job_launch};
pub use proof::Proof;
pub use recognise::{simple_commands, starts_container};
pub use report::{Activity, ContainerPort, PublishedPort, Report, Requests, Started};
pub use scripts::commands_behind;
pub use sync::sync_file_system;
pub use tool::Tool;

/// The [owner](Options::owner) of standby-runner's slices.
pub const STANDBY: &str = "standby";

/// The argument with which a runner's unit calls the program after the runner has ended.
pub const CLOSE_FENCES: &str = "close-fences";

/// Call it in `main`, after [`supervise::enter`]. It never returns in a process that was started as a driver, or to
/// close the fences of runners that have died.
pub fn enter() {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    match &arguments[..] {
        [role, task] if role == driver::ROLE => std::process::exit(driver::run(task)),
        [role] if role == CLOSE_FENCES => {
            slice::close_abandoned();
            aftermath::run_recorded();
            std::process::exit(0);
        }
        _ => {}
    }
}
