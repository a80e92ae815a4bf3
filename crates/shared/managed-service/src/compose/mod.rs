//! A service that is a compose project. Each run starts from a changed copy of its definition.
//!
//! | module | what it does |
//! | --- | --- |
//! | `selection`, `project`, `sources` | what names a project; reads it; the files that it is read from |
//! | `definition`, `active`, `uses` | the project as it is read, and our changes; which services start; what they use |
//! | `discover`, `labels`, `drift` | finds the project that runs; how it was started; whether its files still agree |
//! | `describe`, `storage` | what its containers use; how other machines get that |
//! | `needs`, `preflight` | prepares a machine that joins; checks one that has joined |
//! | `run`, `hooks`, `restarts` | starts and watches the containers; fences their hooks; decides which to restart |

mod active;
mod definition;
mod describe;
mod discover;
mod drift;
mod hooks;
mod labels;
mod needs;
mod preflight;
mod project;
mod restarts;
mod run;
mod selection;
mod sources;
mod storage;
mod uses;

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::description::Description;
use crate::docker::{self, CgroupDriver};
use crate::options::Options;
use crate::slice::Slice;
use crate::tool::Tool;
use definition::{Definition, Placement};
pub(crate) use discover::as_running;
pub use needs::{EngineNeeds, ImagePlan};
pub(crate) use project::{Project, Reading};
pub(crate) use run::RunningProject;
pub use selection::ComposeProject;

/// The changed copy, in the slice's directory.
const CHANGED_FILE: &str = "compose.json";
/// Takes the project's variables to the driver. Any user could read them in its command line.
const VARIABLES_FILE: &str = "variables.json";
/// A container from an earlier run would still have the mounts of that run.
const UP: [&str; 2] = ["up", "--force-recreate"];

/// A project, and how it is run on this machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Deployment {
    pub(crate) project: Project,
    cgroup_driver: CgroupDriver,
    /// The engine's own directory.
    data_root: PathBuf,
    /// The published ports that the runner takes over.
    kept_ports: Vec<u16>,
    mirrored: Vec<PathBuf>,
    /// Where a standby has the mirrored directories, under their whole paths.
    copy: Option<PathBuf>,
    /// The runner is standby-runner, and the project is its setting `compose`.
    pub(crate) has_standbys: bool,
}

impl Deployment {
    /// For the operator's own `compose up`. It fails if the engine cannot put containers into a slice.
    pub(crate) fn attached(project: Project) -> anyhow::Result<Self> {
        Self::new(project, &Options::default())
    }

    /// For the setting `compose`. It fails if the engine cannot put containers into a slice.
    pub(crate) fn new(project: Project, options: &Options<'_>) -> anyhow::Result<Self> {
        Ok(Self {
            cgroup_driver: docker::check_engine(&project.docker)?,
            data_root: docker::data_root(&project.docker)?,
            project,
            kept_ports: options.kept_ports.clone(),
            mirrored: options.mirrored.clone(),
            copy: options.copy.clone(),
            has_standbys: options.owner == crate::STANDBY,
        })
    }

    pub(crate) fn describe(&self) -> anyhow::Result<Description> {
        let Reading { definition, name, .. } = self.read()?;
        describe::describe(&self.project, &definition, &name)
    }

    pub(crate) fn engine_needs(&self) -> anyhow::Result<EngineNeeds> {
        let Reading { definition, name, .. } = self.read()?;
        EngineNeeds::of(&self.project.docker, &definition, &name, &self.mirrored)
    }

    pub(crate) fn defining_files(&self) -> anyhow::Result<Vec<PathBuf>> {
        Ok(self.project.defining_files(&self.project.read()?).into_iter().collect())
    }

    fn read(&self) -> anyhow::Result<Reading> {
        self.project.read_located(&|path| in_copy(path, &self.mirrored, self.copy.as_deref()))
    }

    /// The operator's own `compose up`, with its containers in the slice.
    pub(crate) fn attached_up(&self, slice: &Slice, arguments: &[String]) -> anyhow::Result<Tool> {
        let compose = self.tool_for(slice, self.project.read()?)?;
        Ok(compose.with(UP).with(arguments.iter().filter(|argument| *argument != "--no-recreate")))
    }

    pub(crate) fn store_variables(&self, slice: &Slice) -> anyhow::Result<()> {
        slice
            .write_private(VARIABLES_FILE, &serde_json::to_string(&self.project.selection.variables)?)
            .map(drop)
    }

    fn load_variables(&mut self, slice: &Slice) -> anyhow::Result<()> {
        let file = slice.file(VARIABLES_FILE);
        let text = std::fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        self.project.selection.variables = serde_json::from_slice(&text)?;
        Ok(())
    }

    /// Places the project in the slice, and returns the tool that acts on that version.
    fn tool_for(&self, slice: &Slice, mut definition: Definition) -> anyhow::Result<Tool> {
        definition.place(&Placement {
            cgroup_parent: self.cgroup_driver.parent(slice),
            permit: slice.permit().display().to_string(),
            label: slice.name().to_owned(),
        });

        let file = slice.write_private(CHANGED_FILE, &definition.to_json())?;
        Ok(self.project.tool(&[file]))
    }
}

/// The kept ports that the project publishes. The others are on the host's network.
pub(crate) fn published_among_kept(project: &Project, options: &Options<'_>) -> anyhow::Result<Vec<u16>> {
    let locate = |path: &Path| in_copy(path, &options.mirrored, options.copy.as_deref());
    let taken = project.read_located(&locate)?.definition.take_ports(&options.kept_ports)?;
    Ok(taken.iter().map(|port| port.public).collect())
}

/// The group's version of a file, if this machine has one.
fn in_copy(path: &Path, mirrored: &[PathBuf], copy: Option<&Path>) -> PathBuf {
    let is_mirrored = mirrored.iter().any(|directory| path.starts_with(directory));
    let found =
        copy.filter(|_| is_mirrored).zip(path.strip_prefix("/").ok()).map(|(copy, rest)| copy.join(rest));
    found.filter(|found| found.exists()).unwrap_or_else(|| path.to_owned())
}
