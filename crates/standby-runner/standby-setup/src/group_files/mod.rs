//! Where a group has its files on one machine.

mod amended;
pub(crate) mod phase;
pub(crate) mod runner;
pub(crate) mod store;
pub(crate) mod units;

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::host::Host;
use crate::host::disk::Disk;
use crate::settings::Settings;

const SETTINGS: &str = "/etc/standby-runner";
const DATA: &str = "/var/lib/standby-runner";
/// Lets this machine prove that it is the one that has used a token. It belongs to no group, since `join` needs it
/// before it knows the group's name.
pub(crate) const JOIN_KEY: &str = "/etc/standby-runner/join.key";
const LONGEST_NAME: usize = 64;

pub(crate) const SECRET: &str = "secret";
/// The token of the API, unless the operator has named a file that this machine has.
pub(crate) const API_TOKEN: &str = "api-token";

/// The address at which backups reach a single server behind a NAT.
pub(crate) const PUBLIC_ADDRESS: &str = "public-address.json";

/// How this machine has come into the group. Only the installer's groups have it.
pub(crate) const ROLE: &str = "role.json";

/// A machine can be in a group and keep its backup too, so a backup's files have a directory of their own.
const BACKUP_SUFFIX: &str = ".backup";
pub(crate) const BACKUP_SETTINGS: &str = "settings.toml";

#[derive(Debug, thiserror::Error)]
#[error(
    "{file} is damaged ({cause}): `standby-runner leave --force` takes this machine out, and keeps its copy"
)]
struct DamagedNote {
    file: PathBuf,
    cause: serde_json::Error,
}

/// For the commands that are a way out. A note that could not be read remains an error, since it may be whole.
pub(crate) fn unless_damaged<T>(note: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match note {
        Err(error) if error.is::<DamagedNote>() => Ok(None),
        note => note.map(Some),
    }
}

/// The text of a file with a new secret.
pub(crate) fn random_secret() -> String {
    let digits: String = rand::random::<[u8; 32]>().iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{digits}\n")
}

/// One group on this machine.
#[derive(Clone)]
pub(crate) struct GroupFiles {
    pub(crate) host: Host,
    pub(crate) name: String,
}

