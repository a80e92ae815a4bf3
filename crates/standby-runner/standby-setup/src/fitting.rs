//! The interface by which `join` finds out whether a machine fits the service.

use std::net::IpAddr;
use std::path::Path;

use crate::requirements::Requirements;
use crate::settings::Settings;

pub(crate) trait Fitting: Send + Sync {
    /// `top` is the directory below which this machine has the service's data.
    fn requirements(&self, settings: &Settings, top: &Path) -> anyhow::Result<Requirements>;

    /// Fails if this machine could not run the service. Otherwise it returns the differences that may be intended.
    fn compare(
        &self,
        settings: &Settings,
        wanted: &Requirements,
        inviter: IpAddr,
    ) -> anyhow::Result<Vec<String>>;

    /// One of the service's ports at which something listens, although the service is stopped.
    fn taken_port(&self, settings: &Settings) -> anyhow::Result<Option<u16>>;
}
