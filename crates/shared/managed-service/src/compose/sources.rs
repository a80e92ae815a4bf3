//! The files and variables that a project is read from. `compose config` merges them, and does not say which they are.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use serde_yaml_ng::Value;

const LARGEST_FILE: u64 = 4 << 20;
const MOST_COMPOSE_FILES: usize = 100;

/// What some compose files refer to.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// Also the compose files themselves. Some may not exist, as an optional `env_file`.
    pub(super) files: BTreeSet<PathBuf>,
    /// The names of the variables that the compose files use.
    pub(super) variables: BTreeSet<String>,
}

/// What one file refers to, as it is written there.
#[derive(Debug, Default)]
struct References<'a> {
    compose_files: Vec<&'a str>,
    env_files: Vec<&'a str>,
    /// The variables that secrets and configs come from.
    variables: Vec<&'a str>,
}

impl Sources {
    /// It blocks. A file that cannot be read adds nothing, since the compose tool reports that.
    pub(super) fn of(compose_files: &[PathBuf], directory: &Path) -> Self {
        let mut sources = Self::default();
        let mut pending: Vec<_> =
            compose_files.iter().map(|file| (file.clone(), directory.to_owned())).collect();

        for _ in 0..MOST_COMPOSE_FILES {
            let Some((file, base)) = pending.pop() else { break };
            if !sources.files.insert(file.clone()) {
                continue;
            }

            let text = text_file::read(&file, LARGEST_FILE).unwrap_or_default();
            sources.variables.extend(variables_in(&text));

            let yaml: Value = serde_yaml_ng::from_str(&text).unwrap_or_default();
            let mut references = References::default();
            references.collect(&yaml);

            sources.variables.extend(references.variables.iter().map(|name| (*name).to_owned()));
            sources.files.extend(references.env_files.iter().map(|path| resolved(&base, path)));
            for other in references.compose_files.iter().map(|path| resolved(&base, path)) {
                let its_base = other.parent().unwrap_or(&base).to_owned();
                pending.push((other, its_base));
            }
        }
        sources
    }
}

impl<'a> References<'a> {
    /// It looks at every level, because anchors let a key stand anywhere.
    fn collect(&mut self, value: &'a Value) {
        for (key, inner) in value.as_mapping().into_iter().flatten() {
            match key.as_str() {
                Some("env_file" | "label_file") => self.env_files.extend(paths(inner)),
                Some("extends") => self.compose_files.extend(inner["file"].as_str()),
                Some("include") => self.compose_files.extend(paths(inner)),
                Some("environment") if inner.is_string() => self.variables.extend(inner.as_str()),
                _ => self.collect(inner),
            }
        }
    }
}

/// The paths in a value that is a path, a list of paths, or their long forms.
fn paths(value: &Value) -> Vec<&str> {
    match value {
        Value::String(path) => vec![path],
        Value::Sequence(entries) => entries.iter().flat_map(paths).collect(),
        Value::Mapping(_) => paths(&value["path"]),
        Value::Tagged(tagged) => paths(&tagged.value),
        _ => Vec::new(),
    }
}

/// As the compose tools resolve a path: without looking at links.
pub(super) fn resolved(base: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in base.join(path).components() {
        match component {
            Component::ParentDir => drop(plain.pop()),
            other => plain.push(other),
        }
    }
    plain
}

fn variables_in(text: &str) -> BTreeSet<String> {
    let name_at_start = |rest: &str| -> String {
        let characters = rest.trim_start_matches('{').chars();
        characters.take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
    };

    let unescaped = text.replace("$$", "");
    let names = unescaped.split('$').skip(1).map(name_at_start).filter(|name| !name.is_empty());
    let home = text.contains("~/").then(|| "HOME".to_owned());
    names.chain(home).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_through_anchors_and_other_compose_files() {
        let top = testkit::TempDir::new();
        std::fs::create_dir(top.join("app")).unwrap();
        top.write("base.yml", "services: {base: {env_file: base.env, image: 'db:${TAG:-1}'}}");
        let file = top.write(
            "app/compose.yml",
            "x-common: &common {env_file: [./a.env, {path: ../b.env}]}\n\
             secrets: {key: {environment: KEY}}\n\
             services: {db: {<<: *common, extends: {file: ../base.yml}, command: echo $$OWN $GIVEN}}",
        );

        let sources = Sources::of(&[file], &top.join("app"));
        let expected = ["app/a.env", "app/compose.yml", "b.env", "base.env", "base.yml"];
        assert_eq!(sources.files, expected.map(|name| top.join(name)).into());
        assert_eq!(sources.variables, ["GIVEN", "KEY", "TAG"].map(str::to_owned).into());
    }
}
