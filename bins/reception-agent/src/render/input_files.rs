//! Lists the agent's own input files, which no `[[render]]` may overwrite.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use daemon::settings::{Key, Row, Values, key, read_as};

/// The top-level keys and table keys that name input files.
const KEYS: &[Key<read_as::Path>] =
    &[key!("api.token-file"), key!("tls.cert"), key!("tls.key"), key!("tls.client-ca")];
const OF_ROWS: &[(Key<read_as::Tables>, &[Key<read_as::Path>])] = &[
    (key!("render"), &[key!("template"), key!("pid_file")]),
    (key!("spawn"), &[key!("token_file"), key!("ca_file"), key!("cert_file"), key!("key_file")]),
];

/// The [`canonical`] path of each such file, and a description.
pub fn files(values: &Values) -> BTreeMap<PathBuf, String> {
    let mut files = BTreeMap::new();
    let mut add = |path: Option<PathBuf>, what: &str| {
        if let Some(path) = path {
            files.insert(canonical(&path), what.to_owned());
        }
    };
    add(values.file().map(PathBuf::from), "this configuration");
    for key in KEYS.iter().copied().filter(|&key| values.knows(key.untyped())) {
        add(values.opt_path(key), &format!("'{key}'"));
    }
    for (table, keys) in OF_ROWS.iter().copied().filter(|&(table, _)| values.knows(table.untyped())) {
        for row in values.tables(table) {
            let Row::Table(row) = row else { continue };
            keys.iter().for_each(|&key| add(row.opt_path(key), &format!("the '{key}' of a [[{table}]]")));
        }
    }
    files
}

/// Normalizes a path for comparison, even if the file does not exist yet.
pub fn canonical(path: &Path) -> PathBuf {
    let in_folder = || {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Some(folder.canonicalize().ok()?.join(path.file_name()?))
    };
    path.canonicalize().ok().or_else(in_folder).unwrap_or_else(|| path.to_owned())
}
