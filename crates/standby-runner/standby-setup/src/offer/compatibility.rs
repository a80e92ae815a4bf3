//! The interface by which `join` finds out whether a machine fits the service, and makes it fit.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use managed_service::ImagePlan;
use service_needs::SingleFile;

use crate::offer::requirements::Requirements;
use crate::settings::Settings;

pub(crate) trait Compatibility: Send + Sync {
    /// `top` is the directory below which this machine has the service's data.
    fn requirements(&self, settings: &Settings, top: &Path) -> anyhow::Result<Requirements>;

    /// The file that has this number in the requirements.
    fn file(&self, settings: &Settings, index: usize) -> anyhow::Result<SingleFile>;

    /// Fails if [`Self::adapt`] could not make this machine run the service. It changes nothing.
    fn compare(&self, candidate: &Candidate<'_>) -> anyhow::Result<Comparison>;

    /// Makes the changes that [`Self::compare`] has named, and returns what the operator should know of them. `fetch`
    /// gets a file by its number. It can be interrupted and repeated.
    fn adapt(
        &self,
        candidate: &Candidate<'_>,
        fetch: &dyn Fn(usize) -> anyhow::Result<SingleFile>,
    ) -> anyhow::Result<Vec<String>>;

    /// Decides how this machine gets the images, and takes them out of the requirements. A backup has those that are
    /// `kept`. It changes nothing on this machine.
    fn plan_images(
        &self,
        wanted: &mut Requirements,
        kept: &[&str],
        accepts_others: bool,
    ) -> anyhow::Result<ImagePlan>;

    /// The file is one of `docker save`.
    fn load_image(&self, file: &Path) -> anyhow::Result<()>;

    /// One of the service's ports at which something listens, although the service is stopped.
    fn taken_port(&self, settings: &Settings) -> anyhow::Result<Option<u16>>;
}

/// A machine that is about to join.
pub(crate) struct Candidate<'a> {
    pub(crate) settings: &'a Settings,
    /// The settings of the other groups that it is in.
    pub(crate) other_groups: Vec<Settings>,
    pub(crate) wanted: &'a Requirements,
    pub(crate) inviter: IpAddr,
}

/// How a machine differs from the inviting one.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The files that will be copied.
    pub(crate) files: Vec<PathBuf>,
    /// The directories that are in the way of those.
    pub(crate) renamed: Vec<PathBuf>,
    /// The changes of users and groups.
    pub(crate) accounts: Vec<String>,
    /// The directories that those changes leave alone, since a container has them mounted.
    pub(crate) kept_for_containers: Vec<PathBuf>,
    /// The units that pause for those.
    pub(crate) restarted_units: Vec<String>,
    /// What will be created for Docker.
    pub(crate) additions: Vec<String>,
    /// What stays different, and may be intended.
    pub(crate) differences: Vec<String>,
}
