//! Where a compose project is defined, and which tool reads it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use super::labels;
use super::selection::{ComposeProject, Selection, Variables};
use super::sources::Sources;
use crate::docker::{self, Container, LABEL};
use crate::recognise::take_option;
use crate::tool::Tool;

const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
pub(super) const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";
const LARGEST_ENV_FILE: u64 = 1 << 20;
const LONGEST_READ: Duration = Duration::from_secs(60);
/// Enough to pull or build images, and to wait for the health checks of dependencies.
pub(super) const LONGEST_START: Duration = Duration::from_secs(30 * 60);

/// A project, as the options of a compose tool select it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Project {
    pub(crate) docker: Tool,
    compose: Tool,
    /// Empty for the tool's defaults.
    files: Vec<PathBuf>,
    directory: PathBuf,
    other_options: Vec<String>,
    pub(crate) selection: Selection,
}

/// A project as it was read.
#[derive(Debug)]
pub(crate) struct Reading {
    pub(crate) name: String,
    pub(crate) definition: Definition,
    /// If it was read from a standby's copy, the directory that stood for `/`.
    top: Option<PathBuf>,
}

impl Reading {
    /// What has to be on the host before a start, by the paths that it has on a primary.
    pub(super) fn host_files(&self) -> Vec<PathBuf> {
        let on_primary = |file: PathBuf| {
            let below_top = self.top.as_ref().and_then(|top| file.strip_prefix(top).ok());
            below_top.map(|rest| Path::new("/").join(rest)).unwrap_or(file)
        };
        self.definition.host_files().into_iter().map(on_primary).collect()
    }
}

impl Project {
    /// The project of the settings, with whichever tool is installed.
    pub(crate) fn of_settings(named: &ComposeProject) -> anyhow::Result<Self> {
        let docker = Tool::new("docker");
        let compose = installed_compose(&docker)?;
        let mut project =
            Self::of_options(docker, compose, vec!["--file".to_owned(), named.file.display().to_string()])?;

        project.selection = named.selection.clone();
        project.files.extend(named.selection.further_files.clone());
        if let Some(directory) = &named.selection.directory {
            project.directory = directory.clone();
        }
        Ok(project)
    }

    /// The project that a command selects with the options before `up`.
    pub(crate) fn of_options(docker: Tool, compose: Tool, mut options: Vec<String>) -> anyhow::Result<Self> {
        let files = take_option(&mut options, &["-f", "--file"]);
        let files = files.iter().map(std::path::absolute).collect::<Result<Vec<_>, _>>()?;

        let chosen_directory = take_option(&mut options, &["--project-directory"]).pop();
        let directory = match (chosen_directory, files.first().and_then(|file| file.parent())) {
            (Some(chosen), _) => std::path::absolute(chosen)?,
            (None, Some(parent)) => parent.to_owned(),
            (None, None) => std::env::current_dir()?,
        };

        // The tool would search further up, and the directory that it finds there gives the project its name.
        let has_file = !files.is_empty() || DEFAULT_FILES.iter().any(|name| directory.join(name).exists());
        ensure!(has_file, "{} has no compose file: name it with --file", directory.display());
        Ok(Self {
            docker,
            compose,
            files,
            directory,
            other_options: options,
            selection: Selection::default(),
        })
    }

    /// The tool with the options that select this project, but with these files.
    pub(super) fn tool(&self, files: &[PathBuf]) -> Tool {
        let files = files.iter().flat_map(|file| ["--file".to_owned(), file.display().to_string()]);
        let directory = ["--project-directory".to_owned(), self.directory.display().to_string()];
        let Selection { name, env_files, profiles, .. } = &self.selection;

        self.compose
            .with(files)
            .with(directory)
            .with(name.iter().map(|name| format!("--project-name={name}")))
            .with(env_files.iter().map(|file| format!("--env-file={}", file.display())))
            .with(profiles.iter().map(|profile| format!("--profile={profile}")))
            .with(&self.other_options)
    }

    /// The variables of the tool. A project with a selection gets the same ones from a shell as from a runner's unit.
    pub(super) fn environment(&self) -> Variables {
        let is_for_tool =
            |name: &str| ["PATH", "HOME", "LANG"].contains(&name) || name.starts_with("DOCKER_");
        let inherited = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name != "NOTIFY_SOCKET" && (self.selection.is_empty() || is_for_tool(name)));

