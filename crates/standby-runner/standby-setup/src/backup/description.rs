//! What a backup keeps beside the service's files: all that `join` would get from the inviting machine, but no secret
//! of the group.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use safe_path::Entry;
use serde::{Deserialize, Serialize};
use service_needs::single_file;
use standby_backup::{Content, Description, Image};

use crate::data::state_dir::StateDir;
use crate::group_files::GroupFiles;
use crate::offer::offered_files;
use crate::offer::requirements::Requirements;
use crate::settings::Settings;

/// They change with the packages and the accounts.
const LISTS_OF_MACHINE: [&str; 3] = ["/var/lib/dpkg/status", "/etc/passwd", "/etc/group"];

/// The installer's part of a [`Description`]. It is stored, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(crate) struct InstallerPart {
    /// The primary's settings file.
    pub(crate) settings: String,
    pub(crate) requirements: Requirements,
    /// The addresses of the group's runners.
    pub(crate) machines: Vec<String>,
}

impl InstallerPart {
    fn of(group_files: &GroupFiles, settings: &Settings, machines: Vec<String>) -> anyhow::Result<Self> {
        let requirements = group_files
            .host
            .compatibility
            .requirements(settings, &StateDir::of(&group_files.host, settings).data())?;
        Ok(Self { settings: settings.text().to_owned(), requirements, machines })
    }

    pub(crate) fn within(description: &Description) -> anyhow::Result<Self> {
        serde_json::from_str(&description.installer)
            .context("cannot read how the backup's service runs: use a newer version")
    }
}

pub(crate) fn describe(
    group_files: &GroupFiles,
    settings: &Settings,
    machines: Vec<String>,
) -> anyhow::Result<Description> {
    let versions_before = version_of(settings.equal_files());
    let part = InstallerPart::of(group_files, settings, machines)?;

    let mut listed = Vec::new();
    for offered in &part.requirements.files {
        listed.extend(single_file::list_for_backup(&offered.summary.path)?);
    }
    ensure!(version_of(settings.equal_files()) == versions_before, "a file of the service has just changed");

    let own_images = part.requirements.engine.iter().flat_map(|needs| needs.own_images());
    let image = |(name, fingerprint): (&str, &str)| Image {
        name: name.to_owned(),
        fingerprint: fingerprint.to_owned(),
    };
    Ok(Description {
        installer: serde_json::to_string(&part)?,
        single_files: each_path_once(listed),
        directories: settings.directories().to_vec(),
        images: own_images.map(image).collect(),
        ..Description::default()
    })
}

/// In the order of the paths. A link that leads to another file's directory stays a link.
pub(crate) fn each_path_once(mut listed: Vec<standby_backup::SingleFile>) -> Vec<standby_backup::SingleFile> {
    listed.sort_by_key(|file| (file.path.clone(), file.kind == standby_backup::Kind::Directory));
    listed.dedup_by(|later, earlier| later.path == earlier.path);
    listed
}

/// Differs after any change of the files from which a description is made. It reads none of them.
pub(crate) fn version_of_sources(group_files: &GroupFiles, settings: &Settings) -> u64 {
    let lists = LISTS_OF_MACHINE.map(PathBuf::from);
    version_of(&[settings.equal_files(), &lists, &[group_files.settings_file()]].concat())
}

fn version_of(files: &[PathBuf]) -> u64 {
    let mut version = DefaultHasher::new();
    for file in files {
        let found = file.symlink_metadata().ok();
        found.map(|found| (found.ino(), found.len(), found.ctime(), found.ctime_nsec())).hash(&mut version);
    }
    version.finish()
}

/// Writes a content that a description of this service could name. It refuses any other.
pub(crate) fn write_content(
    settings: &Settings,
    content: &Content,
    to: &mut dyn Write,
) -> anyhow::Result<()> {
    let is_gone = "the service no longer has it";

    match content {
        Content::File(path) => {
            ensure!(offered_files::paths(settings).any(|offered| offered == *path), is_gone);
            write_file(path, to)
        }
        Content::Image(Image { name, fingerprint }) => {
            let needs = settings.plan()?.engine_needs()?.unwrap_or_default();
            ensure!(needs.own_images().any(|own| own == (name, fingerprint)), is_gone);
            managed_service::save_image(name, fingerprint, to)
        }
    }
}

fn write_file(path: &Path, to: &mut dyn Write) -> anyhow::Result<()> {
    io::copy(&mut single_file::open_content(&Entry::at(path)?.open()?)?, to)?;
    Ok(())
}
