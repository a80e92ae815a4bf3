//! Where a group has its files on one machine.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use daemon::durable;
use managed_service::sync_file_system;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::settings::Settings;

const SETTINGS: &str = "/etc/standby-runner";
const DATA: &str = "/var/lib/standby-runner";
const LONGEST_NAME: usize = 64;

pub(crate) const SECRET: &str = "secret";
/// The file that says how this machine has come into the group.
const ROLE: &str = "role.json";

/// What a machine is to its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Role {
    /// It has run `setup`, and its service still runs as before.
    Founder,
    /// It keeps a copy, and can run the service.
    Member,
    /// It has only a member of the store.
    Witness,
}

/// One group on this machine.
#[derive(Clone, Debug)]
pub(crate) struct Home {
    pub(crate) name: String,
}

impl Home {
    pub(crate) fn new(name: &str) -> anyhow::Result<Self> {
        let is_plain =
            name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) && !name.starts_with('-');
        ensure!(
            is_plain && (1..=LONGEST_NAME).contains(&name.len()),
            "{name:?} cannot be the name of a group's files and units: choose one of letters, digits, - and _ with --id"
        );
        ensure!(rustix::process::geteuid().is_root(), "this changes units and files in /etc: run it as root");
        Ok(Self { name: name.to_owned() })
    }

    /// A group that `setup` or `join` has made.
    pub(crate) fn existing(name: &str) -> anyhow::Result<(Self, Settings)> {
        let home = Self::new(name)?;
        let Some(settings) = home.settings()? else { bail!("this machine is not in the group {name}") };
        ensure!(
            home.role().is_some(),
            "the group {name} was set up by hand, so its machines join and leave by hand too"
        );
        Ok((home, settings))
    }

    pub(crate) fn settings_file(&self) -> PathBuf {
        Path::new(SETTINGS).join(format!("{}.toml", self.name))
    }

    pub(crate) fn settings(&self) -> anyhow::Result<Option<Settings>> {
        let path = self.settings_file();
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => {
                Settings::parse(&text?).map(Some).with_context(|| format!("cannot read {}", path.display()))
            }
        }
    }

    pub(crate) fn write_settings(&self, settings: &Settings) -> anyhow::Result<()> {
        write_durably(&self.settings_file(), settings.text(), 0o600)
    }

    pub(crate) fn role(&self) -> Option<Role> {
        self.read_json(ROLE)
    }

    pub(crate) fn set_role(&self, role: Role) -> anyhow::Result<()> {
        self.write_json(ROLE, &role)
    }

    /// A file among its secrets and notes.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        Path::new(SETTINGS).join(&self.name).join(name)
    }

    pub(crate) fn read(&self, name: &str) -> anyhow::Result<String> {
        fs::read_to_string(self.file(name))
            .with_context(|| format!("cannot read {}", self.file(name).display()))
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        fs::create_dir_all(SETTINGS)?;
        DirBuilder::new().recursive(true).mode(0o700).create(self.file(""))?;
        write_durably(&self.file(name), text, 0o600)
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(&self.read(name).ok()?).ok()
    }

    pub(crate) fn write_json(&self, name: &str, value: &impl Serialize) -> anyhow::Result<()> {
        self.write(name, &serde_json::to_string_pretty(value)?)
    }

    /// Keeps a second installer of this group out, until the result is dropped.
    pub(crate) fn lock(&self) -> anyhow::Result<File> {
        let lock = File::create(format!("/run/standby-runner-{}.lock", self.name))?;
        ensure!(
            lock.try_lock().is_ok(),
            "another setup, join or leave of {} runs on this machine: wait for it",
            self.name
        );
        Ok(lock)
    }

    /// The runner's state directory, unless the operator changes that.
    pub(crate) fn default_state_dir(&self) -> PathBuf {
        Path::new(DATA).join(&self.name)
    }

    /// Removes the settings last, since they are how a repeated `leave` finds the group.
    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        for entry in self
            .file("")
            .read_dir()?
            .flatten()
            .filter(|entry| !entry.file_name().to_string_lossy().ends_with(".json"))
        {
            fs::remove_file(entry.path())?;
        }
        fs::remove_file(self.settings_file())?;
        remove_tree(&self.file(""))?;
        sync_file_system(Path::new(SETTINGS))
    }
}

/// The id and the file of each group that has settings in the usual place.
pub fn groups_on_this_machine() -> Vec<(String, PathBuf)> {
    let files = fs::read_dir(SETTINGS).into_iter().flatten().flatten().map(|entry| entry.path());
    let id_in = |file: &Path| {
        let settings: toml::Table = fs::read_to_string(file).ok()?.parse().ok()?;
        settings.get("id")?.as_str().map(str::to_owned)
    };

    let mut groups: Vec<_> = files
        .filter(|file| file.extension().is_some_and(|extension| extension == "toml"))
        .filter_map(|file| Some((id_in(&file)?, file)))
        .collect();
    groups.sort();
    groups
}

/// The settings of those groups that the installer can read.
pub(crate) fn settings_on_this_machine() -> Vec<Settings> {
    let read = |(_, file): (String, PathBuf)| Settings::parse(&fs::read_to_string(file).ok()?).ok();
    groups_on_this_machine().into_iter().filter_map(read).collect()
}

/// Whether this machine has run `setup` or `join` for a group that has not taken its service over yet.
pub fn awaits_machines(name: &str) -> bool {
    Home::existing(name)
        .is_ok_and(|(home, settings)| home.role() == Some(Role::Founder) || !settings.has_copy())
}

/// After a power cut, the file has its old content or its new one.
pub(crate) fn write_durably(path: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    durable::write_with_directories(path, text.as_bytes(), mode)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Removes a file or a directory, if it exists.
pub(crate) fn remove_tree(path: &Path) -> anyhow::Result<()> {
    let removed = match path.symlink_metadata() {
        Err(_) => return Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
    };
    removed.with_context(|| format!("cannot remove {}", path.display()))
}
