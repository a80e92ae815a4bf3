//! The single files that `join` copies from the inviting machine.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use managed_service::Service;
use managed_service::places::is_shared;
use safe_path::Entry;
use serde::{Deserialize, Serialize};
use service_needs::SingleFile;
use service_needs::single_file::Summary;

use crate::settings::Settings;

/// Links from here lead to the files of units.
const UNITS: &str = "/etc/systemd";
const MOST_RENAMED: usize = 100;

/// A file of the inviting machine, without its content.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OfferedFile {
    /// The number by which a machine asks for it.
    pub(crate) index: usize,
    pub(crate) summary: Summary,
    /// It lies in a mirrored directory, which only the primary has in its place. But a runner needs some version of
    /// it to know its service.
    is_stand_in: bool,
}

impl OfferedFile {
    /// Whether systemd or compose may be unable to read the service without it.
    pub(crate) fn may_define(&self, service: &Service) -> bool {
        let is_of_systemd = self.summary.path.iter().any(|part| part == "systemd");
        self.is_stand_in || is_of_systemd || matches!(service, Service::Compose(_))
    }

    /// It blocks.
    pub(crate) fn is_needed_here(&self) -> anyhow::Result<bool> {
        let path = &self.summary.path;
        if self.is_stand_in {
            return Ok(!path.exists());
        }
        if !self.meets_directory() {
            return Ok(!self.summary.is_here()?);
        }

        ensure!(
            !is_shared(path) || path.read_dir()?.next().is_none(),
            "{} is a link on the inviting machine, but here a directory that other programs may use: move its \
             content, and make the same link",
            path.display()
        );
        Ok(true)
    }

    /// Whether this machine has a directory in its place. A package leaves one where the inviting machine has a link
    /// to another disk, and Docker where a mounted file is missing.
    pub(crate) fn meets_directory(&self) -> bool {
        self.summary.path.symlink_metadata().is_ok_and(|found| found.is_dir())
    }

    /// Gives that directory another name, and returns it. It may be large, so it stays on its disk.
    pub(crate) fn rename_directory(&self) -> anyhow::Result<PathBuf> {
        let path = &self.summary.path;
        let mut names =
            (1..=MOST_RENAMED).map(|number| path.with_added_extension(format!("replaced.{number}")));
        let unused = names.find(|name| name.symlink_metadata().is_err());

        let failure =
            || format!("the directory {} is in the way of a link or a file: move it", path.display());
        let kept = unused.with_context(failure)?;
        Entry::at(path).and_then(|directory| directory.rename(&Entry::at(&kept)?)).with_context(failure)?;
        Ok(kept)
    }
}

/// No other file leaves this machine. It blocks.
pub(crate) fn paths(settings: &Settings) -> impl Iterator<Item = PathBuf> {
    settings.equal_files().iter().cloned().chain(stand_ins(settings))
}

/// All that this machine has of them. It blocks.
pub(crate) fn list(settings: &Settings) -> anyhow::Result<Vec<OfferedFile>> {
    let mut offered = Vec::new();
    for (index, path) in paths(settings).enumerate() {
        if let Some(summary) = Summary::read_for(&settings.service(), &path)? {
            let is_stand_in = index >= settings.equal_files().len();
            offered.push(OfferedFile { index, summary, is_stand_in });
        }
    }
    Ok(offered)
}

/// The file that [`list`] has given this number. No other can be asked for. It blocks.
pub(crate) fn read(settings: &Settings, index: usize) -> anyhow::Result<SingleFile> {
    let path = match index.checked_sub(settings.equal_files().len()) {
        None => settings.equal_files().get(index).cloned(),
        Some(among_stand_ins) => stand_ins(settings).into_iter().nth(among_stand_ins),
    };

    let file = path.map(|path| SingleFile::read_for(&settings.service(), &path)).transpose()?.flatten();
    file.context("a file of the service has just gone from the inviting machine: run this again")
}

/// The files in mirrored directories that define the service.
fn stand_ins(settings: &Settings) -> Vec<PathBuf> {
    let mut files = match settings.service() {
        // A standby may have no version of its own. The new machine then waits for its copy, as this one did.
        Service::Compose(_) => settings.plan().and_then(|plan| plan.project_files()).unwrap_or_default(),
        Service::Units(_) | Service::Command(_) => linked_units(settings.equal_files(), Path::new(UNITS)),
    };

    files.retain(|file| settings.directories().iter().any(|directory| file.starts_with(directory)));
    files.sort();
    files.dedup();
    files
}

/// The files to which those of these links lead that lie below `units`, as after `systemctl link`.
fn linked_units(files: &[PathBuf], units: &Path) -> Vec<PathBuf> {
    let links = files.iter().filter(|file| file.starts_with(units) && file.is_symlink());
    links.filter_map(|link| link.canonicalize().ok()).filter(|target| target.is_file()).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use testkit::TempDir;

    use super::*;

    #[test]
    fn a_directory_in_the_place_of_a_link_is_kept() {
        let top = TempDir::new();
        let path = top.join("mysql");
        std::os::unix::fs::symlink("/data/mysql", &path).unwrap();
        let link = SingleFile::read(&path).unwrap().unwrap();
        let offered = OfferedFile { index: 0, summary: link.summary(), is_stand_in: false };

        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        top.write("mysql/table", "our own");
        assert!(offered.is_needed_here().unwrap() && offered.meets_directory());

        let kept = offered.rename_directory().unwrap();
        link.install(&top.join("replaced")).unwrap();
        assert_eq!(std::fs::read(kept.join("table")).unwrap(), b"our own");
        assert!(!offered.is_needed_here().unwrap());
    }

    #[test]
    fn only_the_files_of_the_setting_are_offered_and_only_those_that_differ_are_needed() {
        let top = TempDir::new();
        let files = [top.join("absent"), top.write("wiki.conf", "theirs")];
        let settings = Settings::parse(&format!(
            "id = 'a'\nadvertise = '10.0.0.1:7160'\nlock = 'b'\nsecret-file = 'c'\nstate-dir = 'd'\nunit = ['e']\n\
             directories = ['/f']\nequal-files = {files:?}"
        ));
        let settings = settings.unwrap();

        let [offered] = &list(&settings).unwrap()[..] else { panic!("not one file") };
        assert_eq!(read(&settings, offered.index).unwrap().path, files[1]);
        assert!(read(&settings, 0).is_err() && read(&settings, 2).is_err());

        assert!(!offered.is_needed_here().unwrap());
        fs::write(&files[1], "ours").unwrap();
        assert!(offered.is_needed_here().unwrap());

        let stand_in = OfferedFile { index: 2, summary: offered.summary.clone(), is_stand_in: true };
        assert!(!stand_in.is_needed_here().unwrap());
        fs::remove_file(&files[1]).unwrap();
        assert!(stand_in.is_needed_here().unwrap());
    }

    #[test]
    fn a_linked_unit_leads_to_its_file() {
        let top = TempDir::new();
        let unit = top.write("wiki.service", "").canonicalize().unwrap();
        fs::create_dir(top.join("system")).unwrap();
        let links = [top.join("system/wiki.service"), top.join("other")];
        links.iter().for_each(|link| std::os::unix::fs::symlink(&unit, link).unwrap());

        assert_eq!(linked_units(&links, &top.join("system")), [unit]);
    }
}