        inherited.chain(self.selection.variables.clone()).collect()
    }

    fn config(&self, options: &[&str]) -> anyhow::Result<String> {
        self.tool(&self.files).with(["config"]).with(options).output_in(&self.environment(), LONGEST_READ)
    }

    fn read_unselected(&self) -> anyhow::Result<Definition> {
        Definition::parse(&self.config(&[])?)
            .with_context(|| format!("cannot read the project in {}", self.directory.display()))
    }

    pub(crate) fn read(&self) -> anyhow::Result<Definition> {
        let mut definition = self.read_unselected()?;
        definition.select(&self.selection)?;
        Ok(definition)
    }

    /// With the services of every profile, which `docker compose` leaves out by default.
    pub(super) fn read_with_all_profiles(&self) -> anyhow::Result<Definition> {
        let mut all = self.clone();
        all.selection.profiles =
            self.config(&["--profiles"])?.split_whitespace().map(str::to_owned).collect();
        all.read_unselected()
    }

    /// Reads it where a primary has it.
    pub(super) fn read_here(&self) -> anyhow::Result<Reading> {
        self.read_located(&Path::to_owned)
    }

    /// Reads it from where this machine has its files now. In a standby's copy, a path that leads out of the mirrored
    /// directory finds nothing. So this machine's own version serves if that fails.
    pub(crate) fn read_located(&self, locate: &dyn Fn(&Path) -> PathBuf) -> anyhow::Result<Reading> {
        let located = self.located(locate);
        let definition = match located.read() {
            Ok(definition) => definition,
            Err(error) if located != *self => return self.read_here().map_err(|_| error),
            Err(error) => return Err(error),
        };

        let rest = self.directory.strip_prefix("/").unwrap_or(&self.directory);
        let top = located.directory.ancestors().find(|top| top.join(rest) == located.directory);
        Ok(Reading { name: self.name(&located, &definition), definition, top: top.map(Path::to_owned) })
    }

    fn scan(&self) -> Sources {
        let defaults = DEFAULT_FILES.map(|name| self.directory.join(name));
        Sources::of(if self.files.is_empty() { &defaults } else { &self.files }, &self.directory)
    }

    /// The names of the variables that its files use.
    pub(super) fn used_variables(&self) -> BTreeSet<String> {
        self.scan().variables
    }

    /// The names of the variables that `.env`, or the files in its place, have.
    pub(super) fn variables_in_env_files(&self) -> BTreeSet<String> {
        let name_in =
            |line: &str| Some(line.split_once('=')?.0.trim_start_matches("export ").trim().to_owned());
        let texts = self.env_files().into_iter().flat_map(|file| text_file::read(&file, LARGEST_ENV_FILE));
        texts.flat_map(|text| text.lines().filter_map(name_in).collect::<Vec<_>>()).collect()
    }

    fn env_files(&self) -> Vec<PathBuf> {
        match &self.selection.env_files[..] {
            [] => vec![self.directory.join(".env")],
            chosen => chosen.to_vec(),
        }
    }

    /// The files that decide what [`Self::read`] returns, as far as they are known. Some may not exist.
    pub(crate) fn sources(&self) -> BTreeSet<PathBuf> {
        self.scan().files.into_iter().chain(self.env_files()).collect()
    }

    /// The files that another machine needs to read it, with those that their links lead to.
    pub(super) fn defining_files(&self, definition: &Definition) -> BTreeSet<PathBuf> {
        let mut files = self.sources();
        if definition.is_of_version_1() {
            files.extend(definition.dockerfiles());
        }
        files.retain(|file| file.is_file());

        let targets: Vec<PathBuf> =
            files.iter().filter(|file| file.is_symlink()).flat_map(|file| file.canonicalize()).collect();
        files.into_iter().chain(targets).collect()
    }

    /// The same project, read from the place where this machine has its files now.
    pub(crate) fn located(&self, locate: &dyn Fn(&Path) -> PathBuf) -> Self {
        let locate_all = |files: &[PathBuf]| files.iter().map(|file| locate(file)).collect();

        let mut located =
            Self { files: locate_all(&self.files), directory: locate(&self.directory), ..self.clone() };
        located.selection.env_files = locate_all(&self.selection.env_files);
        located
    }

    /// The project's name. `definition` is what `located` has read, whose directory may have another name than ours.
    fn name(&self, located: &Self, definition: &Definition) -> String {
        if let Some(name) = &self.selection.name {
            return name.clone();
        }

        let printed =
            definition.name().filter(|name| *name != located.name_of_directory()).map(str::to_owned);
        let option = take_option(&mut self.other_options.clone(), &["-p", "--project-name"]).pop();

        let chosen =
            printed.or(option).or(std::env::var(NAME_VARIABLE).ok()).or_else(|| located.name_in_env_file());
        chosen.map_or_else(|| self.name_of_directory(), |name| normalised(&name))
    }

    /// It reads the files only if it has to, since a standby may have none.
    fn name_here(&self) -> anyhow::Result<String> {
        self.selection.name.clone().map_or_else(|| Ok(self.read_here()?.name), Ok)
    }

    fn name_of_directory(&self) -> String {
        normalised(&self.directory.file_name().unwrap_or_default().to_string_lossy())
    }

    fn name_in_env_file(&self) -> Option<String> {
        let text = text_file::read(&self.directory.join(".env"), LARGEST_ENV_FILE).ok()?;
        let value =
            text.lines().rev().find_map(|line| line.trim().strip_prefix(NAME_VARIABLE)?.strip_prefix('='))?;
        value.split_whitespace().next().map(str::to_owned)
    }

    fn containers(&self, name: &str) -> anyhow::Result<Vec<Container>> {
        docker::containers(&self.docker, &format!("{}={name}", labels::PROJECT))
    }

    /// The project's containers that no runner has started.
    pub(super) fn strays(&self, name: &str) -> anyhow::Result<Vec<Container>> {
        let mut strays = self.containers(name)?;
        strays.retain(|container| container.label(LABEL).is_none() && !container.is_one_off());
        Ok(strays)
    }

    pub(crate) fn running_strays(&self) -> anyhow::Result<Vec<String>> {
        let strays = self.strays(&self.name_here()?)?;
        Ok(strays
            .iter()
            .filter(|container| container.state.running)
            .map(|container| container.name().to_owned())
            .collect())
    }

    /// Stops the strays, and takes their restart policies away. Returns the names of those that ran.
    pub(crate) fn stop_strays(&self, name: &str) -> anyhow::Result<Vec<String>> {
        let strays = self.strays(name)?;
        let names_of = |selects: fn(&Container) -> bool| -> Vec<String> {
            strays
                .iter()
                .filter(|container| selects(container))
                .map(|container| container.name().to_owned())
                .collect()
        };

        // Even a stopped container with `restart: always` starts again with the engine.
        let restarting = names_of(Container::has_restart_policy);
        if !restarting.is_empty() {
            self.docker.with(["update", "--restart=no"]).with(&restarting).output()?;
        }
        let running = names_of(|container| container.state.running);
        if !running.is_empty() {
            self.docker.with(["stop"]).with(&running).output()?;
        }
        Ok(running)
    }

    /// Whether a runner has started one of its containers that run now.
    pub(crate) fn is_under_runner(&self) -> anyhow::Result<bool> {
        let containers = self.containers(&self.name_here()?)?;
        Ok(containers.iter().any(|container| container.state.running && container.label(LABEL).is_some()))
    }

    /// Starts the project as its file has it.
    pub(crate) fn resume_alone(&self) -> anyhow::Result<()> {
        let name = self.name_here()?;
        let is_as_before =
            |container: &Container| container.state.running && container.label(LABEL).is_none();
        let is_untouched = self.containers(&name)?.iter().any(is_as_before);

        let up = self.tool(&self.files).with(["up", "--detach"]);
        let up = up.with((!is_untouched).then_some("--force-recreate")).with(&self.selection.services);
        up.output_in(&self.environment(), LONGEST_START).map(drop)
    }

    /// Makes sure that none of its containers runs, now or after a boot.
    pub(crate) fn retire(&self) -> anyhow::Result<()> {
        self.stop_strays(&self.name_here()?).map(drop)
    }
}

