//! A service that is ready to be started on this machine, any number of times.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use supervise::Fence;

use crate::compose::{Deployment, Reading};
use crate::findings::Findings;
use crate::proof::Proof;
use crate::slice::{Claim, Slice};
use crate::systemd::Units;

/// What a guard starts, and how it ends the service.
#[derive(Clone, Debug, Default)]
pub struct Launch {
    /// The child's command line.
    pub words: Vec<String>,
    /// For [`supervise::Spec::fence`].
    pub fence: Fence,
    /// The child is a driver of units or containers. It must run as root, reads no input, and writes
    /// [reports](crate::Report) to its standard output.
    pub is_driver: bool,
}

/// The result of [`crate::Plan::install`]. While it exists, no other runner on this machine gets its slice.
#[derive(Debug)]
pub struct Managed {
    /// How to start it.
    pub launch: Launch,
    /// Why the service might run twice, and what to do about that.
    pub warnings: Vec<String>,
    /// See [`crate::Description::unfenced`]. Each is among the `warnings` too.
    pub unfenced: Vec<String>,
    pub(crate) claim: Option<Claim>,
    pub(crate) parts: Parts,
}

/// What can be checked while the service does not run.
#[derive(Clone, Debug)]
pub(crate) enum Parts {
    None,
    Units(Slice, Units),
    Project(Box<Deployment>),
}

impl Managed {
    /// The cgroup of the service's processes, if they are not the guard's descendants.
    pub fn cgroup(&self) -> Option<PathBuf> {
        self.claim.as_ref().map(|claim| claim.slice.cgroup())
    }

    /// Whether its command is the client of a manager, which the runner asks to stop the service.
    pub fn is_stopped_by_request(&self) -> bool {
        self.claim.is_none() && !self.launch.fence.stop_command.is_empty()
    }

    /// How this machine could prove that the service is dead. `None` if only its manager could tell, or if a part
    /// of it may be out of the runner's reach.
    pub fn proof(&self) -> Option<Proof> {
        let slice = self.claim.as_ref().map(|claim| claim.slice.clone());
        (!self.is_stopped_by_request() && self.warnings.is_empty()).then(|| Proof::new(slice))
    }

    /// The names of the units or containers that run although no runner has started them.
    ///
    /// # Errors
    /// If systemd or Docker does not tell.
    pub fn running_parts(&self) -> anyhow::Result<Vec<String>> {
        match &self.parts {
            Parts::None => Ok(Vec::new()),
            Parts::Units(_, units) => units.running(),
            Parts::Project(deployment) => deployment.project.running_strays(),
        }
    }

    /// The timers among its units.
    pub fn timers(&self) -> Vec<String> {
        match &self.parts {
            Parts::Units(_, units) => units.timers(),
            _ => Vec::new(),
        }
    }

    /// Its units, with their parts.
    pub fn units(&self) -> Vec<String> {
        match &self.parts {
            Parts::Units(_, units) => units.names().to_vec(),
            _ => Vec::new(),
        }
    }

    /// Has Docker create the volumes whose files are in these directories, if it lacks them. Call it before they are
    /// mounted: Docker gives the directory of a new volume to root. It blocks.
    ///
    /// # Errors
    /// If Docker refuses.
    pub fn create_volumes(&self, directories: &[PathBuf]) -> anyhow::Result<()> {
        match &self.parts {
            Parts::Project(deployment) => deployment.create_volumes(directories),
            Parts::None | Parts::Units(..) => Ok(()),
        }
    }

    /// `None` for a command, whose runner knows as much about it as there is to know.
    pub fn inspector(&self) -> Option<Inspector> {
        match self.parts {
            Parts::None => None,
            _ => Some(Inspector { parts: self.parts.clone(), last_read: None }),
        }
    }
}

/// Files, each with the time of its last change.
type Versions = Vec<(PathBuf, Option<SystemTime>)>;

/// Looks after the units or the project of a service, on every machine.
#[derive(Debug)]
pub struct Inspector {
    parts: Parts,
    /// Reading a project takes a second, so it is read again only when its files have changed.
    last_read: Option<(Versions, Reading)>,
}

impl Inspector {
    /// Blocks while it asks systemd or Docker. `locate` tells where this machine has a file of the service now.
    pub fn inspect(&mut self, locate: &dyn Fn(&Path) -> PathBuf) -> Findings {
        let mut findings = Findings::default();
        let inspected = match self.parts.clone() {
            Parts::None => Ok(()),
            Parts::Units(slice, units) => units.inspect(&slice, locate, &mut findings),
            Parts::Project(deployment) => self.inspect_project(&deployment, locate, &mut findings),
        };

        findings.obstacle = inspected.err().map(|error| format!("{error:#}"));
        findings
    }

    fn inspect_project(
        &mut self,
        deployment: &Deployment,
        locate: &dyn Fn(&Path) -> PathBuf,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let project = &deployment.project;
        let reading = self.read(deployment, locate);

        // Containers must not run beside the runner even while the project's files cannot be read.
        let name_in_files = reading.as_ref().ok().map(|reading| &reading.name);
        if let Some(name) = project.selection.name.as_ref().or(name_in_files) {
            findings.stopped_strays = project.stop_strays(name)?;
        }

        let reading = reading?;
        findings.files = deployment.single_files(reading);
        for (name, image) in deployment.images(reading) {
            findings.image_times.extend(image.built_at().map(|time| (name.clone(), time)));
            findings.images.insert(name, image.fingerprint());
        }

        deployment.check_images(reading, &findings.images)?;
        if deployment.has_standbys { deployment.check_surroundings(reading) } else { Ok(()) }
    }

    fn read(
        &mut self,
        deployment: &Deployment,
        locate: &dyn Fn(&Path) -> PathBuf,
    ) -> anyhow::Result<&Reading> {
        let with_time = |file: PathBuf| {
            let modified = file.metadata().and_then(|file| file.modified()).ok();
            (file, modified)
        };
        let versions: Versions =
            deployment.project.located(locate).sources().into_iter().map(with_time).collect();

        let current = match self.last_read.take() {
            Some((known, reading)) if known == versions => reading,
            _ => deployment.project.read_located(locate)?,
        };
        Ok(&self.last_read.insert((versions, current)).1)
    }
}
