//! Files that the configuration refers to. The unit's sandbox must let the service see them, and write some.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::settings::{Environment, Flags, Key, Kind, Loaded, Program, Row, Values};

/// The values that the service will get from its flags and its file, which may be under another root. The
/// current environment is ignored, because the service will not inherit it.
pub(super) fn values(program: &'static Program, root: &Path, flags: &Flags) -> Values {
    let mut flags = flags.clone();
    let below = |path: &String| root.join(path.trim_start_matches('/')).display().to_string();
    let moved =
        flags.config.as_ref().map(below).filter(|path| root != Path::new("/") && Path::new(path).is_file());
    flags.config = moved.or(flags.config);
    Loaded::best_effort(program, program.unit.subcommand, &flags, &Environment::default())
}

/// Directories that the unit's sandbox hides from the service (`ProtectHome`, `PrivateTmp`).
const HIDDEN: [&str; 5] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp"];

/// The directory above `path` that the program's unit hides, if any.
pub(super) fn hidden_top(program: &Program, path: &Path) -> Option<&'static str> {
    HIDDEN.into_iter().find(|top| !program.unit.mounts && path.starts_with(top))
}

/// A warning line for each configured file that the unit hides from the service. A drop-in can expose it.
pub(super) fn hidden(program: &Program, values: &Values) -> String {
    let is_hidden = |path: &PathBuf| hidden_top(program, path).is_some();
    let line = |path: PathBuf| {
        format!(
            "{} is hidden from the service, unless a drop-in changes ProtectHome= or PrivateTmp=\n",
            path.display()
        )
    };
    named(values).into_iter().filter(is_hidden).map(line).collect()
}

/// The paths in all settings, including the executables of commands.
fn named(values: &Values) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for setting in &values.settings {
        match setting.kind {
            Kind::Path => paths.extend(values.opt_path(Key::unchecked(setting.key))),
            Kind::Texts if setting.key == "command" => {
                paths.extend(values.texts(Key::unchecked(setting.key)).first().map(PathBuf::from));
            }
            Kind::Tables(_) => {
                for row in values.tables(Key::unchecked(setting.key)) {
                    if let Row::Table(row) = row {
                        paths.extend(named(row));
                    }
                }
            }
            _ => {}
        }
    }
    paths
}

/// The parent directories of the files that the service writes: it replaces a file by renaming a temporary
/// one next to it. Excludes the runtime directory that systemd creates.
pub(super) fn folders(program: &Program, values: &Values) -> BTreeSet<PathBuf> {
    let mut folders = BTreeSet::new();
    let own = program.unit.extra.iter().find_map(|line| line.strip_prefix("RuntimeDirectory="));
    let own = own.map(|name| Path::new("/run").join(name));
    for (table, key) in program.unit.writes {
        for row in values.tables(Key::unchecked(table)) {
            let Row::Table(row) = row else { continue };
            let folder = row.opt_path(Key::unchecked(key)).and_then(|path| path.parent().map(Path::to_owned));
            folders.extend(folder.filter(|folder| folder.is_absolute() && own.as_ref() != Some(folder)));
        }
    }
    folders
}

/// Advice for a service that gets a dynamic user, which owns none of these directories.
pub(super) fn advice(folders: &BTreeSet<PathBuf>, user: Option<&str>) -> String {
    if folders.is_empty() || user.is_some() {
        return String::new();
    }
    let folders: Vec<String> = folders.iter().map(|folder| folder.display().to_string()).collect();
    format!(
        "the service can write to {} only as the owner: install it with --user OWNER\n",
        folders.join(", ")
    )
}
