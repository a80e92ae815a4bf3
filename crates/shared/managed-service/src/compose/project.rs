//! Where a compose project is defined, and which tool reads it.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};

use super::definition::Definition;
use crate::description::Description;
use crate::docker::{self, Container, LABEL};
use crate::recognise::take_option;
use crate::tool::Tool;

const DEFAULT_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";
const LARGEST_ENV_FILE: u64 = 1 << 20;

/// A project, as the options of a compose tool select it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Project {
    pub(crate) docker: Tool,
    compose: Tool,
    /// Empty for the tool's defaults.
    files: Vec<PathBuf>,
    directory: PathBuf,
    other_options: Vec<String>,
}

impl Project {
    /// The project of one file, with whichever tool is installed.
    pub(crate) fn of_file(file: &Path) -> anyhow::Result<Self> {
        let docker = Tool::new("docker");
        let tools = [docker.with(["compose"]), Tool::new("docker-compose")];
        let compose = tools.into_iter().find(|tool| tool.with(["version"]).output().is_ok());
        let compose =
            compose.context("neither `docker compose` nor `docker-compose` is installed: install one")?;

        Self::of_options(docker, compose, vec!["--file".to_owned(), file.display().to_string()])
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
        Ok(Self { docker, compose, files, directory, other_options: options })
    }

    /// The tool with the options that select this project, but with these files.
    pub(super) fn tool(&self, files: &[PathBuf]) -> Tool {
        let files = files.iter().flat_map(|file| ["--file".to_owned(), file.display().to_string()]);
        let directory = ["--project-directory".to_owned(), self.directory.display().to_string()];
        self.compose.with(files).with(directory).with(&self.other_options)
    }

    pub(crate) fn read(&self) -> anyhow::Result<Definition> {
        let printed = self.tool(&self.files).with(["config"]).output()?;
        Definition::parse(&printed)
            .with_context(|| format!("cannot read the project in {}", self.directory.display()))
    }

    /// The files that decide what [`Self::read`] returns, as far as they are known.
    pub(crate) fn sources(&self) -> Vec<PathBuf> {
        let defaults = DEFAULT_FILES.iter().chain(&[".env"]).map(|name| self.directory.join(name));
        self.files.iter().cloned().chain(defaults).collect()
    }

    /// The same project, read from the place where this machine has its files now.
    pub(crate) fn located(&self, locate: &dyn Fn(&Path) -> PathBuf) -> Self {
        let files = self.files.iter().map(|file| locate(file)).collect();
        Self { files, directory: locate(&self.directory), ..self.clone() }
    }

    /// The project's name. `definition` is what `located` has read, whose directory may have another name than ours.
    pub(crate) fn name(&self, located: &Self, definition: &Definition) -> String {
        let printed =
            definition.name().filter(|name| *name != located.name_of_directory()).map(str::to_owned);
        let option = take_option(&mut self.other_options.clone(), &["-p", "--project-name"]).pop();

        let chosen =
            printed.or(option).or(std::env::var(NAME_VARIABLE).ok()).or_else(|| located.name_in_env_file());
        chosen.map_or_else(|| self.name_of_directory(), |name| normalised(&name))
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
        docker::containers(&self.docker, &format!("com.docker.compose.project={name}"))
    }

    /// The project's containers that no runner has started.
    fn strays(&self, name: &str) -> anyhow::Result<Vec<Container>> {
        let mut strays = self.containers(name)?;
        strays.retain(|container| container.label(LABEL).is_none() && !is_one_off(container));
        Ok(strays)
    }

    pub(crate) fn running_strays(&self) -> anyhow::Result<Vec<String>> {
        let strays = self.strays(&self.name(self, &self.read()?))?;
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

    pub(crate) fn describe(&self) -> anyhow::Result<Description> {
        let definition = self.read()?;
        let name = self.name(self, &definition);
        let id_of = |image: &str| self.image_id(image).ok();
        let images = definition.images().into_iter().map(|image| (image.to_owned(), id_of(image))).collect();

        let containers = self.strays(&name)?;
        let mut description = Description {
            name,
            images,
            settings: self.sources().into_iter().collect(),
            ..Description::default()
        };
        containers.iter().for_each(|container| container.add_to(&mut description));
        Ok(description)
    }

    /// Whether a runner has started one of its containers that run now.
    pub(crate) fn is_under_runner(&self) -> anyhow::Result<bool> {
        let containers = self.containers(&self.name(self, &self.read()?))?;
        Ok(containers.iter().any(|container| container.state.running && container.label(LABEL).is_some()))
    }

    /// Starts the project as its file has it.
    pub(crate) fn resume_alone(&self) -> anyhow::Result<()> {
        let name = self.name(self, &self.read()?);
        let is_as_before =
            |container: &Container| container.state.running && container.label(LABEL).is_none();
        let is_untouched = self.containers(&name)?.iter().any(is_as_before);

        let up = self.tool(&self.files).with(["up", "--detach"]);
        up.with((!is_untouched).then_some("--force-recreate")).output_without_timeout().map(drop)
    }

    /// Makes sure that none of its containers runs, now or after a boot.
    pub(crate) fn retire(&self) -> anyhow::Result<()> {
        self.stop_strays(&self.name(self, &self.read()?)).map(drop)
    }

    fn image_id(&self, image: &str) -> anyhow::Result<String> {
        Ok(self.docker.with(["image", "inspect", "--format", "{{.Id}}", image]).output()?.trim().to_owned())
    }

    /// A failover should not wait for a download, or depend on a registry.
    pub(crate) fn check_images(&self, definition: &Definition) -> anyhow::Result<()> {
        for image in definition.images() {
            self.image_id(image)
                .map_err(|_| anyhow!("the image {image} is missing: run `docker pull {image}`"))?;
        }
        Ok(())
    }
}

/// Whether `compose run` has started it, as for a migration.
pub(super) fn is_one_off(container: &Container) -> bool {
    container.label("com.docker.compose.oneoff") == Some("True")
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
