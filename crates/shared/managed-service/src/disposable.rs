//! Tells a service's data from what it can lose, by the path alone.

use std::path::Path;

/// What lies below these belongs to one machine.
const SYSTEM_DIRECTORIES: [&str; 6] = ["/run", "/var/run", "/var/lock", "/dev", "/proc", "/sys"];
/// A file directly in one of these is temporary. A directory there may well be data.
const TEMPORARY_DIRECTORIES: [&str; 2] = ["/tmp", "/var/tmp"];
const DISPOSABLE_NAMES: [&str; 6] = ["log", "logs", "cache", "caches", ".cache", "__pycache__"];
const DISPOSABLE_EXTENSIONS: [&str; 5] = ["log", "pid", "lock", "sock", "tmp"];

/// Whether this looks like a log, a cache, or a temporary file.
pub fn is_disposable(path: &Path) -> bool {
    let is_in_system = SYSTEM_DIRECTORIES.iter().any(|top| path.starts_with(top));
    let is_temporary = TEMPORARY_DIRECTORIES
        .iter()
        .any(|top| path == Path::new(top) || path.parent() == Some(Path::new(top)));
    let has_disposable_name = path.iter().any(|name| DISPOSABLE_NAMES.iter().any(|known| name == *known));
    let has_disposable_extension = path
        .extension()
        .is_some_and(|extension| DISPOSABLE_EXTENSIONS.iter().any(|known| extension == *known));

    is_in_system || is_temporary || has_disposable_name || has_disposable_extension
}
