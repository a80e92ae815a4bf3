//! Opens the description in a backup, in today's form whichever release has stored it.
//!
//! Version 0.5 has stored only the installer's part, with the single files in it. That is converted in memory, since a
//! backup may be read-only.

use std::collections::BTreeMap;

use anyhow::Context;
use serde::Deserialize;
use service_needs::{AccountKind as Kind, SingleFile};
use standby_backup::{Archive, Description, State};

use crate::backup::description::{InstallerPart, each_path_once};
use crate::settings::Settings;

/// What version 0.5 has in an [`InstallerPart`] besides today's fields.
#[derive(Deserialize)]
struct Embedded {
    /// By their numbers in the requirements.
    files: Option<BTreeMap<usize, SingleFile>>,
}

/// What a machine needed to run the service in this state of a backup.
///
/// # Errors
/// If it cannot be read.
pub fn open_description(archive: &Archive, state: &State) -> anyhow::Result<Description> {
    with_files_apart(archive.description(state)?.unwrap_or_default())
}

fn with_files_apart(mut description: Description) -> anyhow::Result<Description> {
    if description.installer.is_empty() {
        return Ok(description);
    }
    let part = InstallerPart::within(&description)?;
    let embedded: Embedded =
        serde_json::from_str(&description.installer).context("cannot read the backup's single files")?;
    let Some(files) = embedded.files else { return Ok(description) };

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

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use serde_json::json;
    use testkit::TempDir;

    use super::*;
    use crate::backup::kept::Kept;
    use crate::offer::requirements::Requirements;
    use service_needs::single_file;

    #[test]
    fn the_files_of_version_0_5_are_listed_and_installed_like_those_of_today() {
        let top = TempDir::new();
        let key = top.write("key", "secret").canonicalize().unwrap();
        let file = SingleFile::read(&key).unwrap().unwrap();
        let mut stored = json!({ "settings": "", "requirements": Requirements::default(), "files": { "0": file }, "machines": [] });
        stored["requirements"]["files"] =
            json!([{ "index": 0, "summary": file.summary(), "is_stand_in": false }]);

        let description = with_files_apart(Description::parse(stored.to_string())).unwrap();
        assert_eq!(description.single_files, each_path_once(single_file::list_for_backup(&key).unwrap()));
        assert!(!description.installer.contains("Base64"));

        let mut part = InstallerPart::within(&description).unwrap();
        let kept = Kept { description: &description, locate: &|_| Err(anyhow!("it is not stored")) };
        assert!(kept.check_files(&mut part, false).unwrap().is_empty());
        assert_eq!(kept.file(&part, 0).unwrap(), file);
    }
}
