//! Every simulated machine fits the service.

use std::net::IpAddr;
use std::path::Path;

use super::trial::Process;
use crate::fitting::Fitting;
use crate::requirements::Requirements;
use crate::settings::Settings;

impl Fitting for Process {
    fn requirements(&self, _settings: &Settings, _top: &Path) -> anyhow::Result<Requirements> {
        Ok(Requirements::default())
    }

    fn compare(
        &self,
        _settings: &Settings,
        _wanted: &Requirements,
        _inviter: IpAddr,
    ) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn taken_port(&self, _settings: &Settings) -> anyhow::Result<Option<u16>> {
        Ok(None)
    }
}
