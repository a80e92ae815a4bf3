//! What a backup keeps beside the service's files: all that `join` would get from the inviting machine, but no secret
//! of the group.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use safe_path::Entry;
use serde::{Deserialize, Serialize};
use standby_backup::{Content, Description, Image};

use crate::accounts::Kind;
use crate::group_files::GroupFiles;
use crate::offered_files;
use crate::requirements::Requirements;
use crate::settings::Settings;
use crate::single_file::{self, SingleFile};
use crate::state_dir::StateDir;

/// They change with the packages and the accounts.
const LISTS_OF_MACHINE: [&str; 3] = ["/var/lib/dpkg/status", "/etc/passwd", "/etc/group"];

/// The installer's part of a [`Description`]. It is stored, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(crate) struct InstallerPart {
    /// The primary's settings file.
    pub(crate) settings: String,
    pub(crate) requirements: Requirements,
    /// Only version 0.5 has the files here, by their numbers in the requirements.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) files: Option<BTreeMap<usize, SingleFile>>,
    /// The addresses of the group's runners.
    pub(crate) machines: Vec<String>,
}

impl InstallerPart {
    fn of(group_files: &GroupFiles, settings: &Settings, machines: Vec<String>) -> anyhow::Result<Self> {
        let requirements = group_files
            .host
            .compatibility
            .requirements(settings, &StateDir::of(&group_files.host, settings).data())?;
        Ok(Self { settings: settings.text().to_owned(), requirements, files: None, machines })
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

/// Takes the files out of a description of version 0.5, and lists them as a later one does. Others stay as they are.
///
/// # Errors
/// If it cannot be read.
pub fn with_files_apart(mut description: Description) -> anyhow::Result<Description> {
    if description.installer.is_empty() {
        return Ok(description);
    }
    let mut part = InstallerPart::within(&description)?;
    let Some(files) = part.files.take() else { return Ok(description) };

    // It has only the names of the owners. Those that own none of the data are looked up on this machine.
    let id_of = |kind: Kind, name: &str| {
        let known =
            part.requirements.accounts.iter().find(|account| account.kind == kind && account.name == name);
        known.map(|account| account.id).or_else(|| kind.id_of(name)).unwrap_or(0)
    };

    let mut listed = Vec::new();
    for file in files.into_values() {
        let (entries, content) = file.into_listed(&id_of)?;
        if let Some(standby_backup::Kind::File { sha256 }) = entries.first().map(|entry| &entry.kind) {
            description.inline.insert(sha256.clone(), content);
        }
        listed.extend(entries);
    }

    let settings = Settings::parse(&part.settings);
    Ok(Description {
        installer: serde_json::to_string(&part)?,
        single_files: each_path_once(listed),
        directories: settings.map(|settings| settings.directories().to_vec()).unwrap_or_default(),
        ..description
    })
}

/// In the order of the paths. A link that leads to another file's directory stays a link.
fn each_path_once(mut listed: Vec<standby_backup::SingleFile>) -> Vec<standby_backup::SingleFile> {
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

#[cfg(test)]
mod tests {
    use testkit::TempDir;

    use super::*;

    #[test]
    fn the_files_of_version_0_5_are_listed_like_those_of_today() {
        let top = TempDir::new();
        let key = top.write("key", "secret").canonicalize().unwrap();
        let part = InstallerPart {
            settings: String::new(),
            requirements: Requirements::default(),
            files: Some([(0, SingleFile::read(&key).unwrap().unwrap())].into()),
            machines: Vec::new(),
        };

        let description =
            with_files_apart(Description::parse(serde_json::to_string(&part).unwrap())).unwrap();
        assert_eq!(description.single_files, each_path_once(single_file::list_for_backup(&key).unwrap()));
        assert_eq!(description.inline.into_values().collect::<Vec<_>>(), [b"secret"]);
        assert!(!description.installer.contains("Base64"));
    }
}