/// Whichever of the two tools this machine has.
pub(super) fn installed_compose(docker: &Tool) -> anyhow::Result<Tool> {
    let tools = [docker.with(["compose"]), Tool::new("docker-compose")];
    let compose = tools.into_iter().find(|tool| tool.with(["version"]).output().is_ok());
    compose.context("neither `docker compose` nor `docker-compose` is installed: install one")
}

/// A name as the compose tools make it.
fn normalised(name: &str) -> String {
    name.to_lowercase().chars().filter(|c| c.is_ascii_alphanumeric() || "-_".contains(*c)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn project(options: &str) -> anyhow::Result<Project> {
        let options = options.split_whitespace().map(str::to_owned).collect();
        Project::of_options(Tool::new("docker"), Tool::new("docker-compose"), options)
    }

    #[test]
    fn another_file_keeps_the_directory_and_the_other_options() {
        let tool =
            project("-f /srv/notes/a.yml --profile web --file=/b.yml").unwrap().tool(&["/run/p.json".into()]);
        assert_eq!(
            tool.0.join(" "),
            "docker-compose --file /run/p.json --project-directory /srv/notes --profile web"
        );
        assert!(
            project("--project-directory /no/such").unwrap_err().to_string().contains("has no compose file")
        );
    }

    #[test]
    fn the_name_does_not_depend_on_where_the_files_are_read() {
        let copy = testkit::TempDir::new();
        let name = |options: &str, printed: &str| {
            let project = project(&format!("-f /srv/My.Notes/a.yml {options}")).unwrap();
            let located = project.located(&|_| copy.to_path_buf());
            let printed = printed.replace("COPY", &located.name_of_directory());
            project.name(&located, &Definition::parse(&format!("{printed}\nservices: {{}}")).unwrap())
        };

        assert_eq!(name("", ""), "mynotes");
        assert_eq!(name("", "name: COPY"), "mynotes");
        assert_eq!(name("", "name: own"), "own");
        assert_eq!(name("-p Chosen", ""), "chosen");

        copy.write(".env", "A=1\r\nCOMPOSE_PROJECT_NAME=\"wiki\" # why\r\n");
        assert_eq!(name("", ""), "wiki");
    }
}
