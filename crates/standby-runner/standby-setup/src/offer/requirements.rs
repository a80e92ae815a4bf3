//! What a machine needs to run a service as the inviting machine does, and the check of that. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use firewall::Admission;
use managed_service::dpkg::{Dpkg, Package};
use managed_service::{Description, EngineNeeds, Service};
use serde::{Deserialize, Serialize};
use service_needs::trees::{Usage, walk};
use service_needs::{Account, AccountKind as Kind, SHADOW, ids_of_process};
use sha2::{Digest, Sha256};
use terminal_text::word;

use crate::offer::offered_files::{self, OfferedFile};
use crate::settings::Settings;

const MOST_SETTINGS_FILES: usize = 2000;
const LARGEST_SETTINGS_FILE: u64 = 1 << 20;
const MOST_NAMED_FILES: usize = 8;
/// Besides these, all whose names end in `.d`.
const SHARED_IN_ETC: [&str; 12] = [
    "NetworkManager",
    "apt",
    "dbus-1",
    "init",
    "logcheck",
    "network",
    "ppp",
    "resolvconf",
    "security",
    "sv",
    "systemd",
    "ufw",
];

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requirements {
    pub(crate) data_bytes: u64,
    pub(crate) accounts: Vec<Account>,
    /// The users whose passwords the service checks. Version 0.6 does not send them.
    #[serde(default)]
    pub(crate) logins: Vec<String>,
    /// The version of each package that has one of the units.
    packages: BTreeMap<String, String>,
    /// The id of each image. Nothing reads it, but version 0.6 needs the field.
    #[serde(default)]
    images: BTreeMap<String, Option<String>>,
    /// A checksum for each file of settings that is not mirrored.
    settings: BTreeMap<PathBuf, String>,
    #[serde(default)]
    pub(crate) files: Vec<OfferedFile>,
    #[serde(default)]
    pub(crate) engine: Option<EngineNeeds>,
    /// Which clients the firewall lets reach the ports. `None` in a backup of version 0.5, or if the rules cannot be read.
    #[serde(default)]
    pub(crate) admission: Option<Admission>,
}

impl Requirements {
    /// This machine has the service's directories below `top`. It blocks.
    pub(crate) fn of_this_machine(
        settings: &Settings,
        top: &Path,
        admission: Option<Admission>,
    ) -> anyhow::Result<Self> {
        let plan = settings.plan()?;
        let description = plan.describe()?;
        let packages = packages_of_units(&description)?;
        let below_top = |directory: &PathBuf| top.join(directory.strip_prefix("/").unwrap_or(directory));
        let usage = Usage::of(&settings.directories().iter().map(below_top).collect::<Vec<_>>());

        // The users in a container are those of its image.
        let has_units = matches!(settings.service(), Service::Units(_));
        let accounts = if has_units { accounts(&usage, &description) } else { Vec::new() };

        Ok(Self {
            data_bytes: usage.bytes,
            logins: if checks_passwords(&packages, settings) {
                names_of_users(&accounts)
            } else {
                Vec::new()
            },
            accounts,
            packages: packages
                .iter()
                .map(|package| (package.name.clone(), package.version.clone()))
                .collect(),
            settings: checksums(&description, &packages, settings.directories()),
            images: description.images,
            files: offered_files::list(settings)?,
            engine: plan.engine_needs()?,
            admission,
        })
    }

    /// Fails if this machine could not run the service. Otherwise it returns the differences that may be intended.
    /// With `awaits_files`, the service may be incomplete here until those are copied.
    pub(crate) fn check(
        &self,
        settings: &Settings,
        inviter: &str,
        awaits_files: bool,
    ) -> anyhow::Result<Vec<String>> {
        let installed = Dpkg::of_this_machine().map(|dpkg| dpkg.versions()).transpose()?.unwrap_or_default();
        let other_versions = self.other_versions(&installed, inviter);
        let missing: Vec<&str> =
            self.packages.keys().filter(|name| !installed.contains_key(*name)).map(String::as_str).collect();
        let awaits_copy = self.engine.is_some() && has_mirrored_project(settings);

        let description = match settings.plan().and_then(|plan| plan.describe()) {
            Err(error) if !missing.is_empty() => {
                let packages: Vec<String> = missing.iter().map(word).collect();
                bail!("{error:#}; on {inviter} it comes with `apt install {}`", packages.join(" "))
            }
            Err(_) if awaits_files || awaits_copy => return Ok(other_versions),
            description => description?,
        };

        let own = checksums(&description, &packages_of_units(&description)?, settings.directories());
        Ok([other_versions, self.other_settings(&own, inviter)].concat())
    }

    fn other_versions(&self, installed: &BTreeMap<String, String>, inviter: &str) -> Vec<String> {
        let mut differences = Vec::new();
        for (name, version) in &self.packages {
            if let Some(own) = installed.get(name).filter(|own| *own != version) {
                differences.push(format!("{name} has version {own} here, and {version} on {inviter}"));
            }
        }
        differences
    }

    fn other_settings(&self, own: &BTreeMap<PathBuf, String>, inviter: &str) -> Vec<String> {
        let mut differences = Vec::new();
        let is_copied = |path: &&PathBuf| self.files.iter().any(|file| file.summary.path == **path);
        let paths: BTreeSet<&PathBuf> =
            own.keys().chain(self.settings.keys()).filter(|path| !is_copied(path)).collect();
        let differing: Vec<_> =
            paths.into_iter().filter(|path| own.get(*path) != self.settings.get(*path)).collect();
        differences.extend(
            differing
                .iter()
                .take(MOST_NAMED_FILES)
                .map(|path| format!("{} is not as on {inviter}", path.display())),
        );
        if differing.len() > MOST_NAMED_FILES {
            differences.push(format!("and {} more files", differing.len() - MOST_NAMED_FILES));
        }
        differences
    }
}

