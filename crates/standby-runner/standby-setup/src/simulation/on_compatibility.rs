//! Every simulated machine fits the service.

use std::path::Path;

use anyhow::bail;
use managed_service::ImagePlan;
use service_needs::SingleFile;

use super::trial::Process;
use crate::offer::compatibility::{Candidate, Comparison, Compatibility};
use crate::offer::requirements::Requirements;
use crate::settings::Settings;

impl Compatibility for Process {
    fn requirements(&self, _settings: &Settings, _top: &Path) -> anyhow::Result<Requirements> {
        Ok(Requirements::default())
    }

    fn file(&self, _settings: &Settings, index: usize) -> anyhow::Result<SingleFile> {
        bail!("no file {index} was offered")
    }

    fn compare(&self, _candidate: &Candidate<'_>) -> anyhow::Result<Comparison> {
        Ok(Comparison::default())
    }

    fn adapt(
        &self,
        _candidate: &Candidate<'_>,
        _fetch: &dyn Fn(usize) -> anyhow::Result<SingleFile>,
    ) -> anyhow::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn plan_images(&self, _: &mut Requirements, _: &[&str], _: bool) -> anyhow::Result<ImagePlan> {
        Ok(ImagePlan::default())
    }

    fn load_image(&self, file: &Path) -> anyhow::Result<()> {
        bail!("no image was planned, such as {}", file.display())
    }

    fn taken_port(&self, _settings: &Settings) -> anyhow::Result<Option<u16>> {
        Ok(None)
    }
}
