//! How a project was started, as the labels of its containers have it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::sources::resolved;
use crate::docker::Container;

pub(super) const PROJECT: &str = "com.docker.compose.project";
const DIRECTORY: &str = "com.docker.compose.project.working_dir";
const FILES: &str = "com.docker.compose.project.config_files";
const ENV_FILES: &str = "com.docker.compose.project.environment_file";

/// The options of one `compose up`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Invocation {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(super) files: Vec<PathBuf>,
    pub(super) env_files: Vec<PathBuf>,
}

impl Invocation {
    /// One for each project. `compose up` replaces only the containers that have changed, so the newest one tells.
    pub(super) fn of_each_project(containers: &[Container], exists: &dyn Fn(&Path) -> bool) -> Vec<Self> {
        let mut by_age: Vec<&Container> = containers.iter().collect();
        by_age.sort_by_key(|container| &container.created);

        let all = by_age.into_iter().filter_map(|container| Self::of(container, exists));
        let newest: BTreeMap<String, Self> = all.map(|one| (one.name.clone(), one)).collect();
        newest.into_values().collect()
    }

    fn of(container: &Container, exists: &dyn Fn(&Path) -> bool) -> Option<Self> {
        let directory = PathBuf::from(container.label(DIRECTORY)?);
        let listed =
            |label| container.label(label).unwrap_or_default().split(',').filter(|path| !path.is_empty());

        let first = Path::new(listed(FILES).next()?);
        let locate = |path: &str| locate(Path::new(path), first, &directory, exists);
        let files = listed(FILES).map(locate).collect();
        let env_files = listed(ENV_FILES).map(locate).collect();

        Some(Self { name: container.label(PROJECT)?.to_owned(), directory, files, env_files })
    }
}

/// docker-compose 1 notes paths as they were typed, and not the directory in which they were. But the project's
/// directory is usually that of the `first` file.
fn locate(path: &Path, first: &Path, directory: &Path, exists: &dyn Fn(&Path) -> bool) -> PathBuf {
    let beside_first = first.parent().and_then(|parent| path.strip_prefix(parent).ok());
    let beside_first = beside_first.filter(|_| path.is_relative()).map(|rest| resolved(directory, rest));
    let from_above = directory.ancestors().map(|above| resolved(above, path));

    let mut candidates = beside_first.into_iter().chain(from_above);
    candidates.find(|candidate| exists(candidate)).unwrap_or_else(|| resolved(directory, path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const EXISTING: [&str; 3] = ["/srv/notes/a.yml", "/srv/notes/b.yml", "/srv/prod.env"];

    fn container(created: &str, files: &str, env_file: &str) -> Container {
        let labels = json!({PROJECT: "wiki", DIRECTORY: "/srv/notes", FILES: files, ENV_FILES: env_file});
        serde_json::from_value(json!({"Created": created, "Config": {"Labels": labels}})).unwrap()
    }

    #[test]
    fn the_newest_container_has_the_files_wherever_they_were_typed() {
        let exists = |path: &Path| EXISTING.iter().any(|existing| path == Path::new(existing));
        let expected = [Invocation {
            name: "wiki".into(),
            directory: "/srv/notes".into(),
            files: vec![EXISTING[0].into(), EXISTING[1].into()],
            env_files: vec![EXISTING[2].into()],
        }];

        for (files, env_file) in [
            ("/srv/notes/a.yml,/srv/notes/b.yml", "/srv/prod.env"),
            ("a.yml,b.yml", "../prod.env"),
            ("notes/a.yml,notes/b.yml", "prod.env"),
            ("../a.yml,../b.yml", "../../prod.env"),
        ] {
            let containers = [container("2026-02", files, env_file), container("2026-01", "a.yml", "")];
            assert_eq!(Invocation::of_each_project(&containers, &exists), expected, "{files}");
        }
    }
}
