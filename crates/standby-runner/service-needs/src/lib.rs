//! What a service needs of a machine besides its mirrored files, and whether each machine has that.
//!
//! Each runner tells a [`Recorder`] what it sees the service [use](Use), and reports the [`Needs`] that follow.
//! `status` joins those to one [`Question`], each machine answers with an [`Inventory`], and [`Group::flaws`] compares
//! the answers. A [`Flaw`] has the [remedies](Remedy) that `protect` carries out.
//!
//! | module | what it does |
//! | --- | --- |
//! | `kinds` | one module for each kind of need: how it is noticed, looked up and compared |
//! | `recorder`, `uses`, `installed_files` | keeps what the service has used; what it can be seen to do; which package has a file |
//! | `coverage` | what is mirrored, and what else the owner has settled |
//! | [`gaps`], `hazards` | what one machine can tell by itself is not protected; what no runner can protect |
//! | [`images`], `owners` | what keeps a standby from starting the service, as a switchover has to know at once |
//! | [`bare`] | a standby's own version of the mirrored directories |
//! | `jobs` | the units and cron jobs of this machine that are no part of the service |
//! | `flaw`, `finding` | the results |
//! | `machine` | reads and changes this machine's accounts and files |

#![forbid(unsafe_code)]

pub mod bare;
mod coverage;
mod finding;
mod flaw;
pub mod gaps;
mod hazards;
pub mod images;
mod installed_files;
mod jobs;
mod kinds;
mod machine;
mod owners;
mod recorder;
mod uses;

pub use coverage::{BlindSpot, Coverage, Declared, PRIVATE_MOUNTS, Subject, private_mount, without_dots};
pub use finding::{Concern, Errand, FileCopy, Finding, Remedy};
pub use flaw::Flaw;
pub use hazards::{Hazard, Overrides};
pub use jobs::{Visitor, cron, guard, guard_job};
pub use kinds::{Group, HOSTS, Inventory, Member, Needs, Question, Stocktaker, Touched};
pub use machine::accounts::{Account, AccountKind, DYNAMIC_IDS, Profile, ids_of_process};
pub use machine::container_files::ContainerFiles;
pub use machine::fingerprints::{FINGERPRINTED_BYTES, Fingerprint, Fingerprints};
pub use machine::passwords::{Password, SHADOW};
pub use machine::single_file::{self, EmptyDirectory, LARGEST_SINGLE_FILE, REPLACED_FILES, SingleFile};
pub use machine::tmpfiles::BootDirectory;
pub use machine::{is_local, mentions, regular_file, trees};
pub use owners::Owners;
pub use recorder::{Circumstances, Recorder};
pub use uses::{Daemon, Use};
