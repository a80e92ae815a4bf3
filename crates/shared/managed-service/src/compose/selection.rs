//! What selects a compose project besides its first file: the setting `compose-with`. No I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

const KEYS: &str = "name, file, directory, env-file, profile, service, volume or variable";

/// The values of variables, by name.
pub(crate) type Variables = BTreeMap<String, String>;

/// A compose project, as the settings `compose` and `compose-with` name it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComposeProject {
    /// Its first file.
    pub file: PathBuf,
    pub(crate) selection: Selection,
}

/// It is empty for a project that is named by one file alone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) name: Option<String>,
    pub(crate) further_files: Vec<PathBuf>,
    pub(crate) directory: Option<PathBuf>,
    pub(crate) env_files: Vec<PathBuf>,
    pub(crate) profiles: Vec<String>,
    /// Empty if all services start.
    pub(crate) services: Vec<String>,
    pub(crate) volumes: Vec<PinnedVolume>,
    /// They may be passwords, so they must not get into a driver's command line.
    #[serde(skip)]
    pub(crate) variables: Variables,
}

/// A volume that has no name in the compose file. Docker would make up another one on each machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinnedVolume {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) target: PathBuf,
}

impl ComposeProject {
    /// `entries` are the values of `compose-with`.
    ///
    /// # Errors
    /// What is wrong with one of them.
    pub fn new(file: PathBuf, entries: &[String]) -> Result<Self, String> {
        let mut selection = Selection::default();
        for entry in entries {
            selection.add(entry)?;
        }
        Ok(Self { file, selection })
    }

    /// The values of `compose-with`.
    pub fn entries(&self) -> Vec<String> {
        let Selection { name, further_files, directory, env_files, profiles, services, volumes, variables } =
            &self.selection;
        let pinned = |volume: &PinnedVolume| {
            format!("volume={}:{}:{}", volume.service, volume.name, volume.target.display())
        };

        let mut entries = Vec::new();
        entries.extend(name.iter().map(|name| format!("name={name}")));
        entries.extend(further_files.iter().map(|file| format!("file={}", file.display())));
        entries.extend(directory.iter().map(|directory| format!("directory={}", directory.display())));
        entries.extend(env_files.iter().map(|file| format!("env-file={}", file.display())));
        entries.extend(profiles.iter().map(|profile| format!("profile={profile}")));
        entries.extend(services.iter().map(|service| format!("service={service}")));
        entries.extend(volumes.iter().map(pinned));
        entries.extend(variables.iter().map(|(name, value)| format!("variable={name}={value}")));
        entries
    }
}

/// Without the values of its variables.
impl fmt::Display for ComposeProject {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut hidden = self.clone();
        hidden.selection.variables.values_mut().for_each(|value| *value = "(hidden)".to_owned());

        write!(out, "{}", self.file.display())?;
        hidden.entries().iter().try_for_each(|entry| write!(out, " {entry}"))
    }
}

impl From<PathBuf> for ComposeProject {
    fn from(file: PathBuf) -> Self {
        Self { file, selection: Selection::default() }
    }
}

impl Selection {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn add(&mut self, entry: &str) -> Result<(), String> {
        let pair = entry.split_once('=').filter(|(_, value)| !value.is_empty());
        let (key, value) = pair.ok_or(format!("write each entry as KEY=VALUE, where KEY is {KEYS}"))?;

        match key {
            "name" => self.name = Some(value.to_owned()),
            "file" => self.further_files.push(absolute(value)?),
            "directory" => self.directory = Some(absolute(value)?),
            "env-file" => self.env_files.push(absolute(value)?),
            "profile" => self.profiles.push(value.to_owned()),
            "service" => self.services.push(value.to_owned()),
            "volume" => self.volumes.push(PinnedVolume::parse(value)?),
            "variable" => {
                let (name, value) = value.split_once('=').ok_or("write a variable as variable=NAME=VALUE")?;
                self.variables.insert(name.to_owned(), value.to_owned());
            }
            _ => return Err(format!("'{key}' is not a key: use {KEYS}")),
        }
        Ok(())
    }
}

impl PinnedVolume {
    fn parse(text: &str) -> Result<Self, String> {
        let [service, name, target] = text.splitn(3, ':').collect::<Vec<_>>()[..] else {
            return Err("write a volume as volume=SERVICE:NAME:PATH".to_owned());
        };
        Ok(Self { service: service.to_owned(), name: name.to_owned(), target: absolute(target)? })
    }
}

fn absolute(text: &str) -> Result<PathBuf, String> {
    let path = Path::new(text);
    if path.is_absolute() { Ok(path.to_owned()) } else { Err(format!("'{text}' is not an absolute path")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(entries: &str) -> Result<ComposeProject, String> {
        let entries: Vec<String> = entries.split_whitespace().map(str::to_owned).collect();
        ComposeProject::new("/srv/a.yml".into(), &entries)
    }

    #[test]
    fn entries_are_written_as_they_are_read() {
        let all = "name=wiki file=/b.yml file=/a.yml directory=/srv env-file=/e profile=p service=web \
                   volume=db:0f:/data variable=PASSWORD=a=b";
        let project = project(all).unwrap();

        assert_eq!(project.entries().join(" "), all);
        assert_eq!(project.selection.variables["PASSWORD"], "a=b");
        assert!(!serde_json::to_string(&project.selection).unwrap().contains("PASSWORD"));
        assert!(project.to_string().ends_with(" volume=db:0f:/data variable=PASSWORD=(hidden)"));
    }

    #[test]
    fn a_bad_entry_is_explained() {
        assert!(project("").unwrap().selection.is_empty());
        for (entry, advice) in [
            ("wiki", "KEY=VALUE"),
            ("name=", "KEY=VALUE"),
            ("project=wiki", "is not a key"),
            ("file=b.yml", "absolute"),
            ("volume=db:/data", "SERVICE:NAME:PATH"),
            ("variable=A", "NAME=VALUE"),
        ] {
            assert!(project(entry).unwrap_err().contains(advice), "{entry}");
        }
    }
}
