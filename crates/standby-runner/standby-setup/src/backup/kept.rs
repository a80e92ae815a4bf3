//! The single files and the images that `setup --from` takes from a backup.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail};
use managed_service::ImagePlan;
use service_needs::SingleFile;
use service_needs::single_file::Content;
use standby_backup::{Description, Kind};

use crate::backup::description::InstallerPart;
use crate::host::Host;

/// Returns the file with the content that has this key, after it has verified that. An error says how it is damaged.
pub type Locate<'a> = &'a dyn Fn(&str) -> anyhow::Result<PathBuf>;

pub(crate) struct Kept<'a> {
    pub(crate) description: &'a Description,
    pub(crate) locate: Locate<'a>,
}

impl Kept<'_> {
    /// Fails if a single file is damaged, before anything has changed. With `may_miss`, such files are taken out of the
    /// requirements instead, and returned.
    pub(crate) fn check_files(
        &self,
        part: &mut InstallerPart,
        may_miss: bool,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let mut missing = Vec::new();
        for (path, key) in self.description.regular_files() {
            match self.content(key) {
                Ok(_) => {}
                Err(_) if may_miss => missing.push(path.clone()),
                Err(how) => bail!(
                    "the backup's {} is damaged ({how}): choose another time with --at, or add --partial to go on without it",
                    path.display()
                ),
            }
        }

        part.requirements.files.retain(|offered| !missing.contains(&offered.summary.path));
        Ok(missing)
    }

    /// The one that has this number in the requirements.
    pub(crate) fn file(&self, part: &InstallerPart, index: usize) -> anyhow::Result<SingleFile> {
        let lacking = "the backup lacks a file of the service";
        let offered =
            part.requirements.files.iter().find(|offered| offered.index == index).context(lacking)?;
        let listed = self.description.single_files.iter().find(|listed| listed.path == offered.summary.path);
        let content = match &listed.context(lacking)?.kind {
            Kind::File { sha256 } => Content::of(&self.content(sha256)?),
            Kind::Link(target) => Content::Link(target.clone()),
            Kind::Directory => return Err(anyhow!(lacking)),
        };
        Ok(offered.summary.with_content(content))
    }

    /// Of a single file.
    fn content(&self, key: &str) -> anyhow::Result<Vec<u8>> {
        match self.description.inline.get(key) {
            Some(content) => Ok(content.clone()),
            None => Ok(std::fs::read((self.locate)(key)?)?),
        }
    }

    /// An image that is damaged in the backup counts as one that it lacks.
    pub(crate) fn plan_images(
        &self,
        host: &Host,
        part: &mut InstallerPart,
        accepts_others: bool,
    ) -> anyhow::Result<ImagePlan> {
        let sound = self.description.images.iter().filter(|image| (self.locate)(&image.key()).is_ok());
        let names: Vec<&str> = sound.map(|image| image.name.as_str()).collect();
        host.compatibility.plan_images(&mut part.requirements, &names, accepts_others)
    }

    pub(crate) fn load_images(&self, host: &Host, plan: &ImagePlan) -> anyhow::Result<()> {
        let mut images = self.description.images.iter().filter(|image| plan.loaded.contains(&image.name));
        images.try_for_each(|image| host.compatibility.load_image(&(self.locate)(&image.key())?))
    }
}