impl GroupFiles {
    pub(crate) fn new(host: &Host, name: &str) -> anyhow::Result<Self> {
        let is_plain =
            name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) && !name.starts_with('-');
        ensure!(
            is_plain && (1..=LONGEST_NAME).contains(&name.len()),
            "{name:?} cannot be the name of a group's files and units: choose one of letters, digits, - and _ with --id"
        );
        Ok(Self { host: host.clone(), name: name.to_owned() })
    }

    /// A group that `setup` or `join` has made.
    pub(crate) fn existing(host: &Host, name: &str) -> anyhow::Result<(Self, Settings)> {
        let group_files = Self::new(host, name)?;
        let Some(settings) = group_files.settings()? else {
            bail!("this machine is not in the group {name}")
        };
        Ok((group_files, settings))
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.host.disk
    }

    pub(crate) fn settings_file(&self) -> PathBuf {
        Path::new(SETTINGS).join(format!("{}.toml", self.name))
    }

    /// `None` if this machine is not in the group.
    pub(crate) fn settings(&self) -> anyhow::Result<Option<Settings>> {
        let path = self.settings_file();
        let Some(text) = self.disk().read(&path)? else { return Ok(None) };
        ensure!(
            self.has(ROLE)?,
            "the group {} was set up by hand, so its machines join and leave by hand too",
            self.name
        );

        let advice = || {
            format!(
                "cannot use {}: compare it with the same file on another machine, and correct it",
                path.display()
            )
        };
        let own = Settings::parse(&text).with_context(advice)?;
        amended::as_applied(&self.host, own).map(Some)
    }

    pub(crate) fn write_settings(&self, settings: &Settings) -> anyhow::Result<()> {
        self.disk().write(&self.settings_file(), settings.text(), 0o600)
    }

    /// The directory of its secrets and notes.
    pub(crate) fn directory(&self) -> PathBuf {
        Path::new(SETTINGS).join(&self.name)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory().join(name)
    }

    pub(crate) fn has(&self, name: &str) -> anyhow::Result<bool> {
        self.disk().exists(&self.file(name))
    }

    pub(crate) fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        self.disk().read(&self.file(name))
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.disk().create_directory(Path::new(SETTINGS), 0o755)?;
        self.disk().create_directory(&self.directory(), 0o700)?;
        self.disk().write(&self.file(name), text, 0o600)
    }

    pub(crate) fn delete(&self, names: &[&str]) -> anyhow::Result<()> {
        names.iter().try_for_each(|name| self.disk().remove(&self.file(name)))?;
        self.disk().sync(&self.directory())
    }

    pub(crate) fn read_json<T: DeserializeOwned>(&self, name: &str) -> anyhow::Result<Option<T>> {
        let advice = "if that lasts, empty the file, and run `standby-runner leave --force`";
        let Some(text) = self.read(name).map_err(|error| anyhow!("{error:#}; {advice}"))? else {
            return Ok(None);
        };

        let damaged = |cause| DamagedNote { file: self.file(name), cause };
        Ok(Some(serde_json::from_str(&text).map_err(damaged)?))
    }

    pub(crate) fn write_json(&self, name: &str, value: &impl Serialize) -> anyhow::Result<()> {
        self.write(name, &serde_json::to_string_pretty(value)?)
    }

    pub(crate) fn write_new_secret(&self) -> anyhow::Result<()> {
        self.write_random(SECRET)
    }

    pub(crate) fn write_random(&self, name: &str) -> anyhow::Result<()> {
        self.write(name, &random_secret())
    }

    /// Keeps a second installer of this group out, until the result is dropped.
    pub(crate) fn lock(&self) -> anyhow::Result<Box<dyn Any>> {
        let name = &self.name;
        let lock = self.disk().lock(Path::new(&format!("/run/standby-runner-{name}.lock")))?;
        lock.with_context(|| {
            format!("another setup, join, leave or recover of {name} runs on this machine: wait for it")
        })
    }

    /// Keeps other processes from changing the invitation, until the result is dropped. Otherwise an admission could
    /// write back a token that was just revoked or replaced.
    pub(crate) fn lock_invitation(&self) -> anyhow::Result<Box<dyn Any>> {
        let file = PathBuf::from(format!("/run/standby-runner-{}.token.lock", self.name));
        self.host
            .retry(|| self.disk().lock(&file)?.context("another process is changing the token: try again"))
    }

    /// The runner's state directory, unless the operator changes that.
    pub(crate) fn default_state_dir(&self) -> PathBuf {
        Path::new(DATA).join(&self.name)
    }

    /// The store of a group that has only this machine.
    pub(crate) fn local_store(&self) -> PathBuf {
        self.default_state_dir().with_added_extension("store")
    }

    /// The value of `lock` in such a group.
    pub(crate) fn local_lock(&self) -> String {
        format!("file:{}", self.local_store().display())
    }

    pub(crate) fn is_alone(&self, settings: &Settings) -> bool {
        settings.lock() == self.local_lock()
    }

    /// The directory with the settings and the secret of this machine's backup.
    pub(crate) fn backup_directory(&self) -> PathBuf {
        Path::new(SETTINGS).join(format!("{}{BACKUP_SUFFIX}", self.name))
    }

    pub(crate) fn write_backup_file(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.disk().create_directory(Path::new(SETTINGS), 0o755)?;
        self.disk().create_directory(&self.backup_directory(), 0o700)?;
        self.disk().write(&self.backup_directory().join(name), text, 0o600)
    }

    /// The settings go last, and after them the files that are `needed` to repeat this. If those are left behind, the
    /// next `setup` or `join` replaces them.
    pub(crate) fn remove(&self, needed: &[&str]) -> anyhow::Result<()> {
        let disk = self.disk();
        if disk.exists(&self.local_store())? {
            disk.remove_durably(&self.local_store())?;
        }

        for name in disk.names(&self.directory())? {
            if !needed.iter().any(|needed| name == *needed) {
                disk.remove(&self.directory().join(name))?;
            }
        }
        disk.sync(&self.directory())?;

        disk.remove_durably(&self.settings_file())?;
        disk.remove_durably(&self.directory())
    }

    /// The settings of the other groups that have `directories`.
    pub(crate) fn other_groups(&self) -> anyhow::Result<Vec<Settings>> {
        let mut others = Vec::new();
        for file in settings_files(self.disk())? {
            let settings = self.disk().read(&file)?.and_then(|text| Settings::parse(&text).ok());
            others.extend(settings.filter(|settings| settings.id() != self.name));
        }
        Ok(others)
    }
}

fn settings_files(disk: &dyn Disk) -> anyhow::Result<Vec<PathBuf>> {
    let files = disk.names(Path::new(SETTINGS))?.into_iter().map(|name| Path::new(SETTINGS).join(name));
    Ok(files.filter(|file| file.extension().is_some_and(|extension| extension == "toml")).collect())
}

/// The id and the file of each group that this user may read. A damaged file counts under its own name, so that no
/// command takes another group for the only one.
pub(crate) fn groups(disk: &dyn Disk) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let files = match settings_files(disk) {
        Err(error) if is_forbidden(&error) => Vec::new(),
        files => files?,
    };

    let id_in = |file: &Path| {
        let text = disk.read(file).transpose()?;
        match text.and_then(|text| Ok(text.parse::<toml::Table>()?)) {
            Ok(settings) => Some(settings.get("id")?.as_str()?.to_owned()),
            Err(error) if is_forbidden(&error) => None,
            Err(_) => Some(file.file_stem()?.to_string_lossy().into_owned()),
        }
    };
    let mut groups: Vec<_> = files.into_iter().filter_map(|file| Some((id_in(&file)?, file))).collect();
    groups.sort();
    Ok(groups)
}

/// The id and the file of each backup.
pub(crate) fn backups(disk: &dyn Disk) -> anyhow::Result<Vec<(String, PathBuf)>> {
    let names = match disk.names(Path::new(SETTINGS)) {
        Err(error) if is_forbidden(&error) => Vec::new(),
        names => names?,
    };

    let backup = |name: &std::ffi::OsString| {
        let id = name.to_str()?.strip_suffix(BACKUP_SUFFIX)?;
        let file = Path::new(SETTINGS).join(name).join(BACKUP_SETTINGS);
        // A user who may not look into the directory gets an error for that file.
        disk.exists(&file).unwrap_or(true).then(|| (id.to_owned(), file))
    };
    let mut backups: Vec<_> = names.iter().filter_map(backup).collect();
    backups.sort();
    Ok(backups)
}

fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}