/// A package that lets people log in has a file for PAM. A runner sees for itself whether its service reads passwords.
fn checks_passwords(packages: &[Package], settings: &Settings) -> bool {
    let uses_pam = packages
        .iter()
        .flat_map(|package| package.settings.keys())
        .any(|file| file.starts_with("/etc/pam.d"));
    uses_pam && !settings.ignores(SHADOW)
}

fn names_of_users(accounts: &[Account]) -> Vec<String> {
    let users = accounts.iter().filter(|account| account.kind == Kind::User && account.id != 0);
    users.map(|user| user.name.clone()).collect()
}

fn has_mirrored_project(settings: &Settings) -> bool {
    let Service::Compose(project) = settings.service() else { return false };
    settings.directories().iter().any(|directory| project.file.starts_with(directory))
}

/// Those that own the service's files, or will own the files that it creates.
fn accounts(usage: &Usage, description: &Description) -> Vec<Account> {
    let mut ids = usage.owners.clone();
    ids.extend(description.users.iter().filter_map(|name| Some((Kind::User, Kind::User.id_of(name)?))));
    ids.extend(description.pids.iter().flat_map(|pid| ids_of_process(*pid)));
    Account::with_ids(&ids)
}

/// Empty where there is no dpkg.
fn packages_of_units(description: &Description) -> anyhow::Result<Vec<Package>> {
    let Some(dpkg) = Dpkg::of_this_machine() else { return Ok(Vec::new()) };

    let owners = dpkg.owners(&description.unit_files).context("cannot read the lists of dpkg")?;
    let mut packages = dpkg.packages().context("cannot list the installed packages")?;
    packages.retain(|package| owners.values().any(|owner| owner.package == package.name));
    Ok(packages)
}

/// The directories and files in which the service has settings that are not mirrored.
fn places_of_settings(description: &Description, packages: &[Package], mirrored: &[PathBuf]) -> Vec<PathBuf> {
    let of_packages = packages.iter().flat_map(|package| package.settings.keys());
    let mut places: BTreeSet<PathBuf> = of_packages.filter_map(|file| own_place_in_etc(file)).collect();
    places.extend(description.settings.iter().cloned());

    let is_covered = |place: &PathBuf| {
        place.ancestors().skip(1).any(|outer| places.contains(outer))
            || mirrored.iter().any(|directory| place.starts_with(directory))
    };
    places.iter().filter(|place| place.exists() && !is_covered(place)).cloned().collect()
}

/// `/etc/mysql` for `/etc/mysql/conf.d/server.cnf`. `None` for a file that a package has put there for another program.
fn own_place_in_etc(file: &Path) -> Option<PathBuf> {
    let name = file.strip_prefix("/etc").ok()?.iter().next()?.to_str()?;
    let is_shared = name.ends_with(".d") || name.starts_with("cron.") || SHARED_IN_ETC.contains(&name);

    match name {
        "default" => Some(file.to_owned()),
        _ => (!is_shared).then(|| Path::new("/etc").join(name)),
    }
}

fn checksums(
    description: &Description,
    packages: &[Package],
    mirrored: &[PathBuf],
) -> BTreeMap<PathBuf, String> {
    let checksum = |(path, file): (PathBuf, fs::Metadata)| {
        let content = if file.is_symlink() {
            path.read_link().ok()?.into_os_string().into_encoded_bytes()
        } else if file.is_file() && file.len() <= LARGEST_SETTINGS_FILE {
            service_needs::regular_file::read(&path, LARGEST_SETTINGS_FILE).ok()?
        } else {
            return None;
        };
        Some((path, Sha256::digest(content).iter().map(|byte| format!("{byte:02x}")).collect()))
    };

    let tops = places_of_settings(description, packages, mirrored);
    let files = walk(&tops).filter(|(path, _)| !mirrored.iter().any(|directory| path.starts_with(directory)));
    files.take(MOST_SETTINGS_FILES).filter_map(checksum).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_requirements_of_version_0_4_can_be_read() {
        let sent = r#"{"data_bytes": 1, "accounts": [{"kind": "User", "name": "wiki", "id": 101}], "packages": {},
                       "images": {}, "settings": {}}"#;
        let read: Requirements = serde_json::from_str(sent).unwrap();

        assert_eq!(
            read.accounts,
            [Account { kind: Kind::User, name: "wiki".into(), id: 101, profile: None }]
        );
        assert!(read.files.is_empty() && read.engine.is_none());
    }

    #[test]
    fn a_file_of_a_package_leads_to_the_settings_of_its_service() {
        let place = |file: &str| own_place_in_etc(Path::new(file));

        assert_eq!(place("/etc/mysql/mariadb.conf.d/50-server.cnf"), Some("/etc/mysql".into()));
        assert_eq!(place("/etc/memcached.conf"), Some("/etc/memcached.conf".into()));
        assert_eq!(place("/etc/default/slapd"), Some("/etc/default/slapd".into()));
        for file in ["/etc/init.d/mariadb", "/etc/cron.daily/apache2", "/etc/ufw/applications.d/a", "/opt/a"]
        {
            assert_eq!(place(file), None, "{file}");
        }
    }
}
