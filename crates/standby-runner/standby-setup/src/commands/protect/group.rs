//! The interface to a group that runs. The runner's command line has the real one, and the simulation has its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use service_needs::{Errand, FileCopy};
use standby::{Amendments, Supply};

/// A group's record and its runners, as a command reaches them. Every call blocks.
#[expect(
    clippy::missing_errors_doc,
    reason = "each fails if the store or that machine does not respond, or refuses"
)]
pub trait RunningGroup {
    /// Fails if the group has no primary.
    fn machines(&mut self) -> anyhow::Result<Machines>;

    /// Those that the runners apply.
    fn amendments(&mut self) -> anyhow::Result<Amendments>;

    /// Returns when the runners have accepted the change.
    fn amend(&mut self, change: &dyn Fn(&mut Amendments)) -> anyhow::Result<()>;

    /// Fails unless this machine could protect these, given that they take so much room.
    fn examine(&mut self, machine: &str, wanted: &Amendments, bytes: u64) -> anyhow::Result<Examination>;

    /// The directories of the group, once the primary has finished adding or releasing any, and the standbys have that.
    fn mirrored(&mut self) -> anyhow::Result<Vec<PathBuf>>;

    /// Has the primary copy a directory of its own into the mirror. The record must name it.
    fn adopt(&mut self, primary: &str, directory: &Path) -> anyhow::Result<()>;

    /// Has the primary move a directory out of the mirror, into its own. The record must permit that. Returns
    /// where the files are now that the primary had there before, if it had any.
    fn release(&mut self, primary: &str, directory: &Path) -> anyhow::Result<Option<PathBuf>>;

    /// The steps by which a machine would get the accounts among these. Fails if it could not. It changes nothing.
    fn plan_supplies(&mut self, machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>>;

    /// Has a machine take these, which the record must name. Returns what the operator should know.
    fn supply(&mut self, machine: &str, supplies: &BTreeSet<Supply>) -> anyhow::Result<Vec<String>>;

    /// Has a machine run an errand, which the record must permit.
    fn run_errand(&mut self, machine: &str, errand: &Errand) -> anyhow::Result<()>;
    /// Has a machine take another's version of a file, and returns where it keeps its own. It puts that back unless
    /// [`Self::keep_lent_files`] follows, also if this process is killed.
    fn lend_file(&mut self, machine: &str, file: &Path, copy: &FileCopy) -> anyhow::Result<Option<PathBuf>>;

    /// Lets the machines keep the files that they have got.
    fn keep_lent_files(&mut self) -> anyhow::Result<()>;

    /// Has them put their own back.
    fn return_lent_files(&mut self);

    /// Has a machine whose runner no longer has this unit remove its drop-in, and perhaps start it.
    fn give_unit_back(&mut self, machine: &str, unit: &str, starts: bool) -> anyhow::Result<()>;

    /// Waits while runners restart, and until the service is back. With `must_work`, it is an error if that fails, or a
    /// runner cannot start with the amendments.
    fn until_applied(&mut self, must_work: bool) -> anyhow::Result<()>;
}

/// The addresses of a group's runners at one moment.
#[derive(Debug)]
pub struct Machines {
    /// The one that leads.
    pub primary: String,
    /// The others that respond.
    pub standbys: Vec<String>,
    /// Those that do not.
    pub absent: Vec<String>,
    /// The service takes clients, or is paused, and each runner has its ports and units.
    pub service_works: bool,
}

impl Machines {
    /// # Errors
    /// Unless this is the address of one that responds.
    pub fn check_has(&self, address: &str) -> anyhow::Result<()> {
        let addresses: Vec<&str> = self.standbys.iter().chain([&self.primary]).map(String::as_str).collect();
        ensure!(
            addresses.contains(&address),
            "no runner of the group responds at {address}: name one of {}",
            addresses.join(", ")
        );
        Ok(())
    }
}

/// What a machine says to a wish of `protect`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Examination {
    /// From the primary: the wish as it is to be recorded, with real paths and the addresses of the ports, and without
    /// the directories that are mirrored already.
    pub resolved: Amendments,
    /// From the primary: the size of the directories.
    pub bytes: u64,
    /// The directories and files to which the service has written on this machine.
    pub written: Vec<PathBuf>,
    /// The units that run on this machine.
    #[serde(default)]
    pub running_units: Vec<String>,
    /// From a standby: how its own version of each directory differs from the primary's.
    #[serde(default)]
    pub own_files: Vec<OwnFiles>,
}

/// Some of the files that a standby has in a directory, and that the primary's version would cover.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct OwnFiles {
    /// The directory that is to be mirrored.
    pub directory: PathBuf,
    /// The primary has no file at these paths.
    pub only_here: Vec<PathBuf>,
    /// The primary has another content at these, or they are too large to tell.
    pub differing: Vec<PathBuf>,
}
