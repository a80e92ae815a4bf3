//! What a backup keeps beside the service's files: all that `join` would get from the inviting machine, but no secret
//! of the group.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::home::Home;
use crate::requirements::Requirements;
use crate::settings::Settings;
use crate::single_file::SingleFile;
use crate::state_dir::StateDir;

/// It is stored, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(crate) struct Description {
    /// The primary's settings file.
    pub(crate) settings: String,
    pub(crate) requirements: Requirements,
    /// By their numbers in the requirements.
    pub(crate) files: BTreeMap<usize, SingleFile>,
    /// The addresses of the group's runners.
    pub(crate) machines: Vec<String>,
}

impl Description {
    pub(crate) fn of(home: &Home, settings: &Settings, machines: Vec<String>) -> anyhow::Result<Self> {
        let fitting = &home.host.fitting;
        let requirements = fitting.requirements(settings, &StateDir::of(&home.host, settings).data())?;

        let mut files = BTreeMap::new();
        for offered in &requirements.files {
            let file = fitting.file(settings, offered.index)?;
            anyhow::ensure!(
                file.summary() == offered.summary,
                "{} has just changed",
                offered.summary.path.display()
            );
            files.insert(offered.index, file);
        }
        Ok(Self { settings: settings.text().to_owned(), requirements, files, machines })
    }
}
